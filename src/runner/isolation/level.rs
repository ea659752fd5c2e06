//! Determines how far this runner isolates agents from itself and from each other, and which user each agent runs as.
//!
//! If the runner is root, each placement gets its own user, unless its spec names one. That user owns the agent's working
//! directory. This ownership is the only record of the assignment, and a restarted runner reads it from there. The parent
//! directories belong to the runner; other users can traverse them but not list them. Isolation features that are unavailable
//! are reported in the container's record.

use std::{
    collections::BTreeSet,
    fs::{self, DirBuilder},
    io,
    os::unix::fs::{DirBuilderExt, MetadataExt, lchown},
    path::{Path, PathBuf},
};

use nix::unistd::Uid;

use super::{
    account::{Account, PASSWD, read_table},
    confinement::{Confinement, can_filter},
    own_users::{Users, pass},
};
use crate::{
    config::{AgentsConfig, SeparationLevel},
    model::{self, ReplicaId},
};

/// Where an agent works, in its placement's directory. The rest of that is the runner's.
pub(crate) const WORK: &str = "work";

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
        replica: ReplicaId,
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
                let own = users.give(&dir, replica, previous).map_err(failed)?;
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
            users.release(user);
        }
    }

    /// The users that placements of this runner have for themselves. Blocks.
    pub(crate) fn users_in(&self, home: &Path) -> BTreeSet<u32> {
        let users = self.users.as_ref();
        users.map(|users| users.given(home)).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use std::{fs::Permissions, os::unix::fs::PermissionsExt};

    use super::*;

    fn replica(ordinal: u32) -> ReplicaId {
        let agent = model::AgentId(7);
        ReplicaId { agent, ordinal }
    }

    #[test]
    fn no_placement_has_a_user_in_a_directory_that_others_cannot_enter() {
        let dir = tempfile::tempdir().unwrap();
        let home = dir.path().join("data/agents");
        fs::set_permissions(dir.path(), Permissions::from_mode(0o700)).unwrap();
        let closed = Isolator::find(&AgentsConfig::default(), &home);
        assert!(!closed.told.own_users && closed.told.unprivileged && !closed.told.reason.is_empty());
        assert_eq!(
            closed
                .prepare(&home.join("p-1"), replica(0), None, None)
                .unwrap()
                .own_user,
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
                let place = found.prepare(placement, replica(0), None, None).unwrap();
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
        Isolator::find(&AgentsConfig::default(), &home).prepare(
            &home.join("p-1"),
            replica(0),
            Some(user),
            None,
        )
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
