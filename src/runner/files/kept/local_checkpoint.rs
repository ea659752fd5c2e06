//! The local API's checkpoint of a replica that keeps files. It is one of those files, so it goes back together with the others.

use std::{
    fs::{self, File, Permissions},
    io::{self, Read},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use tokio::time::{Instant, timeout};

use super::dir::Dir;
use crate::{
    blocking,
    checkpoints::{
        checkpoint::{CheckpointFile, SAVED_WITHIN, outcome_unknown, unexpected_version},
        ownership::give,
    },
    http::Problem,
    isolation::account::Account,
    model::{Blob, Precondition, Revision, digest},
};

pub(crate) const FILE: &str = "checkpoint";
const VERSION: &str = "checkpoint.version";

/// Opens the checkpoint in a replica's `files`, and returns it with its version. Blocks.
fn open(files: &Path) -> io::Result<Option<(Revision, File)>> {
    let files = Dir::open(files)?;
    let version = files
        .file(VERSION)?
        .map(|file| io::read_to_string(file.take(20)))
        .transpose()?;
    // An uploaded archive may lack the version.
    let version = version.and_then(|text| text.parse().ok()).unwrap_or(1);
    Ok(files.file(FILE)?.map(|file| (version, file)))
}

/// Moves a file into a replica's `files` as its checkpoint. Blocks.
pub(crate) fn store(files: &Path, from: &Path, version: Revision, owner: Option<Account>) -> io::Result<()> {
    let (files, file) = (Dir::open(files)?, File::open(from)?);
    file.set_permissions(Permissions::from_mode(0o400))?;
    give(from, owner)?;
    file.sync_all()?;
    // The version comes first, so that no crash leaves new content under an old version.
    files.write(VERSION, version.to_string().as_bytes())?;
    fs::rename(from, files.at(FILE))
}

impl CheckpointFile {
    /// The version, the content and the size of the checkpoint that the local API returns.
    pub(crate) async fn read(&self) -> Result<Option<(Revision, tokio::fs::File, u64)>, String> {
        let Some(files) = self.kept_files() else {
            let Some((latest, file)) = self.provide().await? else {
                return Ok(None);
            };
            let size = file.metadata().await.map_err(|error| error.to_string())?.len();
            return Ok(Some((latest.version, file, size)));
        };
        let _turn = self.turn.lock().await;
        let sized =
            |(version, file): (_, File)| file.metadata().map(|found| (version, file.into(), found.len()));
        blocking(move || open(&files)?.map(sized).transpose())
            .await
            .map_err(|error| error.to_string())
    }

    /// Stores the file `sent` as the checkpoint, and returns its version once a save has it. The caller holds the turn.
    pub(crate) async fn save_as_file(
        &self,
        files: PathBuf,
        sent: PathBuf,
        blob: Blob,
        condition: Precondition,
    ) -> Result<Revision, Problem> {
        let saved = async {
            // No cut may fall between the two files.
            let saver = self.saver.clone().lock_owned().await;
            let (floor, owner) = (self.latest().map(|latest| latest.version), self.owner());
            let (version, written) = blocking(move || {
                let (_saver, failed) = (saver, |error: io::Error| outcome_unknown(&error.to_string()));
                let (current, file) = open(&files).map_err(failed)?.unzip();
                let version = match current {
                    _ if condition.holds(current) => {
                        let version = current.max(floor).unwrap_or(0).saturating_add(1);
                        store(&files, &sent, version, owner)
                            .map(|()| version)
                            .map_err(failed)?
                    }
                    // The response to the same request may have been lost.
                    Some(own)
                        if file.is_some_and(|file| digest::of(file).is_ok_and(|found| found == blob)) =>
                    {
                        own
                    }
                    _ => return Err(unexpected_version(current)),
                };
                Ok((version, Instant::now()))
            })
            .await?;
            let saved = self.barrier().wait(written).await;
            saved.map(|()| version).map_err(|why| outcome_unknown(&why))
        };
        timeout(SAVED_WITHIN, saved).await.unwrap_or_else(|_| {
            let why = self.unsaved.borrow().clone();
            Err(outcome_unknown(
                why.as_deref()
                    .unwrap_or("its files were not saved in time; send it again"),
            ))
        })
    }
}
