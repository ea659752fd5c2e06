//! Files that are there whole or not at all, also after a power cut, and secret ones for their
//! owner only.
//!
//! What a process keeps is as safe as its directory ([`claim_dir`]): once nobody else can write there, no file in it
//! has to be mistrusted.

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use nix::sys::stat::{Mode, umask};
use nix::unistd::Uid;
use zeroize::Zeroizing;

use super::SecurityError;
use crate::model::text::read_text;

/// Where a runner's agents have their files, in its data directory: they may make links as they like.
pub const AGENTS_DIR: &str = "agents";

/// From now on what this process creates is for its user only, unless it says otherwise.
pub fn keep_to_owner() {
    umask(Mode::S_IRWXG | Mode::S_IRWXO);
}

/// Who may read a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Its owner only (0600).
    Secret,
    /// Everyone (0644).
    Public,
}

/// Replaces `path` by a file with this content: temporary name, fsync, rename, fsync of the
/// directory. Whoever reads sees the old content or the new.
///
/// # Errors
/// `Write`; `path` is then as it was.
pub fn write(path: &Path, content: &[u8], access: Access) -> Result<(), SecurityError> {
    write_with(path, access, |file| file.write_all(content))
}

/// As [`write()`], with the content written by `fill`.
///
/// # Errors
/// `Write`.
pub fn write_with(
    path: &Path,
    access: Access,
    fill: impl FnOnce(&mut File) -> io::Result<()>,
) -> Result<(), SecurityError> {
    replace(path, fill, access).map_err(|source| SecurityError::Write {
        path: path.to_owned(),
        source,
    })
}

/// The text in `path`, which a person may have written: see [`read_text`].
///
/// # Errors
/// `Read`, also where the file holds no text.
pub fn read(path: &Path) -> Result<String, SecurityError> {
    let text = fs::File::open(path).and_then(read_text);
    text.map_err(|source| SecurityError::read(path, source))
}

/// As [`read`], of a secret: its memory is zeroed when it goes.
///
/// # Errors
/// As [`read`].
pub fn read_secret(path: &Path) -> Result<Zeroizing<String>, SecurityError> {
    read(path).map(Zeroizing::new)
}

/// Takes a directory for what this process keeps; makes it as [`make_dir`] does if there is none. `path` may be a link.
///
/// # Errors
/// `Write`; `Content` when it is another user's, when others may write in it, and when a link in it leads elsewhere.
pub fn claim_dir(path: &Path) -> Result<(), SecurityError> {
    make_dir(path)?;
    let looked = fs::metadata(path).and_then(|found| Ok((found, link_in(path)?)));
    let (found, link) = looked.map_err(|source| SecurityError::read(path, source))?;
    let (owner, user, shown) = (found.uid(), Uid::effective().as_raw(), path.display());
    let reason = if owner != user {
        format!(
            "it belongs to user {owner}, and this process runs as user {user}: run `chown -R {user} {shown}`, or choose \
             another directory"
        )
    } else if found.mode() & 0o022 != 0 {
        format!(
            "other users can write to it: run `chmod go-w {shown}`, or choose another directory, such as a subdirectory"
        )
    } else if let Some(link) = link {
        format!(
            "{} is a symbolic link, and links are not followed here: replace it with its target",
            link.display()
        )
    } else {
        return Ok(());
    };
    let path = path.to_owned();
    Err(SecurityError::Content { path, reason })
}

/// A symbolic link in this directory or below it.
fn link_in(dir: &Path) -> io::Result<Option<PathBuf>> {
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        // Such as `lost+found`: this process can't use what is in it either. Or it has just gone.
        Err(error) if matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::NotFound) => {
            return Ok(None);
        }
        Err(error) => return Err(error),
    };
    for entry in entries {
        let entry = entry?;
        let kind = entry.file_type()?;
        // A runner has moved its agents' files to their standard path, and left this link.
        let is_own = || {
            entry.file_name() == AGENTS_DIR
                && fs::read_link(entry.path()).is_ok_and(|to| to == Path::new(quorate_model::KEPT_FILES_ROOT))
        };
        if kind.is_symlink() && !is_own() {
            return Ok(Some(entry.path()));
        }
        if kind.is_dir()
            && entry.file_name() != AGENTS_DIR
            && let Some(link) = link_in(&entry.path())?
        {
            return Ok(Some(link));
        }
    }
    Ok(None)
}

/// Makes a directory that only its owner may enter, and those above it: others may pass through these to what is theirs,
/// and see nothing of them. One that exists stays as it is. Its name is durable: everything in it is lost with its name,
/// however well it was synced.
///
/// # Errors
/// `Write`.
pub fn make_dir(path: &Path) -> Result<(), SecurityError> {
    make(path, 0o700).map_err(|source| SecurityError::Write {
        path: path.to_owned(),
        source,
    })
}

