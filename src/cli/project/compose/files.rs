//! Selects the files that a service mounts, and packs them into one archive.

use std::{
    fmt::Display,
    fs::File,
    io::{BufWriter, Seek},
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
    project::{
        bundles::pack::Archive,
        credentials::{Guess, LeftOut, is_cluster_directory, scan},
        directory::files::holds_cluster,
        dockerfile::Scratch,
    },
    terminal::error::CliError,
};

const IGNORE_FILE: &str = ".quorateignore";

/// Nothing is packed for a path that one of the `mounts` hides.
pub(super) fn pack(request: &Request, files: &[Copied], mounts: &[Mount]) -> Result<Archive, CliError> {
    let scratch = Scratch::new()?;
    let mut file = scratch.file()?;
    write(request, files, mounts, &file)?
        .report("pass their values with `env_file` or `secrets`, or mount such a file by its own name");
    let blob = file.rewind().and_then(|()| digest::of(&file));
    let blob = blob.map_err(|error| scratch.unwritable(&error))?;
    Ok(Archive::new(file, blob))
}

fn unpackable(error: impl Display) -> CliError {
    CliError::local(
        format!("cannot pack the mounted files: {error}"),
        "list what the service does not need in a .quorateignore in the mounted directory; nothing was changed",
    )
}

/// Returns the credentials that were left out of directories.
pub(super) fn write(
    request: &Request,
    files: &[Copied],
    mounts: &[Mount],
    out: &File,
) -> Result<LeftOut, CliError> {
    let mut packer = Overlay::new(BufWriter::new(out));
    let mut left_out = LeftOut::default();
    let targets = files
        .iter()
        .map(|one| &one.target)
        .chain(mounts.iter().map(|one| &one.target));
    let targets: Vec<_> = targets.map(PathBuf::from).collect();
    for Copied { target, content, .. } in files {
        let target = Path::new(target);
        let refuse = |found: scan::Finding| {
            let next = "make it one of the service's `secrets`, or remove it; nothing was changed";
            let refusal = found.refusal(&format!("the file for {target:?}"), IGNORE_FILE);
            Err(refusal.advised(Some(next.into())))
        };
        match content {
            Content::Text(text) => {
                let found = scan::content(Path::new(""), text.as_bytes()).map_err(unpackable)?;
                found.map_or(Ok(()), refuse)?;
                packer.add_text(text, target).map_err(unpackable)?;
            }
            Content::File(path) => {
                scan::file(Path::new(""), path)?.map_or(Ok(()), refuse)?;
                let added = path.canonicalize().and_then(|path| packer.add(&path, target));
                added.map_err(unpackable)?;
            }
            Content::Directory(path) => {
                let root = path.canonicalize().map_err(unpackable)?;
                let inner = targets.iter().filter_map(|other| other.strip_prefix(target).ok());
                let withheld = request
                    .withheld
                    .iter()
                    .filter_map(|other| other.strip_prefix(path).ok());
                let hidden = inner.chain(withheld).map(|rest| root.join(rest)).collect();
                for path in select(&root, hidden, &mut left_out)? {
                    let [from, to] = [&*root, target].map(|dir| PathBuf::from_iter(dir.iter().chain(&path)));
                    packer.add(&from, &to).map_err(unpackable)?;
                }
            }
        }
    }
    packer.finish().map_err(unpackable)?;
    Ok(left_out)
}

/// The relative paths to pack of a mounted directory, beginning with the empty one.
fn select(root: &Path, hidden: Vec<PathBuf>, left_out: &mut LeftOut) -> Result<Vec<PathBuf>, CliError> {
    if is_cluster_directory(root) {
        return Err(holds_cluster(root));
    }
    let mut walk = WalkBuilder::new(root);
    // Files that Git ignores, such as a build's output, are often the reason for a mount.
    walk.standard_filters(false)
        .add_custom_ignore_filename(IGNORE_FILE)
        .sort_by_file_name(Ord::cmp);
    walk.filter_entry(move |entry| {
        let is_unwanted = [".git", "__pycache__", ".DS_Store"]
            .iter()
            .any(|name| entry.file_name() == *name);
        let is_dir = entry.file_type().is_some_and(|kind| kind.is_dir());
        let is_hidden = hidden.iter().any(|path| path == entry.path());
        !(is_unwanted || is_hidden || is_dir && is_cluster_directory(entry.path()))
    });
    let guess = Guess::new();
    let mut paths = Vec::new();
    for entry in walk.build() {
        let entry = entry.map_err(unpackable)?;
        let path = entry.path().strip_prefix(root).map_err(unpackable)?.to_owned();
        let is_file = entry.file_type().is_some_and(|kind| kind.is_file());
        if (is_file || entry.path_is_symlink()) && guess.matches(root, &path, is_file) {
            left_out.guessed.push(path);
            continue;
        }
        match is_file.then(|| scan::file(root, &path)).transpose()?.flatten() {
            None => paths.push(path),
            Some(found) if found.is_whole_file => left_out.of_cluster.push(path),
            Some(found) => {
                let file = format!("{:?}", entry.path());
                return Err(found.refusal(&file, "a .quorateignore in the mounted directory"));
            }
        }
    }
    Ok(paths)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{
        project::fixture::{assert_fails, tree},
        security::ApiToken,
    };

    #[test]
    fn a_mounted_directory_is_copied_without_credentials() {
        let token = ApiToken::generate().unwrap().to_string();
        let tree = tree(&[
            (".env", ""),
            ("app.py", ""),
            ("ci", &token),
            ("quorate-dev/admin.token", ""),
            ("quorate-dev/endpoints", ""),
        ]);
        let root = tree.path().join("shop");
        let mut left_out = LeftOut::default();
        let paths = select(&root, Vec::new(), &mut left_out).unwrap();
        assert_eq!(
            json!([paths, left_out.guessed, left_out.of_cluster]),
            json!([["", "app.py"], [".env"], ["ci"]])
        );

        assert_fails(
            select(&root.join("quorate-dev"), Vec::new(), &mut left_out),
            "keys of a Quorate cluster",
        );
        std::fs::write(root.join("app.py"), format!("TOKEN = '{token}'")).unwrap();
        assert_fails(
            select(&root, Vec::new(), &mut left_out),
            "contains a Quorate token",
        );
    }
}
