//! Reads the data directories of release `0d13ebb`, for `quorate cluster upgrade-data`.
//!
//! This is the only crate that knows that format, and it never writes to such a directory.
//!
//! The directories of all managers are read together, because one manager's directory does not show whether the end of its
//! Raft log was acknowledged, or whether it missed entries. Within a quorum, the log that would win an election contains every
//! acknowledged write, so that log becomes the state of all managers.
//!
//! This crate is internal, and any release may change it. The crate `quorate` maps all crates.

#![cfg_attr(not(test), warn(unused_crate_dependencies))]

mod apply;
mod command;
mod convert;
mod labels;
mod model;
mod stores;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File, TryLockError},
    io,
    path::{Path, PathBuf},
};

use data_encoding::BASE64;
use serde::Deserialize;
use zeroize::Zeroizing;

use self::stores::Replayed;
use quorate_model::{ManagerId, Member};
use quorate_security::{Ca, Trust};
use quorate_state::State;

/// Whether `dir` is a manager's data directory of `0d13ebb`. Later releases keep the CA in a keyring.
pub fn is_manager_dir(dir: &Path) -> bool {
    let has = |file: &str| dir.join(file).exists();
    has("identity.json") && has("tls/ca.key") && !has("tls/keyring.json")
}

/// A stopped manager's directory. The manager cannot start while this exists.
pub struct OldManager {
    pub id: ManagerId,
    pub dir: PathBuf,
    incarnation: u64,
    _lock: File,
}

#[derive(Deserialize)]
struct Identity {
    manager: ManagerId,
    incarnation: u64,
}

impl OldManager {
    pub fn lock(dir: &Path) -> io::Result<Self> {
        Self::try_lock(dir).map_err(within(dir))
    }

    fn try_lock(dir: &Path) -> io::Result<Self> {
        let identity = fs::read(dir.join("identity.json"))?;
        if !is_manager_dir(dir) {
            return Err(invalid(
                "this is not a manager's data directory of release 0d13ebb",
            ));
        }
        let identity: Identity = serde_json::from_slice(&identity)?;
        let lock = File::open(dir.join("raft/lock"))?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => io::Error::other(
                "the directory is in use; stop its manager, and pass each directory only once",
            ),
            TryLockError::Error(error) => error,
        })?;
        Ok(Self {
            id: identity.manager,
            dir: dir.to_owned(),
            incarnation: identity.incarnation,
            _lock: lock,
        })
    }

    fn replay(&self, scratch: &Path) -> io::Result<Replayed> {
        copy_dir(&self.dir.join("raft"), scratch)?;
        let replayed = Replayed::read(&self.dir.join("snapshots"), scratch)?;
        fs::remove_dir_all(scratch)?;
        Ok(replayed)
    }

    /// The CA, with a new key for deriving tokens. The old release had none, and existing tokens do not depend on it.
    fn ca(&self) -> io::Result<Ca> {
        let trust = Trust::load(&self.dir.join("tls/ca.pem")).map_err(io::Error::other)?;
        let mut keys = Zeroizing::new(fs::read_to_string(self.dir.join("tls/ca.key"))?);
        keys.push_str("\n-----BEGIN QUORATE TOKEN KEY-----\n");
        BASE64.encode_append(&rand::random::<[u8; 32]>(), &mut keys);
        keys.push_str("\n-----END QUORATE TOKEN KEY-----\n");
        Ca::from_parts(trust, &keys).map_err(io::Error::other)
    }
}

/// An old cluster in today's form.
pub struct Converted {
    pub state: State,
    pub ca: Ca,
    pub voters: Vec<BTreeSet<ManagerId>>,
    pub members: BTreeMap<ManagerId, Member>,
}

/// Converts the most advanced log among `managers`, which must be all members except the `lost` ones. Logs are copied
/// into the directory `scratch` to be opened.
pub fn convert(managers: &[OldManager], lost: &[ManagerId], scratch: &Path) -> io::Result<Converted> {
    let (mut best, mut term) = (None::<(Replayed, &OldManager)>, 0);
    for (number, manager) in managers.iter().enumerate() {
        let replayed = manager.replay(&scratch.join(format!("log-{number}")));
        let replayed = replayed.map_err(within(&manager.dir))?;
        term = term.max(replayed.voted).max(replayed.state.term);
        if best.as_ref().is_none_or(|(best, _)| best.last < replayed.last) {
            best = Some((replayed, manager));
        }
    }
    let Some((best, source)) = best.filter(|(best, _)| !best.state.cluster_id.is_empty()) else {
        return Err(invalid(
            "these managers never formed a cluster, so there is nothing to convert",
        ));
    };
    check_members(&best.membership, managers, lost)?;
    let ca = source.ca().map_err(within(&source.dir))?;
    let mut import = convert::state(best.state, source.id)?;
    // The conversion counts as one more entry, in a term that no old manager has reached.
    (import.revision, import.term) = (import.revision + 1, term + 1);
    let members = best.membership.members.iter();
    Ok(Converted {
        state: State::import(import, ca.fingerprint().bytes()),
        ca,
        members: members.map(|(id, old)| (*id, convert::member(old))).collect(),
        voters: best.membership.voters,
    })
}

/// Requires each member exactly once, as a directory or as lost, and a quorum of directories.
fn check_members(
    cluster: &stores::Membership,
    managers: &[OldManager],
    lost: &[ManagerId],
) -> io::Result<()> {
    let mut given = BTreeSet::new();
    for manager in managers {
        let (id, dir) = (manager.id, manager.dir.display());
        let known = cluster.members.get(&id).map(|member| member.incarnation);
        if known != Some(manager.incarnation) {
            return Err(invalid(format!(
                "{dir} does not belong to a member of this cluster; omit that --data-dir"
            )));
        }
        if !given.insert(id) || lost.contains(&id) {
            return Err(invalid(format!("manager {id} is specified twice")));
        }
    }
    if let Some(id) = lost.iter().find(|id| !cluster.members.contains_key(id)) {
        return Err(invalid(format!("the cluster has no manager {id}")));
    }
    let mut members = cluster.members.keys();
    if let Some(id) = members.find(|id| !given.contains(id) && !lost.contains(id)) {
        return Err(invalid(format!(
            "the directory of manager {id} is missing; add another --data-dir, or --without {id} if that directory is lost"
        )));
    }
    let has_quorum = |voters: &BTreeSet<ManagerId>| voters.intersection(&given).count() > voters.len() / 2;
    if !cluster.voters.iter().all(has_quorum) {
        return Err(invalid(
            "these directories are not a majority of the managers, so they may lack acknowledged writes",
        ));
    }
    Ok(())
}

fn copy_dir(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_dir(&entry.path(), &target)?;
        } else {
            // Not `fs::copy`, which would keep the permissions of a read-only original.
            io::copy(&mut File::open(entry.path())?, &mut File::create(target)?)?;
        }
    }
    Ok(())
}

fn invalid(why: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.into())
}

/// Names the directory in an error.
fn within(dir: &Path) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", dir.display()))
}