fn make(path: &Path, mode: u32) -> io::Result<()> {
    let parent = parent(path);
    if path.is_dir() {
        // Whoever made it may have died before its name was durable. A directory above that may not be read was
        // not made by us.
        return match File::open(parent) {
            Ok(above) => above.sync_all(),
            Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(()),
            Err(error) => Err(error),
        };
    }
    // One at a time, as each name is in another directory.
    if !parent.is_dir() {
        make(parent, 0o711)?;
    }
    match DirBuilder::new().mode(0o700).create(path) {
        // Somebody else made it meanwhile.
        Err(_) if path.is_dir() => {}
        Err(error) => return Err(error),
        // What it is made with, `umask` takes from.
        Ok(()) => fs::set_permissions(path, Permissions::from_mode(mode))?,
    }
    File::open(parent)?.sync_all()
}

/// The directory that has the name of this file or directory.
fn parent(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

fn replace(path: &Path, fill: impl FnOnce(&mut File) -> io::Result<()>, access: Access) -> io::Result<()> {
    // Distinct also between threads, so that two writers never share a temporary file.
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let parent = parent(path);
    let name = path.file_name().ok_or(ErrorKind::InvalidInput)?.to_string_lossy();
    let number = NEXT.fetch_add(1, Ordering::Relaxed);
    let temporary = parent.join(format!(".{name}.{}-{number}", std::process::id()));
    let mode = match access {
        Access::Secret => 0o600,
        Access::Public => 0o644,
    };
    let result = (|| {
        let mut file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(mode)
            .open(&temporary)?;
        file.set_permissions(Permissions::from_mode(mode))?;
        fill(&mut file)?;
        file.sync_all()?;
        fs::rename(&temporary, path)?;
        File::open(parent)?.sync_all()
    })();
    if result.is_err() {
        // The first error is the one to report; a left-over temporary file is never read.
        let _ = fs::remove_file(&temporary);
    }
    result
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn content_is_replaced_with_the_right_mode_and_nothing_is_left_over() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        fs::write(&path, "old").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o666)).unwrap();
        write(&path, b"new", Access::Secret).unwrap();
        assert_eq!(read(&path).unwrap(), "new");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_file_may_begin_with_a_byte_order_mark() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("join.token");
        fs::write(&path, "\u{feff}qjt_x\n").unwrap();
        assert_eq!(read(&path).unwrap(), "qjt_x\n");
    }

    /// That names outlive a power cut is what the fault `power-all` of `jepsen/` finds out.
    #[test]
    fn directories_are_made_for_their_owner_and_left_alone_where_they_exist() {
        let dir = tempfile::tempdir().unwrap();
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        let (above, path) = (dir.path().join("a"), dir.path().join("a/b"));
        make_dir(&path).unwrap();
        assert_eq!((mode(&above), mode(&path)), (0o711, 0o700));
        fs::set_permissions(&path, fs::Permissions::from_mode(0o750)).unwrap();
        make_dir(&path).unwrap();
        assert_eq!(mode(&path), 0o750);
        let file = path.join("file");
        fs::write(&file, "x").unwrap();
        assert!(make_dir(&file).is_err() && make_dir(&file.join("c")).is_err());
    }

    #[test]
    fn a_directory_that_others_could_change_is_no_place_to_keep_anything() {
        let dir = tempfile::tempdir().unwrap();
        let (path, link) = (dir.path().join("data"), dir.path().join("link"));
        claim_dir(&path).unwrap();
        symlink(&path, &link).unwrap();
        claim_dir(&link).unwrap();
        let refused = |words: &str| {
            let error = claim_dir(&link).unwrap_err().to_string();
            assert!(error.contains(words), "{error}");
        };

        fs::create_dir_all(path.join(AGENTS_DIR).join("p-1")).unwrap();
        symlink("/etc", path.join(AGENTS_DIR).join("p-1/etc")).unwrap();
        claim_dir(&link).unwrap();
        fs::create_dir(path.join("raft")).unwrap();
        symlink("/etc/passwd", path.join("raft/db")).unwrap();
        refused("raft/db is a symbolic link");
        for mode in [0o770, 0o702] {
            fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
            refused("run `chmod go-w");
        }
    }

    #[test]
    #[ignore = "make test-system: needs root"]
    fn a_directory_of_another_user_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        std::os::unix::fs::chown(&dir, Some(61_200), None).unwrap();
        let error = claim_dir(dir.path()).unwrap_err().to_string();
        let expected = "it belongs to user 61200, and this process runs as user 0: run `chown";
        assert!(error.contains(expected), "{error}");
    }

    #[test]
    fn a_failed_write_names_the_file_and_leaves_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("taken");
        fs::create_dir(&path).unwrap();
        let error = write(&path, b"x", Access::Public).unwrap_err();
        assert!(error.to_string().contains("taken"), "{error}");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
