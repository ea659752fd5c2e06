//! The adapter between raft and the pure state: applies entries, publishes, builds snapshots.
//!
//! Apply works on the state in place, a chunk of entries at a time. Versions for readers are made when
//! someone looks (see `Shared::published`), and an answer is given only after what it speaks of can be
//! seen.

use std::{
    io,
    sync::{Arc, atomic::Ordering},
};

use futures::{Stream, StreamExt};
use openraft::{
    EntryPayload, OptionalSend, RaftSnapshotBuilder,
    storage::{ApplyResponder, EntryResponder, RaftStateMachine},
};
use tokio::time::Instant;

use super::replay_cost::SnapshotStart;
use crate::{
    command::{Outcome, Reply},
    consensus::{
        cluster::{
            finalize::{self, is_newer, newer},
            status::{Fatal, Halt},
        },
        handle::Shared,
        log_store::LogStore,
        replication::runtime::blocking,
        snapshot_store::{SnapshotFile, SnapshotStore},
        types::{Entry, LogId, Snapshot, SnapshotMeta, StoredMembership, TypeConfig},
    },
    model::{Revision, Tables, error_chain},
    state::{SnapshotError, State},
};

/// Entries applied in one go: bounds how long a reader waits for the lock, and the first answer of a
/// large batch for its last.
const CHUNK: usize = 64;

/// The state as raft sees it.
pub(in crate::consensus) struct StateMachine {
    applied: Option<LogId>,
    membership: StoredMembership,
    shared: Arc<Shared>,
    files: SnapshotFiles,
    fatal: Fatal,
}

/// Where snapshots are kept, once the log goes with them.
#[derive(Debug, Clone)]
pub(in crate::consensus) struct SnapshotFiles {
    pub snapshots: Arc<SnapshotStore>,
    pub log: LogStore<TypeConfig>,
}

impl SnapshotFiles {
    /// Writes a snapshot of a state, and keeps it.
    pub(in crate::consensus) async fn write(
        &self,
        meta: &SnapshotMeta,
        state: State,
    ) -> io::Result<SnapshotFile> {
        let snapshots = self.snapshots.clone();
        let head = postcard::to_stdvec(meta).map_err(io::Error::other)?;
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
        if state.is_v2() {
            self.files.log.enable_journal();
        }
        let mut current = self.shared.lock();
        *current = state;
        self.shared.publish(&current);
        self.announce(current.revision(), Tables::ALL);
    }

    /// Applies a chunk, lets others see it, and only then answers.
    fn apply_chunk(&mut self, chunk: &mut Vec<EntryResponder<TypeConfig>>) {
        if chunk.is_empty() {
            return;
        }
        failpoint!("apply");
        let mut answers: Vec<(ApplyResponder<TypeConfig>, Reply)> = Vec::with_capacity(chunk.len());
        let mut current = self.shared.lock();
        let began = Instant::now();
        let (before, was_v2) = (*current.tables(), current.is_v2());
        for (entry, responder) in chunk.drain(..) {
            self.applied = Some(entry.log_id);
            let reply = apply_entry(&mut current, &mut self.membership, entry);
            answers.extend(responder.map(|responder| (responder, reply)));
        }
        let (revision, touched) = (current.revision(), current.tables().since(&before));
        if touched.meets(Tables::OBJECTS) {
            self.shared.publish(&current);
        }
        let became_v2 = !was_v2 && current.is_v2();
        drop(current);
        self.shared.replay_cost.add(began.elapsed());
        if became_v2 {
            self.files.log.enable_journal();
        }
        self.announce(revision, touched);
        failpoint!("applied");
        answers
            .into_iter()
            .for_each(|(responder, reply)| responder.send(reply));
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

/// Applies one entry. That of a change of the managers replaces `membership`.
pub(in crate::consensus) fn apply_entry(
    state: &mut State,
    membership: &mut StoredMembership,
    entry: Entry,
) -> Reply {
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
pub(in crate::consensus) fn read_state(file: &SnapshotFile) -> io::Result<State> {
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

pub(in crate::consensus) fn decode_meta(file: &SnapshotFile) -> io::Result<SnapshotMeta> {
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
        let mut chunk = Vec::with_capacity(CHUNK);
        while let Some(next) = entries.next().await {
            let next = next.and_then(|next| match finalize::beyond(&next.0.payload) {
                None => Ok(next),
                Some(error) => Err(error),
            });
            match next {
                Ok(next) => chunk.push(next),
                Err(error) => {
                    self.apply_chunk(&mut chunk);
                    return Err(self.end_if_newer(error));
                }
            }
            if chunk.len() == CHUNK {
                self.apply_chunk(&mut chunk);
            }
        }
        self.apply_chunk(&mut chunk);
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
pub(in crate::consensus) struct Builder {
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
