//! What the tasks behind the handle share: the raft core, the ways to other managers, and the answers
//! to what they ask.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use openraft::{
    LinearizerOption, ReadPolicy, ServerState, alias::SnapshotOf, async_runtime::watch::WatchReceiver,
    raft::SnapshotResponse,
};
use tokio::{
    sync::{Notify, Semaphore, oneshot, watch},
    time::{Instant, timeout},
};

pub(super) use super::replication::route::{LeaderLinks, Route};
use super::{
    cluster::{clocks::Clocks, role::Role, status::Fatal},
    error::{MembershipError, ReadError},
    handle::{MembershipRequest, Shared},
    log_store::LogStore,
    replication::{
        append, proposer, reads,
        requests::{
            Change, ForwardError, Join, MembershipStatusRequest, Probe, ProbeResponse, Propose, ReadIndex,
            SnapshotPermitRequest, StatusRequest,
        },
        runtime::blocking,
        snapshot_lane,
        terms::Terms,
    },
    snapshot_store::{Incoming, SnapshotFile, SnapshotStore},
    storage::{pressure::PressureTable, snapshot_scheduler::SnapshotScheduler},
    types::{LogId, Raft, SnapshotMeta, TypeConfig, Vote},
};
use crate::{
    command::{Proposal, Reply},
    model::{ManagerId, Member, Revision, whole_millis},
    peers::{ConnectionKind, LocalNode, Members, MembershipStatus, Peers},
};

/// How long one round of a quorum may take before it is given up.
pub(super) const ROUND: Duration = Duration::from_millis(500);

/// How long the others are asked about a manager that is not known here, or may be known no more. Whoever dials waits for
/// it.
const VOUCH: Duration = Duration::from_millis(400);

/// Who has heard no leader for so long may not know that a manager was removed meanwhile.
const OUT_OF_TOUCH: Duration = Duration::from_secs(2);

/// Shared by the tasks of one manager.
pub(super) struct Core {
    pub me: LocalNode,
    pub raft: Raft,
    pub role: watch::Receiver<Role>,
    pub shared: Arc<Shared>,
    pub snapshots: Arc<SnapshotStore>,
    pub peers: Peers,
    /// The ways to the leader, kept while it leads.
    pub leader_links: Mutex<Option<LeaderLinks>>,
    /// One change of the managers at a time.
    pub changing: Semaphore,
    pub rooms: PressureTable,
    pub clocks: Clocks,
    pub log: LogStore<TypeConfig>,
    /// Who writes a snapshot now, while this manager leads.
    pub turns: SnapshotScheduler,
    /// Which terms may be heard of.
    pub terms: Arc<Terms>,
    pub began: Instant,
    /// When a leader was last heard, in milliseconds after `began`; zero before the first time.
    pub silent_since: AtomicU64,
    /// Notified when the leader closes the connection that carries its heartbeats.
    pub leader_disconnected: Notify,
    /// How far the log is committed, as a leader last said; the greatest number before the first time.
    pub committed: AtomicU64,
    /// Called when this manager must not go on.
    pub fatal: Fatal,
}

impl fmt::Debug for Core {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Core")
            .field("me", &self.me)
            .finish_non_exhaustive()
    }
}

impl Core {
    /// The leader, as far as is known here.
    pub fn leader(&self) -> Option<ManagerId> {
        self.raft.server_metrics().borrow_watched().current_leader
    }

    /// Wakes after each later change of the role, and closes when Raft's core ends. Call it before reading Raft's metrics.
    pub fn watch_role(&self) -> watch::Receiver<Role> {
        let mut role = self.role.clone();
        role.mark_unchanged();
        role
    }

    /// Returns once `leader` leads no more, as far as is known here.
    pub async fn leads_no_more(&self, leader: ManagerId) {
        let mut role = self.watch_role();
        while self.leader() == Some(leader) && role.changed().await.is_ok() {}
    }

    /// Waits until another manager leads, or `at_most`.
    pub async fn leader_change(&self, at_most: Duration) {
        let mut role = self.watch_role();
        let before = self.leader();
        let changed = async {
            while self.leader() == before {
                if role.changed().await.is_err() {
                    // The raft core is gone. Who waits here asks again afterwards: it must not do so at once.
                    std::future::pending::<()>().await;
                }
            }
        };
        let _ = tokio::time::timeout(at_most, changed).await;
    }

    /// An index that every write acknowledged before this call is at or below. Only on the leader.
    pub async fn read_index(&self, within: Duration) -> Result<Revision, String> {
        planted!(SkipReadindexQuorum => return Ok(self.shared.revision.load(Ordering::Acquire)););
        let round = LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(within);
        match timeout(within, self.raft.get_read_linearizer(round)).await {
            Ok(Ok(linearizer)) => Ok(linearizer.read_log_id().index()),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err(format!("timed out after {within:?}")),
        }
    }

