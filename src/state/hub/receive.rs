//! Handing letters out, and what their receivers say of them.

use super::{
    Mailbox, ResolvedCaller, Work,
    caller::Holder,
    mailbox::{EntryEvent, EntryEvents, Hold, MailboxEntry, Stage},
    retries::Failure,
    send::seconds,
};
use crate::{
    State,
    model::{
        ReplicaId, Timestamp,
        hub::{DeadReason, Delivery, Disposition, Fetch, FetchResult, MailboxId, OrderingKey, Sender},
    },
};

/// What one answer hands out at most, but for its first letter, in bytes.
const ANSWER_BYTES: u64 = 1 << 20;

/// Collects the deliveries of one fetch.
struct FetchBuilder {
    holder: Holder,
    cursor: u64,
    now: Timestamp,
    /// How many more messages the response can take.
    room: u32,
    bytes: u64,
    deliveries: Vec<Delivery>,
}

impl FetchBuilder {
    /// Makes room for a letter. One whose attempt has failed goes alone, so that it is known which one a receiver dies of.
    fn admits(&mut self, letter: &MailboxEntry) -> bool {
        let (is_first, is_suspect) = (self.bytes == 0, letter.attempts > 0);
        self.bytes += letter.message.post.weight();
        let fits = self.room > 0 && (is_first || !is_suspect && self.bytes <= ANSWER_BYTES);
        self.room = if fits && !is_suspect { self.room - 1 } else { 0 };
        fits
    }
}

impl Mailbox {
    /// Hands out the first letters of a series.
    fn take(&mut self, series: OrderingKey, taking: &mut FetchBuilder, fates: &mut EntryEvents) {
        let overtaken =
            |(_, letter): &(u64, &MailboxEntry)| planted!(RedeliveredOutOfOrder) && letter.deliveries > 0;
        let has_fresh = self.queue(series).any(|one| !overtaken(&one));
        let wanted = self.queue(series).filter(|one| !(has_fresh && overtaken(one)));
        // Each message to a key is delivered with the state that the one before it has left.
        let is_for_key = self
            .queue(series)
            .next()
            .is_some_and(|(_, first)| first.message.post.to.key().is_some());
        let wanted = wanted.take(if is_for_key { 1 } else { usize::MAX });
        let wanted = wanted.take_while(|(_, letter)| taking.admits(letter));
        let numbers: Vec<u64> = wanted.map(|(number, _)| number).collect();
        if numbers.is_empty() {
            return;
        }
        let hold = Hold {
            by: Some(taking.holder),
            cursor: taking.cursor,
            // No more than were asked for.
            out: numbers.len() as u32,
            until: taking.now.after(seconds(self.policy.ack_seconds)),
        };
        self.set_hold(series, Some(hold));
        for number in numbers {
            let taken = self.change(number, |letter| {
                (letter.stage, letter.taker) = (Stage::Taken, taking.holder.ordinal());
                letter.deliveries = letter.deliveries.saturating_add(1);
            });
            taking.deliveries.extend(taken.map(|letter| Delivery {
                message: letter.message.clone(),
                deliveries: if planted!(DuplicateNotMarked) {
                    1
                } else {
                    letter.deliveries
                },
                attempts: letter.attempts,
            }));
            fates.extend(taken.map(|letter| (EntryEvent::Delivered, letter.clone())));
        }
    }

    /// The series that a process holds and can't have: an earlier process of its replica took them, or their answer was lost.
    /// With each comes whether its attempt has failed, which it has where that process crashed.
    fn strayed(&self, holder: Holder, after: Option<u64>) -> impl Iterator<Item = (OrderingKey, bool)> {
        // All that a receiver holds is held by one of its processes.
        let earlier = self.holder(holder.who).filter(|earlier| holder.follows(*earlier));
        let from = earlier.map_or(after.map_or(u64::MAX, |after| after.saturating_add(1)), |_| 0);
        let crashed = earlier.is_some_and(|earlier| earlier.epoch == holder.epoch);
        self.held_by(holder.who, from)
            .map(move |(series, _)| (series, crashed))
    }

    fn holder(&self, who: Sender) -> Option<Holder> {
        self.held_by(who, 0).next()?.1.by
    }

