//! One mailbox: its letters, and who holds which series.

use std::{collections::BTreeMap, sync::Arc};

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use smol_str::SmolStr;

pub(super) use super::entry::{EntryEvent, EntryEvents, MailboxEntry, Stage, WITHDRAWN};
use super::{
    Position, Usage,
    caller::Holder,
    keys::{KeyBacklogs, firings::Firings},
    retries::{Failure, Retries},
};
use crate::{
    model::{
        Revision, Timestamp,
        hub::{DeadReason, LetterCounts, MailboxPolicy, Message, OrderingKey, Sender, TopicPattern},
    },
    store::table,
};

/// No further series is handed out while receivers hold so many letters of a mailbox. One entry may have to give all of them back.
const MAX_TAKEN: u64 = 10_000;

/// Why no letter of a series is handed out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Hold {
    /// Who has some; nobody while the series rests after a failed attempt.
    pub by: Option<Holder>,
    /// The cursor of the answer that had them.
    pub cursor: u64,
    /// How many are taken.
    pub out: u32,
    pub until: Timestamp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Timer {
    Letter(u64),
    Hold(OrderingKey),
}

/// The first letter of a series that nobody holds: the rank of its priority, its number and its series.
pub(super) type Head = (u8, u64, OrderingKey);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Index {
    /// The letters that are not delayed.
    queues: OrdSet<(OrderingKey, u64)>,
    /// The deliverable series, except those in `firings`.
    ready: OrdSet<Head>,
    firings: Firings,
    held: OrdSet<(Sender, u64, OrderingKey)>,
    timers: OrdSet<(Timestamp, Timer)>,
    usage: Usage,
    taken: u64,
    keys: KeyBacklogs,
}

impl Index {
    fn ready_mut(&mut self, of_firings: bool) -> &mut OrdSet<Head> {
        if of_firings {
            &mut self.firings.ready
        } else {
            &mut self.ready
        }
    }
}

/// The letters that wait for one receiver, or for the replicas of one agent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Mailbox {
    /// The revision of its last change. It stands first, so that two versions differ at once.
    pub version: Revision,
    /// How it behaves.
    pub policy: MailboxPolicy,
    /// What has become of its letters.
    pub counts: LetterCounts,
    /// What its agent's spec subscribes to.
    pub(super) declared: Arc<[TopicPattern]>,
    /// What its owner has subscribed to by calls.
    pub(super) chosen: Arc<[TopicPattern]>,
    #[serde(deserialize_with = "table::read")]
    letters: OrdMap<u64, MailboxEntry>,
    #[serde(deserialize_with = "table::read")]
    holds: OrdMap<OrderingKey, Hold>,
    /// How far it has got in streams of JetStream, by their names.
    pub(super) positions: BTreeMap<SmolStr, Arc<Position>>,
    #[serde(skip)]
    index: Index,
}

impl Serialize for Mailbox {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        Self::serialize(self, to)
    }
}

impl<'de> Deserialize<'de> for Mailbox {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Self::deserialize(from).map(|read| read.indexed())
    }
}

impl Mailbox {
    pub(super) fn new(policy: MailboxPolicy) -> Self {
        Self {
            policy,
            ..Self::default()
        }
    }

    /// The same, with an index that is made anew.
    fn indexed(&self) -> Self {
        let mut anew = Self {
            letters: OrdMap::new(),
            holds: OrdMap::new(),
            index: Index::default(),
            ..self.clone()
        };
        self.holds
            .iter()
            .for_each(|(series, hold)| anew.set_hold(*series, Some(*hold)));
        self.letters
            .iter()
            .for_each(|(number, letter)| anew.put(*number, letter.clone()));
        anew
    }

    /// Whether its index is right, and the letters that are taken are those that somebody holds.
    pub(super) fn is_sound(&self) -> bool {
        let is_right = |(series, hold): (&OrderingKey, &Hold)| {
            hold.by.is_some() == (hold.out > 0) && self.taken_of(*series, u32::MAX).len() == hold.out as usize
        };
        let out: u64 = self.holds.values().map(|hold| u64::from(hold.out)).sum();
        self.index == self.indexed().index && out == self.index.taken && self.holds.iter().all(is_right)
    }

