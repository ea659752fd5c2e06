//! Takes a *cut* of a state directory: a state that a crash could have left, although the files are read one after another.
//!
//! 1. Drain inotify, and read the dirty files.
//! 2. Drain it again. Without a new event no write has completed since the first drain, so the files were all read in the same state.
//!    A write that is still under way may be torn, as it may be in a crash.
//!    New commits in a single SQLite write-ahead log may follow too, because any prefix of its commits is a valid state.
//! 3. Otherwise read the newly dirty files, and repeat while that gets cheaper.
//! 4. If the program is too busy for that, or can write without events, pause its processes and read those files once more.
//!
//! [`inspect`] finds the writes that raise no event, and [`rewrites`] delays a cut while a file is half written. After a cut,
//! [`baseline`] can usually tell without another one that nothing has changed.
//!
//! Everything here blocks.

mod baseline;
pub(crate) mod draft;
pub(crate) mod freeze;
mod inspect;
pub(crate) mod limits;
pub(crate) mod pauses;
mod rewrites;
pub(crate) mod scan;
mod spool;
mod sweeps;

use std::{
    collections::BTreeSet,
    path::Path,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use self::{
    baseline::{Baseline, Findings, Lookout},
    draft::Draft,
    freeze::Frozen,
    limits::Survey,
    pauses::Pauses,
    rewrites::{Rewrites, has_emptied_file},
    scan::{ScanError, Scanner},
    sweeps::{AUDIT_EVERY, SMALL_TREE},
};
use crate::{
    files::{
        changes::{Check, file_system::FileSystems, usage::Usage, watch::Watcher},
        kept::scope::{Scope, decides_cache},
        sync::Witness,
    },
    process::shims::Shims,
    save_format::Tree,
};

/// The most scans of one cut without a pause, and during a pause.
const SCANS: usize = 3;
const PAUSED_SCANS: usize = 8;

/// Dirty files up to this size are always worth another try without a pause.
const CHEAP_BYTES: u64 = 256 << 10;

/// While no pause is allowed, a cut is tried only if the directory has been quiet for this long.
const QUIET: Duration = Duration::from_millis(100);

/// Logs are read in a tenth of the time, within these bounds on the interval.
const LOGS_FACTOR: u32 = 10;
const MIN_LOGS_INTERVAL: Duration = Duration::from_millis(400);
const MAX_LOGS_INTERVAL: Duration = Duration::from_secs(30);

/// The result of an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cut {
    /// The draft is the directory as it was at this time.
    Taken(Instant),
    /// The directory equals the latest save.
    Unchanged,
    /// A file is being rewritten, or the cut needs a pause and the program has been paused for too long lately.
    Deferred,
}

/// How a cut affects the output of an agent with `sync`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Urgency {
    /// The agent has no `sync`, so the cut only reduces its lag.
    Routine,
    /// Output may pass because of it, so [`Cut::Unchanged`] must be true of one moment, like any other cut.
    MayReleaseOutput,
    /// Output is waiting for it, so it also pauses the program whenever it has to.
    HoldsOutput,
}

/// Follows the changes of one state directory.
pub(crate) struct Tracker {
    pub scanner: Scanner,
    pub urgency: Urgency,
    /// The time of the oldest write that has been noticed, but not saved.
    unsaved_since: Option<Instant>,
    usage: Usage,
    /// Whether `usage` or a missing watch lets files change without events.
    has_silent_files: bool,
    inspected: Instant,
    file_systems: FileSystems,
    /// The files that the next cut reads, because they may have been written through a short-lived or protected mapping.
    rereads: BTreeSet<u64>,
    rewrites: Rewrites,
    pub pauses: Pauses,
    next_sweep: Instant,
    needs_sweep: bool,
    small_tree: usize,
    /// When the next step of the audit is due, and the path after which it continues.
    pub audit: (Instant, Arc<Path>),
    was_too_large: bool,
    /// When a cut reads the logs again.
    pub logs_due: Instant,
    findings: Findings,
    /// That of the last cut. Output relies on it only once the cut is saved.
    baseline: Option<Arc<Baseline>>,
    lookout: Arc<Lookout>,
}

