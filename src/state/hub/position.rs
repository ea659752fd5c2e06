//! How far each mailbox has got in a stream of JetStream.
//!
//! The stream has the messages. The state has a sequence for each mailbox, and a note of each message that was handed out and is
//! not settled. So a backlog costs nothing here, and holders, attempts and duplicates follow the rules of other letters.
//! All that a mailbox gets from one stream is one series. A message is counted once it is acknowledged or dead.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::{
    Mailbox, ResolvedCaller, Work,
    caller::Holder,
    capacity::FanOut,
    mailbox::{EntryEvent, MailboxEntry},
    retries::Retries,
    send::seconds,
};
use crate::{
    State,
    model::{
        Timestamp,
        hub::{
            DeadReason, Disposition, FetchResult, HubError, LetterCounts, MailboxId, MailboxPolicy, Message,
            NatsReading, first_number_of,
        },
    },
};

/// A message that was found for a mailbox, and is not settled.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unsettled {
    /// Whether a receiver holds it now.
    pub taken: bool,
    /// How often it was handed out.
    pub deliveries: u32,
    /// How many attempts have failed.
    pub attempts: u32,
    /// Why it is a dead letter as soon as a manager brings its payload.
    pub doom: Option<DeadReason>,
    taker: u32,
    failure: SmolStr,
}

impl Unsettled {
    /// Counts a failed attempt, and returns the time of the next one, if there is one.
    fn fail(&mut self, why: &SmolStr, rules: Rules, delay_seconds: u32) -> Option<Timestamp> {
        self.attempts += 1;
        self.failure = why.clone();
        let next = rules
            .retries
            .next_in_stream(self.attempts, rules.policy, delay_seconds);
        self.doom = next.is_none().then_some(DeadReason::Attempts);
        next
    }
}

/// The settings of the mailbox that a position belongs to.
#[derive(Debug, Clone, Copy)]
struct Rules {
    policy: MailboxPolicy,
    retries: Retries,
}

/// Why nothing is handed out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct PositionHold {
    /// Who has some; nobody during the delay after a failed attempt.
    by: Option<Holder>,
    cursor: u64,
    until: Timestamp,
}

/// See the module.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The first sequence that was not looked at. What is before it and is not in `unsettled` is settled, or was for others.
    pub next: u64,
    /// By their sequences.
    pub unsettled: BTreeMap<u64, Unsettled>,
    hold: Option<PositionHold>,
}

impl Position {
    /// The sequence from which the stream is read.
    pub fn first(&self) -> u64 {
        self.unsettled.keys().next().copied().unwrap_or(self.next)
    }

    /// Whether this receiver would be handed what there is.
    pub fn is_free_for(&self, who: &ResolvedCaller, after: Option<u64>) -> bool {
        who.receives && (self.hold.is_none() || self.strayed(who.holder, after).is_some())
    }

    /// What was handed out with this cursor, and is still held.
    pub fn handed_out(&self, cursor: u64) -> impl Iterator<Item = (u64, &Unsettled)> {
        let is_held = self.hold.is_some_and(|hold| hold.cursor == cursor);
        let taken = self
            .unsettled
            .iter()
            .filter(move |(_, note)| is_held && note.taken);
        taken.map(|(sequence, note)| (*sequence, note))
    }

    pub(super) fn due(&self) -> Option<Timestamp> {
        self.hold.map(|hold| hold.until)
    }

    /// The receiver that holds messages, and its deadline.
    pub(super) fn holder(&self) -> Option<(Holder, Timestamp)> {
        self.hold.and_then(|hold| Some((hold.by?, hold.until)))
    }

    fn is_held_by(&self, holder: Holder) -> bool {
        self.hold
            .and_then(|hold| hold.by)
            .is_some_and(|by| by.who == holder.who)
    }

