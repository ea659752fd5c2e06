//! Reads and sets the times and the [extended attributes](https://man7.org/linux/man-pages/man7/xattr.7.html) of open files.

use std::{fs::File, io, time::Duration};

use bytes::Bytes;
use rustix::{
    fs::{
        Stat, Timespec, Timestamps, UTIME_OMIT, XattrFlags, fgetxattr, flistxattr, fremovexattr, fsetxattr,
    },
    io::Errno,
};

use crate::archive::USER_ATTRIBUTES;

/// The kernel's limit on a list of names, and on one value.
const MAX_BYTES: usize = 64 << 10;

/// Names with their values.
pub(crate) type Attributes = Vec<(Bytes, Bytes)>;

/// The modification time since the Unix epoch. An earlier one counts as the epoch.
pub(crate) fn modified(stat: &Stat) -> Duration {
    Duration::new(stat.st_mtime.try_into().unwrap_or(0), stat.st_mtime_nsec as u32)
}

/// The argument of `utimensat(2)` that sets only the modification time.
pub(crate) fn timestamps(modified: Duration) -> Timestamps {
    Timestamps {
        last_access: Timespec {
            tv_sec: 0,
            tv_nsec: UTIME_OMIT,
        },
        last_modification: Timespec {
            tv_sec: modified.as_secs().try_into().unwrap_or(i64::MAX),
            tv_nsec: modified.subsec_nanos().into(),
        },
    }
}

/// The attributes in the `user` namespace, sorted by name.
pub(crate) fn attributes(file: &File) -> io::Result<Attributes> {
    // Most files have none, and need no large buffers.
    match flistxattr(file, &mut [0_u8; 1]) {
        Ok(0) | Err(Errno::NOTSUP) => return Ok(Vec::new()),
        Ok(_) | Err(Errno::RANGE) => {}
        Err(error) => return Err(error.into()),
    }
    let mut names = Vec::with_capacity(MAX_BYTES);
    flistxattr(file, rustix::buffer::spare_capacity(&mut names))?;
    let mut all = Vec::new();
    let mut value = Vec::with_capacity(MAX_BYTES);
    for name in names
        .split(|byte| *byte == 0)
        .filter(|name| name.starts_with(USER_ATTRIBUTES))
    {
        value.clear();
        match fgetxattr(file, name, rustix::buffer::spare_capacity(&mut value)) {
            // It has just been removed, and an event follows.
            Err(Errno::NODATA) => continue,
            read => read?,
        };
        all.push((Bytes::copy_from_slice(name), Bytes::copy_from_slice(&value)));
    }
    all.sort();
    Ok(all)
}

/// Whether the file system of an open file can store attributes in the `user` namespace.
pub(crate) fn stores_attributes(file: &File) -> bool {
    fgetxattr(file, "user.quorate", &mut [0_u8; 0]) != Err(Errno::NOTSUP)
}

/// Gives a file exactly these attributes in the `user` namespace, unless its file system has none.
pub(crate) fn set_attributes(file: &File, wanted: &[(Bytes, Bytes)]) -> io::Result<()> {
    let present = attributes(file)?;
    for (name, _) in present.iter().filter(|one| !wanted.contains(one)) {
        fremovexattr(file, &name[..])?;
    }
    // A save comes from another runner, which must not grant capabilities here.
    let is_due = |one: &&(Bytes, Bytes)| one.0.starts_with(USER_ATTRIBUTES) && !present.contains(one);
    for (name, value) in wanted.iter().filter(is_due) {
        match fsetxattr(file, &name[..], value, XattrFlags::empty()) {
            Err(Errno::NOTSUP) => break,
            set => set?,
        }
    }
    Ok(())
}