    /// What its letters take, without the dead ones.
    pub fn usage(&self) -> Usage {
        self.index.usage
    }

    /// How many of them receivers hold now.
    pub fn taken(&self) -> u64 {
        self.index.taken
    }

    /// The numbers of messages that are not delayed, and of their series.
    pub(super) fn backlog(&self) -> (usize, usize) {
        (
            self.index.queues.len(),
            self.index.ready.len() + self.index.firings.ready.len() + self.holds.len(),
        )
    }

    /// The messages in it, the oldest first.
    pub fn messages(&self) -> impl Iterator<Item = &Arc<Message>> {
        self.letters.values().map(|letter| &letter.message)
    }

    /// What it subscribes to.
    pub fn subscriptions(&self) -> impl Iterator<Item = &TopicPattern> {
        self.declared.iter().chain(self.chosen.iter())
    }

    pub(super) fn due(&self) -> Option<Timestamp> {
        let positions = self.positions.values().filter_map(|position| position.due());
        positions
            .chain(self.index.timers.get_min().map(|(due, _)| *due))
            .min()
    }

    pub(super) fn keys(&self) -> &KeyBacklogs {
        &self.index.keys
    }

    pub(super) fn letter(&self, number: u64) -> Option<&MailboxEntry> {
        self.letters.get(&number)
    }

    pub(super) fn oldest(&self) -> Option<u64> {
        self.letters.get_min().map(|(number, _)| *number)
    }

    /// The message whose time to live ends first, in a mailbox that has no holds or delays.
    pub(super) fn first_to_expire(&self) -> Option<u64> {
        match self.index.timers.get_min()? {
            (_, Timer::Letter(number)) => Some(*number),
            (_, Timer::Hold(_)) => None,
        }
    }

    /// The messages that an earlier version of this mailbox did not have in this form.
    pub fn messages_since<'a>(&'a self, earlier: &'a Self) -> impl Iterator<Item = &'a Arc<Message>> {
        use imbl::ordmap::DiffItem;
        earlier.letters.diff(&self.letters).filter_map(|item| match item {
            DiffItem::Add(_, letter) | DiffItem::Update { new: (_, letter), .. } => Some(&letter.message),
            DiffItem::Remove(..) => None,
        })
    }

    pub(super) fn hold(&self, series: OrderingKey) -> Option<Hold> {
        self.holds.get(&series).copied()
    }

    /// The series that a receiver holds, or that wait for a retry.
    pub(super) fn held_series(&self) -> impl Iterator<Item = OrderingKey> {
        self.holds.keys().copied()
    }

    /// The series whose first message is the most urgent and oldest.
    pub(super) fn next(&self) -> Option<Head> {
        let heads = [&self.index.ready, &self.index.firings.ready].map(OrdSet::get_min);
        heads
            .into_iter()
            .flatten()
            .min()
            .copied()
            .filter(|_| self.taken() < MAX_TAKEN)
    }

    /// The same, but other messages overtake a burst of timer firings.
    pub(super) fn next_fair(&self) -> Option<Head> {
        let (next, counts) = (self.next()?, &self.counts);
        let delivery = counts.acknowledged + counts.dead_lettered + counts.redelivered + self.taken();
        let other = self.index.ready.get_min().filter(|other| other.0 == next.0);
        Some(
            *other
                .filter(|_| self.index.firings.give_way(delivery))
                .unwrap_or(&next),
        )
    }

    pub(super) fn firings(&self) -> &Firings {
        &self.index.firings
    }

    /// The letters of a series in their order, without the delayed ones.
    pub(super) fn queue(&self, series: OrderingKey) -> impl Iterator<Item = (u64, &MailboxEntry)> {
        let numbers = self.index.queues.range((series, 0)..=(series, u64::MAX));
        numbers.filter_map(|(_, number)| Some((*number, self.letters.get(number)?)))
    }

