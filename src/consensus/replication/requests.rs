//! The requests that consensus sends to other managers, and their responses.

use std::sync::Arc;

use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest, TransferLeaderResponse, VoteResponse};
use serde::{Deserialize, Serialize};

use super::rpc::{HeartbeatResponse, VoteFrame};
use crate::{
    command::{Proposal, Reply},
    error::MembershipError,
    handle::{MembershipRequest, Status},
    model::{ManagerId, Member, Revision, Timestamp},
    peers::{MembershipStatus, PeerRequest, QuestionId},
    storage::pressure::ResourcePressure,
    types::{TypeConfig, Vote},
};

/// Gives a question its number and the form of its answer.
macro_rules! question {
    ($name:ident, $id:literal, $answer:ty) => {
        impl PeerRequest for $name {
            const ID: QuestionId = QuestionId($id);
            type Answer = $answer;
        }
    };
}

/// The leader lives.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Heartbeat(pub AppendEntriesRequest<TypeConfig>);
question!(Heartbeat, 10, HeartbeatResponse);

/// A candidate's request for a vote.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct VoteRpc(pub VoteFrame);
question!(VoteRpc, 11, VoteResponse<TypeConfig>);

/// A pre-vote request, which checks whether a candidate would get the vote.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PreVoteRpc(pub VoteFrame);
question!(PreVoteRpc, 12, VoteResponse<TypeConfig>);

/// The leader hands over.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Transfer(pub TransferLeaderRequest<TypeConfig>);
question!(Transfer, 13, TransferLeaderResponse<TypeConfig>);

/// Proposals on their way to the leader. Each has an answer of its own.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Propose(pub Vec<Arc<Proposal>>);
question!(Propose, 14, Vec<Result<Reply, ForwardError>>);

/// An index for reads, with the vote of the manager that asks, taken after its reads arrived.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ReadIndex(pub Vote);
question!(ReadIndex, 15, Revision);

/// Requests the leader's status of all managers, and reports the sender's resource pressure.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct StatusRequest(pub ResourcePressure);
question!(StatusRequest, 16, Status);

/// A change of the managers on its way to the leader.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Change(pub MembershipRequest);
question!(Change, 17, Result<(), MembershipError>);

/// What a manager knows of the one that asks, which is about to start.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Probe;
question!(Probe, 18, ProbeResponse);

/// A manager that is no member yet wants to be one, under the id that its certificate names.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Join {
    pub member: Member,
}
question!(Join, 19, Result<(), MembershipError>);

/// Requests the time on a manager's wall clock.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ClockRequest;
question!(ClockRequest, 20, Timestamp);

/// Requests the permit to write a snapshot. With `wanted` set to false, it releases the permit.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotPermitRequest {
    pub wanted: bool,
}
question!(SnapshotPermitRequest, 21, bool);

/// Requests a manager's membership status as the receiver sees it. The former request 22 returned only whether it is a member.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct MembershipStatusRequest(pub ManagerId);
question!(MembershipStatusRequest, 23, MembershipStatus);

/// Checks whether a manager is still fetching blobs that the state references. The `blobs` module handles this request.
#[derive(Debug, Serialize, Deserialize)]
pub struct FetchStatusRequest;
question!(FetchStatusRequest, 72, bool);

/// Why a forwarded proposal has no reply.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum ForwardError {
    /// It had no effect; another leader may take it.
    NotTaken(String),
    /// Its fate is unknown.
    Unknown(String),
    /// It had no effect: the leader's disk has fallen behind.
    Behind,
    /// It had no effect: the managers have no room for it.
    NoRoom(String),
}

/// A manager's description of itself, sent to a manager that is about to start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ProbeResponse {
    /// The responder's id. A known address may belong to another manager by now.
    pub id: ManagerId,
    /// Whether the responder has a membership.
    pub initialized: bool,
    /// The requester's incarnation in that membership.
    pub knows: Option<u64>,
}
