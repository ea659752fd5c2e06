//! Shows replicas their files at [`KEPT_FILES_ROOT`], whatever the runner's data directory is.
//!
//! Programs record absolute paths, and they resolve symbolic links first, so the path has to be real. There are three ways:
//!
//! | runner | way |
//! |---|---|
//! | with the default `data_dir` | the files are there already |
//! | in a container that an engine has prepared | [`relocate`] moves them there, and leaves a link in the data directory |
//! | any other | each process gets a [mount namespace] in which they are bound there |
//!
//! The runner itself always uses the real paths. Everything here blocks.
//!
//! [mount namespace]: https://man7.org/linux/man-pages/man7/mount_namespaces.7.html

use std::{
    env,
    ffi::{OsStr, OsString},
    fs::{self, File},
    io,
    os::{
        fd::AsRawFd,
        unix::{
            ffi::{OsStrExt, OsStringExt},
            fs::{MetadataExt, OpenOptionsExt, symlink},
        },
    },
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use nix::{
    mount::{MsFlags, mount},
    sched::{CloneFlags, unshare},
    sys::{
        prctl::set_dumpable,
        stat::{Mode, umask},
    },
    unistd::{Gid, Uid},
};
use rustix::fs::{CWD, RenameFlags, renameat_with};

use crate::model::KEPT_FILES_ROOT;

/// The argument with which the runner's binary only tries to enter a view.
pub(crate) const PROBE: &str = "--probe-view";

const NONE: Option<&str> = None;

/// Moves the directory `agents` to [`KEPT_FILES_ROOT`], unless something else is there, and leaves a link in its place.
///
/// Processes that an earlier runner has started keep working, and so do the paths that they have recorded.
pub(crate) fn relocate(agents: &Path) -> io::Result<()> {
    let root = Path::new(KEPT_FILES_ROOT);
    if agents.canonicalize()? == root {
        return Ok(());
    }
    let parent = root.parent().unwrap_or(root);
    for dir in Vec::from_iter(parent.ancestors().take_while(|dir| !dir.exists()))
        .into_iter()
        .rev()
    {
        fs::create_dir(dir)?;
        fs::set_permissions(dir, std::os::unix::fs::PermissionsExt::from_mode(0o755))?;
    }
    // An interrupted attempt has left a link to itself.
    if fs::read_link(root).is_ok_and(|target| target == root) {
        fs::remove_file(root)?;
    }
    // The exchange is atomic, so the old path never leads nowhere. It fails if they are on different file systems.
    symlink(root, root)?;
    let exchanged = renameat_with(CWD, agents, CWD, root, RenameFlags::EXCHANGE);
    Ok(exchanged.inspect_err(|_| _ = fs::remove_file(root))?)
}

/// A mount namespace in which a directory appears at [`KEPT_FILES_ROOT`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct View {
    /// The canonical path of that directory.
    pub real: PathBuf,
}

impl View {
    /// Finds out whether a process can enter it. `shim` is the runner's binary.
    ///
    /// # Errors
    /// Why not.
    pub(crate) fn probe(&self, shim: &Path, subcommand: &str) -> Result<(), String> {
        if self.real.to_str().is_none_or(|path| path.contains(':')) {
            return Err("`data_dir` has a colon, or is not UTF-8".into());
        }
        let mut command = Command::new(shim);
        command.args([subcommand, PROBE]).arg(&self.real).current_dir("/");
        let output = command
            .stdin(Stdio::null())
            .output()
            .map_err(|error| error.to_string())?;
        if output.status.success() {
            return Ok(());
        }
        Err(String::from_utf8_lossy(&output.stderr).trim().to_owned())
    }

    /// A path, or a list of paths with colons between them, as a process in the view sees it. Any other text stays as it is.
    pub(crate) fn show(&self, text: &OsStr) -> OsString {
        let show = |path: &[u8]| match path.strip_prefix(self.real.as_os_str().as_bytes()) {
            Some(rest) if rest.starts_with(b"/") => [KEPT_FILES_ROOT.as_bytes(), rest].concat(),
            _ => path.to_vec(),
        };
        OsString::from_vec(Vec::from_iter(text.as_bytes().split(|byte| *byte == b':').map(show)).join(&b':'))
    }

