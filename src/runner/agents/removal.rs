//! Removes what agents have left, however deep it is.
//!
//! The standard library takes a call and an open file for each level of a tree. An agent can make one that is deeper than a
//! stack: its runner would end, and all other agents with it. Here what is below is moved up first, into the placement's
//! own directory, to which no agent with a user of its own can write: nothing that it still changes is a way to elsewhere.

use std::{
    fs::{self, Permissions},
    io,
    os::unix::fs::PermissionsExt,
    path::Path,
};

/// Removes a placement's directory. Blocks.
///
/// # Errors
/// The system's; the rest stays there, and may be removed later.
pub(crate) fn remove(placement: &Path) -> io::Result<()> {
    loop {
        match fs::remove_dir(placement) {
            Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => {}
            done => return done,
        }
        opened(placement, || remove_once(placement))?;
    }
}

/// Removes a directory that is inside one of an agent's. `trash` is an unused name in a directory of the runner's. Blocks.
pub(crate) fn discard(dir: &Path, trash: &Path) -> io::Result<()> {
    fs::create_dir(trash)?;
    fs::rename(dir, trash.join("old"))?;
    remove(trash)
}

/// What is moved up may be found by this look, or by the next one.
fn remove_once(placement: &Path) -> io::Result<()> {
    for entry in fs::read_dir(placement)? {
        let at = entry?.path();
        if is_dir(&at)? {
            opened(&at, || move_up(&at, placement))?;
            fs::remove_dir(&at)?;
        } else {
            fs::remove_file(&at)?;
        }
    }
    Ok(())
}

/// Leaves nothing in a directory: what is in its directories is then in `placement`.
fn move_up(dir: &Path, placement: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let at = entry?.path();
        if !is_dir(&at)? {
            fs::remove_file(&at)?;
        } else if fs::remove_dir(&at).is_err() {
            let up = placement.join(format!("{:016x}", rand::random::<u64>()));
            opened(&at, || fs::rename(&at, &up))?;
        }
    }
    Ok(())
}

/// Does what a directory has to be open for. An agent that is its runner's user may have closed it to both. Root is never
/// refused, and so never opens what another user has put in a directory's place.
fn opened(dir: &Path, what: impl Fn() -> io::Result<()>) -> io::Result<()> {
    match what() {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            fs::set_permissions(dir, Permissions::from_mode(0o700))?;
            what()
        }
        done => done,
    }
}

fn is_dir(path: &Path) -> io::Result<bool> {
    Ok(fs::symlink_metadata(path)?.is_dir())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{chown, symlink};

    use nix::unistd::{Uid, setfsuid};

    use super::*;

    #[test]
    fn a_tree_deeper_than_a_stack_is_removed_and_nothing_that_it_points_to() {
        // Each directory that goes may cost a disk milliseconds.
        let memory = Path::new("/dev/shm");
        let dir = match memory.is_dir() {
            true => tempfile::tempdir_in(memory),
            false => tempfile::tempdir(),
        };
        let dir = dir.unwrap();
        let (placement, other) = (dir.path().join("p-1"), dir.path().join("other"));
        fs::create_dir_all(placement.join("work")).unwrap();
        fs::create_dir(&other).unwrap();
        fs::write(other.join("file"), "x").unwrap();
        // Each level is put around the one before, as no path is long enough to go down.
        let (inner, outer) = (placement.join("work/d"), placement.join("work/e"));
        fs::create_dir(&inner).unwrap();
        for _ in 0..20_000 {
            fs::create_dir(&outer).unwrap();
            fs::rename(&inner, outer.join("d")).unwrap();
            fs::rename(&outer, &inner).unwrap();
        }
        symlink(&other, inner.join("link")).unwrap();
        fs::write(placement.join("output.log"), "x").unwrap();
        remove(&placement).unwrap();
        assert!(!placement.exists() && other.join("file").exists());
        assert_eq!(remove(&placement).unwrap_err().kind(), io::ErrorKind::NotFound);
    }

    /// As the cache of Go's modules, which is for reading only.
    #[test]
    fn what_an_agent_has_closed_to_its_own_user_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let placement = dir.path().join("p-1");
        let dirs = ["", "work", "work/cache", "work/cache/one", "work/cache/one/two"];
        let dirs = dirs.map(|name| placement.join(name));
        fs::create_dir_all(&dirs[4]).unwrap();
        fs::write(dirs[4].join("file"), "x").unwrap();
        let user = Uid::from_raw(61_200);
        if Uid::effective().is_root() {
            // To root all of them are open.
            for dir in dirs.iter().map(|dir| dir.as_path()).chain([dir.path()]) {
                chown(dir, Some(user.as_raw()), None).unwrap();
            }
        }
        for (dir, mode) in dirs.iter().zip([0o500, 0o500, 0o000, 0o500, 0o300]).rev() {
            fs::set_permissions(dir, Permissions::from_mode(mode)).unwrap();
        }
        if Uid::effective().is_root() {
            // Of this thread alone.
            setfsuid(user);
        }
        assert!(fs::write(placement.join("new"), "x").is_err());
        remove(&placement).unwrap();
        assert!(!placement.exists());
    }
}