    /// This manager's vote: whom it follows, as of some moment within this call. `None` when raft has ended.
    pub async fn vote(&self) -> Option<Vote> {
        self.raft.with_raft_state(|state| *state.vote_ref()).await.ok()
    }

    /// An index for the reads that wait at manager `from`, whose vote was `vote` after they arrived. Where the
    /// two managers are a quorum that question is the whole round; else a round of this manager has to follow.
    async fn read_index_for(&self, from: ManagerId, vote: Vote) -> Result<Revision, ReadError> {
        let me = self.me.id;
        let asked = self
            .raft
            .with_raft_state(move |state| reads::confirmed(state, me, from, vote));
        match asked.await {
            Ok(Some(index)) => Ok(index),
            Ok(None) => self.join_read_round().await,
            Err(_) => Err(ReadError::Stopping),
        }
    }

    /// Joins the next read round of this manager.
    async fn join_read_round(&self) -> Result<Revision, ReadError> {
        let (answer, wait) = oneshot::channel();
        self.shared
            .reads
            .send(answer)
            .await
            .map_err(|_| ReadError::Stopping)?;
        wait.await.unwrap_or(Err(ReadError::Stopping))
    }

    /// Notes that the leader with this vote was heard, and gives true, unless a later term has begun.
    pub fn heard(&self, vote: &Vote) -> bool {
        let leads = vote.leader_id.term >= self.raft.metrics().borrow_watched().current_term;
        if leads {
            let now = whole_millis(self.began.elapsed()).max(1);
            self.silent_since.store(now, Ordering::Relaxed);
        }
        leads
    }

    /// As [`Self::heard`], with what the leader has committed.
    pub fn heard_of(&self, vote: &Vote, committed: Option<LogId>) {
        if self.heard(vote) {
            let committed = committed.map_or(0, |last| last.index);
            self.committed.store(committed, Ordering::Relaxed);
        }
    }

    /// Whether this manager may have missed what became of the others. The leader is heard before its entries are here.
    fn is_out_of_touch(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let lacks = metrics.last_log_index.unwrap_or(0) < self.committed.load(Ordering::Relaxed);
        metrics.state != ServerState::Leader && (lacks || self.silence() >= OUT_OF_TOUCH)
    }

    /// For how long no leader was heard. Raft remembers the last leader for ever.
    pub fn silence(&self) -> Duration {
        let now = whole_millis(self.began.elapsed());
        Duration::from_millis(now.saturating_sub(self.silent_since.load(Ordering::Relaxed)))
    }

    /// A joiner may ask any manager; this one finds the leader.
    async fn answer_join(&self, id: ManagerId, member: Member) -> Result<(), MembershipError> {
        let (answer, wait) = oneshot::channel();
        let call = (MembershipRequest::Add { id, member }, answer);
        let stopping = || MembershipError::Unconfirmed("this manager is stopping".into());
        if self.shared.membership.send(call).await.is_err() {
            return Err(stopping());
        }
        wait.await.unwrap_or_else(|_| Err(stopping()))
    }

    fn probed(&self, from: ManagerId) -> ProbeResponse {
        let (initialized, knows) = match self.standing(from) {
            MembershipStatus::Unformed => (false, None),
            MembershipStatus::Member { incarnation } => (true, Some(incarnation)),
            MembershipStatus::Stranger | MembershipStatus::Removed => (true, None),
        };
        ProbeResponse {
            id: self.me.id,
            initialized,
            knows,
        }
    }

    /// Gives a received snapshot to raft, which puts it into place unless it knows better.
    pub async fn install(
        &self,
        vote: Vote,
        meta: SnapshotMeta,
        receiver: Incoming,
    ) -> Result<SnapshotResponse<TypeConfig>, String> {
        self.heard(&vote);
        let finished = blocking(move || receiver.finish()).await;
        let file: SnapshotFile = finished.map_err(|e| e.to_string())?.map_err(|e| e.to_string())?;
        let snapshot: SnapshotOf<TypeConfig, SnapshotFile> = openraft::Snapshot { meta, snapshot: file };
        let installed = self.raft.install_full_snapshot(vote, snapshot).await;
        installed.map_err(|error| error.to_string())
    }

    /// Refuses what only the leader can answer.
    fn leads(&self) -> Result<(), String> {
        match self.route() {
            Route::Here => Ok(()),
            _ => Err("this manager is not the leader".into()),
        }
    }

    async fn answer_proposals(&self, proposals: Vec<Arc<Proposal>>) -> Vec<Result<Reply, ForwardError>> {
        #[cfg(feature = "planted")]
        let proposals = if planted!(IdempotencyIgnoredOnForward) {
            super::replication::injected_bugs::without_keys(proposals)
        } else {
            proposals
        };
        proposer::take_forwarded(self, proposals).await
    }

