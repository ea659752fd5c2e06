//! Accepting durable messages: those of senders, replies, receipts and events.

use std::{sync::Arc, time::Duration};

use serde::Serialize;
use serde_json::json;
use smol_str::{SmolStr, format_smolstr};

use super::{
    ResolvedCaller, Work,
    caller::listens,
    mailbox::{EntryEvent, MailboxEntry, Stage},
};
use crate::{
    State,
    model::{
        Event, Revision, Timestamp,
        hub::{
            Address, DEFAULT_TTL_SECONDS, DeadReason, HubCaller, HubError, HubErrorKind, MailboxId, Message,
            MessageKind, OrderingKey, OutgoingMessage, PayloadForm, SendAck, SendResult, Sender,
        },
    },
};

pub(super) fn seconds(count: u32) -> Duration {
    Duration::from_secs(count.into())
}

impl MailboxEntry {
    /// One whose time to live begins after a delay.
    pub(super) fn new(message: Arc<Message>, now: Timestamp, delay_seconds: u32) -> Self {
        let due = now.after(seconds(delay_seconds));
        Self {
            stage: if due > now {
                Stage::Delayed(due)
            } else {
                Stage::Queued
            },
            expires: due.after(seconds(message.post.ttl_seconds.unwrap_or(DEFAULT_TTL_SECONDS))),
            message,
            deliveries: 0,
            attempts: 0,
            taker: 0,
            failure: SmolStr::default(),
        }
    }
}

impl State {
    /// Accepts messages up to the first one that is refused: a later one must not overtake it.
    pub(super) fn send(
        &mut self,
        who: &ResolvedCaller,
        posts: &[OutgoingMessage],
        stored: Revision,
        work: &mut Work,
    ) -> SendResult {
        let mut sent = SendResult::default();
        for post in posts {
            if work.is_done() {
                break;
            }
            work.spend(1);
            let accepted =
                match self.accepted_before(who.sender, &post.id) {
                    Some(first) => self.repeat(who.sender, post, first),
                    None if post.blob.is_some() && stored < self.collected => Err(HubErrorKind::Unavailable
                        .because("the payload was uploaded too long ago: send it again")),
                    None => self
                        .accept(who, post, work)
                        .inspect(|accepted| self.remember_post(who.sender, post, accepted)),
                };
            match accepted {
                Ok(accepted) => sent.accepted.push(accepted),
                Err(refusal) => {
                    // Finding that the recipients are too many has taken that long.
                    work.spend(if refusal.kind == HubErrorKind::Quota && post.to.fans_out() {
                        Work::ENTRY
                    } else {
                        0
                    });
                    sent.refusal = Some(refusal);
                    break;
                }
            }
        }
        sent
    }

    /// Refuses what the log would refuse now for its sender, its target or their room. It is for a message that is dear to propose.
    ///
    /// # Errors
    /// That refusal.
    pub fn would_accept(&self, caller: &HubCaller, post: &OutgoingMessage) -> Result<(), HubError> {
        let who = self.resolve_caller(caller)?;
        if self.accepted_before(who.sender, &post.id).is_some() {
            return Ok(());
        }
        self.check_send(&who, &post.to)?;
        if let Address::Reply(request) = post.to {
            self.request_for(&who, request)?;
        }
        let (mut recipients, message) = (
            self.recipients_of(post)?,
            Message::of_cluster(0, self.now, post.clone()),
        );
        self.remove_over_quota(&mut recipients, post, None)?;
        self.admit_to_key(&message)?;
        if let Some((_, refusal)) = self.full_recipient(&message, &recipients) {
            return Err(refusal);
        }
        let fan_out = self.fan_out(&recipients);
        match recipients.first() {
            Some(first) if !recipients.iter().any(|id| self.has_room(id, &message, fan_out)) => {
                Err(self.full(first, &message, fan_out))
            }
            _ => Ok(()),
        }
    }

    /// The recipients of a message, beginning with those that it must reach, so that the others cannot take their room.
    fn recipients_of(&self, post: &OutgoingMessage) -> Result<Vec<MailboxId>, HubError> {
        let mut all = self.recipients(&post.to)?;
        if post.kind == MessageKind::Request {
            // Its caller cannot wait for a stopped subscriber.
            all.retain(|id| self.owner(id).is_none_or(|agent| listens(agent)));
        } else if !self.namespaces.is_empty() {
            all.sort_by_cached_key(|id| !self.must_reach(id, post));
        }
        Ok(all)
    }