    /// Whether an earlier process of this receiver holds messages, or their answer was lost. It is `Some(true)` after a crash.
    fn strayed(&self, holder: Holder, after: Option<u64>) -> Option<bool> {
        let hold = self.hold.filter(|_| self.is_held_by(holder))?;
        let by = hold.by?;
        let is_lost = holder.is(by) && after.is_some_and(|after| hold.cursor > after);
        (holder.follows(by) || is_lost).then_some(holder.follows(by) && by.epoch == holder.epoch)
    }

    /// Frees it. A failure counts against the first message only, as in a mailbox.
    fn give_back(&mut self, mut failure: Option<&SmolStr>, rules: Rules) {
        let mut next = None;
        for note in self.unsettled.values_mut().filter(|note| note.taken) {
            note.taken = false;
            if let Some(why) = failure.take() {
                next = note.fail(why, rules, 0);
            }
        }
        self.rest(next, rules.retries.now);
    }

    /// Ends the hold, and delivers nothing until a time.
    fn rest(&mut self, until: Option<Timestamp>, now: Timestamp) {
        self.hold = until.filter(|until| *until > now).map(|until| PositionHold {
            by: None,
            cursor: 0,
            until,
        });
    }

    /// Ends a hold on nothing, and a delay that nothing waits for.
    fn tidy(&mut self) {
        let is_needed = |hold: &PositionHold| match hold.by {
            Some(_) => self.unsettled.values().any(|note| note.taken),
            None => self
                .unsettled
                .values()
                .any(|note| note.attempts > 0 && note.doom.is_none()),
        };
        self.hold = self.hold.filter(is_needed);
    }

    /// Notes what is new, and gives up those whose messages the stream has lost.
    fn learn(&mut self, reading: &NatsReading) {
        self.unsettled
            .retain(|sequence, _| *sequence >= reading.to || reading.found.binary_search(sequence).is_ok());
        let new = reading.found.iter().filter(|sequence| **sequence >= self.next);
        self.unsettled
            .extend(new.map(|sequence| (*sequence, Unsettled::default())));
        self.next = self.next.max(reading.to);
    }

    /// Hands out the first ones that were read, and says how many of them are duplicates. One whose attempt has failed goes alone.
    fn take(&mut self, reading: &NatsReading, hold: PositionHold, taker: u32) -> u64 {
        let mut again = 0;
        for (place, (_, note)) in self
            .unsettled
            .range_mut(..reading.to)
            .take(reading.max as usize)
            .enumerate()
        {
            if note.doom.is_some() || place > 0 && note.attempts > 0 {
                break;
            }
            again += u64::from(note.deliveries > 0);
            (note.taken, note.taker, note.deliveries) = (true, taker, note.deliveries.saturating_add(1));
            self.hold = Some(hold);
            if note.attempts > 0 {
                break;
            }
        }
        again
    }

    fn may_settle(&self, holder: Holder, sequence: u64, verdict: &Disposition) -> bool {
        self.unsettled.get(&sequence).is_some_and(|note| match verdict {
            // Work that is late still counts.
            Disposition::Ack => note.deliveries > 0 && note.taker == holder.ordinal(),
            Disposition::Nack { .. } | Disposition::Extend => note.taken && self.is_held_by(holder),
        })
    }

    fn settle(&mut self, sequences: &[u64], verdict: &Disposition, rules: Rules) {
        let now = rules.retries.now;
        match verdict {
            Disposition::Ack => self
                .unsettled
                .retain(|sequence, _| sequences.binary_search(sequence).is_err()),
            Disposition::Nack {
                delay_seconds,
                dead,
                reason,
            } => {
                self.give_back(None, rules);
                let mut until = Some(now.after(seconds(*delay_seconds)));
                for (_, note) in self
                    .unsettled
                    .iter_mut()
                    .filter(|(sequence, _)| sequences.binary_search(sequence).is_ok())
                {
                    until = until.max(note.fail(reason, rules, *delay_seconds));
                    note.doom = dead.then_some(DeadReason::Rejected).or(note.doom);
                }
                self.rest(until, now);
            }
            Disposition::Extend => {
                let until = now.after(seconds(rules.policy.ack_seconds));
                self.hold = self.hold.map(|hold| PositionHold { until, ..hold });
            }
        }
        self.tidy();
    }
}

