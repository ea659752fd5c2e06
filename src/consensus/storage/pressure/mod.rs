//! Tracks each manager's disk and memory pressure, and limits writes before either runs out.
//!
//! A log whose disk fills up during a write may be damaged, and a manager that was killed for lack of memory is killed
//! again at each start. So each manager monitors the free space on its log's disk and its free memory, and reports to the leader.
//!
//! - When no quorum has enough capacity, the leader rejects requests that add data. Deletions, and writes by runners and control
//!   loops, continue: they need little space, and they are how capacity is freed.
//! - A leader that is low on capacity transfers leadership to a manager that is not.
//! - A manager whose disk is almost full accepts no entries. It remains a member, and catches up once space is freed.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use openraft::async_runtime::watch::WatchReceiver;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::{
    cluster::{
        membership::quorum,
        status::{HEALTHY, followers},
    },
    command::Proposal,
    core::{Core, Route},
    metrics::show_room,
    model::ManagerId,
    replication::runtime::blocking,
};

/// How often a manager looks. A fast disk takes some dozen megabytes meanwhile, which [`RESERVE`] has.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// Left on a disk for what is written without adding anything: an eighth of it, or so many bytes.
const RESERVE: u64 = 64 << 20;

/// Below this the log can't go on: a thirty-second part of the disk, or so many bytes, which is two segments of its
/// database.
const LAST: u64 = 16 << 20;

/// Snapshots on a disk at a time: the newest, and one that is being written.
const SNAPSHOTS: u64 = 2;

/// What the log's database takes for each byte of entries, at most. It never gives back what it took, and uses it again.
const LOG_FACTOR: u64 = 3;

/// Between two snapshots that are made for the room that deleted objects still take in the last one.
const SHRINK_EVERY: Duration = Duration::from_secs(10);

/// For less than this no such snapshot is made.
const WORTH_IT: u64 = 1 << 20;

/// Something that fills up, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Level {
    /// What is left of it.
    pub free: u64,
    /// All of it.
    pub size: u64,
}

/// What a manager fills with what it is told to keep. What is not known has no bound.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Levels {
    /// The disk of the log and the snapshots.
    pub disk: Option<Level>,
    /// What this process may use of the machine's memory.
    pub memory: Option<Level>,
}

/// A callback that reads the machine's free disk space and memory. It may block briefly.
pub type ResourceProbe = Arc<dyn Fn() -> Levels + Send + Sync>;

/// A manager's disk and memory pressure. The text describes how much is left.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ResourcePressure {
    #[default]
    Ample,
    /// There is no capacity for requests that add data.
    Low(String),
    /// There is no capacity for any log entry.
    None(String),
}

/// A manager's disk usage, in bytes.
#[derive(Debug, Clone, Copy, Default)]
struct DiskUsage {
    /// The estimated size of the next snapshot.
    next: u64,
    /// The size of the existing snapshot files.
    snapshots: u64,
    /// The part of `snapshots` that belongs to a snapshot still being written or received.
    begun: u64,
    /// The free space inside the log's files.
    inside: u64,
}

impl DiskUsage {
    /// By the files in a manager's data directory. Blocks.
    fn look(dir: &Path, next: u64, last: u64, log: u64) -> io::Result<Self> {
        let (files, snapshots) = (files(&dir.join("raft"))?, files(&dir.join("snapshots"))?);
        Ok(Self {
            next,
            snapshots,
            begun: snapshots.saturating_sub(last),
            inside: files.saturating_sub(LOG_FACTOR * log),
        })
    }

    /// Whether the disk takes the next snapshot, and the log can go on then. Raft ends where one can't be written.
    fn next_fits(self, levels: Levels) -> bool {
        let disk = levels.disk.filter(|disk| disk.size > 0);
        disk.is_none_or(|disk| disk.free + self.begun >= self.next + LAST.min(disk.size / 32))
    }
}

/// What the files of a directory take on the disk.
fn files(dir: &Path) -> io::Result<u64> {
    let sizes = fs::read_dir(dir)?.map(|entry| -> io::Result<u64> {
        // One that went away meanwhile takes nothing.
        let blocks = entry?.metadata().map_or(0, |file| file.blocks());
        Ok(blocks * 512)
    });
    sizes.sum()
}

