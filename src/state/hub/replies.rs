//! The outcomes of durable requests: replies, failures and cancellations.
//!
//! An outcome is stored under the number of its request, in the sender's mailbox of replies. Any manager can therefore return it.
//! A failure is stored as a receipt.

use std::{sync::Arc, time::Duration};

use smol_str::SmolStr;

use super::{
    ResolvedCaller,
    capacity::FanOut,
    mailbox::{EntryEvent, MailboxEntry},
};
use crate::{
    State,
    model::{
        Timestamp,
        hub::{
            Address, DeadReason, HubError, HubErrorKind, MailboxId, MailboxPolicy, Message, MessageKind,
            OutgoingMessage, Sender,
        },
    },
};

/// Long enough for a requester that has lost its manager to ask another one.
const KEPT: Duration = Duration::from_secs(30);

/// Long enough for a browser that has lost its connection.
const KEPT_FOR_GATEWAY: Duration = Duration::from_secs(3600);

/// The header of a stored failure that has its kind, and its values.
const FAILURE: &str = "failure";
const REJECTED: &str = "rejected";
const CANCELLED: &str = "cancelled";
const FAILED: &str = "failed";

/// The limits on the replies that are kept for the gateway's callers of one agent.
pub(super) fn gateway_policy() -> MailboxPolicy {
    MailboxPolicy {
        max_bytes: 24 << 20,
        ..MailboxPolicy::default()
    }
}

/// Whether a message is a request to a key over HTTP.
pub(super) fn is_from_gateway(message: &Message) -> bool {
    message.post.kind == MessageKind::Request && matches!(message.sender, Sender::Webhook(_))
}