impl Tracker {
    /// `saved` is the tree of the latest save. Unless the directory was just restored from it, the first cut reads all files.
    pub(crate) fn new(
        watcher: &Arc<Watcher>,
        root: &Path,
        scope: Scope,
        saved: Tree,
        is_restored: bool,
    ) -> Self {
        let (parent, now) = (root.parent().unwrap_or(root), Instant::now());
        // The kernel shows the paths of open files without links. Only the last component is the agent's.
        let resolved = parent
            .canonicalize()
            .ok()
            .zip(root.file_name())
            .map(|(parent, name)| parent.join(name));
        let mut scanner = Scanner::new(
            resolved.unwrap_or_else(|| root.into()),
            scope,
            Draft::new(saved, parent),
            watcher.subscribe(),
        );
        scanner.mark_all(Check::Restored);
        if !is_restored || scanner.scan().is_err() {
            scanner.mark_all(Check::Content);
        }
        let file_systems = FileSystems::of(&scanner.roots());
        Self {
            file_systems,
            logs_due: now,
            findings: Findings::new(&scanner),
            baseline: None,
            lookout: Arc::new(Lookout::new(&scanner, file_systems)),
            scanner,
            urgency: Urgency::Routine,
            unsaved_since: None,
            usage: Usage::default(),
            has_silent_files: false,
            inspected: now,
            rereads: BTreeSet::new(),
            rewrites: if is_restored {
                Rewrites::unopened()
            } else {
                Rewrites::default()
            },
            pauses: Pauses::default(),
            next_sweep: now,
            needs_sweep: false,
            small_tree: SMALL_TREE,
            audit: (now + AUDIT_EVERY, Path::new("").into()),
            was_too_large: false,
        }
    }

    /// Whether a cut may find anything. This reads no file, and at most the stamps of those in use.
    pub(crate) fn is_due(&mut self, shims: &Shims) -> bool {
        let (now, events) = (Instant::now(), self.scanner.watch.pending());
        // Only a file can be written without an event, and its creation raises one. So `/proc` is not read for a replica without files.
        let has_run = !self.scanner.draft.is_bare() && !self.usage.is_current(&shims.all());
        let may_have_written = has_run && !self.is_known_unchanged();
        if !may_have_written {
            self.inspected = now;
        }
        let is_busy = events.is_some_and(|(_, last)| last.elapsed() < QUIET)
            || self.has_silent_files && self.scanner.draft.has_changes();
        if is_busy && !self.may_pause() {
            return false;
        }
        let is_dirty = events.is_some() || self.scanner.is_dirty() || self.scanner.draft.has_changes();
        is_dirty
            || may_have_written
            || self.rewrites.is_waiting()
            || self.scanner.has_deferred_logs() && now >= self.logs_due
            || !self.scanner.watch.is_complete()
            || self.needs_sweep && now >= self.next_sweep
            || now >= self.audit.0
    }

    /// Whether the next cut waits for the program to close a file.
    pub(crate) fn awaits_close(&self) -> bool {
        self.rewrites.is_waiting()
    }

    /// The time of the oldest write that is in no save, as far as it is known.
    pub(crate) fn unsaved_since(&self) -> Option<Instant> {
        self.unsaved_since
            .or_else(|| Some(self.scanner.watch.pending()?.0))
    }

    /// Why saves cost more than usual, or what they leave out unasked, for the replica's reason.
    pub(crate) fn note(&self) -> Option<String> {
        if self.usage.is_unknown {
            Some("each save reads all files, because the runner may not inspect one of its processes".into())
        } else if !self.scanner.watch.is_complete() {
            Some(
                "its state directory is polled: raise `fs.inotify.max_user_watches` and `max_user_instances` on the machine".into(),
            )
        } else {
            let caches = self.scanner.scope.describe_caches(&self.scanner.caches);
            let slow = self
                .scanner
                .slow_reads
                .note()
                .filter(|_| self.urgency != Urgency::Routine);
            caches.or(slow).or_else(|| self.pauses.note())
        }
    }

