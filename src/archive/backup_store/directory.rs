//! Backups in a directory of the leader's machine.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use tokio::io::AsyncWriteExt;

use super::{
    Content, SaveError,
    encrypt::{Encrypted, Written},
    names::BackupName,
};
use crate::{
    machine,
    model::digest,
    security::{SecurityError, backup::Seal, files},
    task::run_blocking,
};

const PARTIAL: &str = ".partial";
const PART_BYTES: usize = 1 << 20;

/// The space that a backup leaves free, unless that is more than an eighth of the disk. A manager that shares the disk would
/// otherwise stop accepting writes.
const RESERVE: u64 = 2 << 30;

/// Writes a backup under a temporary name, verifies it, and renames it.
pub async fn save(
    dir: &Path,
    name: &BackupName,
    snapshot: impl Content,
    seal: Seal,
) -> Result<Written, SaveError> {
    let failed = |error| SaveError::Directory(dir.to_owned(), error);
    let cluster = name.cluster.clone();
    let disk = in_directory(dir, move |dir| prepare(dir, &cluster)).await;
    if let Some((size, free)) = disk.map_err(failed)? {
        let needed = snapshot.bytes() + RESERVE.min(size / 8);
        if free < needed {
            let dir = dir.to_owned();
            return Err(SaveError::NoRoom { dir, free, needed });
        }
    }
    let partial = Partial(dir.join(format!("{name}{PARTIAL}")));
    let mut file = tokio::fs::File::create(&partial.0).await.map_err(failed)?;
    let mut encrypted = Encrypted::start(snapshot, seal, PART_BYTES);
    while let Some(part) = encrypted.next().await {
        file.write_all(&part).await.map_err(failed)?;
    }
    let written = encrypted.finish().await?;
    file.flush().await.map_err(failed)?;
    file.sync_all().await.map_err(failed)?;
    let (expected, name) = (written.file, name.to_string());
    let published = in_directory(dir, move |dir| {
        if digest::of(File::open(&partial.0)?)? != expected {
            return Ok(false);
        }
        fs::rename(&partial.0, dir.join(name))?;
        File::open(dir)?.sync_all().map(|()| true)
    });
    match published.await.map_err(failed)? {
        true => Ok(written),
        false => Err(SaveError::Mismatch),
    }
}

pub async fn list(dir: &Path) -> io::Result<Vec<BackupName>> {
    let names = in_directory(dir, file_names).await?;
    Ok(names.iter().filter_map(|name| BackupName::parse(name)).collect())
}

async fn in_directory<T: Send + 'static>(
    dir: &Path,
    work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let dir = dir.to_owned();
    run_blocking(move || work(&dir)).await?
}

/// Creates the directory, removes what a killed manager of this cluster left, and returns the disk's size and free space.
fn prepare(dir: &Path, cluster: &str) -> io::Result<Option<(u64, u64)>> {
    files::make_dir(dir).map_err(|error| match error {
        SecurityError::Write { source, .. } => source,
        error => io::Error::other(error),
    })?;
    for file in file_names(dir)? {
        let name = file.strip_suffix(PARTIAL).and_then(BackupName::parse);
        if name.is_some_and(|name| name.cluster == cluster) {
            drop(Partial(dir.join(file)));
        }
    }
    Ok(machine::disk(dir))
}

fn file_names(dir: &Path) -> io::Result<Vec<String>> {
    fs::read_dir(dir)?
        .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
        .collect()
}

/// An unfinished file, which is removed on drop.
struct Partial(PathBuf);

impl Drop for Partial {
    fn drop(&mut self) {
        // It is gone if it was renamed. Otherwise the next backup tries again.
        let _ = fs::remove_file(&self.0);
    }
}