impl Mailbox {
    /// How far it has got in a stream. It has a position there from the first message that was sent to it.
    pub fn position(&self, stream: &str) -> Option<&Arc<Position>> {
        self.positions.get(stream)
    }

    /// Ends the first hold or delay that is due, and gives how many messages that has touched.
    pub(super) fn step_positions(&mut self, retries: Retries) -> Option<usize> {
        let position = self
            .positions
            .values_mut()
            .find(|one| one.due().is_some_and(|due| due <= retries.now))?;
        let why = format!("it was not acknowledged within {} s", self.policy.ack_seconds);
        let policy = self.policy;
        Arc::make_mut(position).give_back(Some(&why.into()), Rules { policy, retries });
        Some(position.unsettled.len())
    }
}

impl State {
    /// How far a mailbox has got in a stream.
    pub fn position(&self, id: &MailboxId, stream: &str) -> Option<&Arc<Position>> {
        self.mailbox(id)?.position(stream)
    }

    fn change_position<T>(
        &mut self,
        id: &MailboxId,
        stream: &str,
        change: impl FnOnce(&mut Position, Rules) -> T,
    ) -> T {
        let retries = self.retries(id);
        self.change_mailbox(id, |mailbox, _| {
            let position = mailbox.positions.entry(stream.into()).or_default();
            let policy = mailbox.policy;
            change(Arc::make_mut(position), Rules { policy, retries })
        })
    }

    /// Gives a position to those of these mailboxes that have none.
    pub(super) fn open_positions(&mut self, stream: &str, mailboxes: &[MailboxId], next: u64) {
        for id in mailboxes {
            if self
                .mailbox(id)
                .is_some_and(|mailbox| mailbox.position(stream).is_none())
            {
                self.change_position(id, stream, |position, _| position.next = next);
            }
        }
    }

    /// Frees the positions of a mailbox for which `failed` says something: whether their receiver has crashed.
    pub(super) fn free_positions(&mut self, id: &MailboxId, failed: impl Fn(&Position) -> Option<bool>) {
        let positions = self
            .mailbox(id)
            .into_iter()
            .flat_map(|mailbox| &mailbox.positions);
        let freed = positions.filter_map(|(stream, position)| Some((stream.clone(), failed(position)?)));
        let crashed = SmolStr::new_static(self.reasons().receiver_exited());
        for (stream, failed) in freed.collect::<Vec<_>>() {
            self.change_position(id, &stream, |position, rules| {
                position.give_back(failed.then_some(&crashed), rules)
            });
        }
    }

    /// Gives back what a receiver holds and can't have. Each answer with a new cursor does so first, or it would hide a lost one.
    pub(super) fn free_strayed_positions(&mut self, who: &ResolvedCaller, after: Option<u64>) {
        if let Some(id) = who.mailboxes.last() {
            self.free_positions(id, |position| position.strayed(who.holder, after));
        }
    }

    /// Gives back what a replica holds that acts no more. That costs no attempt, unless it has crashed.
    pub(super) fn release_positions(&mut self, id: &MailboxId, ordinal: u32, crashed: bool) {
        self.free_positions(id, |position| {
            (position.hold?.by?.ordinal() == ordinal).then_some(crashed)
        });
    }

