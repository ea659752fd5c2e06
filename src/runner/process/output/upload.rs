//! Uploads the tails of the logs to the managers, which retain them for when this container is gone.
//!
//! Lines travel in the session, so a container needs no further connection for them. Only one batch of about [`BATCH_BYTES`] is
//! in flight, so a heartbeat never waits behind more than that. The manager sets the pace by delaying its acknowledgement. A
//! batch that was not acknowledged is sent again in the next session.
//!
//! Placements take turns, and one whose process has ended goes first. Only logs that are marked as [`changed`] are read.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::{
    sync::{Notify, mpsc},
    time::{Instant, timeout, timeout_at},
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    changed,
    tail::{self, Position},
};
use crate::{
    blocking,
    model::{MAX_TAIL_CHUNKS, PlacementId, ReplicaId, TailChunk},
    task::spawn_boxed,
};

/// A batch ends with the line that reaches this weight.
const BATCH_BYTES: usize = 32 << 10;

/// The time between checks for changed logs.
const SCAN: Duration = Duration::from_secs(1);

/// The turn of a placement that goes before all others.
const URGENT: u64 = 0;

#[derive(Debug)]
struct Source {
    replica: ReplicaId,
    position: Position,
    /// Its place in the queue, while it may have unsent lines.
    turn: Option<u64>,
    /// Counts its changes, to detect one that happens while a batch is in flight.
    changes: u64,
    /// Whether the placement is over, so that it is forgotten after its last batch.
    is_released: bool,
}

#[derive(Debug, Default)]
struct Queue {
    sources: BTreeMap<PlacementId, Source>,
    due: BTreeSet<(u64, PlacementId)>,
    last_turn: u64,
    /// The number of open sessions that accept output.
    sessions: usize,
}

/// A placement's share of a batch.
struct Turn {
    placement: PlacementId,
    replica: ReplicaId,
    position: Position,
    changes: u64,
    is_at_end: bool,
}

impl Queue {
    fn set_turn(&mut self, id: PlacementId, turn: Option<u64>) {
        let Some(source) = self.sources.get_mut(&id) else {
            return;
        };
        if let Some(before) = std::mem::replace(&mut source.turn, turn) {
            self.due.remove(&(before, id));
        }
        self.due.extend(turn.map(|turn| (turn, id)));
    }

    fn move_to_back(&mut self, id: PlacementId) {
        self.last_turn += 1;
        self.set_turn(id, Some(self.last_turn));
    }

    fn note_change(&mut self, id: PlacementId) {
        let Some(source) = self.sources.get_mut(&id) else {
            return;
        };
        source.changes += 1;
        if source.turn.is_none() {
            self.move_to_back(id);
        }
    }

    fn next_turns(&self) -> Vec<Turn> {
        let turns = self.due.iter().filter_map(|(_, id)| {
            let source = self.sources.get(id)?;
            Some(Turn {
                placement: *id,
                replica: source.replica,
                position: source.position,
                changes: source.changes,
                is_at_end: false,
            })
        });
        turns.take(MAX_TAIL_CHUNKS).collect()
    }

    /// Records that a manager has the lines of a turn.
    fn complete(&mut self, turn: &Turn) {
        let id = turn.placement;
        let Some(source) = self.sources.get_mut(&id) else {
            return;
        };
        source.position = turn.position;
        let is_released = source.is_released;
        if !turn.is_at_end {
            self.move_to_back(id);
        } else if source.changes == turn.changes {
            self.set_turn(id, None);
            if is_released {
                self.sources.remove(&id);
            }
        }
    }

    fn forget(&mut self, id: PlacementId) {
        self.set_turn(id, None);
        self.sources.remove(&id);
    }
}

/// Tracks what the managers have received of each log. It lives as long as the runner.
#[derive(Debug)]
pub(crate) struct TailUploader {
    logs: PathBuf,
    queue: Mutex<Queue>,
    has_work: Notify,
    progress: Notify,
}

impl TailUploader {
    /// `logs` is the directory that holds the logs of all placements.
    pub fn new(logs: PathBuf) -> Arc<Self> {
        Arc::new(Self {
            logs,
            queue: Mutex::default(),
            has_work: Notify::new(),
            progress: Notify::new(),
        })
    }

