//! The adapter between raft and the pure state: applies entries, publishes, builds snapshots.
//!
//! Apply works on the state in place, a chunk of entries at a time. Versions for readers are made when
//! someone looks (see `Shared::published`), and an answer is given only after what it speaks of can be
//! seen.

use std::{
    io,
    sync::{Arc, atomic::Ordering},
    time::Duration,
    vec::Drain,
};

use futures::{Stream, StreamExt};
use openraft::{
    EntryPayload, OptionalSend, RaftSnapshotBuilder,
    storage::{ApplyResponder, EntryResponder, RaftStateMachine},
};
use tokio::{
    runtime::{Handle, RuntimeFlavor},
    task::{block_in_place, yield_now},
    time::Instant,
};

use super::replay_cost::SnapshotStart;
use crate::{
    cluster::{
        finalize::{self, is_newer, newer},
        status::{Fatal, Halt},
    },
    command::{Command, Outcome, Reply},
    handle::Shared,
    log_store::LogStore,
    model::{Revision, Tables, error_chain},
    replication::runtime::blocking,
    snapshot_store::{SnapshotFile, SnapshotStore},
    state::{SnapshotError, State},
    types::{Entry, LogId, Snapshot, SnapshotMeta, StoredMembership, TypeConfig},
};

/// The most entries that are applied under one lock, so that the first responses of a large batch do not wait for the last.
const CHUNK: usize = 64;

/// After this time apply releases the lock and responds. On a worker thread of the runtime, it also yields.
const SLICE: Duration = Duration::from_millis(5);

/// The state as raft sees it.
pub(crate) struct StateMachine {
    applied: Option<LogId>,
    membership: StoredMembership,
    shared: Arc<Shared>,
    files: SnapshotFiles,
    fatal: Fatal,
    /// [`SLICE`], except in a test.
    slice: Duration,
}

/// Where snapshots are kept, once the log goes with them.
#[derive(Debug, Clone)]
pub(crate) struct SnapshotFiles {
    pub snapshots: Arc<SnapshotStore>,
    pub log: LogStore<TypeConfig>,
}

impl SnapshotFiles {
    /// Writes a snapshot of a state, and keeps it.
    pub(crate) async fn write(&self, meta: &SnapshotMeta, state: State) -> io::Result<SnapshotFile> {
        let snapshots = self.snapshots.clone();
        let head = postcard::to_vec(meta).map_err(io::Error::other)?;
        let write = move || snapshots.write(state.revision(), &head, |out| state.write_to(out));
        self.keep(blocking(write).await?.map_err(io::Error::other)?).await
    }

    /// Keeps a snapshot that raft goes on from. Raft has truncated what contradicts it before, and appended what it
    /// is of, but on the disk that may be still to come: a manager that died in between would find both histories.
    async fn keep(&self, snapshot: SnapshotFile) -> io::Result<SnapshotFile> {
        self.log.synced().await?;
        let snapshots = self.snapshots.clone();
        let kept = blocking(move || snapshots.keep(&snapshot)).await?;
        kept.map_err(io::Error::other)
    }
}

impl std::fmt::Debug for StateMachine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StateMachine")
            .field("applied", &self.applied)
            .finish_non_exhaustive()
    }
}

impl StateMachine {
    /// Starts from the latest snapshot, or from nothing.
    ///
    /// # Errors
    /// When the latest snapshot can't be read or is damaged: this manager must not go on.
    pub fn open(shared: Arc<Shared>, files: SnapshotFiles, fatal: Fatal) -> io::Result<Self> {
        let mut machine = Self {
            applied: None,
            membership: StoredMembership::default(),
            shared,
            files,
            fatal,
            slice: SLICE,
        };
        if let Some(file) = machine.files.snapshots.latest() {
            let meta = decode_meta(&file)?;
            let start = machine.shared.replay_cost.start_snapshot();
            machine.restore(&meta, read_state(&file)?, start);
            planted!(ApplySkipsAnEntryAfterRestart => machine.applied.iter_mut().for_each(|id| id.index += 1););
        }
        Ok(machine)
    }

    fn restore(&mut self, meta: &SnapshotMeta, state: State, start: SnapshotStart) {
        self.shared.replay_cost.finish_snapshot(start);
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.shared.in_snapshot.store(state.bytes(), Ordering::Relaxed);
        let mut current = self.shared.lock();
        *current = state;
        *self.shared.applied_time() = current.now();
        self.shared.publish_unless_replaying(&current);
        self.announce(current.revision(), Tables::ALL);
    }