    /// Answers for the directory between cuts, for as long as this tracker exists.
    pub(crate) fn witness(&self) -> Weak<dyn Witness> {
        Arc::<Lookout>::downgrade(&self.lookout)
    }

    /// Records that the last cut is now the latest save.
    pub(crate) fn commit(&mut self) {
        self.scanner.draft.commit();
        self.publish_baseline();
        (self.unsaved_since, self.scanner.missed) = (None, 0);
    }

    /// Takes a cut. `shims` is `None` after the processes have exited. With `is_forced`, an unchanged directory gives a cut too.
    ///
    /// # Errors
    /// Why the directory cannot be saved, for the replica's reason.
    pub(crate) fn cut(&mut self, shims: Option<&Shims>, is_forced: bool) -> Result<Cut, String> {
        self.baseline = None;
        let excess = |scanner: &Scanner| Survey::of(scanner).excess();
        // Each retry would otherwise read and copy gigabytes.
        if self.was_too_large
            && let Some(excess) = excess(&self.scanner)
        {
            return Err(excess);
        }
        let cut = self.try_cut(shims, is_forced).and_then(|cut| match cut {
            Cut::Taken(_) if !self.scanner.draft.tree().totals().fit() => Err(ScanError::TooLarge),
            Cut::Taken(_) if !self.scanner.draft.has_changes() && !is_forced => Ok(Cut::Unchanged),
            cut => Ok(cut),
        });
        if matches!(cut, Ok(Cut::Taken(_))) {
            self.scanner.add_times();
        }
        if matches!(cut, Ok(Cut::Unchanged)) {
            self.unsaved_since = None;
        }
        if matches!(cut, Ok(Cut::Taken(_) | Cut::Unchanged)) {
            self.rewrites.finish(&self.usage);
            self.baseline = self.take_baseline();
        }
        if matches!(cut, Ok(Cut::Unchanged)) {
            self.publish_baseline();
        }
        self.publish_watches();
        self.was_too_large = matches!(cut, Err(ScanError::TooLarge));
        if matches!(cut, Err(_) | Ok(Cut::Unchanged)) {
            self.scanner.discard();
        }
        cut.map_err(|error| match error {
            ScanError::TooLarge => {
                excess(&self.scanner).unwrap_or_else(|| "it briefly exceeded its limits".into())
            }
            ScanError::Other(reason) => reason,
        })
    }

