//! `quorate cluster recover`, from its arguments to its exit code.

use std::{path::Path, sync::Arc, time::Duration};

use tokio::runtime::Builder;

use super::{block_on, end};
use crate::node::{Recovery, RecoveryError};

/// Makes a cluster of the manager in `dir` if `agrees` does, which is told what will happen; gives the exit code. It
/// waits for the fence before, and for `wait` at least.
pub fn recover(dir: &Path, force: bool, wait: Duration, agrees: impl FnOnce(&str) -> bool) -> u8 {
    block_on(Builder::new_current_thread(), async {
        let recovered = ask_and_recover(dir, force, wait, agrees).await;
        Ok(recovered.unwrap_or_else(|error| end::failed(&error, end::FAILED)))
    })
}

async fn ask_and_recover(
    dir: &Path,
    force: bool,
    wait: Duration,
    agrees: impl FnOnce(&str) -> bool,
) -> Result<u8, RecoveryError> {
    let recovery = Recovery::prepare(dir, force, Arc::new(end::halt)).await?;
    let (id, revision) = (recovery.id, recovery.revision());
    let others: Vec<_> = recovery.others().iter().map(ToString::to_string).collect();
    let others = others.join(", ");
    if !agrees(&format!(
        "Manager {id} will be the only manager of a new cluster. Changes after revision {revision} will be lost. \
         These managers will be removed, and must never be started again: {others}."
    )) {
        end::say("it was not done: answer `y`, or give --yes");
        return Ok(end::FAILED);
    }
    let wait = wait.max(recovery.fence());
    end::say(&format!(
        "waiting {wait:?}, until the leases of the lost cluster have ended"
    ));
    let cluster = recovery.carry_out(wait).await?;
    println!(
        "manager {id} is the only manager of cluster {cluster}, with all changes up to revision {revision}"
    );
    println!("next: delete the data of the other managers ({others}), start this one, and join new ones");
    Ok(end::OK)
}