    pub(super) fn accept(
        &mut self,
        who: &ResolvedCaller,
        post: &OutgoingMessage,
        work: &mut Work,
    ) -> Result<SendAck, HubError> {
        self.check_send(who, &post.to)?;
        let mut recipients = self.recipients_of(post)?;
        work.spend(recipients.len().saturating_sub(1));
        let over_quota = self.remove_over_quota(&mut recipients, post, who.named_allowance())?;
        let receipts_to = who.mailboxes.first().filter(|_| post.receipts).cloned();
        if post.receipts && receipts_to.is_none() {
            return Err(
                HubErrorKind::Invalid.because("receipts need a mailbox: name an inbox with `?inbox=`")
            );
        }
        let number = self.next_number();
        let mut message = Message {
            receipts_to,
            ..Message::new(number, (who.sender, who.from.clone()), self.now, post.clone())
        };
        if let (Sender::Replica(replica), Some(key)) = (who.sender, &who.key) {
            message.series = OrderingKey::sent_by_key(replica.agent, key, post);
        }
        self.admit_to_key(&message)?;
        if let Some((id, refusal)) = self.full_recipient(&message, &recipients) {
            self.count_refused(id);
            return Err(refusal);
        }
        // A message has at most `MAX_RECIPIENTS`.
        let (taken, refused) = if let Address::Reply(request) = post.to {
            self.accept_reply(who, request, message)?;
            (1, 0)
        } else {
            let message = Arc::new(message);
            let full = self.distribute(&message, &recipients)?;
            over_quota.iter().for_each(|id| self.count_refused(id));
            if post.kind != MessageKind::Request {
                full.iter()
                    .chain(&over_quota)
                    .for_each(|id| self.record_missed(id, &message));
            }
            (recipients.len() - full.len(), full.len() + over_quota.len())
        };
        recipients
            .first()
            .into_iter()
            .for_each(|id| self.create_key(id, &post.to));
        Ok(SendAck {
            id: post.id.clone(),
            number,
            recipients: taken as u32,
            refused: refused as u32,
            repeated: false,
        })
    }

    fn count_refused(&mut self, id: &MailboxId) {
        self.change_mailbox(id, |mailbox, _| mailbox.counts.refused += 1);
        self.hub.counts.refused += 1;
    }

    /// Puts a message into each mailbox that has room, and returns the others. Fails if all are full.
    pub(super) fn distribute(
        &mut self,
        message: &Arc<Message>,
        recipients: &[MailboxId],
    ) -> Result<Vec<MailboxId>, HubError> {
        let letter = MailboxEntry::new(message.clone(), self.now, message.post.delay_seconds);
        let fan_out = self.fan_out(recipients);
        let mut full = Vec::new();
        for id in recipients {
            if self.has_room(id, message, fan_out) {
                self.change_mailbox(id, |mailbox, events| {
                    mailbox.put(message.number, letter.clone());
                    events.push((EntryEvent::Accepted, letter.clone()));
                });
            } else {
                self.count_refused(id);
                full.push(id.clone());
            }
        }
        match recipients.first() {
            Some(first) if full.len() == recipients.len() => Err(self.full(first, message, fan_out)),
            _ => Ok(full),
        }
    }

    /// Sends the receipt for a delivery or an acknowledgement.
    pub(super) fn confirm(&mut self, id: &MailboxId, of: &Message, status: &str) {
        if of.receipts_to.is_some() {
            self.send_receipt(self.address_of(id).as_ref(), of, status, None::<DeadReason>);
        }
    }

    /// Tells the sender of a message what has become of it in a mailbox, if it has asked for that.
    pub(super) fn send_receipt(
        &mut self,
        mailbox: Option<&Address>,
        of: &Message,
        status: &str,
        reason: impl Serialize,
    ) {
        let is_there = |to: &&MailboxId| self.mailbox(to).is_some() || self.owner(to).is_some();
        let to = of.receipts_to.as_ref().filter(is_there);
        let Some((to, address)) = to.and_then(|to| Some((to, self.address_of(to)?))) else {
            return;
        };
        // A sender in a namespace must not learn the names of foreign subscribers.
        let is_shown = |one: &&Address| {
            let namespace = self.namespace_of_mailbox(to).filter(|_| of.post.to.fans_out());
            namespace.is_none_or(|own| one.owner().is_some_and(|name| own.reaches(name)))
        };
        let mailbox = mailbox.filter(is_shown);
        let told = json!({"id": of.post.id, "mailbox": mailbox, "number": of.number, "reason": reason, "status": status});
        let post = OutgoingMessage {
            kind: MessageKind::Receipt,
            form: PayloadForm::Json,
            traceparent: of.post.traceparent.clone(),
            ..OutgoingMessage::new(
                format_smolstr!("receipt-{}", self.hub.last_number + 1),
                address,
                told.to_string(),
            )
        };
        self.announce(post, std::slice::from_ref(to));
    }

    /// Gives an event to those who subscribe to its topic.
    pub(crate) fn publish(&mut self, event: &Event) {
        if self.index.hub.subscribers.is_empty() {
            return;
        }
        let Some(to) = event.topic().map(Address::Topic) else {
            return;
        };
        let mut recipients = self.recipients(&to).unwrap_or_default();
        recipients.retain(|id| self.may_receive_event(id, event));
        if !recipients.is_empty() {
            self.announce(event.as_post(to), &recipients);
        }
    }

    fn announce(&mut self, post: OutgoingMessage, recipients: &[MailboxId]) {
        let message = Message::of_cluster(self.next_number(), self.now, post);
        let message = Arc::new(message);
        // There is no sender to reject.
        let full = self.distribute(&message, recipients);
        for id in full.unwrap_or_else(|_| recipients.to_vec()) {
            self.record_missed(&id, &message);
        }
    }
}
