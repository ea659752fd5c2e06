//! Allocates the user ids that replicas have for themselves.
//!
//! A replica that still has files here gets their user again if it is free, so that a restart need not change their owner. Any
//! other gets the first free user from a number that its id determines. So it normally has the same number in every container, and
//! still owns what it has written outside its kept files, such as in a pool's volume.

use std::{
    collections::BTreeSet,
    fs::{self, DirBuilder, Permissions},
    io,
    ops::Range,
    os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt, lchown},
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use caps::{CapSet, Capability};
use nix::unistd::Uid;
use sha2::{Digest, Sha256};

use super::{
    account::{Account, PASSWD, read_table},
    level::WORK,
    user_db::user_name,
};
use crate::{
    files::{
        disk::{DIR, entries},
        store::REPLICAS,
    },
    model::ReplicaId,
    process::stray,
};

/// How many users agents may be: as many as one container has agents.
const USERS: u32 = 20_000;

/// Between two looks at who is which user on this machine: each reads all processes, and many agents may start together.
const LOOK: Duration = Duration::from_secs(1);

/// The capabilities that are needed to start, stop and clean up after processes of other users.
const NEEDED: [Capability; 6] = [
    Capability::CAP_CHOWN,
    Capability::CAP_DAC_OVERRIDE,
    Capability::CAP_FOWNER,
    Capability::CAP_KILL,
    Capability::CAP_SETGID,
    Capability::CAP_SETUID,
];

/// Lets others pass through a directory, and see nothing of it.
pub(super) fn pass(dir: &Path) -> io::Result<()> {
    fs::set_permissions(dir, Permissions::from_mode(0o711))
}

/// Users for agents.
#[derive(Debug, Clone)]
pub(super) struct Users {
    /// The first one is for programs that are only asked for their version.
    pub ids: Range<u32>,
    /// Held while one is given away.
    taken: Arc<Mutex<Taken>>,
}

/// The users that are in use.
#[derive(Debug, Default)]
struct Taken {
    users: BTreeSet<u32>,
    /// The owners of replicas' files, which only those replicas may get.
    reserved: BTreeSet<u32>,
    looked: Option<Instant>,
}

impl Users {
    /// `Err` says why there can't be any.
    pub(super) fn find(first: u32, home: &Path) -> Result<Self, String> {
        if !Uid::effective().is_root() {
            return Err("the runner is not root".to_owned());
        }
        for needed in NEEDED {
            if !caps::has_cap(None, CapSet::Effective, needed).unwrap_or(false) {
                return Err(format!("the runner lacks {needed}"));
            }
        }
        let ids = first..first.saturating_add(USERS);
        for map in ["/proc/self/uid_map", "/proc/self/gid_map"] {
            if !fs::read_to_string(map).is_ok_and(|map| has_all(&map, &ids)) {
                return Err(format!(
                    "the user namespace does not map all IDs from {} to {}",
                    ids.start,
                    ids.end - 1
                ));
            }
        }
        let made = DirBuilder::new().recursive(true).mode(0o700).create(home);
        let closed = made.and_then(|()| closed_above(home));
        match closed.map_err(|error| {
            format!(
                "cannot make {} accessible to agents' users: {error}",
                home.display()
            )
        })? {
            None => Ok(Self {
                ids,
                taken: Arc::default(),
            }),
            Some(dir) => Err(format!(
                "other users cannot enter {}, a parent of the runner's `data_dir`",
                dir.display()
            )),
        }
    }

    /// Gives a directory to a user that has nothing else, unless it has one already.
    pub(super) fn give(&self, work: &Path, replica: ReplicaId, previous: Option<u32>) -> io::Result<u32> {
        let mut taken = self.taken.lock().unwrap_or_else(PoisonError::into_inner);
        let owner = fs::symlink_metadata(work)?.uid();
        if self.ids.contains(&owner) {
            return Ok(owner);
        }
        let agents = self.ids.start + 1..self.ids.end;
        let previous = previous.filter(|id| agents.contains(id));
        let digest = Sha256::digest(user_name(replica));
        let usual =
            agents.start + u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]]) % (USERS - 1);
        // The replica's last placement may have ended since the last look.
        let seems_taken =
            previous.is_none() && (taken.users.contains(&usual) || taken.reserved.contains(&usual));
        if seems_taken || taken.looked.is_none_or(|at| at.elapsed() >= LOOK) {
            *taken = self.look(work.parent().and_then(Path::parent).unwrap_or(work));
        }
        let others = (usual..agents.end).chain(agents.start..usual);
        let user = previous
            .into_iter()
            .chain(others.filter(|id| !taken.reserved.contains(id)))
            .find(|id| !taken.users.contains(id))
            .ok_or_else(|| io::Error::other("all user IDs for agents are in use"))?;
        lchown(work, Some(user), Some(user))?;
        taken.users.insert(user);
        Ok(user)
    }

    /// Finds the users that are taken, also by other runners on this machine or in its `/etc/passwd`.
    fn look(&self, home: &Path) -> Taken {
        let mut users = stray::users(Path::new("/proc"));
        users.extend(Account::all(&read_table(PASSWD)).map(|known| known.user));
        users.extend(self.given(home));
        let replicas = entries(&home.join(REPLICAS));
        let owners = replicas.filter_map(|entry| Some(entry.join(DIR).symlink_metadata().ok()?.uid()));
        Taken {
            users,
            reserved: owners.collect(),
            looked: Some(Instant::now()),
        }
    }

    /// Frees a user. Its replica may still have files here.
    pub(super) fn release(&self, user: u32) {
        let mut taken = self.taken.lock().unwrap_or_else(PoisonError::into_inner);
        taken.users.remove(&user);
        taken.reserved.insert(user);
    }

    pub(super) fn given(&self, home: &Path) -> BTreeSet<u32> {
        let placements = fs::read_dir(home).into_iter().flatten().flatten();
        let owners = placements.filter_map(|dir| fs::symlink_metadata(dir.path().join(WORK)).ok());
        let owners = owners.map(|work| work.uid());
        owners.filter(|owner| self.ids.contains(owner)).collect()
    }
}

/// Lets other users pass from the data directory to the agents' ones; gives a directory above that keeps them out.
fn closed_above(home: &Path) -> io::Result<Option<PathBuf>> {
    let home = home.canonicalize()?;
    let mut above = home.ancestors().skip(1);
    let data_dir = above.next().unwrap_or(&home);
    for dir in above {
        if fs::metadata(dir)?.mode() & 0o001 == 0 {
            return Ok(Some(dir.to_owned()));
        }
    }
    pass(data_dir)?;
    pass(&home)?;
    Ok(None)
}

/// Whether a map of a user name space, with lines such as `0 100000 65536`, has all these ids.
fn has_all(map: &str, ids: &Range<u32>) -> bool {
    map.lines().any(|line| {
        let mut numbers = line
            .split_whitespace()
            .map_while(|number| number.parse::<u64>().ok());
        let (Some(first), Some(count)) = (numbers.next(), numbers.nth(1)) else {
            return false;
        };
        first <= u64::from(ids.start) && u64::from(ids.end) <= first.saturating_add(count)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_name_space_has_ids_or_not() {
        let ids = 61_200..65_200;
        for (map, all) in [
            ("         0          0 4294967295\n", true),
            ("0 100000 65536\n", true),
            ("0 1000 1\n1 100000 65536\n", true),
            ("0 1000 1\n", false),
            ("0 100000 65000\n", false),
            ("", false),
            ("0 0", false),
        ] {
            assert_eq!(has_all(map, &ids), all, "{map}");
        }
    }
}
