//! Writes the archives of bundles. The same files always give the same bytes. Everything here blocks.

use std::{
    env,
    fs::{self, File, Metadata},
    io::{self, BufWriter, Write},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use super::parts::{self, Part, PartCache};
use crate::{
    archive::{ArchiveError, Attributes, Packer, compress, digest_file_during, link_stays_inside},
    model::{Blob, MAX_BUNDLE_BYTES, digest::Digest, error_chain},
    project::{
        credentials::scan,
        directory::files::{self, Entry, Kind, Stamp},
    },
    terminal::{error::CliError, progress},
};

/// How often a project is packed before a file that keeps changing is reported.
const ATTEMPTS: usize = 3;

/// An archive on this machine. A temporary one has no name, so it disappears however this process exits.
#[derive(Debug, Clone)]
pub(crate) struct Archive {
    pub file: Arc<File>,
    pub blob: Blob,
}

impl Archive {
    pub(crate) fn new(file: File, blob: Blob) -> Self {
        let file = Arc::new(file);
        Self { file, blob }
    }
}

/// A project's archive, and what it contains.
#[derive(Debug)]
pub(crate) struct Code {
    pub archive: Archive,
    /// The entries that are not in `archive`, because they are bundles of their own.
    pub parts: Vec<Part>,
    /// All entries, including those of the parts.
    pub listing: files::Listing,
}

pub(super) enum PackError {
    Changed(PathBuf),
    Failed(CliError),
}

impl From<ArchiveError> for PackError {
    fn from(error: ArchiveError) -> Self {
        let next = match error {
            ArchiveError::Io { .. } => {
                "check the file's permissions, and the free space in $TMPDIR and ~/.cache"
            }
            _ => "list the files that the agent does not need in .quorateignore",
        };
        let what = format!("cannot pack the bundle: {}", error_chain(&error));
        Self::Failed(CliError::local(what, next))
    }
}

impl From<PackError> for CliError {
    fn from(error: PackError) -> Self {
        match error {
            PackError::Failed(error) => error,
            PackError::Changed(path) => Self::local(
                format!("{path:?} changed while it was read"),
                "stop the program that writes to it, or list it in .quorateignore",
            ),
        }
    }
}

/// The directory for results that can be built again. It is created if it is missing.
pub(crate) fn cache_dir() -> Result<PathBuf, CliError> {
    let next = "set XDG_CACHE_HOME to a writable directory";
    let absolute = |name| {
        env::var_os(name)
            .map(PathBuf::from)
            .filter(|dir| dir.is_absolute())
    };
    let base = absolute("XDG_CACHE_HOME").or_else(|| Some(absolute("HOME")?.join(".cache")));
    let base =
        base.ok_or_else(|| CliError::local("there is no cache directory, because HOME is not set", next))?;
    let dir = base.join("quorate");
    fs::create_dir_all(&dir)
        .map_err(|error| CliError::local(format!("cannot create {}: {error}", dir.display()), next))?;
    Ok(dir)
}

/// Packs everything in `dir`, without ignore rules. The file `to` appears only when it is complete.
pub(crate) fn pack_directory(dir: &Path, to: &Path) -> Result<Blob, CliError> {
    let entries = files::everything(dir)?;
    for entry in entries.iter().filter(|entry| matches!(entry.kind, Kind::File(_))) {
        if let Some(found) = scan::dependency(dir, &entry.path)? {
            let file = format!("the dependency's file {:?}", entry.path);
            return Err(found.refusal(&file, "the package's own exclusions"));
        }
    }
    let partial = to.with_extension(format!("{:016x}.partial", rand::random::<u64>()));
    let packed = create(&partial).and_then(|file| {
        let blob = write_and_hash(dir, &entries, None, &file)?;
        let published = file.sync_all().and_then(|()| fs::rename(&partial, to));
        published.map_err(ArchiveError::io(to))?;
        Ok(blob)
    });
    if packed.is_err() {
        // The first error is the one to report.
        let _ = fs::remove_file(&partial);
    }
    Ok(packed?)
}

/// Packs the files of `dir` that `list` selects, and an `extra` one with its text. It starts over if a file changes meanwhile.
///
/// With `parts`, the large entries are bundles of their own.
pub(crate) fn pack_code(
    dir: &Path,
    extra: Option<(&str, &str)>,
    parts: Option<&PartCache<'_>>,
    mut list: impl FnMut() -> Result<files::Listing, CliError>,
) -> Result<Code, CliError> {
    let mut retries = 1..ATTEMPTS;
    loop {
        match try_pack_code(dir, extra, parts, list()?) {
            Err(PackError::Changed(_)) if retries.next().is_some() => {}
            packed => return Ok(packed?),
        }
    }
}

fn try_pack_code(
    dir: &Path,
    extra: Option<(&str, &str)>,
    cache: Option<&PartCache<'_>>,
    mut listing: files::Listing,
) -> Result<Code, PackError> {
    let mut parts = Vec::new();
    let mut in_parts = Vec::new();
    if let Some(cache) = cache {
        for (path, mut entries) in parts::take(dir, &mut listing.entries, cache.with_files) {
            let known = cache.find(dir, &entries);
            let mut archive = None;
            if known.is_none() {
                let listed = entries.len();
                entries =
                    without_cluster_credentials(dir, entries, &mut listing).map_err(PackError::Failed)?;
                if entries.is_empty() {
                    continue;
                }
                let packed = archive.insert(pack_entries(dir, &entries, None)?);
                // Otherwise the next deploy would not say what it leaves out.
                if entries.len() == listed {
                    cache.remember(dir, &entries, packed.blob);
                }
            }
            let blob = known.or(archive.as_ref().map(|archive| archive.blob));
            parts.extend(blob.map(|blob| Part { path, blob, archive }));
            in_parts.extend(entries);
        }
    }
    let entries = std::mem::take(&mut listing.entries);
    listing.entries = without_cluster_credentials(dir, entries, &mut listing).map_err(PackError::Failed)?;
    let archive = pack_entries(dir, &listing.entries, extra)?;
    listing.entries.extend(in_parts);
    listing.entries.sort_by(|a, b| a.path.cmp(&b.path));
    Ok(Code {
        archive,
        parts,
        listing,
    })
}

fn pack_entries(dir: &Path, entries: &[Entry], extra: Option<(&str, &str)>) -> Result<Archive, PackError> {
    let file = unnamed_file()?;
    let blob = write_and_hash(dir, entries, extra, &file)?;
    Ok(Archive::new(file, blob))
}

/// Leaves out the files that are a cluster's credentials, and fails for one that may be needed. It reads every file, so it is not
/// part of listing them, which `--watch` does all the time. A file that changes afterwards no longer has its stamp.
fn without_cluster_credentials(
    dir: &Path,
    entries: Vec<Entry>,
    listing: &mut files::Listing,
) -> Result<Vec<Entry>, CliError> {
    let mut kept = Vec::new();
    for entry in entries {
        let found = match entry.kind {
            Kind::File(_) => scan::file(dir, &entry.path)?,
            Kind::Directory | Kind::Link(_) => None,
        };
        match found {
            None => kept.push(entry),
            Some(found) if found.is_whole_file && !listing.named.contains(&entry.path) => {
                listing.cluster_credentials.push(entry.path);
            }
            Some(found) => {
                return Err(found.refusal(
                    &format!("{:?}", entry.path),
                    ".quorateignore, and not in `include`",
                ));
            }
        }
    }
    Ok(kept)
}

fn create(path: &Path) -> Result<File, PackError> {
    Ok(File::create_new(path).map_err(ArchiveError::io(path))?)
}

pub(super) fn unnamed_file() -> Result<File, PackError> {
    let path = env::temp_dir().join(format!("quorate-{:016x}.tar.zst", rand::random::<u64>()));
    let file = create(&path)?;
    fs::remove_file(&path).map_err(ArchiveError::io(&path))?;
    Ok(file)
}

/// Writes the archive to an empty file.
fn write_and_hash(
    dir: &Path,
    entries: &[Entry],
    extra: Option<(&str, &str)>,
    file: &File,
) -> Result<Blob, PackError> {
    let (blob, written) = digest_file_during(file, &Digest::default(), || write(dir, entries, extra, file));
    written?;
    Ok(blob.map_err(ArchiveError::io(dir))?)
}

fn write(dir: &Path, entries: &[Entry], extra: Option<(&str, &str)>, file: &File) -> Result<(), PackError> {
    let total = entries.iter().map(Entry::bytes).fold(0, u64::saturating_add);
    if total > MAX_BUNDLE_BYTES {
        return Err(ArchiveError::TooLarge(MAX_BUNDLE_BYTES).into());
    }
    let unwritable = ArchiveError::io::<io::Error>(dir);
    let bar = progress::labelled("packing", total);
    let out = compress(BufWriter::new(file)).map_err(&unwritable)?;
    let mut packer = Packer::new(out, MAX_BUNDLE_BYTES);
    for Entry { path, kind } in entries {
        match kind {
            Kind::Directory => packer.directory(path, Attributes::of_bundle(true))?,
            Kind::File(stamp) => add_file(&mut packer, dir, path, *stamp, &bar)?,
            Kind::Link(target) if link_stays_inside(path, target) => packer.link(path, target)?,
            Kind::Link(target) => {
                return Err(PackError::Failed(CliError::usage(
                    format!(
                        "{path:?} is a link to {target:?}, which is absolute or leads outside the bundle"
                    ),
                    "list it in `include` to bundle a copy of its target, or in .quorateignore to leave it out",
                )));
            }
        }
    }
    if let Some((path, text)) = extra {
        packer.file(
            path.as_ref(),
            Attributes::of_bundle(false),
            text.len() as u64,
            text.as_bytes(),
        )?;
    }
    let finished = packer.finish().and_then(|out| out.finish()?.flush());
    Ok(finished.map_err(&unwritable)?)
}

fn add_file(
    packer: &mut Packer<impl Write>,
    dir: &Path,
    path: &Path,
    listed: Stamp,
    bar: &indicatif::ProgressBar,
) -> Result<(), PackError> {
    let file = match File::open(dir.join(path)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(PackError::Changed(path.into())),
        opened => opened.map_err(ArchiveError::io(path))?,
    };
    let is_executable = |metadata: Metadata| metadata.mode() & 0o100 != 0;
    let attributes = Attributes::of_bundle(file.metadata().is_ok_and(is_executable));
    let added = packer.file(path, attributes, listed.bytes, bar.wrap_read(&file));
    if Stamp::of(&file.metadata().map_err(ArchiveError::io(path))?) != listed {
        return Err(PackError::Changed(path.into()));
    }
    Ok(added?)
}
