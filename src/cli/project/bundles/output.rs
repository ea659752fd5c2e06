//! Adds the files that a release command wrote beside its code to the project's bundle. Everything here blocks.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{BufWriter, Seek, Write},
    path::{Path, PathBuf},
};

use super::pack::{Archive, PackError, unnamed_file};
use crate::{
    archive::{
        ArchiveError, Attributes, Item, Packer, compress, digest_file_during, link_stays_inside, visit,
    },
    model::{
        MAX_BUNDLE_BYTES,
        digest::Digest,
        save::{DELETED_LINK, SAVED_CODE, SQLITE_HEADER},
        text::escaped,
    },
    project::credentials::scan,
    terminal::error::CliError,
};

/// What a release command has written.
pub(crate) enum Output {
    Nothing,
    /// The project's bundle with those files.
    Bundle(Archive),
    /// Something that each replica must write itself: a database, or a link that leads out of the code.
    Local,
}

enum Written {
    Directory,
    File { is_executable: bool, content: Vec<u8> },
    Link(PathBuf),
    Deleted,
}

/// `save` is the tar archive of the job's last save, which has only what differs from `input`, and all directories.
pub(crate) fn add(input: &Archive, save: &[u8]) -> Result<Output, CliError> {
    let written = read(save).map_err(PackError::from)?;
    let is_local = written.iter().any(|(path, one)| match one {
        Written::File { content, .. } => content.starts_with(SQLITE_HEADER),
        Written::Link(target) => !link_stays_inside(path, target),
        Written::Directory | Written::Deleted => false,
    });
    if is_local {
        return Ok(Output::Local);
    }
    // The job has the agent's secrets, and may have written one to a file.
    for (path, one) in &written {
        if let Written::File { content, .. } = one
            && let Ok(Some(found)) = scan::content(path, &content[..])
        {
            let file = format!(
                "the release command's output {}",
                escaped(&path.to_string_lossy())
            );
            return Err(found.refusal_of_output(&file));
        }
    }
    let file = unnamed_file()?;
    let (blob, packed) = digest_file_during(&file, &Digest::default(), || pack(&input.file, written, &file));
    if !packed.map_err(PackError::from)? {
        return Ok(Output::Nothing);
    }
    let blob = blob.map_err(ArchiveError::io(Path::new(".")));
    Ok(Output::Bundle(Archive::new(file, blob.map_err(PackError::from)?)))
}

fn read(save: &[u8]) -> Result<BTreeMap<PathBuf, Written>, ArchiveError> {
    let mut all = BTreeMap::new();
    visit(save, |path, item| {
        let Some(path) = path
            .strip_prefix(SAVED_CODE)
            .ok()
            .filter(|path| path.parent().is_some())
        else {
            return Ok(());
        };
        let written = match item {
            Item::Directory => Written::Directory,
            Item::Link(target) if target == Path::new(DELETED_LINK) => Written::Deleted,
            Item::Link(target) => Written::Link(target),
            Item::File {
                is_executable,
                content: from,
                ..
            } => {
                let mut content = Vec::new();
                from.read_to_end(&mut content).map_err(ArchiveError::io(path))?;
                Written::File {
                    is_executable,
                    content,
                }
            }
        };
        all.insert(path.to_owned(), written);
        Ok(())
    })?;
    Ok(all)
}

/// Returns whether the result differs from `input`.
fn pack(mut input: &File, mut written: BTreeMap<PathBuf, Written>, to: &File) -> Result<bool, ArchiveError> {
    let failed = ArchiveError::io::<std::io::Error>(Path::new("."));
    input.rewind().map_err(&failed)?;
    let mut packer = Packer::new(compress(BufWriter::new(to)).map_err(&failed)?, MAX_BUNDLE_BYTES);
    visit(input, |path, item| {
        let is_directory = |one: &Path| one != path || matches!(item, Item::Directory);
        let is_replaced = path.ancestors().any(|one| {
            written
                .get(one)
                .is_some_and(|new| !matches!(new, Written::Directory) || !is_directory(one))
        });
        if is_replaced {
            return Ok(());
        }
        // These directories exist already.
        path.ancestors().for_each(|one| _ = written.remove(one));
        packer.item(path, item)
    })?;
    for (path, one) in &written {
        match one {
            Written::Directory => packer.directory(path, Attributes::of_bundle(true))?,
            Written::File {
                is_executable,
                content,
            } => {
                let attributes = Attributes::of_bundle(*is_executable);
                packer.file(path, attributes, content.len() as u64, &content[..])?;
            }
            Written::Link(target) => packer.link(path, target)?,
            Written::Deleted => {}
        }
    }
    packer
        .finish()
        .and_then(|out| out.finish()?.flush())
        .map_err(&failed)?;
    Ok(!written.is_empty())
}
