//! What consensus asks other managers, and answers them.

use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest, TransferLeaderResponse, VoteResponse};
use serde::{Deserialize, Serialize};

use super::rpc::{HeartbeatResponse, VoteFrame};
use crate::{
    command::{Proposal, Reply},
    consensus::{
        error::MembershipError,
        handle::{MembershipRequest, Status},
        storage::pressure::Room,
        types::{TypeConfig, Vote},
    },
    model::{ManagerId, Member, Millis, Revision},
    peers::{Question, QuestionId, Standing},
};

/// Gives a question its number and the form of its answer.
macro_rules! question {
    ($name:ident, $id:literal, $answer:ty) => {
        impl Question for $name {
            const ID: QuestionId = QuestionId($id);
            type Answer = $answer;
        }
    };
}

/// The leader lives.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::consensus) struct Heartbeat(pub AppendEntriesRequest<TypeConfig>);
question!(Heartbeat, 10, HeartbeatResponse);

/// A candidate asks for a vote.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::consensus) struct AskVote(pub VoteFrame);
question!(AskVote, 11, VoteResponse<TypeConfig>);

/// Whether a candidate would get a vote.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::consensus) struct AskPreVote(pub VoteFrame);
question!(AskPreVote, 12, VoteResponse<TypeConfig>);

/// The leader hands over.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::consensus) struct Transfer(pub TransferLeaderRequest<TypeConfig>);
question!(Transfer, 13, TransferLeaderResponse<TypeConfig>);

/// Proposals on their way to the leader. Each has an answer of its own.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::consensus) struct Propose(pub Vec<Proposal>);
question!(Propose, 14, Vec<Result<Reply, ForwardError>>);

/// An index for reads, with the vote of the manager that asks, taken after its reads arrived.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::consensus) struct ReadIndex(pub Vote);
question!(ReadIndex, 15, Revision);

/// What the leader knows of all managers. It is told how much room there is where it is asked from.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::consensus) struct AskStatus(pub Room);
question!(AskStatus, 16, Status);

/// A change of the managers on its way to the leader.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::consensus) struct Change(pub MembershipRequest);
question!(Change, 17, Result<(), MembershipError>);

/// What a manager knows of the one that asks, which is about to start.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::consensus) struct Probe;
question!(Probe, 18, Probed);

/// A manager that is no member yet wants to be one, under the id that its certificate names.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::consensus) struct Join {
    pub member: Member,
}
question!(Join, 19, Result<(), MembershipError>);

/// What time it is by a manager's wall clock.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::consensus) struct AskClock;
question!(AskClock, 20, Millis);

/// Whether it is the turn of the manager that asks to write a snapshot; not `wanted` once it has done.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::consensus) struct SnapshotTurn {
    pub wanted: bool,
}
question!(SnapshotTurn, 21, bool);

/// What is known there of a manager. Number 22 asked only whether it is a member.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::consensus) struct AskStanding(pub ManagerId);
question!(AskStanding, 23, Standing);

/// Whether a manager is still fetching blobs that the state names. Those who keep the blobs answer it.
#[derive(Debug, Serialize, Deserialize)]
pub struct AskFetching;
question!(AskFetching, 72, bool);

/// Why a forwarded proposal has no reply.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::consensus) enum ForwardError {
    /// It had no effect; another leader may take it.
    NotTaken(String),
    /// Its fate is unknown.
    Unknown(String),
    /// It had no effect: the leader's disk has fallen behind.
    Behind,
    /// It had no effect: the managers have no room for it.
    NoRoom(String),
}

/// What a manager says of itself to one that is about to start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::consensus) struct Probed {
    /// Who answers: at an address that was known, another manager may live by now.
    pub id: ManagerId,
    /// Whether it has a membership.
    pub initialized: bool,
    /// The incarnation that its membership holds for the one who asks.
    pub knows: Option<u64>,
}
