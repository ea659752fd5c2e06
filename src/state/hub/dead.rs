//! Dead letters. Each one counts against its mailbox until it is resent or purged, so none pushes another one out, and a
//! mailbox that is full of them rejects new messages. Only those of requests, whose callers got an error, also expire.

use std::{ops::Bound, sync::Arc, time::Duration};

use smol_str::SmolStr;

use super::{
    HubIndex, MAX_HUB_BYTES, Usage, Work,
    mailbox::{EntryEvent, MailboxEntry},
    replies::is_from_gateway,
};
use crate::{
    Decision, State,
    command::{Outcome, Rejection},
    model::{
        EventType, ObjectKind, Subject, Timestamp,
        hub::{Address, DeadLetter, DeadReason, MailboxId, Message, OrderingKey, OutgoingMessage, Sender},
    },
};

const KEEP_FOR: Duration = Duration::from_secs(14 * 24 * 3600);

/// The entry of a dead timer firing in `HubIndex::dead_firings`.
fn as_firing(dead: &DeadLetter) -> Option<(MailboxId, OrderingKey, SmolStr, u64)> {
    let name = dead.message.timer.as_ref()?.name.clone();
    Some((dead.mailbox.clone(), dead.message.series, name, dead.number))
}

impl HubIndex {
    pub(super) fn note_dead(&mut self, dead: &DeadLetter) {
        let (usage, of_mailbox) = (
            Usage::of(&dead.message),
            self.dead_of.entry(dead.mailbox.clone()).or_default(),
        );
        *of_mailbox = *of_mailbox + usage;
        self.dead = self.dead + usage;
        if dead.is_loss() {
            *self.losses.entry(dead.address.clone()).or_default() += 1;
        } else {
            self.failed_requests.insert(dead.number);
        }
        if dead.reason == DeadReason::MailboxFull {
            self.overflowed.insert(dead.mailbox.clone());
        }
        self.dead_firings.extend(as_firing(dead));
        if dead.message.post.to.key().is_some() {
            let keys = self.dead_of_keys.entry(dead.mailbox.clone()).or_default();
            keys.add(dead.number, &dead.message);
        }
    }

    fn forget_dead(&mut self, dead: &DeadLetter) {
        let usage = Usage::of(&dead.message);
        if let Some(before) = self
            .dead_of
            .remove(&dead.mailbox)
            .filter(|before| *before != usage)
        {
            self.dead_of.insert(dead.mailbox.clone(), before - usage);
        }
        self.dead = self.dead - usage;
        if !dead.is_loss() {
            self.failed_requests.remove(&dead.number);
        } else if let Some(count @ 2..) = self.losses.remove(&dead.address) {
            self.losses.insert(dead.address.clone(), count - 1);
        }
        if dead.reason == DeadReason::MailboxFull {
            self.overflowed.remove(&dead.mailbox);
        }
        as_firing(dead).and_then(|firing| self.dead_firings.remove(&firing));
        if let Some(keys) = self.dead_of_keys.get_mut(&dead.mailbox) {
            keys.remove(dead.number, &dead.message);
            if keys.is_empty() {
                self.dead_of_keys.remove(&dead.mailbox);
            }
        }
    }
}

