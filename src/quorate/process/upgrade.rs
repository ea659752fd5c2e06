//! `quorate cluster upgrade-data`, from its arguments to its exit code.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use tokio::runtime::Builder;

use super::{block_on, end};
use crate::{
    model::ManagerId,
    node::{self, Upgraded},
    security,
};

/// Converts the data directories `old` of release `0d13ebb` into `to`, and returns the exit code. `lost` are the
/// managers whose directories no longer exist.
pub fn upgrade_data(old: &[PathBuf], lost: &[ManagerId], to: &Path) -> u8 {
    security::install_crypto();
    block_on(Builder::new_current_thread(), async {
        Ok(
            match node::upgrade_data(old, lost, to, Arc::new(end::halt)).await {
                Ok(upgraded) => {
                    report(&upgraded, lost);
                    end::OK
                }
                Err(error) => end::failed(&error, end::FAILED),
            },
        )
    })
}

fn report(
    Upgraded {
        state,
        revision,
        dirs,
    }: &Upgraded,
    lost: &[ManagerId],
) {
    println!(
        "converted and verified cluster {} up to revision {revision}: {} configs, {} agents, {} containers, {} engines, {} tokens",
        state.cluster_id().unwrap_or_default(),
        state.configs(None).count(),
        state.agents(None).count(),
        state.containers(None).count(),
        state.engines().count(),
        state.tokens().count(),
    );
    for (id, old, new) in dirs {
        println!("manager {id}: {} -> {}", old.display(), new.display());
    }
    println!(
        "next: start each manager on its new directory, then the runners; the old directories are unchanged"
    );
    for id in lost {
        println!("then: run \"quorate cluster remove-manager {id}\", and join a new manager in its place");
    }
}