impl State {
    /// A request that waits for this receiver's reply, with its mailbox.
    pub(super) fn request_for<'a>(
        &self,
        who: &'a ResolvedCaller,
        number: u64,
    ) -> Result<(&'a MailboxId, Arc<Message>), HubError> {
        let request = self
            .delivered_to(who, number)
            .filter(|(_, letter)| !who.is_outgoing && letter.message.post.kind == MessageKind::Request);
        request.map(|(id, letter)| (id, letter.message.clone())).ok_or_else(|| {
            HubErrorKind::NotFound.because(format!(
                "request {number} is not waiting for a reply from this receiver: it was replied to, acknowledged or has expired"
            ))
        })
    }

    /// Keeps the first reply to a request for its sender, and acknowledges the request.
    pub(super) fn accept_reply(
        &mut self,
        who: &ResolvedCaller,
        number: u64,
        reply: Message,
    ) -> Result<(), HubError> {
        let (id, request) = self.request_for(who, number)?;
        self.keep_outcome(&request, reply)?;
        self.change_mailbox(id, |mailbox, fates| {
            mailbox.end(number, EntryEvent::Acknowledged, fates)
        });
        Ok(())
    }

    /// Stores the outcome of a request, unless it has one. Older outcomes make room for it.
    fn keep_outcome(&mut self, request: &Message, mut outcome: Message) -> Result<(), HubError> {
        if self.reply_to(request.sender, request.number).is_some() {
            return Ok(());
        }
        let (replies, is_gateway) = (MailboxId::Replies(request.sender), is_from_gateway(request));
        while !self.fits_cluster(&replies, &outcome, FanOut::ONE) {
            if !(is_gateway && self.drop_oldest_outcome(&replies)) {
                return Err(self.full(&replies, &outcome, FanOut::ONE));
            }
        }
        while !self.fits_mailbox(&replies, &outcome) && self.drop_oldest_outcome(&replies) {}
        let post = &mut outcome.post;
        post.traceparent = post
            .traceparent
            .take()
            .or_else(|| request.post.traceparent.clone());
        if is_gateway {
            // Managers find the waiting callers by this id.
            post.id = request.post.id.clone();
        }
        let kept = if is_gateway { KEPT_FOR_GATEWAY } else { KEPT };
        let letter = MailboxEntry {
            // Rounded, so that one log entry expires all outcomes of a second.
            expires: Timestamp(self.now.after(kept).0 / 1000 * 1000),
            ..MailboxEntry::new(Arc::new(outcome), self.now, 0)
        };
        self.change_mailbox(&replies, |mailbox, fates| {
            mailbox.put(request.number, letter.clone());
            fates.push((EntryEvent::Accepted, letter));
        });
        Ok(())
    }

    /// Returns whether there was one.
    fn drop_oldest_outcome(&mut self, replies: &MailboxId) -> bool {
        let mailbox = self.mailbox(replies);
        // The newest reply may belong to the oldest request, if that was slow.
        let oldest = mailbox.and_then(|one| {
            if self.is_v3() {
                one.first_to_expire()
            } else {
                one.oldest()
            }
        });
        oldest.map(|number| self.drop_outcome(replies, number)).is_some()
    }

    fn drop_outcome(&mut self, replies: &MailboxId, request: u64) {
        self.change_mailbox(replies, |mailbox, fates| {
            mailbox.end(request, EntryEvent::Dead(DeadReason::Expired), fates)
        });
    }

    /// Stores an empty reply, or a failure with its kind and its text.
    fn keep_own_outcome(&mut self, request: &Message, failure: Option<(&str, String)>) {
        let mut post = OutgoingMessage::new(request.post.id.clone(), Address::Reply(request.number), "");
        post.kind = MessageKind::Reply;
        if let Some((kind, detail)) = failure {
            (post.kind, post.payload) = (MessageKind::Receipt, detail.into());
            post.headers.insert(FAILURE.into(), kind.into());
        }
        // If the hub is full, the caller gets no outcome.
        let _ = self.keep_outcome(request, Message::of_cluster(request.number, self.now, post));
    }

    /// Completes an acknowledged request from the gateway that got no reply.
    pub(super) fn close_request(&mut self, message: &Message) {
        if is_from_gateway(message) {
            self.keep_own_outcome(message, None);
        }
    }

    /// Fails the caller of a request that has become a dead letter or, without a `reason`, was purged.
    pub(super) fn fail_request(&mut self, letter: &MailboxEntry, reason: Option<DeadReason>) {
        let (request, why) = (&letter.message, &letter.failure);
        // Another recipient may still reply.
        if !self.is_v3() || request.post.kind != MessageKind::Request || request.post.to.fans_out() {
            return;
        }
        let failure = match reason {
            Some(DeadReason::Rejected) => (REJECTED, why.to_string()),
            // An exception's text may contain secrets.
            _ if is_from_gateway(request) => (FAILED, String::new()),
            // A request expires with its caller's timeout, which has an error of its own.
            Some(DeadReason::Expired) => return,
            Some(DeadReason::Attempts) => (FAILED, why.to_string()),
            Some(DeadReason::MailboxRemoved) => (FAILED, "mailbox_removed".into()),
            Some(DeadReason::PayloadLost) => (FAILED, "payload_lost".into()),
            Some(DeadReason::MailboxFull) => (FAILED, "mailbox_full".into()),
            None => (FAILED, "purged".into()),
        };
        self.keep_own_outcome(request, Some(failure));
    }

    /// Forgets the failure of a request that is resent.
    pub(super) fn reopen_request(&mut self, message: &Message) {
        if matches!(self.request_outcome(message.sender, message.number), Some(Err(_))) {
            self.drop_outcome(&MailboxId::Replies(message.sender), message.number);
        }
    }

    /// Removes a request of the gateway from its mailbox, so that its handler cannot commit.
    pub(super) fn cancel_request(&mut self, sender: Sender, id: &SmolStr) -> Result<(), HubError> {
        let unknown =
            || HubErrorKind::NotFound.because("this caller has sent no request with this id to this key");
        let (Sender::Webhook(agent), Some(accepted)) = (sender, self.accepted_before(sender, id)) else {
            return Err(unknown());
        };
        let (mailbox, number) = (MailboxId::Agent(agent), accepted.number);
        let Some(letter) = self.mailbox(&mailbox).and_then(|one| one.letter(number)).cloned() else {
            return match self.request_outcome(sender, number) {
                Some(Err(error)) if error.kind == HubErrorKind::Cancelled => Ok(()),
                _ => Err(HubErrorKind::Finished
                    .because("the request has finished: repeat it with its id to get the result")),
            };
        };
        self.keep_own_outcome(&letter.message, Some((CANCELLED, String::new())));
        self.change_mailbox(&mailbox, |mailbox, fates| {
            mailbox.end(number, EntryEvent::Acknowledged, fates)
        });
        Ok(())
    }

    /// The reply to a sender's request, or the receipt of its failure, while it is kept.
    pub fn reply_to(&self, sender: Sender, request: u64) -> Option<&Arc<Message>> {
        let letter = self.mailbox(&MailboxId::Replies(sender))?.letter(request)?;
        Some(&letter.message)
    }

    /// The reply to a sender's request, or its failure, while it is kept.
    pub fn request_outcome(&self, sender: Sender, request: u64) -> Option<Result<Arc<Message>, HubError>> {
        let stored = self.reply_to(sender, request)?;
        let Some(failure) = stored
            .post
            .headers
            .get(FAILURE)
            .filter(|_| stored.sender == Sender::Cluster)
        else {
            return Some(Ok(stored.clone()));
        };
        let (kind, what) = match failure.as_str() {
            REJECTED => (HubErrorKind::Rejected, "the receiver rejected the request"),
            CANCELLED => (HubErrorKind::Cancelled, "the request was cancelled"),
            _ => (
                HubErrorKind::Failed,
                "the request failed, and will not be retried",
            ),
        };
        let why = String::from_utf8_lossy(&stored.post.payload);
        Some(Err(kind.because(match (&*why, kind) {
            ("", _) => what.to_owned(),
            // The handler wrote this for its caller.
            (why, HubErrorKind::Rejected) => why.to_owned(),
            (why, _) => format!("{what}: {why}"),
        })))
    }
}

impl State {
    /// Whether a request to one of an agent's keys is waiting or being handled, or is newer than this state.
    pub fn is_request_open(&self, agent: crate::model::AgentId, number: u64) -> bool {
        let mailbox = self.mailbox(&MailboxId::Agent(agent));
        number > self.hub.last_number || mailbox.is_some_and(|one| one.letter(number).is_some())
    }

    /// A request that a process holds in this attempt, and how often it has been delivered.
    pub fn held_request(
        &self,
        who: &ResolvedCaller,
        number: u64,
        attempt: u32,
    ) -> Result<(Arc<Message>, u32), HubError> {
        let held = self
            .held_letter(who, number)
            .filter(|letter| letter.attempts + 1 == attempt);
        held.map(|letter| (letter.message.clone(), letter.deliveries)).ok_or_else(|| {
            HubErrorKind::NotHeld.because(format!(
                "this process does not hold attempt {attempt} of message {number}: it was cancelled, settled or delivered again, so drop the work"
            ))
        })
    }
}
