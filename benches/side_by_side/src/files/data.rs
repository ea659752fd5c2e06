//! Files that neither compression nor deduplication can shrink.

use std::{
    fs::{self, File},
    io::Write,
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use quorate_client::Page;
use rand::{Rng, SeedableRng, rngs::SmallRng};

use super::stage::{AGENT, PATIENCE, Stage};
use crate::hub::until_within;

/// The size of each file in a directory of many.
pub const FILE_MIB: u64 = 16;

/// The line of an agent's script that [`directory`] needs.
pub const REPORT_DIRECTORY: &str = r#"echo "$QUORATE_CONTAINER $PWD" >"$STAGE/directory""#;

pub fn random_mib() -> Vec<u8> {
    let mut block = vec![0; 1 << 20];
    SmallRng::seed_from_u64(rand::random()).fill_bytes(&mut block);
    block
}

/// The location of the files in the state directory of the agent's latest process.
pub async fn directory(stage: &Stage) -> Result<PathBuf> {
    Ok(stage.directory_in("directory").await?.join("data"))
}

/// Gives the agent `mib` of files, named `0`, `1` and so on, and waits until they are saved. Returns their directory and the
/// duration of the save.
pub async fn fill(stage: &Stage, mib: u64, file_mib: u64) -> Result<(PathBuf, Duration)> {
    // The runner cannot pause this process for a cut, so the files arrive in one rename.
    let (prepared, data) = (stage.dir.join("prepared"), directory(stage).await?);
    fs::create_dir(&prepared)?;
    for number in 0..mib.div_ceil(file_mib) {
        let mut file = File::create(prepared.join(number.to_string()))?;
        for _ in 0..file_mib.min(mib - number * file_mib) {
            file.write_all(&random_mib())?;
        }
        file.sync_all()?;
        // Lets an interrupt through.
        tokio::task::yield_now().await;
    }
    fs::rename(prepared, &data)?;
    let began = Instant::now();
    until_within(PATIENCE, "the first save", async || {
        let saves = stage
            .api
            .checkpoints_without_digests(AGENT, &Page::default())
            .await?;
        let is_saved = saves.items.iter().any(|save| save.bytes >= mib << 20);
        ensure!(is_saved, "{}", stage.api.agent(AGENT).await?.reason);
        Ok(())
    })
    .await?;
    Ok((data, began.elapsed()))
}