    /// Applies a chunk. `busy` is the time that apply has taken since it last yielded.
    async fn apply_chunk(&mut self, chunk: &mut Vec<EntryResponder<TypeConfig>>, busy: &mut Duration) {
        let is_heavy = chunk.iter().any(|(entry, _)| may_be_slow(entry));
        let mut entries = chunk.drain(..);
        if is_heavy && Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread {
            block_in_place(|| self.apply_heavy(entries));
            // If the blocking pool is full, no thread has taken over this worker's tasks.
            return yield_now().await;
        }
        while entries.len() > 0 {
            *busy += self.apply_slice(&mut entries, false);
            if *busy >= self.slice {
                *busy = Duration::ZERO;
                yield_now().await;
            }
        }
    }

    /// Applies entries while another thread runs this worker's tasks, so that Raft's heartbeats continue. The published state is
    /// kept current, because a reader would otherwise block its own worker on the lock.
    fn apply_heavy(&mut self, mut entries: Drain<'_, EntryResponder<TypeConfig>>) {
        if !self.shared.is_replaying.load(Ordering::Relaxed) {
            // This publishes any earlier writes of configs.
            drop(self.shared.state());
        }
        while entries.len() > 0 {
            self.apply_slice(&mut entries, true);
        }
    }

    /// Applies entries until the slice is used up, makes them visible, and then responds. Returns the time that they took.
    fn apply_slice(
        &mut self,
        entries: &mut Drain<'_, EntryResponder<TypeConfig>>,
        always_publish: bool,
    ) -> Duration {
        failpoint!("apply");
        let mut answers: Vec<(ApplyResponder<TypeConfig>, Reply)> = Vec::with_capacity(entries.len());
        let mut current = self.shared.lock();
        let began = Instant::now();
        let before = *current.tables();
        for (entry, responder) in entries {
            self.applied = Some(entry.log_id);
            let reply = apply_entry(&mut current, &mut self.membership, entry);
            answers.extend(responder.map(|responder| (responder, reply)));
            if began.elapsed() >= self.slice {
                break;
            }
        }
        let (revision, touched) = (current.revision(), current.tables().since(&before));
        *self.shared.applied_time() = current.now();
        if always_publish || touched.meets(Tables::OBJECTS) {
            self.shared.publish_unless_replaying(&current);
        }
        drop(current);
        let took = began.elapsed();
        self.shared.replay_cost.add(took);
        self.announce(revision, touched);
        failpoint!("applied");
        answers
            .into_iter()
            .for_each(|(responder, reply)| responder.send(reply));
        took
    }

    /// Ends the process where only a newer program can go on: nothing of that was applied.
    fn end_if_newer(&self, error: io::Error) -> io::Error {
        if is_newer(&error) {
            (self.fatal)(Halt::Version(error.to_string()));
        }
        error
    }

    fn announce(&self, revision: Revision, touched: Tables) {
        self.shared.revision.store(revision, Ordering::Release);
        self.shared.applied.send_replace(revision);
        self.shared.tables.tell(touched, revision);
    }
}

/// Whether an entry may change thousands of placements. The work of configs and messages has a small bound, and they are too
/// frequent to pay for a thread switch.
fn may_be_slow(entry: &Entry) -> bool {
    let is_light = |command: &Command| matches!(command, Command::Config(_) | Command::Hub(_));
    matches!(&entry.payload, EntryPayload::Normal(proposal) if !is_light(&proposal.command))
}

/// Applies one entry. That of a change of the managers replaces `membership`.
pub(crate) fn apply_entry(state: &mut State, membership: &mut StoredMembership, entry: Entry) -> Reply {
    let (revision, term) = (entry.log_id.index, entry.log_id.committed_leader_id().term);
    match entry.payload {
        EntryPayload::Normal(proposal) => return state.apply(revision, term, &proposal),
        EntryPayload::Blank => {}
        EntryPayload::Membership(new) => *membership = StoredMembership::new(Some(entry.log_id), new),
    }
    state.advance(revision, term);
    Reply {
        revision,
        replayed: false,
        result: Ok(Outcome::Done),
    }
}

/// Reads and decodes all of a snapshot; blocks.
pub(crate) fn read_state(file: &SnapshotFile) -> io::Result<State> {
    let unusable = |error: SnapshotError| {
        let why = format!("cannot use a snapshot: {}", error_chain(&error));
        match error {
            SnapshotError::Newer(_) => newer(why),
            _ => io::Error::new(io::ErrorKind::InvalidData, why),
        }
    };
    // Its beginning first: what a newer program wrote behind it may look damaged to this one.
    finalize::check(State::version_of(file.reader()?).map_err(unusable)?)?;
    State::read_from(file.reader()?).map_err(unusable)
}

