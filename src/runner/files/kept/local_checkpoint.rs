//! The local API's checkpoint of a replica that keeps files. It is one of those files, so it goes back together with the others.

use std::{
    fs::{self, File, Permissions},
    io::{self, Read},
    os::unix::fs::PermissionsExt,
    path::Path,
};

use crate::{
    files::disk::{dir::Dir, ownership::give},
    isolation::account::Account,
    model::Revision,
};

pub(crate) const FILE: &str = "checkpoint";
const VERSION: &str = "checkpoint.version";

/// Opens the checkpoint in a replica's `files`, and returns it with its version. Blocks.
pub(crate) fn open(files: &Path) -> io::Result<Option<(Revision, File)>> {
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
