//! Lets only the users of its agents into a bundle, through the [ACL](https://man7.org/linux/man-pages/man5/acl.5.html) of its directory.
//!
//! A bundle's name is no secret, because it is in the arguments of processes. Everything here blocks.

use std::{
    collections::BTreeSet,
    fs::{self, Permissions},
    io,
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::Path,
    sync::Mutex,
};

use rustix::{
    buffer::spare_capacity,
    fs::{XattrFlags, getxattr, setxattr},
    io::Errno,
};

const ATTRIBUTE: &str = "system.posix_acl_access";

/// The encoding is in the kernel's `include/uapi/linux/posix_acl_xattr.h`: a version, and for each entry a tag, permissions and an id.
const VERSION: u32 = 2;
const OWNER: u16 = 0x01;
const USER: u16 = 0x02;
const GROUP: u16 = 0x04;
const MASK: u16 = 0x10;
const OTHERS: u16 = 0x20;
const READ_AND_ENTER: u16 = 0o5;

/// Closes a new bundle to other users.
pub(super) fn close(dir: &Path) -> io::Result<()> {
    fs::set_permissions(dir, Permissions::from_mode(0o500))
}

/// Opens a bundle to a user. If the file system has no ACLs or no room for another entry, it is opened to all.
pub(super) fn grant(dir: &Path, user: u32) -> io::Result<()> {
    update(dir, |users| users.insert(user)).or_else(|error| {
        tracing::warn!(dir = %dir.display(), %error, "cannot limit a bundle to its agents; the container's other agents can read it");
        fs::set_permissions(dir, Permissions::from_mode(0o555))
    })
}

pub(super) fn revoke(dir: &Path, user: u32) -> io::Result<()> {
    update(dir, |users| users.remove(&user))
}

/// `change` returns whether it has changed the users.
fn update(dir: &Path, change: impl FnOnce(&mut BTreeSet<u32>) -> bool) -> io::Result<()> {
    static TURN: Mutex<()> = Mutex::new(());
    let _turn = TURN.lock();
    // Processes may depend on an open one without having an entry.
    if dir.metadata()?.mode() & 0o005 != 0 {
        return Ok(());
    }
    let mut bytes = Vec::with_capacity(64 << 10);
    match getxattr(dir, ATTRIBUTE, spare_capacity(&mut bytes)) {
        Ok(_) | Err(Errno::NODATA) => {}
        Err(error) => return Err(error.into()),
    }
    let entries = bytes.get(4..).unwrap_or_default().as_chunks::<8>().0.iter();
    let user_of = |[tag @ .., _, _, a, b, c, d]: &[u8; 8]| {
        (*tag == USER.to_le_bytes()).then(|| u32::from_le_bytes([*a, *b, *c, *d]))
    };
    let mut users = entries.filter_map(user_of).collect();
    if !change(&mut users) {
        return Ok(());
    }
    let mut entries = vec![(OWNER, READ_AND_ENTER, u32::MAX)];
    entries.extend(users.into_iter().map(|user| (USER, READ_AND_ENTER, user)));
    entries.extend([
        (GROUP, 0, u32::MAX),
        (MASK, READ_AND_ENTER, u32::MAX),
        (OTHERS, 0, u32::MAX),
    ]);
    let mut bytes = VERSION.to_le_bytes().to_vec();
    for (tag, permissions, id) in entries {
        bytes.extend(tag.to_le_bytes());
        bytes.extend(permissions.to_le_bytes());
        bytes.extend(id.to_le_bytes());
    }
    Ok(setxattr(dir, ATTRIBUTE, &bytes, XattrFlags::empty())?)
}
