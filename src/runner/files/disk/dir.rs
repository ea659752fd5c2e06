//! An open directory of the agent's, in which a runner with more rights can work without following a link. Everything here blocks.

use std::{
    ffi::OsStr,
    fs::{self, DirBuilder, File, Permissions},
    io::{self, Write},
    os::{
        fd::AsRawFd,
        unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt},
    },
    path::{Path, PathBuf},
};

use nix::unistd::Uid;
use rustix::fs::FileType;

use super::{ignore_absent, nofollow, ownership::give};
use crate::isolation::account::Account;

pub(crate) struct Dir(pub File);

/// Adds the owner's permissions that an entry lacks. Root needs none, and any other runner shares its user with the program, which
/// may have taken them away.
pub(crate) fn allow(path: &Path, needed: u32) -> io::Result<()> {
    let user = Uid::effective();
    if user.is_root() {
        return Ok(());
    }
    let found = path.symlink_metadata()?;
    if found.uid() == user.as_raw() && found.mode() & needed != needed && !found.is_symlink() {
        fs::set_permissions(path, Permissions::from_mode(found.mode() | needed))?;
    }
    Ok(())
}

impl Dir {
    /// Opens a directory in order to change it.
    pub(crate) fn open_to_change(path: &Path) -> io::Result<Self> {
        allow(path, 0o700)?;
        Self::open(path)
    }

    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        nofollow::open_root(path).map(Self)
    }

    /// A path to one of its entries. Use it only with calls that do not follow a link in the last component.
    pub(crate) fn at(&self, name: impl AsRef<OsStr>) -> PathBuf {
        Path::new(&format!("/proc/self/fd/{}", self.0.as_raw_fd())).join(name.as_ref())
    }

    pub(crate) fn kind(&self, name: impl AsRef<OsStr>) -> io::Result<Option<FileType>> {
        Ok(nofollow::stat(&self.0, name.as_ref())?.map(|(kind, _)| kind))
    }

    /// Opens a regular file, if there is one.
    pub(crate) fn file(&self, name: &str) -> io::Result<Option<File>> {
        Ok(nofollow::open(&self.0, name.as_ref(), FileType::RegularFile)?.map(|(file, _)| file))
    }

    /// Opens a directory below this one, and creates what is missing of its path.
    pub(crate) fn provide(&self, path: impl AsRef<Path>, owner: Option<Account>) -> io::Result<Self> {
        path.as_ref()
            .iter()
            .try_fold(Self(self.0.try_clone()?), |dir, name| {
                if dir.kind(name)?.is_none() {
                    DirBuilder::new().mode(0o755).create(dir.at(name))?;
                    give(&dir.at(name), owner)?;
                }
                Self::open(&dir.at(name))
            })
    }

    /// Replaces a file atomically and durably.
    pub(crate) fn write(&self, name: &str, content: &[u8]) -> io::Result<()> {
        let new = self.at(format!("{name}.new"));
        ignore_absent(fs::remove_file(&new))?;
        let mut file = File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&new)?;
        file.write_all(content)?;
        file.sync_all()?;
        fs::rename(new, self.at(name))?;
        self.0.sync_all()
    }
}
