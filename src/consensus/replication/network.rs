//! Raft's network: what openraft asks for, carried over the lanes.

use std::{
    future::Future,
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::{FutureExt, Stream, StreamExt, future::BoxFuture, stream::BoxStream};
use openraft::{
    LogIdOptionExt, OptionalSend, RPCTypes, RaftNetworkFactory, RaftNetworkV2,
    error::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable},
    network::{Backoff, RPCOption, stream_append_sequential},
    raft::{
        AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, StreamAppendError,
        StreamAppendResult, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};

use super::{
    append::AppendLane,
    requests::{Heartbeat, PreVoteRpc, Transfer, VoteRpc},
    rpc::HeartbeatResponse,
    snapshot_lane::{self, STEP},
    terms::Terms,
};
use crate::{
    model::{ManagerId, Member},
    peers::{Link, PeerRequest, Peers, RequestError},
    snapshot_store::SnapshotFile,
    types::{Snapshot, TypeConfig, Vote},
};

/// Votes wait for a durable write on the other side; heartbeats' limit is shorter than that.
const VOTE: Duration = Duration::from_secs(1);

/// After a failure: short at first, so that a restarted manager is found at once, and never longer
/// than an election takes.
const BACKOFF: [Duration; 4] = [
    Duration::from_millis(10),
    Duration::from_millis(50),
    Duration::from_millis(100),
    Duration::from_millis(250),
];

/// Makes the lanes to each target.
#[derive(Debug, Clone)]
pub(crate) struct Network {
    pub peers: Peers,
    pub terms: Arc<Terms>,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Peer;

    // For replication and for votes: raft makes a client of this kind for each vote it asks for.
    async fn new_client(&mut self, target: ManagerId, node: &Member) -> Peer {
        let append = AppendLane::new(self.peers.clone(), target, node.clone());
        self.peer(target, node, Some(append))
    }

    async fn new_heartbeat_client(&mut self, target: ManagerId, node: &Member) -> Peer {
        self.peer(target, node, None)
    }

    async fn new_snapshot_client(&mut self, target: ManagerId, node: &Member) -> Peer {
        self.peer(target, node, None)
    }
}

impl Network {
    fn peer(&self, target: ManagerId, member: &Member, append: Option<AppendLane>) -> Peer {
        Peer {
            peers: self.peers.clone(),
            terms: self.terms.clone(),
            target,
            member: member.clone(),
            control: self.peers.control(target, member),
            append,
            acknowledged: AtomicU64::new(0),
        }
    }
}

/// The way to one manager.
#[derive(Debug)]
pub(crate) struct Peer {
    peers: Peers,
    terms: Arc<Terms>,
    target: ManagerId,
    member: Member,
    control: Arc<Link>,
    /// Where streams of entries go; without it they go one by one over the control lane, as heartbeats do:
    /// raft makes a stream of each, and a connection for each would be made ten times a second.
    append: Option<AppendLane>,
    /// How many entries of the log the target has acknowledged on `append`. Raft makes a new client for each term.
    acknowledged: AtomicU64,
}

type Rpc<T> = Result<T, RPCError<TypeConfig>>;

impl Peer {
    async fn ask<Q: PeerRequest>(&self, action: RPCTypes, question: Q, limit: Duration) -> Rpc<Q::Answer> {
        let answer = self.control.ask(&question, limit).await;
        answer.map_err(|error| self.failed(action, limit, error))
    }

    fn failed(&self, action: RPCTypes, limit: Duration, error: RequestError) -> RPCError<TypeConfig> {
        // The log counts these lines when they repeat. An answer that is late now and then is no news.
        let (manager, at) = (self.target, &self.member.info.peer);
        match &error {
            RequestError::NotSent(_) => tracing::warn!(manager, %at, %error, "a manager is unreachable"),
            RequestError::Refused(_) => {
                tracing::warn!(manager, %at, %error, "a manager rejected a Raft request")
            }
            RequestError::Lost(_) => {}
        }
        match error {
            RequestError::Refused(why) => NetworkError::from_string(why).into(),
            RequestError::NotSent(_) => Unreachable::new(&error).into(),
            RequestError::Lost(_) => Timeout {
                action,
                id: self.peers.me().id,
                target: self.target,
                timeout: limit,
            }
            .into(),
        }
    }

    fn unreachable(error: &io::Error) -> RPCError<TypeConfig> {
        RPCError::Unreachable(Unreachable::new(error))
    }

    /// Whether raft may hear of the vote in an answer.
    fn check(&self, vote: &Vote) -> Rpc<()> {
        let checked = self.terms.check(vote);
        checked.map_err(|why| NetworkError::from_string(why).into())
    }

    /// Looks at an answer on the append lane before raft does.
    fn inspect(&self, answer: &StreamAppendResult<TypeConfig>) -> Rpc<()> {
        match answer {
            Ok(last) => {
                self.acknowledged.fetch_max(last.next_index(), Ordering::Relaxed);
            }
            Err(StreamAppendError::Conflict(lacked)) => {
                if lacked.index < self.acknowledged.load(Ordering::Relaxed) {
                    self.acknowledged.store(0, Ordering::Relaxed);
                    self.warn_of_loss();
                }
            }
            Err(StreamAppendError::HigherVote(vote)) => self.check(vote)?,
        }
        Ok(())
    }

    /// The fault harness looks for these words.
    fn warn_of_loss(&self) {
        tracing::warn!(
            manager = self.target,
            "a manager has lost entries that it had acknowledged; resending them, but check that manager's disk"
        );
    }

    async fn ask_for_vote<Q>(&self, question: Q, limit: Duration) -> Rpc<VoteResponse<TypeConfig>>
    where
        Q: PeerRequest<Answer = VoteResponse<TypeConfig>>,
    {
        let answer = self.ask(RPCTypes::Vote, question, limit).await?;
        self.check(&answer.vote)?;
        Ok(answer)
    }
}

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<AppendResult<TypeConfig>> {
        let previous = rpc.prev_log_id;
        let last = rpc.entries.last().map(|entry| entry.log_id).or(previous);
        let answer = self.ask(RPCTypes::AppendEntries, Heartbeat(rpc), option.hard_ttl());
        match (answer.await?, previous) {
            (HeartbeatResponse::Success, _) => Ok(Ok(last)),
            (HeartbeatResponse::HigherVote(vote), _) => {
                self.check(&vote)?;
                Ok(Err(AppendError::HigherVote(vote)))
            }
            // A heartbeat names the last entry that its target has acknowledged.
            (HeartbeatResponse::Conflict, Some(log_id)) => {
                self.warn_of_loss();
                Ok(Err(AppendError::Conflict { log_id, hint: None }))
            }
            (invalid, _) => {
                Err(NetworkError::from_string(format!("invalid response to a heartbeat: {invalid:?}")).into())
            }
        }
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Rpc<BoxStream<'s, Rpc<AppendResult<TypeConfig>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let Some(append) = self.append.clone() else {
            return stream_append_sequential(self, input, option);
        };
        let this: &'s Self = self;
        async move {
            // An answer waits for the other side's disk: its limit is not the heartbeat's.
            let answers = append.stream(input, Duration::from_secs(2)).await;
            let answers = answers.map_err(|error| Self::unreachable(&error))?;
            let checked = move |answer: io::Result<StreamAppendResult<TypeConfig>>| {
                let answer = answer.map_err(|error| Self::unreachable(&error))?;
                this.inspect(&answer)?;
                Ok(answer.map_err(AppendError::from))
            };
            Ok(answers.map(checked).boxed())
        }
        .boxed()
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<VoteResponse<TypeConfig>> {
        let limit = option.soft_ttl().max(VOTE);
        self.ask_for_vote(VoteRpc(rpc.into()), limit).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<VoteResponse<TypeConfig>> {
        self.ask_for_vote(PreVoteRpc(rpc.into()), option.soft_ttl()).await
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Rpc<TransferLeaderResponse<TypeConfig>> {
        let limit = option.soft_ttl().max(VOTE);
        self.ask(RPCTypes::TransferLeader, Transfer(req), limit).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = snapshot_lane::send(&self.peers, self.target, &self.member, vote, snapshot) => {
                let answer = sent.map_err(|error| self.failed(RPCTypes::InstallSnapshot, STEP, error))?;
                self.check(&answer.vote)?;
                Ok(answer)
            }
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        let last = BACKOFF[BACKOFF.len() - 1];
        Some(Backoff::new(BACKOFF.into_iter().chain(std::iter::repeat(last))))
    }
}
