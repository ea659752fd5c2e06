//! The requests that a manager batches into the log, each with its response type. [`HubOp`] describes their fields.

use smol_str::SmolStr;

use crate::{
    command::{HubOp, Stored},
    model::{
        Revision,
        hub::{
            self, CommitResult, MailboxId, OutgoingMessage, SendResult, TopicPattern, request::HubRequest,
        },
    },
};

/// Sends durable messages.
pub(super) struct SendDurable {
    pub posts: Vec<OutgoingMessage>,
    pub stored: Revision,
}

impl HubRequest<HubOp> for SendDurable {
    type Response = SendResult;

    fn encode(self) -> HubOp {
        let Self { posts, stored } = self;
        HubOp::Send { posts, stored }
    }
}

/// Applies a commit.
pub(super) struct Commit {
    pub commit: Box<hub::Commit>,
    pub stored: Vec<Stored>,
}

impl HubRequest<HubOp> for Commit {
    type Response = CommitResult;

    fn encode(self) -> HubOp {
        let Self { commit, stored } = self;
        HubOp::Commit { commit, stored }
    }
}

/// Changes an agent's subscriptions, and returns all of them.
pub(super) struct Subscribe {
    pub add: Vec<TopicPattern>,
    pub remove: Vec<TopicPattern>,
}

impl HubRequest<HubOp> for Subscribe {
    type Response = Vec<TopicPattern>;

    fn encode(self) -> HubOp {
        let Self { add, remove } = self;
        HubOp::Subscribe { add, remove }
    }
}

/// Gives mailboxes a position in a JetStream stream.
pub(super) struct OpenPositions {
    pub stream: SmolStr,
    pub mailboxes: Vec<MailboxId>,
    pub next: u64,
}

impl HubRequest<HubOp> for OpenPositions {
    type Response = ();

    fn encode(self) -> HubOp {
        let Self {
            stream,
            mailboxes,
            next,
        } = self;
        HubOp::OpenPositions {
            stream,
            mailboxes,
            next,
        }
    }
}

/// Takes back deliveries whose payload could not be read.
pub(super) struct Withdraw {
    pub cursor: u64,
    pub lost: Vec<u64>,
    pub deferred: Vec<u64>,
}

impl HubRequest<HubOp> for Withdraw {
    type Response = ();

    fn encode(self) -> HubOp {
        let Self {
            cursor,
            lost,
            deferred,
        } = self;
        HubOp::Withdraw {
            cursor,
            lost,
            deferred,
        }
    }
}

/// Cancels a request of the gateway, by its message id.
pub(super) struct Cancel(pub SmolStr);

impl HubRequest<HubOp> for Cancel {
    type Response = ();

    fn encode(self) -> HubOp {
        HubOp::Cancel(self.0)
    }
}