    /// Enters the view, with the same working directory. The process must have only one thread.
    pub(crate) fn enter(&self) -> io::Result<()> {
        let dir = self.show(env::current_dir()?.as_os_str());
        if !Uid::effective().is_root() {
            enter_user_namespace()?;
        }
        unshare(CloneFlags::CLONE_NEWNS)?;
        // The machine's later mounts still arrive here, and these do not leave.
        mount(NONE, "/", NONE, MsFlags::MS_REC | MsFlags::MS_SLAVE, NONE)?;
        // It is opened first, because it may be below a directory that is covered next.
        let real = open_path(&self.real)?;
        let mask = umask(Mode::S_IWGRP | Mode::S_IWOTH);
        provide_mount_point(Path::new(KEPT_FILES_ROOT))?;
        umask(mask);
        bind(&path_of(&real), Path::new(KEPT_FILES_ROOT))?;
        env::set_current_dir(dir)
    }
}

/// Gets the right to mount, and keeps the user and the group. See <https://man7.org/linux/man-pages/man7/user_namespaces.7.html>.
fn enter_user_namespace() -> io::Result<()> {
    let user = Uid::effective();
    let group = Gid::effective();
    unshare(CloneFlags::CLONE_NEWUSER)?;
    // Otherwise these files belong to root.
    set_dumpable(true)?;
    fs::write("/proc/self/setgroups", "deny")?;
    fs::write("/proc/self/uid_map", format!("{user} {user} 1"))?;
    fs::write("/proc/self/gid_map", format!("{group} {group} 1"))?;
    Ok(set_dumpable(false)?)
}

/// Makes `point` a directory that all users can reach, in this namespace alone.
///
/// If the machine lacks it, the last directory on the way is covered with a read-only one that has the same entries, and the rest
/// of the path. So nothing is created on the machine, where only root could.
fn provide_mount_point(point: &Path) -> io::Result<()> {
    let is_open = |dir: &Path| {
        dir.symlink_metadata()
            .is_ok_and(|found| found.is_dir() && found.mode() & 0o001 != 0)
    };
    let way = Vec::from_iter(point.ancestors());
    let Some(missing) = way.into_iter().rev().find(|dir| !is_open(dir)) else {
        return Ok(());
    };
    let covered = missing.parent().filter(|dir| dir.parent().is_some());
    let covered = covered.ok_or_else(|| io::Error::other("there is no /var"))?;
    let original = open_path(covered)?;
    // A user may be allowed to pass through a directory, but not to list it.
    let entries = Vec::from_iter(fs::read_dir(covered).into_iter().flatten().flatten());
    mount(
        Some("tmpfs"),
        covered,
        Some("tmpfs"),
        MsFlags::empty(),
        Some("mode=755"),
    )?;
    for entry in entries.iter().filter(|entry| entry.path() != missing) {
        let from = path_of(&original).join(entry.file_name());
        let to = entry.path();
        let kind = entry.file_type()?;
        let copied = if kind.is_symlink() {
            fs::read_link(from).and_then(|target| symlink(target, to))
        } else if kind.is_dir() {
            fs::create_dir(&to).and_then(|()| bind(&from, &to))
        } else {
            File::create(&to).and_then(|_| bind(&from, &to))
        };
        // It may have been removed meanwhile.
        copied.or_else(|error| {
            if error.kind() == io::ErrorKind::NotFound {
                Ok(())
            } else {
                Err(error)
            }
        })?;
    }
    fs::create_dir_all(point)?;
    // Files that a program created there would vanish with its process.
    let read_only = MsFlags::MS_REMOUNT | MsFlags::MS_BIND | MsFlags::MS_RDONLY;
    Ok(mount(NONE, covered, NONE, read_only, NONE)?)
}

fn open_path(path: &Path) -> io::Result<File> {
    File::options()
        .read(true)
        .custom_flags(nix::libc::O_PATH)
        .open(path)
}

fn path_of(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

fn bind(from: &Path, to: &Path) -> io::Result<()> {
    Ok(mount(
        Some(from),
        to,
        NONE,
        MsFlags::MS_BIND | MsFlags::MS_REC,
        NONE,
    )?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paths_inside_the_real_directory_are_changed() {
        let view = View {
            real: "/data/agents".into(),
        };
        let shown = view.show("/data/agents/a/bin:/x/data/agents/a:/data/agents2/a:".as_ref());
        assert_eq!(
            shown,
            "/var/lib/quorate/runner/agents/a/bin:/x/data/agents/a:/data/agents2/a:"
        );
    }
}