impl State {
    /// Keeps a letter that has left its mailbox undelivered, and sends its receipt. Its blob stays named.
    pub(super) fn keep_dead(
        &mut self,
        id: &MailboxId,
        address: Option<&Address>,
        letter: MailboxEntry,
        reason: DeadReason,
    ) {
        self.send_receipt(address, &letter.message, "failed", reason);
        self.fail_request(&letter, Some(reason));
        if reason == DeadReason::Rejected && is_from_gateway(&letter.message) {
            // The caller has the reason. Keeping its bad input would let any caller fill the mailbox.
            self.forget_payload(&letter.message);
            return self.count_purged(id);
        }
        let mut dead = DeadLetter {
            number: self.next_number(),
            mailbox: id.clone(),
            address: address.unwrap_or(&letter.message.post.to).clone(),
            reason,
            detail: letter.failure,
            at: self.now,
            deliveries: letter.deliveries,
            attempts: letter.attempts,
            message: letter.message,
        };
        let (is_first, address) = (!self.index.hub.dead_of.contains_key(id), dead.address.clone());
        // The event could overflow the next subscriber, and so on through all of them.
        let is_missed_event = reason == DeadReason::MailboxFull && dead.message.sender == Sender::Cluster;
        self.merge_dead_firing(&mut dead);
        self.index.hub.note_dead(&dead);
        self.count_dead_letter(&dead);
        self.dead_letters.insert(dead.number, Arc::new(dead));
        self.touch(ObjectKind::Mailbox);
        if is_first && !is_missed_event {
            let words =
                format!("a message for `{address}` was not delivered: see `quorate hub dead-letters ls`");
            self.tell_of(
                Subject::Mailbox,
                address.name().cloned(),
                (EventType::DeadLetters, words),
            );
        }
    }

    /// Records that a full mailbox has missed a message whose sender got no error.
    ///
    /// The record exceeds the mailbox's limits, so there is only one until it is purged, and it has no payload.
    pub(super) fn record_missed(&mut self, id: &MailboxId, message: &Message) {
        if !self.is_v5() || self.index.hub.overflowed.contains(id) {
            return;
        }
        let post = OutgoingMessage::new(message.post.id.clone(), message.post.to.clone(), "");
        if self.hub_totals().bytes + post.weight() > MAX_HUB_BYTES {
            return;
        }
        let record = Message::new(
            message.number,
            (message.sender, message.from.clone()),
            self.now,
            post,
        );
        let letter = MailboxEntry::new(Arc::new(record), self.now, 0);
        self.change_mailbox(id, |_, events| {
            events.push((EntryEvent::Accepted, letter.clone()));
            events.push((EntryEvent::Dead(DeadReason::MailboxFull), letter));
        });
    }

    /// Replaces the last dead firing of the same timer, so that a failing timer cannot fill its mailbox.
    fn merge_dead_firing(&mut self, dead: &mut DeadLetter) -> Option<()> {
        let new = as_firing(dead).filter(|_| self.is_v3())?;
        let old = self.index.hub.dead_firings.get_prev(&new)?;
        let earlier = self.dead_letter(old.3)?.clone();
        let (before, now) = (&earlier.message.post, &dead.message.post);
        if (&old.0, &old.2, &before.to, &before.payload) != (&new.0, &new.2, &now.to, &now.payload) {
            return None;
        }
        let merged = earlier.message.timer.as_ref()?.missed.saturating_add(1);
        let firing = Arc::make_mut(&mut dead.message).timer.as_mut()?;
        firing.missed = firing.missed.saturating_add(merged);
        self.purge(&[earlier.number]);
        Some(())
    }

    fn count_purged(&mut self, id: &MailboxId) {
        if self.mailbox(id).is_some() {
            self.change_mailbox(id, |mailbox, _| mailbox.counts.purged += 1);
        }
        self.hub.counts.purged += 1;
    }

    fn take_dead(&mut self, number: u64) -> Option<Arc<DeadLetter>> {
        let dead = self.dead_letters.remove(&number)?;
        self.index.hub.forget_dead(&dead);
        self.uncount_dead_letter(&dead);
        self.forget_payload(&dead.message);
        self.touch(ObjectKind::Mailbox);
        Some(dead)
    }