    /// Starts to upload a placement's log, including what it already contains.
    pub fn watch(&self, id: PlacementId, replica: ReplicaId) {
        let mut queue = self.queue();
        let source = queue.sources.entry(id).or_insert(Source {
            replica,
            position: Position::default(),
            turn: None,
            changes: 0,
            is_released: false,
        });
        source.is_released = false;
        queue.note_change(id);
        self.has_work.notify_one();
    }

    /// Uploads the end of a log next, because its process has ended.
    pub fn expedite(&self, id: PlacementId) {
        let mut queue = self.queue();
        queue.note_change(id);
        queue.set_turn(id, Some(URGENT));
        self.has_work.notify_one();
    }

    /// Forgets a placement once its lines are sent, or at once if no session could send them.
    pub fn release(&self, id: PlacementId) {
        let mut queue = self.queue();
        let can_send = queue.sessions > 0;
        match queue.sources.get_mut(&id) {
            Some(source) if can_send && source.turn.is_some() => source.is_released = true,
            _ => queue.forget(id),
        }
    }

    /// Waits until a manager has the known lines of one placement, or of all. It gives up after `limit`, or without a session.
    pub async fn flushed(&self, only: Option<PlacementId>, limit: Duration) {
        let is_done = || {
            let queue = self.queue();
            let is_sent = |id| queue.sources.get(&id).is_none_or(|source| source.turn.is_none());
            queue.sessions == 0 || only.map_or(queue.due.is_empty(), is_sent)
        };
        let done = async {
            loop {
                let progress = self.progress.notified();
                if is_done() {
                    return;
                }
                progress.await;
            }
        };
        // The tail is best effort, so nothing waits longer for it.
        let _ = timeout(limit, done).await;
    }

    /// Starts the upload for one session.
    pub fn connect(self: &Arc<Self>) -> TailUpload {
        let ((sender, batches), acknowledged) = (mpsc::channel(1), Arc::new(Notify::new()));
        self.queue().sessions += 1;
        let task = spawn_boxed(self.clone().run(sender, acknowledged.clone()));
        TailUpload {
            uploader: self.clone(),
            batches,
            acknowledged,
            _task: AbortOnDropHandle::new(task),
        }
    }

    async fn run(self: Arc<Self>, batches: mpsc::Sender<Vec<TailChunk>>, acknowledged: Arc<Notify>) {
        let mut scan_at = Instant::now();
        loop {
            if self.queue().sources.is_empty() {
                self.has_work.notified().await;
                continue;
            }
            if Instant::now() >= scan_at {
                self.scan().await;
                scan_at = Instant::now() + SCAN;
            }
            let (turns, logs) = (self.queue().next_turns(), self.logs.clone());
            if turns.is_empty() {
                let _ = timeout_at(scan_at, self.has_work.notified()).await;
                continue;
            }
            let (turns, chunks) = blocking(move || read_batch(&logs, turns)).await;
            if !chunks.is_empty() {
                if batches.send(chunks).await.is_err() {
                    return;
                }
                acknowledged.notified().await;
            }
            turns.iter().for_each(|turn| self.queue().complete(turn));
            self.progress.notify_waiters();
        }
    }