pub(crate) fn decode_meta(file: &SnapshotFile) -> io::Result<SnapshotMeta> {
    postcard::from_bytes(file.meta()).map_err(|error| {
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!("cannot decode a snapshot's metadata: {error}"),
        )
    })
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let (mut chunk, mut busy) = (Vec::with_capacity(CHUNK), Duration::ZERO);
        while let Some(next) = entries.next().await {
            let next = next.and_then(|next| match finalize::beyond(&next.0.payload) {
                None => Ok(next),
                Some(error) => Err(error),
            });
            match next {
                Ok(next) => chunk.push(next),
                Err(error) => {
                    self.apply_chunk(&mut chunk, &mut busy).await;
                    return Err(self.end_if_newer(error));
                }
            }
            if chunk.len() == CHUNK {
                self.apply_chunk(&mut chunk, &mut busy).await;
            }
        }
        self.apply_chunk(&mut chunk, &mut busy).await;
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder {
            start: self.shared.replay_cost.start_snapshot(),
            state: self.shared.lock().clone(),
            meta: SnapshotMeta {
                last_log_id: self.applied,
                last_membership: if planted!(SnapshotWithoutMembership) {
                    StoredMembership::default()
                } else {
                    self.membership.clone()
                },
            },
            files: self.files.clone(),
            shared: self.shared.clone(),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotFile) -> io::Result<()> {
        failpoint!("snapshot-accepted");
        let start = self.shared.replay_cost.start_snapshot();
        let from = snapshot.clone();
        let read = blocking(move || read_state(&from)).await?;
        let state = read.map_err(|error| self.end_if_newer(error))?;
        self.files.keep(snapshot).await?;
        failpoint!("snapshot-kept");
        self.restore(meta, state, start);
        failpoint!("snapshot-installed");
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let Some(file) = self.files.snapshots.latest() else {
            return Ok(None);
        };
        Ok(Some(Snapshot {
            meta: decode_meta(&file)?,
            snapshot: file,
        }))
    }
}

/// Writes one version of the state to a file, beside apply.
#[derive(Debug)]
pub(crate) struct Builder {
    start: SnapshotStart,
    state: State,
    meta: SnapshotMeta,
    files: SnapshotFiles,
    shared: Arc<Shared>,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let snapshot = self.files.write(&self.meta, self.state.clone()).await?;
        self.shared
            .in_snapshot
            .store(self.state.bytes(), Ordering::Relaxed);
        self.shared.replay_cost.finish_snapshot(self.start);
        failpoint!("snapshot-built");
        Ok(Snapshot {
            meta: self.meta.clone(),
            snapshot,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::{poll, stream};
    use openraft::vote::RaftLeaderId;

    use super::*;
    use crate::{
        Stores,
        command::{AgentCommand, Principal, Proposal},
        types::Vote,
    };

    async fn open(dir: &tempfile::TempDir) -> (StateMachine, Arc<Shared>) {
        let fatal: Fatal = Arc::new(|why| panic!("{why}"));
        let Stores { log, snapshots } = Stores::open(dir.path(), fatal.clone()).await.unwrap();
        let shared = Arc::new(Shared::new(1).0);
        let files = SnapshotFiles { snapshots, log };
        (StateMachine::open(shared.clone(), files, fatal).unwrap(), shared)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn apply_yields_after_entries_that_may_be_slow() {
        let dir = tempfile::tempdir().unwrap();
        let (mut machine, shared) = open(&dir).await;
        let proposal = Proposal {
            at: shared.state().now(),
            by: Principal::Manager,
            key: None,
            command: Command::Agent(AgentCommand::Place(Vec::new())),
        };
        let log_id = LogId::new(Vote::new_committed(1, 1).leader_id.to_committed(), 1);
        let payload = EntryPayload::Normal(Arc::new(proposal));
        let mut applying = pin!(machine.apply(stream::iter([Ok((Entry { log_id, payload }, None))])));
        assert!(poll!(&mut applying).is_pending());
        assert_eq!(shared.state().revision(), 1);
        applying.await.unwrap();
    }

    #[tokio::test]
    async fn slow_entries_are_visible_one_by_one_and_other_tasks_run_between_them() {
        let dir = tempfile::tempdir().unwrap();
        let (mut machine, shared) = open(&dir).await;
        machine.slice = Duration::ZERO;
        let entry = |index| {
            let log_id = LogId::new(Vote::new_committed(1, 1).leader_id.to_committed(), index);
            let payload = EntryPayload::Blank;
            Ok((Entry { log_id, payload }, None))
        };
        let mut applying = pin!(machine.apply(stream::iter([1, 2, 3].map(entry))));
        for revision in [1, 2, 3] {
            assert!(poll!(&mut applying).is_pending());
            assert_eq!(shared.state().revision(), revision);
        }
        applying.await.unwrap();
    }
}
