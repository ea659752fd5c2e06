//! The agent of the workload `bundles`. It reports which code it finds, and keeps a counter in its state directory.
//!
//! Each step changes three entries, in the order of their names: it renames the file in `cursor`, appends to `journal`, and
//! overwrites `tail`. A crash can only leave a later entry behind an earlier one. A copy that is taken while the process runs
//! has a later entry ahead, and a restore on top of old files has two cursors. [`inspect`] detects both.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use nix::sys::signal::{SigSet, Signal};
use quorate_model::digest::Digest;
use serde::{Deserialize, Serialize};

use crate::beat;

/// The interval between steps.
const STEP: Duration = Duration::from_millis(2);

/// The steps taken after SIGTERM. They expose a save that does not wait for the exit.
const LAST_STEPS: usize = 20;

/// The journal's initial size, in words of 8 bytes: enough for several chunks.
const INITIAL_WORDS: u64 = 150_000;

/// One line of the evidence file, which agents and clients append to. Its order is the order in which things happened.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Line {
    /// The agent's name.
    pub agent: String,
    /// The machine's monotonic clock, in nanoseconds.
    pub at: u64,
    /// The recorded event.
    pub event: Event,
}

/// The result of [`inspect`]: the counter, or the inconsistency.
pub type Count = Result<u64, String>;

/// The event that a line records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Event {
    /// A process started, and has not changed its state directory yet.
    Started {
        /// The epoch of its placement.
        epoch: u64,
        /// The number of its spec, from its arguments.
        edition: u64,
        /// The fingerprints of its code and its dependencies.
        files: [String; 2],
        /// The state that it found.
        count: Count,
    },
    /// A process that was asked to stop took its last step.
    Stopped(u64),
    /// A client downloaded a checkpoint with this state.
    Checkpoint(Count),
}

/// Appends a line to the evidence file, in one write.
///
/// # Errors
/// The file cannot be written.
pub fn record(evidence: &Path, agent: &str, event: Event) -> Result<()> {
    let (agent, at) = (agent.to_owned(), beat::now()?);
    let line = serde_json::to_string(&Line { agent, at, event })? + "\n";
    let file = File::options().append(true).open(evidence);
    file.and_then(|mut file| file.write_all(line.as_bytes()))
        .with_context(|| format!("cannot write {}", evidence.display()))
}

/// A hash of the names and contents of files.
pub fn fingerprint(files: &BTreeMap<String, Vec<u8>>) -> String {
    let mut digest = Digest::default();
    for (name, content) in files {
        digest.update(format!("{name} {}\n", content.len()).as_bytes());
        digest.update(content);
    }
    format!("{:.16}", digest.finish().id.to_string())
}

/// The fingerprint of a directory's files, or the reason why they cannot be read.
fn fingerprint_of(dir: &str) -> String {
    let read = |entry: io::Result<fs::DirEntry>| {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        Ok((name, fs::read(entry.path())?))
    };
    let files: io::Result<BTreeMap<_, _>> = fs::read_dir(dir).and_then(|entries| entries.map(read).collect());
    files.map_or_else(|error| error.to_string(), |files| fingerprint(&files))
}

