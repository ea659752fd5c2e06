//! Determines how far this runner isolates agents from itself and from each other, and which user each agent runs as.
//!
//! If the runner is root, each placement gets its own user, unless its spec names one. That user owns the agent's working
//! directory. This ownership is the only record of the assignment, and a restarted runner reads it from there. The parent
//! directories belong to the runner; other users can traverse them but not list them. Isolation features that are unavailable
//! are reported in the container's record.
//!
//! A replica that still has files here gets their user again if it is free, so that a restart need not change their owner.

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

use super::{
    account::{Account, PASSWD, read_table},
    confinement::{Confinement, can_filter},
};
use crate::{
    config::{AgentsConfig, SeparationLevel},
    files::{
        disk::{DIR, entries},
        store::REPLICAS,
    },
    model,
    process::stray,
};

/// How many users agents may be: as many as one container has agents.
const USERS: u32 = 20_000;

/// Between two looks at who is which user on this machine: each reads all processes, and many agents may start together.
const LOOK: Duration = Duration::from_secs(1);

/// Where an agent works, in its placement's directory. The rest of that is the runner's.
pub(crate) const WORK: &str = "work";

/// What it takes to start, stop and clean up after processes of other users.
const NEEDED: [Capability; 6] = [
    Capability::CAP_CHOWN,
    Capability::CAP_DAC_OVERRIDE,
    Capability::CAP_FOWNER,
    Capability::CAP_KILL,
    Capability::CAP_SETGID,
    Capability::CAP_SETUID,
];

/// Where an agent works, and as whom.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Workplace {
    pub dir: PathBuf,
    pub confinement: Confinement,
    /// The user that only its processes have.
    pub own_user: Option<u32>,
}

/// Assigns users to agents and decides their confinement. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Isolator {
    /// The isolation in effect, as reported in the container's record.
    pub told: model::Isolation,
    users: Option<Users>,
}

impl Isolator {
    /// Finds out what is possible. `home` holds the directories of all placements. Blocks.
    pub(crate) fn find(config: &AgentsConfig, home: &Path) -> Self {
        let set = |level: &str| format!("`agents.separation` is \"{level}\" in the runner's configuration");
        let mut lacks = Vec::new();
        let users = match config.separation {
            SeparationLevel::Users => Users::find(config.first_user_id, home),
            SeparationLevel::Privileges => Err(set("privileges")),
            SeparationLevel::None => Err(set("none")),
        };
        let users = users.map_err(|why| lacks.push(why)).ok();
        let unprivileged = config.separation != SeparationLevel::None;
        let filtered = unprivileged && can_filter();
        if unprivileged && !filtered {
            lacks.push("the kernel does not support seccomp filters".to_owned());
        }
        let told = model::Isolation {
            own_users: users.is_some(),
            unprivileged,
            filtered,
            reason: lacks.join("; "),
        };
        tracing::info!(by = ?told.words(), lacks = %told.reason, "agent isolation in effect");
        Self { told, users }
    }

    /// What a program of this user is kept to; without one it stays the runner's user.
    pub(crate) fn confinement(&self, user: Option<Account>) -> Confinement {
        Confinement {
            user,
            unprivileged: self.told.unprivileged,
            filtered: self.told.filtered,
        }
    }

    /// What programs are kept to that are only asked for their version.
    pub(crate) fn of_look(&self) -> Confinement {
        self.confinement(self.users.as_ref().map(|users| Account::alone(users.ids.start)))
    }

    /// Makes a placement's directory ready for an agent, whose spec may ask for a user. `previous` owns the replica's files. Blocks.
    ///
    /// # Errors
    /// Why it can't be had, for a person to act on.
    pub(crate) fn prepare(
        &self,
        placement: &Path,
        asked: Option<&str>,
        previous: Option<u32>,
    ) -> Result<Workplace, String> {
        let failed = |error: io::Error| format!("cannot prepare {}: {error}", placement.display());
        let asked = asked.map(|asked| self.named(asked)).transpose()?;
        let dir = placement.join(WORK);
        let make = DirBuilder::new().recursive(true).mode(0o700).create(&dir);
        make.map_err(failed)?;
        let Some(users) = &self.users else {
            // It may have had a user before this runner was told otherwise.
            if Uid::effective().is_root() {
                lchown(&dir, Some(0), Some(0)).map_err(failed)?;
            }
            return Ok(Workplace {
                dir,
                confinement: self.confinement(None),
                own_user: None,
            });
        };
        pass(placement).map_err(failed)?;
        let (user, own_user) = match asked {
            Some(user) => {
                lchown(&dir, Some(user.user), Some(user.group)).map_err(failed)?;
                (user, None)
            }
            None => {
                let own = users.give(&dir, previous).map_err(failed)?;
                (Account::alone(own), Some(own))
            }
        };
        Ok(Workplace {
            dir,
            confinement: self.confinement(Some(user)),
            own_user,
        })
    }