    /// Puts dead letters into the mailboxes that have their addresses now. They took room all along, so none is refused for that.
    pub(super) fn resend(&mut self, numbers: &[u64]) -> Decision {
        let mut ways = Vec::new();
        for dead in numbers.iter().filter_map(|number| self.dead_letters.get(number)) {
            if dead.reason == DeadReason::MailboxFull {
                return Err(Rejection::Busy(format!(
                    "dead letter {} cannot be resent, because its full mailbox did not store the message: have its sender \
                     repeat it, and purge the dead letter",
                    dead.number
                )));
            }
            // The agent may no longer be keyed.
            let to = &dead.message.post.to;
            let found = self.recipients(to.key().map_or(&dead.address, |_| to));
            let found = found.map_err(|why| {
                Rejection::Busy(format!("dead letter {} cannot be resent: {why}", dead.number))
            })?;
            ways.extend(found.into_iter().next().map(|id| (dead.number, id)));
        }
        let mut resent = 0;
        for (number, id) in ways {
            // A stream of JetStream that was made anew gives its numbers again. The second one stays dead until the first is settled.
            let twin = self
                .dead_letter(number)
                .and_then(|dead| self.mailbox(&id)?.letter(dead.message.number));
            if twin.is_some() {
                continue;
            }
            let Some(dead) = self.take_dead(number) else {
                continue;
            };
            let letter = MailboxEntry {
                deliveries: dead.deliveries,
                // Whoever had it last must not acknowledge it before it has come again.
                taker: u32::MAX,
                ..MailboxEntry::new(dead.message.clone(), self.now, 0)
            };
            self.change_mailbox(&id, |mailbox, fates| {
                mailbox.put(dead.message.number, letter.clone());
                fates.push((EntryEvent::Resent, letter));
            });
            resent += 1;
        }
        Ok(Outcome::DeadLetters(resent))
    }

    pub(super) fn purge(&mut self, numbers: &[u64]) -> Outcome {
        let mut purged = 0;
        for number in numbers {
            let Some(dead) = self.take_dead(*number) else {
                continue;
            };
            self.count_purged(&dead.mailbox);
            purged += 1;
        }
        Outcome::DeadLetters(purged)
    }

    /// The numbers of the dead letters that expire, with their times, the earliest first. Before cluster version 5, all did.
    fn expiring_dead_letters(&self) -> impl Iterator<Item = (u64, Timestamp)> {
        let numbers: Box<dyn Iterator<Item = &u64>> = if self.is_v5() {
            Box::new(self.index.hub.failed_requests.iter())
        } else {
            Box::new(self.dead_letters.keys())
        };
        let letters = numbers.filter_map(|number| self.dead_letter(*number));
        letters.map(|dead| {
            (
                dead.number,
                dead.at.after(KEEP_FOR).max(self.retention_resumes_at()),
            )
        })
    }

    pub(super) fn dead_letters_due(&self) -> Option<Timestamp> {
        self.expiring_dead_letters().next().map(|(_, due)| due)
    }

    pub(super) fn forget_dead_letters(&mut self, work: &mut Work) {
        let old = self
            .expiring_dead_letters()
            .take_while(|(_, due)| *due <= self.now);
        let old: Vec<_> = old.take(work.0).map(|(number, _)| number).collect();
        work.spend(old.len());
        self.purge(&old);
    }

    /// A dead letter by its number.
    pub fn dead_letter(&self, number: u64) -> Option<&Arc<DeadLetter>> {
        self.dead_letters.get(&number)
    }

    /// The dead letters, the oldest first, from after `after` on.
    pub fn dead_letters(&self, after: Option<u64>) -> impl Iterator<Item = &Arc<DeadLetter>> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.dead_letters
            .range((from, Bound::Unbounded))
            .map(|(_, dead)| dead)
    }

    /// The mailboxes that have dead letters, including deleted ones, with the number and size of those letters.
    pub fn dead_letter_usage(&self) -> impl Iterator<Item = (&MailboxId, &Usage)> {
        self.index.hub.dead_of.iter()
    }

    /// The addresses that have [losses](DeadLetter::is_loss), with the number of those.
    pub fn losses(&self) -> impl ExactSizeIterator<Item = (&Address, &u64)> {
        self.index.hub.losses.iter()
    }

    /// What the dead letters of a mailbox take.
    pub fn dead_letters_of(&self, id: &MailboxId) -> Usage {
        self.index.hub.dead_of.get(id).copied().unwrap_or_default()
    }
}