impl ResourcePressure {
    /// Once there is too little, a quarter more than that has to be there.
    fn of(levels: Levels, kept: DiskUsage, before: &Self) -> Self {
        let more = |bound: u64, was: bool| if was { bound / 4 * 5 } else { bound };
        let (was_low, was_none) = (before.is_short(), matches!(before, Self::None(_)));
        let told = |level: Level, of: &str| format!("{} MiB left {of}", level.free >> 20);
        // Some file systems don't say how large they are.
        if let Some(disk) = levels.disk.filter(|disk| disk.size > 0) {
            let last = more(LAST.min(disk.size / 32), was_none);
            if disk.free + kept.begun < kept.next || disk.free + kept.inside < last {
                return Self::None(told(disk, "on its disk"));
            }
            let reserve = more(RESERVE.min(disk.size / 8), was_low);
            let snapshots = (SNAPSHOTS * kept.next).saturating_sub(kept.snapshots);
            let left = disk.free.checked_sub(snapshots);
            if left.is_none_or(|left| left + kept.inside < reserve) {
                return Self::Low(told(disk, "on its disk"));
            }
        }
        match levels.memory {
            Some(memory) if memory.free < more(memory.size / 5, was_low) => {
                Self::Low(told(memory, "of its usable memory"))
            }
            _ => Self::Ample,
        }
    }

    /// Whether there is no room for more.
    pub fn is_short(&self) -> bool {
        *self != Self::Ample
    }

    fn left(&self) -> Option<&str> {
        match self {
            Self::Ample => None,
            Self::Low(left) | Self::None(left) => Some(left),
        }
    }
}

/// What a leader appends; the texts are for whoever is refused.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
enum Admission {
    #[default]
    All,
    NothingNew(String),
    Nothing(String),
}

impl Admission {
    /// Decides from the voters' pressure. `alive` are the voters that are not known to be down, including the leader.
    fn of(
        me: ManagerId,
        voters: &BTreeSet<ManagerId>,
        alive: &BTreeSet<ManagerId>,
        rooms: &BTreeMap<ManagerId, ResourcePressure>,
    ) -> Self {
        let short = rooms.iter().filter_map(|(id, room)| Some((id, room.left()?)));
        let short: BTreeMap<_, _> = short.filter(|(id, _)| voters.contains(id)).collect();
        if let Some(ResourcePressure::None(left)) = rooms.get(&me) {
            return Self::Nothing(format!(
                "the leader, manager {me}, has only {left}: free up disk space"
            ));
        }
        let have_room = voters
            .iter()
            .filter(|id| alive.contains(id) && !short.contains_key(id))
            .count();
        if short.is_empty() || have_room >= quorum(voters.len()) {
            return Self::All;
        }
        let short: Vec<_> = short
            .iter()
            .map(|(id, left)| format!("manager {id} has {left}"))
            .collect();
        Self::NothingNew(format!(
            "too few managers have enough free disk space and memory: {}; free some up, or delete objects that \
             you no longer need",
            short.join(", ")
        ))
    }
}

/// One manager's view of the resource pressure of all managers.
#[derive(Debug, Default)]
pub(crate) struct PressureTable {
    own: ArcSwap<ResourcePressure>,
    /// The latest reports of the other managers, while this manager is the leader.
    others: Mutex<BTreeMap<ManagerId, ResourcePressure>>,
    admission: ArcSwap<Admission>,
    /// The size of this manager's disk, once it is known.
    disk: AtomicU64,
    /// Whether the next snapshot is known not to fit on the disk.
    no_snapshot: AtomicBool,
}

impl PressureTable {
    /// The size of this manager's disk, if it is known.
    pub fn disk(&self) -> Option<u64> {
        Some(self.disk.load(Ordering::Relaxed)).filter(|size| *size > 0)
    }

    /// This manager's own, to be told.
    pub fn own(&self) -> ResourcePressure {
        ResourcePressure::clone(&self.own.load())
    }

    /// Notes what another manager says of itself.
    pub fn hear(&self, from: ManagerId, room: ResourcePressure) {
        self.others().insert(from, room);
    }

    /// Whether entries may be written here.
    pub fn takes_entries(&self) -> bool {
        !matches!(**self.own.load(), ResourcePressure::None(_))
    }

    /// Whether a snapshot may be made here.
    pub fn takes_snapshot(&self) -> bool {
        !self.no_snapshot.load(Ordering::Relaxed)
    }

    /// What another manager said last, while this one leads.
    pub fn of(&self, id: ManagerId) -> Option<ResourcePressure> {
        self.others().get(&id).cloned()
    }

    /// Why this leader does not append a proposal, if there is no room for it.
    pub fn refuses(&self, proposal: &Proposal) -> Option<String> {
        match &**self.admission.load() {
            Admission::All => None,
            Admission::NothingNew(why) => proposal.command.adds().then(|| why.clone()),
            Admission::Nothing(why) => Some(why.clone()),
        }
    }