    /// The series that a receiver holds by answers with this cursor or a later one.
    pub(super) fn held_by(&self, who: Sender, cursor: u64) -> impl Iterator<Item = (OrderingKey, Hold)> {
        let held = self
            .index
            .held
            .range((who, cursor, OrderingKey(0))..=(who, u64::MAX, OrderingKey(u64::MAX)));
        held.filter_map(|(_, _, series)| Some((*series, self.hold(*series)?)))
    }

    /// The holds among the first `limit` timers that are due.
    pub(super) fn overdue(&self, now: Timestamp, limit: usize) -> impl Iterator<Item = (OrderingKey, Hold)> {
        let timers = self.index.timers.iter().take_while(move |(due, _)| *due <= now);
        timers.take(limit).filter_map(|(_, timer)| match timer {
            Timer::Hold(series) => Some((*series, self.hold(*series)?)),
            Timer::Letter(_) => None,
        })
    }

    fn taken_of(&self, series: OrderingKey, at_most: u32) -> Vec<u64> {
        let taken = self
            .queue(series)
            .filter(|(_, letter)| letter.stage == Stage::Taken);
        taken.map(|(number, _)| number).take(at_most as usize).collect()
    }

    /// The head of a deliverable series, and whether the series begins and ends with a timer firing.
    fn head(&self, series: OrderingKey) -> Option<(Head, bool)> {
        if self.holds.contains_key(&series) {
            return None;
        }
        let (of, number) = *self.index.queues.get_next(&(series, 0))?;
        let Index { queues, firings, .. } = &self.index;
        let of_firings = firings.contains(&(series, number))
            && queues
                .get_prev(&(series, u64::MAX))
                .is_some_and(|last| firings.contains(last));
        (of == series).then_some(((series.rank(), number, series), of_firings))
    }

    /// Changes a series, and keeps in step whether it is ready.
    fn reorder(&mut self, series: OrderingKey, change: impl FnOnce(&mut Self)) {
        let before = self.head(series);
        change(self);
        let after = self.head(series);
        if before != after {
            before.and_then(|(head, of_firings)| self.index.ready_mut(of_firings).remove(&head));
            after.and_then(|(head, of_firings)| self.index.ready_mut(of_firings).insert(head));
        }
    }

    /// Puts a letter in, under a number that no other one has.
    pub(super) fn put(&mut self, number: u64, letter: MailboxEntry) {
        let series = letter.message.series;
        self.index.usage = self.index.usage + Usage::of(&letter.message);
        self.index.keys.add(number, &letter.message);
        self.index.firings.add(number, &letter.message);
        self.index.taken += u64::from(letter.stage == Stage::Taken);
        self.index
            .timers
            .extend(letter.timer().map(|due| (due, Timer::Letter(number))));
        if !matches!(letter.stage, Stage::Delayed(_)) {
            self.reorder(series, |mailbox| {
                mailbox.index.queues.insert((series, number));
            });
        }
        self.letters.insert(number, letter);
    }

    pub(super) fn take_out(&mut self, number: u64) -> Option<MailboxEntry> {
        let letter = self.letters.remove(&number)?;
        let series = letter.message.series;
        self.index.usage = self.index.usage - Usage::of(&letter.message);
        self.index.keys.remove(number, &letter.message);
        self.index.taken -= u64::from(letter.stage == Stage::Taken);
        letter
            .timer()
            .and_then(|due| self.index.timers.remove(&(due, Timer::Letter(number))));
        self.reorder(series, |mailbox| {
            mailbox.index.queues.remove(&(series, number));
        });
        self.index.firings.remove(number, &letter.message);
        Some(letter)
    }

    /// Changes a letter that is not delayed, and stays so.
    pub(super) fn change(
        &mut self,
        number: u64,
        change: impl FnOnce(&mut MailboxEntry),
    ) -> Option<&MailboxEntry> {
        let (letter, index) = (self.letters.get_mut(&number)?, &mut self.index);
        letter
            .timer()
            .and_then(|due| index.timers.remove(&(due, Timer::Letter(number))));
        index.taken -= u64::from(letter.stage == Stage::Taken);
        change(letter);
        index.taken += u64::from(letter.stage == Stage::Taken);
        index
            .timers
            .extend(letter.timer().map(|due| (due, Timer::Letter(number))));
        Some(letter)
    }