/// A range of an endless sequence of incompressible words, which depends on `seed` (SplitMix64).
pub fn noise(seed: &str, words: std::ops::Range<u64>) -> Vec<u8> {
    let seed = seed
        .bytes()
        .fold(0_u64, |sum, byte| sum.rotate_left(7) ^ u64::from(byte));
    let mut bytes = Vec::new();
    for index in words {
        let mut word = seed.wrapping_add(index.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        bytes.extend_from_slice(&(word ^ (word >> 31)).to_le_bytes());
    }
    bytes
}

/// The journal's size after a step, in words.
fn words_after(step: u64) -> u64 {
    if step == 0 { 0 } else { INITIAL_WORDS + step }
}

/// Takes step number `step`, or completes it if it was interrupted.
fn take_step(dir: &Path, agent: &str, step: u64) -> io::Result<()> {
    let cursor = |step: u64| dir.join(format!("cursor/{step}"));
    if step == 1 {
        fs::create_dir_all(dir.join("cursor"))?;
        File::create(cursor(1))?;
    } else if !cursor(step).exists() {
        fs::rename(cursor(step - 1), cursor(step))?;
    }
    let mut options = File::options();
    options.write(true).create(true).truncate(false);
    let (from, to) = (words_after(step - 1), words_after(step));
    let journal = options.open(dir.join("journal"))?;
    journal.write_all_at(&noise(agent, from..to), 8 * from)?;
    options
        .open(dir.join("tail"))?
        .write_all_at(&step.to_le_bytes(), 0)
}

fn absent_as_empty<T: Default>(found: io::Result<T>) -> io::Result<T> {
    match found {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(T::default()),
        other => other,
    }
}

/// The number of complete steps in an agent's state directory.
///
/// # Errors
/// The directory is in a state that the agent never leaves it in, even if it is killed.
pub fn inspect(dir: &Path, agent: &str) -> Count {
    last_step(dir, agent).map_err(|error| format!("{error:#}"))
}

fn last_step(dir: &Path, agent: &str) -> Result<u64> {
    let cursors = fs::read_dir(dir.join("cursor")).and_then(Iterator::collect);
    let cursors: Vec<fs::DirEntry> = absent_as_empty(cursors)?;
    ensure!(cursors.len() <= 1, "there are {} cursors", cursors.len());
    let cursor: u64 = match cursors.first() {
        Some(entry) => entry.file_name().to_string_lossy().parse()?,
        None => 0,
    };
    let tail = match absent_as_empty(fs::read(dir.join("tail")))?.as_slice() {
        [] => 0,
        bytes => u64::from_le_bytes(bytes.try_into().context("the tail has the wrong size")?),
    };
    ensure!(
        matches!(cursor.checked_sub(tail), Some(0 | 1)),
        "the cursor is at step {cursor}, and the tail at step {tail}"
    );
    let journal = absent_as_empty(fs::read(dir.join("journal")))?;
    let size = journal.len() as u64;
    ensure!(
        (8 * words_after(tail)..=8 * words_after(cursor)).contains(&size),
        "the journal has {size} bytes at step {tail}"
    );
    ensure!(
        noise(agent, 0..size.div_ceil(8)).starts_with(&journal),
        "the journal has the wrong content"
    );
    Ok(tail)
}

/// Runs the agent until SIGTERM.
///
/// # Errors
/// The process is not an agent, its state is inconsistent, or it cannot write.
pub fn act(evidence: &Path, edition: u64) -> Result<()> {
    let term = SigSet::from(Signal::SIGTERM);
    term.thread_block().context("cannot block SIGTERM")?;
    let asked_to_stop = thread::spawn(move || term.wait());
    let (agent, dir) = (beat::own("QUORATE_AGENT")?, beat::own("QUORATE_STATE_DIR")?);
    let found = inspect(dir.as_ref(), &agent);
    let started = Event::Started {
        epoch: beat::own("QUORATE_EPOCH")?.parse()?,
        edition,
        files: [".", &beat::own("QUORATE_DEPS_DIR")?].map(fingerprint_of),
        count: found.clone(),
    };
    record(evidence, &agent, started)?;
    let (mut count, mut left) = (found.map_err(anyhow::Error::msg)?, LAST_STEPS);
    while left > 0 {
        thread::sleep(STEP);
        count += 1;
        take_step(dir.as_ref(), &agent, count).context("cannot write to the state directory")?;
        left -= usize::from(asked_to_stop.is_finished());
    }
    record(evidence, &agent, Event::Stopped(count))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Inspects a directory after three steps and `change`.
    fn after(change: impl Fn(&Path) -> io::Result<()>) -> Count {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(inspect(dir.path(), "a"), Ok(0));
        (1..=3).for_each(|step| take_step(dir.path(), "a", step).unwrap());
        change(dir.path()).unwrap();
        inspect(dir.path(), "a")
    }

    fn move_cursor(dir: &Path, to: u64) -> io::Result<()> {
        fs::rename(dir.join("cursor/3"), dir.join(format!("cursor/{to}")))
    }

    #[test]
    fn an_interrupted_step_is_consistent_and_can_be_completed() {
        assert_eq!(after(|dir| move_cursor(dir, 4)), Ok(3));
        let completed = after(|dir| move_cursor(dir, 4).and_then(|()| take_step(dir, "a", 4)));
        assert_eq!(completed, Ok(4));
    }

    #[test]
    fn torn_merged_and_damaged_copies_are_inconsistent() {
        let journal =
            |seed, step| after(|dir| fs::write(dir.join("journal"), noise(seed, 0..words_after(step))));
        for (found, why) in [
            (after(|dir| move_cursor(dir, 2)), "the cursor is at step 2"),
            (after(|dir| fs::write(dir.join("cursor/1"), "")), "2 cursors"),
            (
                after(|dir| fs::remove_file(dir.join("tail"))),
                "the tail at step 0",
            ),
            (journal("a", 2), "bytes at step 3"),
            (journal("a", 4), "bytes at step 3"),
            (journal("b", 3), "wrong content"),
        ] {
            assert!(
                found.as_ref().is_err_and(|error| error.contains(why)),
                "{found:?}"
            );
        }
    }
}