    fn others(&self) -> std::sync::MutexGuard<'_, BTreeMap<ManagerId, ResourcePressure>> {
        // Each critical section is a single operation.
        self.others.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Looks again and again at what is left, and at what a manager keeps in `dir`.
pub(crate) async fn run(core: Arc<Core>, dir: PathBuf, gauge: ResourceProbe) {
    let mut looks = interval(LOOK_EVERY);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut shrunk: Option<Instant> = None;
    // The latest term in which this manager was the leader, and when this loop first noticed.
    let mut led: Option<(u64, Instant)> = None;
    loop {
        looks.tick().await;
        let state = core.shared.state().bytes();
        let last = core.snapshots.latest().map_or(0, |file| file.bytes());
        let in_last = core.shared.in_snapshot.load(Ordering::Relaxed);
        // What is not counted, such as kept answers and events, takes about as much as before.
        let next = state + last.saturating_sub(in_last);
        let (gauge, dir, log) = (gauge.clone(), dir.clone(), core.log.bytes() as u64);
        let looked =
            blocking(move || DiskUsage::look(&dir, next, last, log).map(|kept| (gauge(), kept))).await;
        let (levels, kept) = match looked.flatten() {
            Ok(looked) => looked,
            Err(error) => {
                // Too many open files, say.
                tracing::debug!(%error, "cannot determine the free disk space");
                continue;
            }
        };
        let size = levels.disk.map_or(0, |disk| disk.size);
        core.rooms.disk.store(size, Ordering::Relaxed);
        let fits = kept.next_fits(levels);
        core.rooms.no_snapshot.store(!fits, Ordering::Relaxed);
        let before = core.rooms.own();
        let now = ResourcePressure::of(levels, kept, &before);
        tell(&before, &now);
        let disk = levels.disk.filter(|disk| disk.size > 0);
        core.shared.noted.room(disk, now.left());
        show_room(disk, !now.is_short());
        core.rooms.own.store(Arc::new(now.clone()));
        // Where adding is refused, the next snapshot may be far away.
        let has_shrunk = in_last > 2 * state + WORTH_IT;
        let due = shrunk.is_none_or(|at| at.elapsed() > SHRINK_EVERY);
        if now.is_short() && has_shrunk && fits && due {
            shrunk = Some(Instant::now());
            if core.raft.trigger().snapshot().await.is_err() {
                // Raft has ended, which others tell.
                return;
            }
        }
        if matches!(core.route(), Route::Here) {
            let term = core.raft.metrics().borrow_watched().current_term;
            led.take_if(|(known, _)| *known != term);
            let (_, since) = led.get_or_insert_with(|| (term, Instant::now()));
            core.weigh_rooms(now, since.elapsed());
        } else {
            core.rooms.admission.store(Arc::default());
            core.rooms.others().clear();
        }
    }
}

/// Says in the log what has changed, once.
fn tell(before: &ResourcePressure, now: &ResourcePressure) {
    match now {
        ResourcePressure::Ample if before.is_short() => {
            tracing::info!("this manager has enough free disk space and memory again")
        }
        ResourcePressure::Low(left) if !matches!(before, ResourcePressure::Low(_)) => {
            tracing::warn!(%left, "this manager is low on disk space or memory: free some up before its storage fails");
        }
        ResourcePressure::None(left) if !matches!(before, ResourcePressure::None(_)) => {
            tracing::error!(%left, "this manager's disk is almost full: it accepts no log entries until space is freed");
        }
        _ => {}
    }
}

impl Core {
    /// Decides what this leader appends from now on. It has been the leader for `tenure`.
    fn weigh_rooms(&self, own: ResourcePressure, tenure: Duration) {
        let me = self.me.id;
        let voters: BTreeSet<_> = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            metrics.membership_config.membership().voter_ids().collect()
        };
        // Raft knows only of responses to this leader, so a new leader can't tell yet which voters are down.
        let followers = followers(&self.raft);
        let is_alive = |id: &ManagerId| {
            *id == me || tenure < HEALTHY || followers.get(id).is_some_and(|follower| follower.healthy)
        };
        let alive = voters.iter().copied().filter(is_alive).collect();
        let mut rooms = self.rooms.others().clone();
        rooms.insert(me, own);
        let admission = Admission::of(me, &voters, &alive, &rooms);
        self.rooms.admission.store(Arc::new(admission));
    }
}

#[cfg(test)]
mod tests;
