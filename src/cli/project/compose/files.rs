//! Selects the files that a service mounts, and packs them into one archive.

use std::{
    fs::File,
    io::{self, BufWriter, Seek},
    path::{Path, PathBuf},
};

use ignore::WalkBuilder;

use super::{
    paths::{Content, Copied},
    service::Request,
};
use crate::{
    archive::Overlay,
    model::{Mount, digest},
    project::{bundles::pack::Archive, dockerfile::Scratch},
    terminal::error::CliError,
};

/// Nothing is packed for a path that one of the `mounts` hides.
pub(super) fn pack(request: &Request, files: &[Copied], mounts: &[Mount]) -> Result<Archive, CliError> {
    let scratch = Scratch::new()?;
    let mut file = scratch.file()?;
    write(request, files, mounts, &file).map_err(|error| {
        CliError::local(
            format!("cannot pack the mounted files: {error}"),
            "list what the service does not need in a .quorateignore in the mounted directory; nothing was changed",
        )
    })?;
    let blob = file.rewind().and_then(|()| digest::of(&file));
    let blob = blob.map_err(|error| scratch.unwritable(&error))?;
    Ok(Archive::new(file, blob))
}

pub(super) fn write(request: &Request, files: &[Copied], mounts: &[Mount], out: &File) -> io::Result<()> {
    let mut packer = Overlay::new(BufWriter::new(out));
    let targets = files
        .iter()
        .map(|one| &one.target)
        .chain(mounts.iter().map(|one| &one.target));
    let targets: Vec<_> = targets.map(PathBuf::from).collect();
    for Copied { target, content, .. } in files {
        let target = Path::new(target);
        match content {
            Content::Text(text) => packer.add_text(text, target)?,
            Content::File(path) => packer.add(&path.canonicalize()?, target)?,
            Content::Directory(path) => {
                let root = path.canonicalize()?;
                let inner = targets.iter().filter_map(|other| other.strip_prefix(target).ok());
                let withheld = request
                    .withheld
                    .iter()
                    .filter_map(|other| other.strip_prefix(path).ok());
                let hidden: Vec<_> = inner.chain(withheld).map(|rest| root.join(rest)).collect();
                let mut walk = WalkBuilder::new(&root);
                // Files that Git ignores, such as a build's output, are often the reason for a mount.
                walk.standard_filters(false)
                    .add_custom_ignore_filename(".quorateignore")
                    .sort_by_file_name(Ord::cmp);
                walk.filter_entry(move |entry| {
                    let is_unwanted = [".git", "__pycache__", ".DS_Store"]
                        .iter()
                        .any(|name| entry.file_name() == *name);
                    !is_unwanted && !hidden.iter().any(|path| path == entry.path())
                });
                for entry in walk.build() {
                    let path = entry.map_err(io::Error::other)?.into_path();
                    packer.add(
                        &path,
                        &target.join(path.strip_prefix(&root).map_err(io::Error::other)?),
                    )?;
                }
            }
        }
    }
    packer.finish()
}