    fn try_cut(&mut self, shims: Option<&Shims>, is_forced: bool) -> Result<Cut, ScanError> {
        let silent_since = self.inspected;
        self.findings = Findings::new(&self.scanner);
        let began = Instant::now();
        let reads_logs = shims.is_none() || began >= self.logs_due;
        self.scanner.defer_logs(!reads_logs);
        self.mark_audit_step();
        self.inspect(shims);
        self.mark_suspects();
        let mut scanned = self.drain();
        if self.must_wait() {
            return Ok(Cut::Deferred);
        }
        let mut bytes = self.scan()?;
        if shims.is_none() || self.needs_sweep && Instant::now() >= self.next_sweep {
            self.sweep()?;
        }
        if reads_logs {
            let interval = (began.elapsed() * LOGS_FACTOR).clamp(MIN_LOGS_INTERVAL, MAX_LOGS_INTERVAL);
            self.logs_due = Instant::now() + interval;
        }
        self.scanner.defer_logs(shims.is_some());
        if !self.scanner.draft.has_changes() && !is_forced {
            // The scan misses data that has moved to another file since the drain, as in a rename or a database's checkpoint.
            if self.urgency != Urgency::Routine && !planted!(NoSecondDrain) {
                self.drain();
            }
            if !self.scanner.is_dirty() {
                return Ok(Cut::Unchanged);
            }
        }
        if self.has_silent_files || self.unsaved_since.is_none() {
            self.note_write(silent_since);
        }
        for scans in 1.. {
            planted!(NoSecondDrain => return Ok(Cut::Taken(Instant::now())););
            bytes += self.scanner.catch_up_with_logs()?;
            // The processes come first: a mapping that they no longer show has raised its last event before the drain.
            self.inspect(shims);
            let at = self.drain();
            if self.must_wait() {
                return Ok(Cut::Deferred);
            }
            // Only a pause shows whether an `open` that has emptied a file is still in progress.
            let needs_pause = has_emptied_file(&self.scanner);
            if !self.scanner.is_dirty() && !needs_pause {
                return Ok(Cut::Taken(at));
            }
            let has_only_events = !self.has_silent_files && self.rereads.is_empty();
            if !needs_pause && has_only_events && self.scanner.has_only_newer_commits() {
                return Ok(Cut::Taken(scanned));
            }
            if needs_pause
                || self.has_silent_files
                || scans == SCANS
                || self.scanner.dirty_bytes() > CHEAP_BYTES.max(bytes / 2)
            {
                break;
            }
            bytes = self.scan()?;
            scanned = at;
        }
        if self.urgency == Urgency::HoldsOutput {
            return self.cut_paused(shims);
        }
        if shims.is_some() && !self.may_pause() {
            return Ok(Cut::Deferred);
        }
        let (began, cut) = (Instant::now(), self.cut_paused(shims));
        self.pauses.charge(began, Instant::now());
        cut
    }

    fn cut_paused(&mut self, shims: Option<&Shims>) -> Result<Cut, ScanError> {
        let _frozen = shims
            .map(|shims| Frozen::new(&shims.all()))
            .transpose()
            .map_err(ScanError::Other)?;
        self.pauses.count();
        self.scanner.defer_logs(false);
        self.inspect(shims);
        // The program would wait for the disk.
        self.scanner.cleanable.clear();
        self.drain();
        if self.must_wait() {
            return Ok(Cut::Deferred);
        }
        for _ in 0..PAUSED_SCANS {
            self.scan()?;
            let at = self.drain();
            if !self.scanner.is_dirty() {
                return Ok(Cut::Taken(at));
            }
        }
        Err(ScanError::Other(
            "a process outside the replica keeps writing to it; start that process with `quorate agent exec`"
                .into(),
        ))
    }

    /// Behaves as for a large directory that was just swept.
    #[cfg(test)]
    pub(crate) fn disable_sweeps(&mut self) {
        (self.small_tree, self.next_sweep) = (0, Instant::now() + AUDIT_EVERY);
    }

    fn may_pause(&self) -> bool {
        self.pauses.allow(Instant::now())
    }

    fn must_wait(&mut self) -> bool {
        self.rewrites.delay(&self.usage, &self.scanner, self.urgency)
    }

    fn note_write(&mut self, at: Instant) {
        self.unsaved_since = Some(self.unsaved_since.map_or(at, |since| since.min(at)));
    }

    /// Marks the paths that have had events. Returns a time before which every write has been marked.
    fn drain(&mut self) -> Instant {
        let (now, (mut paths, since)) = (Instant::now(), self.scanner.watch.take());
        // A busy log that is not saved must not cause pauses.
        paths.retain(|(path, _)| {
            let is_in_cache = path.parent().is_some_and(|dir| self.scanner.caches.contains(dir));
            (!is_in_cache || decides_cache(path)) && !self.scanner.scope.ignores(path)
        });
        paths
            .into_iter()
            .for_each(|(path, check)| self.scanner.mark(path, check));
        if let Some(since) = since {
            self.note_write(since);
            self.needs_sweep = true;
        }
        now
    }
}
