//! Identifies this runner process by the lock on its data directory and by the incarnation number that the managers assign.
//!
//! ```text
//!  take the lock ─> generate and store a claim ─> hello ─> welcome, with a number ─> store it ─> heartbeats, agents
//! ```
//!
//! A copy of the directory has everything except the lock. Managers admit a process that presents the latest number, which a
//! copy can never have once another process has been admitted. A process that exits before it has stored its number leaves its
//! claim behind, by which the managers recognize the next process as its successor.

use std::{
    fs::{self, File},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use nix::fcntl::{Flock, FlockArg};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::{
    RunnerError,
    model::{IncarnationClaim, Revision},
    security::{
        SecurityError,
        files::{self, Access},
    },
};

const FILE: &str = "start.json";

/// Another one after each start of the machine.
const MACHINE: &str = "/proc/sys/kernel/random/boot_id";

/// The content of the incarnation file.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct IncarnationFile {
    /// The latest incarnation number of a runner process in this directory.
    number: Revision,
    /// The claim that runner processes present until one has stored its number; zero afterwards.
    claim: u64,
}

/// Takes the directory for this process alone.
///
/// # Errors
/// When another runner has it.
pub(crate) fn lock(dir: &Path) -> Result<Flock<File>, RunnerError> {
    let path = dir.join("lock");
    let data = |source| RunnerError::Data {
        path: path.clone(),
        source,
    };
    let file = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&path)
        .map_err(data)?;
    Flock::lock(file, FlockArg::LockExclusiveNonblock).map_err(|_| RunnerError::Taken(dir.to_owned()))
}

/// Tells locks apart; zero where the system does not say enough. While a file is open, its number and its device's are
/// no other file's on this machine.
pub(crate) fn number_of(lock: &File) -> u64 {
    let (Ok(machine), Ok(file)) = (fs::read(MACHINE), lock.metadata()) else {
        return 0;
    };
    let hash = Sha256::new()
        .chain_update(machine)
        .chain_update(file.dev().to_be_bytes())
        .chain_update(file.ino().to_be_bytes())
        .finalize();
    hash.first_chunk().map_or(0, |first| u64::from_be_bytes(*first))
}

/// The incarnation claim that this runner process presents to the managers, and the file that stores it.
#[derive(Debug)]
pub(crate) struct Incarnation {
    file: PathBuf,
    start: IncarnationClaim,
}

impl Incarnation {
    /// Reads what the start before has left.
    ///
    /// # Errors
    /// When the file is there and not usable.
    pub(crate) fn load(dir: &Path, lock: &File) -> Result<Self, SecurityError> {
        let file = dir.join(FILE);
        let kept = if file.exists() {
            serde_json::from_str(&files::read(&file)?).map_err(|error| SecurityError::Content {
                path: file.clone(),
                reason: format!("{error}; if a newer release wrote it, start the runner with that release; if it is damaged, move the directory aside to join as a new container"),
            })?
        } else {
            IncarnationFile::default()
        };
        let start = IncarnationClaim {
            after: kept.number,
            claim: kept.claim,
            lock: number_of(lock),
            session: 0,
        };
        Ok(Self { file, start })
    }

    /// What to show for the next session.
    ///
    /// # Errors
    /// When it can't be kept: shown all the same, it would leave a next start that can't tell whom it follows.
    pub(crate) fn next(&mut self) -> Result<IncarnationClaim, SecurityError> {
        if self.start.session == 0 && self.start.claim == 0 {
            let claim = rand::random_range(1..=u64::MAX);
            self.keep(self.start.after, claim)?;
        }
        self.start.session += 1;
        Ok(self.start)
    }

    /// Whether this start has tried to open a session.
    pub(crate) fn has_been_shown(&self) -> bool {
        self.start.session > 0
    }

    /// Keeps the number that this start was given.
    ///
    /// # Errors
    /// When it can't be kept. The claim is still there.
    pub(crate) fn admitted(&mut self, number: Revision) -> Result<(), SecurityError> {
        if (self.start.after, self.start.claim) == (number, 0) {
            return Ok(());
        }
        self.keep(number, 0)
    }

    fn keep(&mut self, number: Revision, claim: u64) -> Result<(), SecurityError> {
        let text = serde_json::to_vec(&IncarnationFile { number, claim }).map_err(|error| {
            SecurityError::Content {
                path: self.file.clone(),
                reason: error.to_string(),
            }
        })?;
        files::write(&self.file, &text, Access::Secret)?;
        (self.start.after, self.start.claim) = (number, claim);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start(dir: &Path) -> (Flock<File>, Incarnation) {
        let held = lock(dir).unwrap();
        let this = Incarnation::load(dir, &held).unwrap();
        (held, this)
    }

    #[test]
    fn whichever_step_is_the_last_the_next_start_can_tell_whom_it_follows() {
        let dir = tempfile::tempdir().unwrap();
        // It ends before it has asked.
        let (held, mut this) = start(dir.path());
        assert!(matches!(lock(dir.path()), Err(RunnerError::Taken(_))));
        drop(held);
        // Before it has an answer: whether it was admitted is not known.
        let asked = this.next().unwrap();
        assert_eq!((asked.after, asked.session), (0, 1));
        assert!(asked.claim != 0 && asked.lock != 0);
        let (held, mut this) = start(dir.path());
        let again = this.next().unwrap();
        assert_eq!(again, asked);
        // When it knows its number.
        this.admitted(7).unwrap();
        this.admitted(7).unwrap();
        let later = this.next().unwrap();
        assert_eq!((later.after, later.claim, later.session), (7, 0, 2));
        drop(held);
        let (_held, mut this) = start(dir.path());
        let next = this.next().unwrap();
        assert_eq!((next.after, next.lock, next.session), (7, asked.lock, 1));
        assert!(next.claim != 0 && next.claim != asked.claim);
    }

    #[test]
    fn a_copy_of_the_directory_has_another_lock() {
        let (one, two) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (_held, mut this) = start(one.path());
        this.next().unwrap();
        this.admitted(7).unwrap();
        for name in [FILE, "lock"] {
            fs::copy(one.path().join(name), two.path().join(name)).unwrap();
        }
        let (_other, mut copy) = start(two.path());
        let (ours, theirs) = (this.next().unwrap(), copy.next().unwrap());
        assert_eq!(ours.after, theirs.after);
        assert_ne!(ours.lock, theirs.lock);
    }

    #[test]
    fn what_can_not_be_kept_is_not_shown() {
        let dir = tempfile::tempdir().unwrap();
        let (_held, mut this) = start(dir.path());
        this.file = dir.path().join("gone").join(FILE);
        for _ in 0..2 {
            this.next().unwrap_err();
        }
        assert_eq!(this.start.session, 0);
    }
}