    /// The user that a spec asks for.
    fn named(&self, asked: &str) -> Result<Account, String> {
        let table = read_table(PASSWD);
        let found = Account::find(asked, &table)
            .ok_or_else(|| format!("the container has no user `{asked}`: it is not in {PASSWD}"))?;
        let own = Uid::effective().as_raw();
        let why = match &self.users {
            None if found.user == own => return Ok(found),
            None => self.told.reason.as_str(),
            Some(_) if found.user == own => {
                "that is the runner's user, which `agents.separation` isolates from agents"
            }
            Some(users) if users.ids.contains(&found.user) => {
                "that ID is in the range reserved for agents' own users"
            }
            Some(_) => return Ok(found),
        };
        Err(format!("cannot run as user `{asked}` in this container: {why}"))
    }

    /// The user that only the processes of a placement have. Blocks.
    pub(crate) fn user_of(&self, placement: &Path) -> Option<u32> {
        let owner = fs::symlink_metadata(placement.join(WORK)).ok()?.uid();
        self.users.as_ref()?.ids.contains(&owner).then_some(owner)
    }

    /// Records that the placement of a user is gone, with all of its processes.
    pub(crate) fn release(&self, user: u32) {
        if let Some(users) = &self.users {
            let mut taken = users.taken.lock().unwrap_or_else(PoisonError::into_inner);
            taken.users.remove(&user);
            taken.reserved.insert(user);
        }
    }

    /// The users that placements of this runner have for themselves. Blocks.
    pub(crate) fn users_in(&self, home: &Path) -> BTreeSet<u32> {
        let users = self.users.as_ref();
        users.map(|users| users.given(home)).unwrap_or_default()
    }
}

/// Lets others pass through a directory, and see nothing of it.
fn pass(dir: &Path) -> io::Result<()> {
    fs::set_permissions(dir, Permissions::from_mode(0o711))
}

/// Users for agents.
#[derive(Debug, Clone)]
struct Users {
    /// The first one is for what only tells its version.
    ids: Range<u32>,
    /// Held while one is given away.
    taken: Arc<Mutex<Taken>>,
}

/// The users that somebody is or was given.
#[derive(Debug, Default)]
struct Taken {
    users: BTreeSet<u32>,
    /// The owners of replicas' files, which only those replicas may get.
    reserved: BTreeSet<u32>,
    looked: Option<Instant>,
}