    /// The series of a letter that a receiver holds now.
    fn series_held(&self, who: Sender, number: u64) -> Option<OrderingKey> {
        let letter = self
            .letter(number)
            .filter(|letter| letter.stage == Stage::Taken)?;
        let series = letter.message.series;
        (self.hold(series)?.by?.who == who).then_some(series)
    }

    fn nack(&mut self, held: &[(u64, OrderingKey)], failure: &Failure, dead: bool, fates: &mut EntryEvents) {
        for (_, series) in held {
            self.give_back(*series, None, fates);
        }
        for (number, _) in held {
            if dead {
                self.change(*number, |letter| {
                    (letter.attempts, letter.failure) = (letter.attempts + 1, failure.why.clone())
                });
                self.end(*number, EntryEvent::Dead(DeadReason::Rejected), fates);
            } else {
                self.fail(*number, failure, fates);
            }
        }
        for (number, series) in held {
            let is_queued = self
                .letter(*number)
                .is_some_and(|letter| letter.stage == Stage::Queued);
            if let Some(until) = failure.retry_at.filter(|_| is_queued) {
                self.rest(*series, until);
            }
        }
    }
}

impl State {
    /// Whether a [`Fetch`] of this receiver would get anything.
    pub fn has_mail(&self, who: &ResolvedCaller, after: Option<u64>) -> bool {
        let mut mailboxes = who.mailboxes.iter().filter_map(|id| self.mailbox(id));
        who.receives
            && mailboxes.any(|one| one.next().is_some() || one.strayed(who.holder, after).next().is_some())
    }

    /// Acknowledges, and hands out. `None` where the entry can't do all that is due before, and has done nothing of this.
    pub(super) fn fetch(
        &mut self,
        who: &ResolvedCaller,
        fetch: &Fetch,
        work: &mut Work,
    ) -> Option<FetchResult> {
        // A letter whose time to live has passed must not be handed out.
        if !who.mailboxes.iter().all(|id| self.catch_up(id, work)) {
            return None;
        }
        let mut fetched = self.settle(who, &fetch.ack, &Disposition::Ack, work);
        let mut holders = who
            .mailboxes
            .iter()
            .filter_map(|id| self.mailbox(id)?.holder(who.sender));
        // The call of a process that has ended may come late.
        if !who.receives || holders.any(|other| !who.holder.is(other) && !who.holder.follows(other)) {
            return Some(fetched);
        }
        for id in &who.mailboxes {
            let strayed = self
                .mailbox(id)
                .into_iter()
                .flat_map(|one| one.strayed(who.holder, fetch.after));
            work.spend(self.give_back(id, strayed.collect()));
        }
        // Nor must one that has just come back.
        if !who.mailboxes.iter().all(|id| self.catch_up(id, work)) {
            return Some(fetched);
        }
        self.free_strayed_positions(who, fetch.after);
        let mut taking = FetchBuilder {
            holder: who.holder,
            cursor: self.next_number(),
            now: self.now,
            room: fetch.max,
            bytes: 0,
            deliveries: Vec::new(),
        };
        let next = if self.is_v3() {
            Mailbox::next_fair
        } else {
            Mailbox::next
        };
        while taking.room > 0
            && let Some(((_, _, series), id)) = who
                .mailboxes
                .iter()
                .filter_map(|id| Some((next(self.mailbox(id)?)?, id)))
                .min()
        {
            let before = taking.deliveries.len();
            self.change_mailbox(id, |mailbox, fates| mailbox.take(series, &mut taking, fates));
            for delivery in &mut taking.deliveries[before..] {
                let bytes = self.attach_state(id, delivery);
                taking.bytes += bytes;
                work.spend(bytes as usize / 1024);
            }
        }
        let inline: usize = taking
            .deliveries
            .iter()
            .map(|one| one.message.post.payload.len())
            .sum();
        work.spend(taking.deliveries.len() + inline / 1024);
        fetched.cursor = (!taking.deliveries.is_empty()).then_some(taking.cursor);
        fetched.deliveries = taking.deliveries;
        Some(fetched)
    }

    pub(super) fn give_back(&mut self, id: &MailboxId, all: Vec<(OrderingKey, bool)>) -> usize {
        if all.is_empty() {
            return 0;
        }
        let crashed = self.retries(id).failure(self.reasons().receiver_exited(), 0);
        self.change_mailbox(id, |mailbox, fates| {
            let each = all
                .into_iter()
                .map(|(series, failed)| mailbox.give_back(series, failed.then_some(&crashed), fates));
            each.sum()
        })
    }

