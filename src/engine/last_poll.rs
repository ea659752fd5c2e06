//! Detects that a manager crashed while polling an engine, to prevent a crash loop.
//!
//! An engine's responses are read within limits. If one still crashes a manager, the restarted manager must not poll again
//! immediately, or it would stay down forever. A marker file therefore exists while a poll is in progress, and a manager that
//! finds the marker of an earlier process waits, longer each time. The file is not synced, so that a crash of the machine is not
//! blamed on an engine.

use std::{fs, path::PathBuf, time::Duration};

use crate::backoff::Backoff;

/// How long an engine is left alone after this manager ended once while it looked at it. Anybody may have killed it just then,
/// and while it waits no container's death is proven.
const FIRST_PAUSE: Duration = Duration::from_secs(5);

/// The same when it has happened again.
const PAUSES: Backoff = Backoff::new(Duration::from_secs(60), Duration::from_secs(3600));

/// Where the looks at one engine are noted.
#[derive(Debug, Clone)]
pub(super) struct Note {
    pub file: PathBuf,
    /// A number of this process alone: what it has left itself, a moment ago, is no sign of its end.
    pub process: u64,
}

/// The record of interrupted polls of one engine.
#[derive(Debug)]
pub(super) struct PollHistory {
    note: Option<Note>,
    /// The number of consecutive manager processes that exited during a poll.
    ended: u32,
}

impl PollHistory {
    /// With what an earlier process left in `note`; without one nothing is noted.
    pub(super) fn noted_in(note: Option<Note>) -> Self {
        let ended = note.as_ref().map_or(0, Note::ended);
        Self { note, ended }
    }

    /// How long to wait before the first look.
    pub(super) fn pause(&self) -> Option<Duration> {
        let mut pauses = PAUSES;
        // The longest is reached before.
        let again = (1..self.ended.min(10)).fold(FIRST_PAUSE, |_, _| pauses.next_max_delay());
        (self.ended > 0).then_some(again)
    }

    /// Begins a look, which lasts until the result is dropped.
    pub(super) fn begin(&self) -> PollInProgress {
        let Some(Note { file, process }) = &self.note else {
            return PollInProgress(None);
        };
        let ended = self.ended.saturating_add(1);
        let text = format!("{process} {ended} {:016x}\n", rand::random::<u64>());
        if let Err(error) = fs::write(file, &text) {
            tracing::warn!(%error, file = %file.display(), "cannot write the crash marker file for an engine check");
        }
        PollInProgress(Some((file.clone(), text)))
    }

    /// A look has come to its end, and this process lives.
    pub(super) fn went_well(&mut self) {
        self.ended = 0;
    }
}

impl Note {
    /// How many processes before this one have ended while they looked.
    fn ended(&self) -> u32 {
        let Ok(text) = fs::read_to_string(&self.file) else {
            return 0;
        };
        let mut words = text.split_whitespace();
        if words.next() == Some(&self.process.to_string()) {
            return 0;
        }
        // Without a number it ended before it had written all of it.
        words.next().and_then(|ended| ended.parse().ok()).unwrap_or(1)
    }
}

/// A poll in progress: the path and content of its marker file.
#[derive(Debug)]
pub(super) struct PollInProgress(Option<(PathBuf, String)>);

impl Drop for PollInProgress {
    fn drop(&mut self) {
        if let Some((file, text)) = &self.0
            // Whoever watches this engine anew may have begun before the last one was done.
            && fs::read_to_string(file).is_ok_and(|there| there == *text)
        {
            // Without it nothing was noted.
            let _ = fs::remove_file(file);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_ended_while_it_looked_waits_and_longer_each_time() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("e1");
        let looks = |process| {
            let file = file.clone();
            PollHistory::noted_in(Some(Note { file, process }))
        };
        let mut waited = Vec::new();
        for process in 0..10 {
            let looks = looks(process);
            waited.push(looks.pause().map_or(0, |pause| pause.as_secs()));
            // The process ends: nothing is dropped.
            std::mem::forget(looks.begin());
        }
        assert_eq!(waited, [0, 5, 60, 120, 240, 480, 960, 1920, 3600, 3600]);
        // One that still lives has only begun to watch anew, and what it began before takes nothing away.
        let anew = looks(9);
        assert!(anew.pause().is_none());
        let (before, _now) = (anew.begin(), anew.begin());
        drop(before);
        assert!(file.exists());
        let mut last = looks(10);
        let look = last.begin();
        last.went_well();
        drop(look);
        assert!(!file.exists() && last.pause().is_none());
        assert!(PollHistory::noted_in(None).pause().is_none());
    }
}