    async fn answer_read_index(&self, from: ManagerId, vote: Vote) -> Result<Revision, String> {
        match timeout(ROUND, self.read_index_for(from, vote)).await {
            Ok(Ok(revision)) => Ok(revision),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err("no quorum confirmed this manager as the leader".into()),
        }
    }
}

impl Members for Core {
    fn standing(&self, id: ManagerId) -> MembershipStatus {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        if membership.nodes().next().is_none() {
            return MembershipStatus::Unformed;
        }
        match membership.get_node(&id) {
            Some(member) => MembershipStatus::Member {
                incarnation: member.incarnation,
            },
            None if self.shared.published.load().manager_pin(id).retired => MembershipStatus::Removed,
            None => MembershipStatus::Stranger,
        }
    }

    fn is_vouched_for(&self, id: ManagerId) -> BoxFuture<'_, bool> {
        async move {
            let is_member = matches!(self.standing(id), MembershipStatus::Member { .. });
            if is_member && !self.is_out_of_touch() {
                return true;
            }
            let question = &MembershipStatusRequest(id);
            let others: Vec<_> = self.others().into_keys().filter(|other| *other != id).collect();
            let half = others.len() / 2;
            let asked = others
                .into_iter()
                .map(|other| self.peers.ask(other, question, VOUCH));
            let mut answers: FuturesUnordered<_> = asked.collect();
            let (mut removed, mut unknown) = (0, 0);
            while let Some(answer) = answers.next().await {
                match answer {
                    Ok(MembershipStatus::Member { .. }) => return true,
                    Ok(MembershipStatus::Removed) => removed += 1,
                    Ok(MembershipStatus::Stranger | MembershipStatus::Unformed) => unknown += 1,
                    Err(_) => {}
                }
            }
            if is_member {
                planted!(UnknownTakenAsRemoved => return removed + unknown <= half;);
                // A manager that does not know the caller may just be behind. One that reports it as removed may have
                // been removed itself, so that takes a majority.
                return removed <= half;
            }
            // Where nobody can say it the CA's word has to do, unless a removed manager has its key.
            removed + unknown == 0 && self.shared.published.load().authority().wanted.is_none()
        }
        .boxed()
    }

    fn others(&self) -> BTreeMap<ManagerId, Member> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let nodes = metrics.membership_config.membership().nodes();
        let others = nodes.filter(|(id, _)| **id != self.me.id);
        others.map(|(id, member)| (*id, member.clone())).collect()
    }

    fn cluster_version(&self) -> u16 {
        self.shared.published.load().cluster_version()
    }

    fn disconnected(&self, id: ManagerId) {
        if self.leader() == Some(id) {
            self.leader_disconnected.notify_one();
        }
    }
}

/// Registers what this manager's consensus answers others.
pub(super) fn register(core: &Arc<Core>) {
    let peers = &core.peers;
    peers.set_members(core);
    peers.take(ConnectionKind::APPEND, core, |core, _, stream| {
        append::serve(core, stream)
    });
    peers.take(ConnectionKind::SNAPSHOT, core, |core, _, stream| {
        snapshot_lane::serve(core, stream)
    });
    super::replication::rpc::register(core);
    peers.answer(
        ConnectionKind::FORWARD,
        core,
        |core, _, Propose(proposals)| async move { Ok(core.answer_proposals(proposals).await) },
    );
    peers.answer(
        ConnectionKind::FORWARD,
        core,
        |core, from, ReadIndex(vote)| async move {
            core.leads()?;
            core.answer_read_index(from, vote).await
        },
    );
    peers.answer(
        ConnectionKind::FORWARD,
        core,
        |core, from, StatusRequest(room)| async move {
            core.leads()?;
            core.rooms.hear(from, room);
            Ok(core.shared.status.borrow().clone())
        },
    );
    peers.answer(
        ConnectionKind::FORWARD,
        core,
        |core, _, MembershipStatusRequest(id)| async move { Ok(core.standing(id)) },
    );
    peers.answer(
        ConnectionKind::FORWARD,
        core,
        |core, _, Change(request)| async move {
            core.leads()?;
            Ok(core.change(request).await)
        },
    );
    peers.answer(
        ConnectionKind::FORWARD,
        core,
        |core, from, SnapshotPermitRequest { wanted }| async move {
            core.leads()?;
            if !wanted {
                core.turns.end(from);
            }
            Ok(wanted && core.turns.take(from, false))
        },
    );
    peers.answer(ConnectionKind::JOIN, core, |core, from, Probe| async move {
        Ok(core.probed(from))
    });
    peers.answer(
        ConnectionKind::JOIN,
        core,
        |core, from, Join { member }| async move { Ok(core.answer_join(from, member).await) },
    );
}