    pub(super) fn set_hold(&mut self, series: OrderingKey, hold: Option<Hold>) {
        self.reorder(series, |Self { holds, index, .. }| {
            if let Some(old) = holds.remove(&series) {
                index.timers.remove(&(old.until, Timer::Hold(series)));
                old.by
                    .and_then(|by| index.held.remove(&(by.who, old.cursor, series)));
            }
            if let Some(new) = hold {
                index.timers.insert((new.until, Timer::Hold(series)));
                index.held.extend(new.by.map(|by| (by.who, new.cursor, series)));
                holds.insert(series, new);
            }
        });
    }

    /// Lets a letter go. Its series is free once no other one is taken, or if it has rested for this one.
    pub(super) fn end(&mut self, number: u64, fate: EntryEvent, fates: &mut EntryEvents) {
        let Some(letter) = self.take_out(number) else {
            return;
        };
        let series = letter.message.series;
        let frees = self.holds.get_mut(&series).is_some_and(|hold| {
            hold.out = hold.out.saturating_sub(u32::from(letter.stage == Stage::Taken));
            hold.out == 0
                && (hold.by.is_some() || letter.attempts > 0 && !matches!(letter.stage, Stage::Delayed(_)))
        });
        if frees {
            self.set_hold(series, None);
        }
        if !(planted!(DeadLetterLost) && fate == EntryEvent::Dead(DeadReason::Attempts)) {
            fates.push((fate, letter));
        }
    }

    /// Frees a series, and gives how many letters were taken. A failure counts against the first of them only: a receiver that
    /// keeps the order has not begun the others.
    pub(super) fn give_back(
        &mut self,
        series: OrderingKey,
        failure: Option<&Failure>,
        fates: &mut EntryEvents,
    ) -> usize {
        let taken = self.taken_of(series, self.hold(series).map_or(0, |hold| hold.out));
        for number in &taken {
            self.change(*number, |letter| letter.stage = Stage::Queued);
        }
        self.set_hold(series, None);
        if let Some((first, failure)) = taken.first().zip(failure) {
            self.fail(*first, failure, fates);
        }
        taken.len()
    }

    /// Does the first thing that is due, and gives how many letters that has touched.
    pub(super) fn step(&mut self, retries: Retries, fates: &mut EntryEvents) -> Option<usize> {
        let now = retries.now;
        let Some(&(_, timer)) = self.index.timers.get_min().filter(|(due, _)| *due <= now) else {
            return self.step_positions(retries);
        };
        match timer {
            Timer::Hold(series) => {
                let why = format!("it was not acknowledged within {} s", self.policy.ack_seconds);
                return Some(self.give_back(series, Some(&retries.failure(why, 0)), fates));
            }
            Timer::Letter(number) if self.letter(number)?.expires == WITHDRAWN => {
                self.end(number, EntryEvent::Acknowledged, fates);
            }
            Timer::Letter(number) if self.letter(number)?.stage == Stage::Queued => {
                if now < retries.kept_until && self.letter(number)?.message.post.ttl_seconds.is_none() {
                    self.change(number, |letter| letter.expires = retries.kept_until);
                } else {
                    self.end(number, EntryEvent::Dead(DeadReason::Expired), fates);
                }
            }
            Timer::Letter(number) => {
                let letter = self.take_out(number)?;
                let stage = Stage::Queued;
                self.put(number, MailboxEntry { stage, ..letter });
            }
        }
        Some(1)
    }

    /// Removes all letters and holds.
    pub(super) fn take_letters(&mut self) -> OrdMap<u64, MailboxEntry> {
        (self.holds, self.index) = Default::default();
        std::mem::take(&mut self.letters)
    }
}
