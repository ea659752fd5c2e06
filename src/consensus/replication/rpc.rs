//! Raft's heartbeats, votes and leadership transfers: their wire format, and their handlers.
//!
//! Managers of different releases exchange these frames, so the format must not change when openraft's types do.

use std::sync::Arc;

use openraft::{
    async_runtime::watch::WatchReceiver,
    raft::{AppendError, AppendResult, VoteRequest},
};
use serde::{Deserialize, Serialize};

use super::{
    append,
    requests::{ClockRequest, Heartbeat, PreVoteRpc, Transfer, VoteRpc},
    terms::check_log,
};
use crate::{
    core::Core,
    peers::ConnectionKind,
    types::{LogId, TypeConfig, Vote},
};

/// A request for a vote or a pre-vote.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct VoteFrame {
    vote: Vote,
    last_log_id: Option<LogId>,
    /// Whether the leader of the previous term asked the candidate to take over.
    leadership_transfer: bool,
}

impl From<VoteRequest<TypeConfig>> for VoteFrame {
    fn from(request: VoteRequest<TypeConfig>) -> Self {
        Self {
            vote: request.vote,
            last_log_id: request.last_log_id,
            leadership_transfer: request.leadership_transfer_from.is_some(),
        }
    }
}

impl VoteFrame {
    /// Converts the frame for a voter whose vote is `current`. A term has at most one leader, so the voter's leader has
    /// authorized a transfer only if the candidate stands for the next term.
    fn into_request(self, current: Vote) -> VoteRequest<TypeConfig> {
        let is_next_term = current.leader_id.term.checked_add(1) == Some(self.vote.leader_id.term);
        VoteRequest {
            vote: self.vote,
            last_log_id: self.last_log_id,
            leadership_transfer_from: (self.leadership_transfer && is_next_term).then_some(current),
        }
    }

    fn validate(self, core: &Core) -> Result<VoteRequest<TypeConfig>, String> {
        core.terms.check(&self.vote)?;
        check_log(&self.vote, [self.last_log_id.as_ref()])?;
        let current = core.raft.server_metrics().borrow_watched().vote;
        Ok(self.into_request(current))
    }
}

/// A follower's response to a heartbeat.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum HeartbeatResponse {
    Success,
    /// Never sent. It keeps the numbers of the later variants.
    Reserved,
    Conflict,
    HigherVote(Vote),
}

impl From<AppendResult<TypeConfig>> for HeartbeatResponse {
    fn from(result: AppendResult<TypeConfig>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

/// Registers the handlers of the control connection.
pub(crate) fn register(core: &Arc<Core>) {
    let peers = &core.peers;
    peers.answer(
        ConnectionKind::CONTROL,
        core,
        |core, _, Heartbeat(rpc)| async move {
            core.terms.check(&rpc.vote)?;
            check_log(&rpc.vote, append::places(&rpc))?;
            let (vote, committed) = (rpc.vote, rpc.leader_commit);
            let answer = core.raft.append_entries(rpc).await.map_err(|e| e.to_string())?;
            core.heard_of(&vote, committed);
            Ok(HeartbeatResponse::from(answer))
        },
    );
    peers.answer(
        ConnectionKind::CONTROL,
        core,
        |core, _, ClockRequest| async move { Ok(core.clocks.own()) },
    );
    peers.answer(
        ConnectionKind::CONTROL,
        core,
        |core, _, VoteRpc(frame)| async move {
            let request = frame.validate(&core)?;
            core.raft.vote(request).await.map_err(|e| e.to_string())
        },
    );
    peers.answer(
        ConnectionKind::CONTROL,
        core,
        |core, _, PreVoteRpc(frame)| async move {
            let request = frame.validate(&core)?;
            core.raft.pre_vote(request).await.map_err(|e| e.to_string())
        },
    );
    peers.answer(
        ConnectionKind::CONTROL,
        core,
        |core, _, Transfer(rpc)| async move {
            core.terms.check(rpc.from_leader())?;
            core.raft
                .handle_transfer_leader(rpc)
                .await
                .map_err(|e| e.to_string())
        },
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    fn transfer() -> VoteRequest<TypeConfig> {
        VoteRequest {
            leadership_transfer_from: Some(Vote::new_committed(4, 1)),
            ..VoteRequest::new(Vote::new(5, 2), None)
        }
    }

    #[test]
    fn frames_keep_the_released_format() {
        assert_eq!(
            postcard::to_vec(&VoteFrame::from(transfer())).unwrap(),
            [5, 1, 2, 0, 0, 1]
        );
        let higher = HeartbeatResponse::HigherVote(Vote::new(5, 2));
        let responses = (HeartbeatResponse::Success, HeartbeatResponse::Conflict, higher);
        assert_eq!(postcard::to_vec(&responses).unwrap(), [0, 2, 3, 5, 1, 2, 0]);
    }

    #[test]
    fn a_transfer_overrides_only_the_lease_of_the_leader_that_started_it() {
        let received = |current| VoteFrame::from(transfer()).into_request(current);
        assert_eq!(received(Vote::new_committed(4, 1)), transfer());
        assert_eq!(received(Vote::new_committed(5, 3)).leadership_transfer_from, None);
    }
}