    /// Makes dead letters of what was read, and hands out what is behind them. The answer has a cursor, and no messages.
    pub(super) fn take_from_nats(
        &mut self,
        who: &ResolvedCaller,
        reading: &NatsReading,
        work: &mut Work,
    ) -> Result<FetchResult, HubError> {
        let stream = reading.stream.as_str();
        let is_whole = |id: &&MailboxId| {
            self.position(id, stream)
                .is_some_and(|position| reading.from <= position.first())
        };
        let Some(id) = who.mailboxes.last().filter(is_whole) else {
            return Ok(FetchResult::default());
        };
        work.spend(1 + reading.found.len() / 8 + reading.dead.len());
        self.free_strayed_positions(who, reading.after);
        self.change_position(id, stream, |position, _| position.learn(reading));
        let buried = reading
            .dead
            .iter()
            .try_for_each(|message| self.bury_unsettled(id, stream, message));
        self.change_position(id, stream, |position, _| position.tidy());
        buried?;
        // The letters in its mailboxes go first. So a lost answer with some of those is not hidden by a later cursor.
        if !who.receives || self.has_mail(who, reading.after) {
            return Ok(FetchResult::default());
        }
        let (cursor, now) = (self.next_number(), self.now);
        let again = self.change_position(id, stream, |position, rules| {
            let (by, until) = (Some(who.holder), now.after(seconds(rules.policy.ack_seconds)));
            let is_free = position.hold.is_none();
            is_free.then(|| position.take(reading, PositionHold { by, cursor, until }, who.holder.ordinal()))
        });
        if let Some(again) = again.filter(|again| *again > 0) {
            self.change_mailbox(id, |mailbox, _| mailbox.counts.redelivered += again);
            self.hub.counts.redelivered += again;
        }
        Ok(FetchResult {
            cursor: Some(cursor),
            ..FetchResult::default()
        })
    }

    /// Makes a dead letter of a message that nobody holds. Without room for it the message stays, and nothing passes it.
    fn bury_unsettled(
        &mut self,
        id: &MailboxId,
        stream: &str,
        message: &Arc<Message>,
    ) -> Result<(), HubError> {
        let sequence = message.number.wrapping_sub(first_number_of(stream));
        let note = self
            .position(id, stream)
            .and_then(|position| position.unsettled.get(&sequence));
        let Some(note) = note.filter(|note| !note.taken).cloned() else {
            return Ok(());
        };
        if !self.has_room(id, message, FanOut::ONE) {
            return Err(self.full(id, message, FanOut::ONE));
        }
        self.change_position(id, stream, |position, _| position.unsettled.remove(&sequence));
        let letter = MailboxEntry {
            deliveries: note.deliveries,
            attempts: note.attempts,
            failure: note.failure,
            ..MailboxEntry::new(message.clone(), self.now, 0)
        };
        let dead = EntryEvent::Dead(note.doom.unwrap_or(DeadReason::Expired));
        self.change_mailbox(id, |_, fates| {
            fates.extend([(EntryEvent::Accepted, letter.clone()), (dead, letter)])
        });
        Ok(())
    }

    /// Settles those of these ascending numbers that a receiver has got from streams, and leaves the others.
    pub(super) fn settle_from_nats(
        &mut self,
        who: &ResolvedCaller,
        numbers: &mut Vec<u64>,
        verdict: &Disposition,
    ) {
        let Some((id, mailbox)) = who.mailboxes.last().and_then(|id| Some((id, self.mailbox(id)?))) else {
            return;
        };
        let mut settled = Vec::new();
        for (stream, position) in &mailbox.positions {
            let first = first_number_of(stream);
            let held = numbers.extract_if(.., |number| {
                position.may_settle(who.holder, number.wrapping_sub(first), verdict)
            });
            let held: Vec<_> = held.map(|number| number - first).collect();
            settled.extend((!held.is_empty()).then(|| (stream.clone(), held)));
        }
        for (stream, held) in settled {
            self.change_position(id, &stream, |position, rules| {
                position.settle(&held, verdict, rules)
            });
            if *verdict == Disposition::Ack {
                let count = |counts: &mut LetterCounts| {
                    counts.accepted += held.len() as u64;
                    counts.acknowledged += held.len() as u64;
                };
                self.change_mailbox(id, |mailbox, _| count(&mut mailbox.counts));
                count(&mut self.hub.counts);
            }
        }
    }
}