    /// The blocking task updates the queue itself, so that cleared markers are not lost if the session ends meanwhile.
    async fn scan(self: &Arc<Self>) {
        let uploader = self.clone();
        let scan = move || {
            let changed = changed::take_all(&uploader.logs);
            let mut queue = uploader.queue();
            for id in changed.unwrap_or_else(|| queue.sources.keys().copied().collect()) {
                queue.note_change(id);
            }
        };
        blocking(scan).await;
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        // Nothing panics while it is held.
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Reads as many turns as fit into a batch, and returns them with their new positions. Blocks.
fn read_batch(logs: &Path, turns: Vec<Turn>) -> (Vec<Turn>, Vec<TailChunk>) {
    let (mut taken, mut chunks, mut budget) = (Vec::new(), Vec::new(), BATCH_BYTES);
    for mut turn in turns {
        let unsent = tail::read(&logs.join(turn.placement.to_string()), turn.position, budget);
        (turn.position, turn.is_at_end) = (unsent.position, unsent.is_at_end);
        let chunk = TailChunk {
            placement: turn.placement,
            replica: turn.replica,
            lines: unsent.lines,
        };
        budget = budget.saturating_sub(chunk.weight());
        chunks.extend((!chunk.lines.is_empty()).then_some(chunk));
        taken.push(turn);
        if budget == 0 {
            break;
        }
    }
    (taken, chunks)
}

/// A session's end of the upload. Dropping it stops the upload.
#[derive(Debug)]
pub(crate) struct TailUpload {
    uploader: Arc<TailUploader>,
    batches: mpsc::Receiver<Vec<TailChunk>>,
    acknowledged: Arc<Notify>,
    _task: AbortOnDropHandle<()>,
}

impl TailUpload {
    /// Waits for the next batch to send. It is cancel safe.
    pub async fn next(&mut self) -> Option<Vec<TailChunk>> {
        self.batches.recv().await
    }

    pub fn acknowledge(&self) {
        self.acknowledged.notify_one();
    }
}

impl Drop for TailUpload {
    fn drop(&mut self) {
        self.uploader.queue().sessions -= 1;
        self.uploader.progress.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::{ChangeMarker, write::LogWriter},
        *,
    };
    use crate::model::{AgentId, MAX_TAIL_BATCH_BYTES, OutputSource};

    const WAIT: Duration = Duration::from_secs(30);

    fn watched(uploader: &TailUploader, number: u64) -> impl FnMut(usize, usize) + use<> {
        let (id, agent) = (PlacementId(number), AgentId(number));
        uploader.watch(id, ReplicaId { agent, ordinal: 1 });
        let dir = uploader.logs.join(id.to_string());
        let (marker, mut log) = (ChangeMarker::of(&dir), LogWriter::open(dir, 4 << 20));
        move |lines, bytes| {
            (0..lines).for_each(|_| log.push(OutputSource::Stdout, false, &vec![b'x'; bytes]));
            log.flush();
            marker.set();
        }
    }

    /// The placement and the first line of each chunk in the next batch.
    async fn next(upload: &mut TailUpload) -> Vec<(u64, u64)> {
        let batch = timeout(WAIT, upload.next()).await.unwrap().unwrap();
        assert!(batch.iter().map(TailChunk::weight).sum::<usize>() <= MAX_TAIL_BATCH_BYTES);
        batch
            .iter()
            .map(|chunk| (chunk.placement.0, chunk.lines[0].number))
            .collect()
    }

    #[tokio::test]
    async fn an_unacknowledged_batch_is_repeated_and_later_lines_are_noticed() {
        let logs = tempfile::tempdir().unwrap();
        let uploader = TailUploader::new(logs.path().into());
        let mut print = watched(&uploader, 1);
        print(3, 10);
        assert_eq!(next(&mut uploader.connect()).await, [(1, 1)]);
        let mut upload = uploader.connect();
        assert_eq!(next(&mut upload).await, [(1, 1)]);
        upload.acknowledge();
        uploader.flushed(None, WAIT).await;
        print(1, 10);
        assert_eq!(next(&mut upload).await, [(1, 4)]);
        uploader.release(PlacementId(1));
        upload.acknowledge();
        uploader.flushed(None, WAIT).await;
        assert!(uploader.queue().sources.is_empty());
    }

    #[tokio::test]
    async fn a_flood_takes_turns_and_an_ended_process_goes_first() {
        let logs = tempfile::tempdir().unwrap();
        let uploader = TailUploader::new(logs.path().into());
        for number in 1..=3 {
            watched(&uploader, number)(10, 16 << 10);
        }
        uploader.expedite(PlacementId(3));
        let mut upload = uploader.connect();
        for expected in [(3, 1), (1, 1), (2, 1), (3, 3)] {
            assert_eq!(next(&mut upload).await, [expected]);
            upload.acknowledge();
        }
    }
}