    /// Gives back what a replica holds, once the process that has taken it acts no more. That costs no attempt, unless it has crashed.
    pub(crate) fn release_letters(&mut self, replica: ReplicaId, crashed: bool) {
        for id in [MailboxId::Replica(replica), MailboxId::Agent(replica.agent)] {
            let held = self
                .mailbox(&id)
                .into_iter()
                .flat_map(|one| one.held_by(Sender::Replica(replica), 0));
            let held: Vec<_> = held.map(|(series, _)| (series, crashed)).collect();
            planted!(LostOnCutover => for (series, _) in &held {
                self.change_mailbox(&id, |mailbox, fates| {
                    let first = mailbox.queue(*series).next().map(|(number, _)| number);
                    first.into_iter().for_each(|number| mailbox.end(number, EntryEvent::Acknowledged, fates));
                });
            });
            self.give_back(&id, held);
            self.release_positions(&id, replica.ordinal, crashed);
        }
    }

    /// A letter that this receiver was the last to get, with its mailbox. It may have gone back since: work that is late still counts.
    pub(super) fn delivered_to<'a>(
        &self,
        who: &'a ResolvedCaller,
        number: u64,
    ) -> Option<(&'a MailboxId, &MailboxEntry)> {
        who.mailboxes.iter().find_map(|id| {
            let letter = self.mailbox(id)?.letter(number)?;
            (letter.deliveries > 0 && letter.taker == who.holder.ordinal()).then_some((id, letter))
        })
    }

    /// A message that this very process holds now.
    pub(super) fn held_letter(&self, who: &ResolvedCaller, number: u64) -> Option<&MailboxEntry> {
        who.mailboxes.iter().find_map(|id| {
            let mailbox = self.mailbox(id)?;
            let letter = mailbox
                .letter(number)
                .filter(|letter| letter.stage == Stage::Taken)?;
            let holder = mailbox.hold(letter.message.series)?.by?;
            (holder.who == who.sender && holder.is(who.holder)).then_some(letter)
        })
    }

    pub(super) fn settle(
        &mut self,
        who: &ResolvedCaller,
        numbers: &[u64],
        verdict: &Disposition,
        work: &mut Work,
    ) -> FetchResult {
        work.spend(numbers.len());
        let mut unknown = numbers.to_vec();
        unknown.sort_unstable();
        unknown.dedup();
        for id in &who.mailboxes {
            let series_of = |number: u64| match verdict {
                Disposition::Ack => {
                    let (found, letter) = self.delivered_to(who, number)?;
                    (found == id).then_some(letter.message.series)
                }
                Disposition::Nack { .. } | Disposition::Extend => {
                    self.mailbox(id)?.series_held(who.sender, number)
                }
            };
            let mut held = Vec::new();
            unknown.retain(|number| {
                series_of(*number)
                    .map(|series| held.push((*number, series)))
                    .is_none()
            });
            if !held.is_empty() {
                let taken = |state: &Self| state.mailbox(id).map_or(0, |one| one.taken() as usize);
                let before = taken(self);
                self.settle_in(id, &held, verdict);
                // A refusal gives back the rest of each series, too.
                work.spend((before - taken(self)).saturating_sub(held.len()));
            }
        }
        self.settle_from_nats(who, &mut unknown, verdict);
        FetchResult {
            unknown,
            ..FetchResult::default()
        }
    }

    fn settle_in(&mut self, id: &MailboxId, held: &[(u64, OrderingKey)], verdict: &Disposition) {
        let (now, retries) = (self.now, self.retries(id));
        self.change_mailbox(id, |mailbox, fates| match verdict {
            Disposition::Ack => held
                .iter()
                .for_each(|(number, _)| mailbox.end(*number, EntryEvent::Acknowledged, fates)),
            Disposition::Nack {
                delay_seconds,
                dead,
                reason,
            } => {
                mailbox.nack(
                    held,
                    &retries.failure(reason.clone(), *delay_seconds),
                    *dead,
                    fates,
                );
            }
            Disposition::Extend => {
                let until = now.after(seconds(mailbox.policy.ack_seconds));
                for (_, series) in held {
                    mailbox.set_hold(*series, mailbox.hold(*series).map(|hold| Hold { until, ..hold }));
                }
            }
        });
    }
}