impl Users {
    /// `Err` says why there can't be any.
    fn find(first: u32, home: &Path) -> Result<Self, String> {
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
    fn give(&self, work: &Path, previous: Option<u32>) -> io::Result<u32> {
        let mut taken = self.taken.lock().unwrap_or_else(PoisonError::into_inner);
        let owner = fs::symlink_metadata(work)?.uid();
        if self.ids.contains(&owner) {
            return Ok(owner);
        }
        if taken.looked.is_none_or(|at| at.elapsed() >= LOOK) {
            let home = work.parent().and_then(Path::parent).unwrap_or(work);
            // Also those of other runners on this machine, and those that people gave a name.
            taken.users = stray::users(Path::new("/proc"));
            let table = read_table(PASSWD);
            taken.users.extend(Account::all(&table).map(|known| known.user));
            taken.users.extend(self.given(home));
            let replicas = entries(&home.join(REPLICAS));
            let owners = replicas.filter_map(|entry| Some(entry.join(DIR).symlink_metadata().ok()?.uid()));
            taken.reserved = owners.collect();
            taken.looked = Some(Instant::now());
        }
        let agents = self.ids.start + 1..self.ids.end;
        // By chance: what an agent has left elsewhere is not the next one's.
        let from = rand::random_range(agents.clone());
        let others = (from..agents.end).chain(agents.start..from);
        let user = previous
            .filter(|id| agents.contains(id))
            .into_iter()
            .chain(others.filter(|id| !taken.reserved.contains(id)))
            .find(|id| !taken.users.contains(id))
            .ok_or_else(|| io::Error::other("all user IDs for agents are in use"))?;
        lchown(work, Some(user), Some(user))?;
        taken.users.insert(user);
        Ok(user)
    }

    fn given(&self, home: &Path) -> BTreeSet<u32> {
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

    #[test]
    fn no_placement_has_a_user_in_a_directory_that_others_cannot_enter() {
        let dir = tempfile::tempdir().unwrap();
        let home = dir.path().join("data/agents");
        fs::set_permissions(dir.path(), Permissions::from_mode(0o700)).unwrap();
        let closed = Isolator::find(&AgentsConfig::default(), &home);
        assert!(!closed.told.own_users && closed.told.unprivileged && !closed.told.reason.is_empty());
        assert_eq!(
            closed.prepare(&home.join("p-1"), None, None).unwrap().own_user,
            None
        );
    }

    #[test]
    #[ignore = "make test-system: needs root"]
    fn each_placement_has_a_user_and_keeps_it() {
        let dir = tempfile::tempdir().unwrap();
        let home = dir.path().join("data/agents");
        let config = AgentsConfig::default();
        let found = || Isolator::find(&config, &home);
        let placements = ["p-1", "p-2"].map(|name| home.join(name));
        fs::set_permissions(dir.path(), Permissions::from_mode(0o700)).unwrap();
        let users = |found: &Isolator| {
            placements.each_ref().map(|placement| {
                let place = found.prepare(placement, None, None).unwrap();
                assert_eq!(fs::metadata(&place.dir).unwrap().mode() & 0o777, 0o700);
                assert_eq!(place.confinement.user, place.own_user.map(Account::alone));
                place.own_user
            })
        };
        let closed = found();
        assert_eq!(users(&closed), [None, None]);
        let reason = &closed.told.reason;
        assert!(reason.contains("other users cannot enter"), "{reason}");
        pass(dir.path()).unwrap();
        let opened = found();
        assert_eq!((opened.told.own_users, opened.told.reason.as_str()), (true, ""));
        let [one, two] = users(&opened);
        assert!(one.is_some() && two.is_some() && one != two);
        let of_look = opened.of_look().user.unwrap().user;
        assert!(!opened.users_in(&home).contains(&of_look));
        // The next start of the runner.
        let again = found();
        assert_eq!(users(&again), [one, two]);
        assert_eq!(again.users_in(&home), [one, two].into_iter().flatten().collect());
    }

    fn prepare_as(dir: &Path, user: &str) -> Result<Workplace, String> {
        let home = dir.join("data/agents");
        Isolator::find(&AgentsConfig::default(), &home).prepare(&home.join("p-1"), Some(user), None)
    }

    fn assert_refused(dir: &Path, user: &str, words: &str) {
        let why = prepare_as(dir, user).unwrap_err();
        assert!(why.contains(words), "{why}");
    }

    #[test]
    fn without_separate_users_a_spec_can_name_only_the_runners_user() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path();
        fs::set_permissions(dir, Permissions::from_mode(0o700)).unwrap();
        let own = Uid::effective().to_string();
        assert_eq!(prepare_as(dir, &own).unwrap().confinement.user, None);
        assert_refused(dir, "1234", "cannot run as user `1234` in this container: ");
        assert_refused(dir, "no-such-user", "the container has no user `no-such-user`");
    }

    #[test]
    #[ignore = "make test-system: needs root"]
    fn a_spec_gets_its_user_where_that_is_nobody_else_s() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path();
        pass(dir).unwrap();
        let place = prepare_as(dir, "1234").unwrap();
        assert_eq!(place.confinement.user, Some(Account::alone(1234)));
        assert_eq!(
            (place.own_user, fs::metadata(&place.dir).unwrap().uid()),
            (None, 1234)
        );
        assert_refused(dir, "root", "that is the runner's user");
        let others = (AgentsConfig::default().first_user_id + 1).to_string();
        assert_refused(dir, &others, "reserved for agents' own users");
    }
}
