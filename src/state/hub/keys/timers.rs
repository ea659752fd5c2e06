//! Setting, cancelling and firing timers.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use smol_str::{SmolStr, format_smolstr};

use super::{
    super::{
        Work,
        caller::listens,
        capacity::FanOut,
        mailbox::{EntryEvent, Stage, WITHDRAWN},
    },
    commit::TimerUpdates,
};
use crate::{
    State,
    command::Firing,
    model::{
        Agent, AgentId, ReplicaId, Timestamp,
        hub::{
            Commit, MailboxId, Message, MissedPolicy, Occurrence, OrderingKey, OutgoingMessage, PayloadForm,
            Recurrence, StateOwner, Timer, TimerFiring, TimerSpec, TimerStart,
        },
    },
};

/// The delay before a timer is tried again after its mailbox was full. It grows with the timer's lateness.
const FIRST_RETRY: Duration = Duration::from_secs(1);
const LONGEST_RETRY: Duration = Duration::from_secs(30);

/// The limit for one log entry. The due agents get equal shares of it, so that none waits behind another's backlog.
const FIRINGS_PER_ENTRY: usize = 512;

/// The number of waiting messages that are searched for a timer's earlier firings.
const MAX_SEARCHED: usize = 10_000;

fn mailbox_of(agent: AgentId, owner: &StateOwner) -> MailboxId {
    match *owner {
        StateOwner::Replica(ordinal) => MailboxId::Replica(ReplicaId { agent, ordinal }),
        StateOwner::Key(_) => MailboxId::Agent(agent),
    }
}

/// A key's timers are ordered with its other messages. Each timer of a replica is a series of its own.
fn series_of(owner: &StateOwner, name: &str) -> OrderingKey {
    owner
        .key()
        .map_or_else(|| OrderingKey::of_timer(name), OrderingKey::of_key)
}

fn new_timer(spec: &TimerSpec, serial: u64, now: Timestamp) -> Timer {
    let due = match (spec.start, spec.repeat.as_deref()) {
        (Some(TimerStart::At(at)), _) => Some(at),
        (Some(TimerStart::After(millis)), _) | (None, Some(&Recurrence::Every(millis))) => {
            Some(now.after(Duration::from_millis(millis)))
        }
        (None, _) => None,
    };
    Timer {
        serial,
        due: due.unwrap_or(now),
        scheduled: due.is_some(),
        wake: due.unwrap_or(now),
        unreported: 0,
        repeat: spec.repeat.clone(),
        missed: spec.missed,
        payload: spec.payload.clone(),
    }
}

/// Setting a repeating timer again does not restart it, so that a program can set its timers at each start.
fn is_unchanged(timer: &Timer, spec: &TimerSpec) -> bool {
    spec.start.is_none()
        && (&timer.repeat, timer.missed, &timer.payload) == (&spec.repeat, spec.missed, &spec.payload)
}

impl State {
    pub(super) fn timer_updates(&self, agent: AgentId, owner: &StateOwner, commit: &Commit) -> TimerUpdates {
        let cancelled = commit.cancel_timers.iter().map(|name| (name.clone(), None));
        let mut updates: BTreeMap<_, _> = cancelled.collect();
        if commit.delete {
            updates.extend(self.removal_of_timers(agent, owner));
        }
        for spec in &commit.set_timers {
            let known = self
                .key_store(agent)
                .and_then(|store| store.timer(owner, &spec.name));
            if updates.contains_key(&spec.name) || !known.is_some_and(|timer| is_unchanged(timer, spec)) {
                let timer = new_timer(spec, self.hub.last_number + 1, self.now);
                updates.insert(spec.name.clone(), Some(timer));
            }
        }
        updates.into_iter().collect()
    }

    /// The updates that remove all timers of an owner, and those of their firings that wait for a key.
    pub(super) fn removal_of_timers(&self, agent: AgentId, owner: &StateOwner) -> TimerUpdates {
        let stored = self
            .key_store(agent)
            .into_iter()
            .flat_map(|store| store.timers(owner));
        let waiting = owner
            .key()
            .into_iter()
            .flat_map(|key| self.key_messages(agent, key));
        let fired = waiting.filter_map(|one| Some(one.message.timer.as_ref()?.name.clone()));
        let names = stored.map(|(name, _)| name.clone()).chain(fired);
        let updates: BTreeMap<_, _> = names.map(|name| (name, None)).collect();
        updates.into_iter().collect()
    }

    /// Applies updates that are sorted by name, and withdraws the firings of these timers. A handler that holds one may still
    /// commit it, but it is not retried. Returns the work done.
    pub(super) fn update_timers(
        &mut self,
        agent: AgentId,
        owner: &StateOwner,
        updates: TimerUpdates,
    ) -> usize {
        if updates.is_empty() {
            return 0;
        }
        let id = mailbox_of(agent, owner);
        let mut series: Vec<_> = updates.iter().map(|(name, _)| series_of(owner, name)).collect();
        series.dedup();
        let is_updated = |name: &SmolStr| updates.binary_search_by(|(other, _)| other.cmp(name)).is_ok();
        let firings = series.into_iter().flat_map(|series| self.firings_in(&id, series));
        let outdated = firings.filter(|(_, name, is_held)| is_updated(name) && (!is_held || self.is_v3()));
        let outdated: Vec<_> = outdated.map(|(number, _, is_held)| (number, is_held)).collect();
        if !outdated.is_empty() {
            self.change_mailbox(&id, |mailbox, fates| {
                for &(number, is_held) in &outdated {
                    if is_held {
                        mailbox.change(number, |letter| letter.expires = WITHDRAWN);
                    } else {
                        mailbox.end(number, EntryEvent::Acknowledged, fates);
                    }
                }
            });
        }
        let work = updates.len() + outdated.len();
        self.change_store(agent, |store| {
            for (name, timer) in updates {
                store.set_timer(owner, &name, timer);
            }
        });
        work
    }

    /// The numbers and timer names of the firings in a series that no handler holds.
    fn waiting_firings<'a>(
        &'a self,
        id: &MailboxId,
        series: OrderingKey,
    ) -> impl Iterator<Item = (u64, &'a SmolStr)> + use<'a> {
        let all = self.firings_in(id, series);
        all.filter_map(|(number, name, is_held)| (!is_held).then_some((number, name)))
    }

    /// The numbers and timer names of the firings in a series, and whether a handler holds each.
    fn firings_in<'a>(
        &'a self,
        id: &MailboxId,
        series: OrderingKey,
    ) -> impl Iterator<Item = (u64, &'a SmolStr, bool)> + use<'a> {
        let is_v3 = self.is_v3();
        let letters = self.mailbox(id).into_iter().flat_map(move |mailbox| {
            // Before cluster version 3, other messages counted towards the limit of the search.
            let end = (!is_v3)
                .then(|| mailbox.queue(series).nth(MAX_SEARCHED))
                .flatten();
            let numbers = mailbox.firings().of(series).take(MAX_SEARCHED);
            let numbers = numbers.take_while(move |number| end.is_none_or(|(end, _)| *number < end));
            numbers.filter_map(move |number| Some((number, mailbox.letter(number)?)))
        });
        letters.filter_map(|(number, letter)| {
            Some((
                number,
                &letter.message.timer.as_ref()?.name,
                letter.stage == Stage::Taken,
            ))
        })
    }

    /// The log time at which the leader next has to act on a timer.
    pub fn timers_due(&self) -> Option<Timestamp> {
        self.index.hub.keys.wakes.get_min().map(|(wake, _)| *wake)
    }

    /// The leader's decisions about the timers that are due at the current log time. Apply must not call this, because it
    /// evaluates cron expressions.
    pub fn due_firings(&self) -> Vec<Firing> {
        let agents = self.index.hub.keys.wakes.iter();
        let agents = agents.take_while(|(wake, _)| *wake <= self.now);
        let agents: Vec<_> = agents.take(FIRINGS_PER_ENTRY).collect();
        let share = FIRINGS_PER_ENTRY / agents.len().max(1);
        let stores = agents
            .into_iter()
            .filter_map(|(_, agent)| Some((*agent, self.key_store(*agent)?)));
        let firings = stores.flat_map(|(agent, store)| {
            let due = store
                .timers_by_wake()
                .take_while(|(.., timer)| timer.wake <= self.now);
            due.take(share).map(move |(owner, name, timer)| Firing {
                agent,
                owner: owner.clone(),
                name: name.clone(),
                seen: timer.due,
                serial: timer.serial,
                occurrence: match timer.scheduled {
                    true => Occurrence::of(timer.repeat.as_deref(), timer.missed, timer.due, self.now),
                    false => Occurrence::first(timer.next_firing()),
                },
            })
        });
        firings.collect()
    }

    /// Fires timers as far as the entry's work allows. The leader plans the others again.
    pub(super) fn fire(&mut self, firings: &[Firing], work: &mut Work) {
        for firing in firings {
            let Firing { owner, name, .. } = firing;
            let agent = self.agent(firing.agent).filter(|agent| listens(agent)).cloned();
            let timer = self
                .key_store(firing.agent)
                .and_then(|store| store.timer(owner, name));
            let as_planned = |timer: &&Timer| (timer.serial, timer.due) == (firing.serial, firing.seen);
            let is_due = firing.occurrence.due.unwrap_or(firing.seen) <= self.now;
            if let Some((agent, timer)) = agent.zip(timer.filter(as_planned).cloned())
                && is_due
                && !work.is_done()
            {
                let backlog = owner.key().map(|key| self.key_backlog(agent.id, key).0.messages);
                work.spend(1 + backlog.unwrap_or_default() as usize / 64);
                let timer = self.fire_one(&agent, firing, timer);
                self.change_store(agent.id, |store| store.set_timer(owner, name, timer));
            }
        }
    }

    /// Sends a timer's message, and returns the timer's next value.
    fn fire_one(&mut self, agent: &Agent, firing: &Firing, timer: Timer) -> Option<Timer> {
        let (
            Firing {
                owner,
                name,
                occurrence,
                ..
            },
            now,
        ) = (firing, self.now);
        let (id, series) = (mailbox_of(agent.id, owner), series_of(owner, name));
        let mut unreported = timer.unreported.saturating_add(occurrence.missed);
        if let Some(due) = occurrence.due {
            let merges = timer.repeat.is_some() && timer.missed != MissedPolicy::All;
            if merges && self.waiting_firings(&id, series).any(|(_, other)| other == name) {
                unreported = unreported.saturating_add(1);
            } else {
                let (name, missed) = (name.clone(), std::mem::take(&mut unreported));
                let message = self.timer_message(agent, owner, &timer, TimerFiring { name, due, missed });
                if !self.send_firing(agent, &id, message) {
                    let delay = (now.since(timer.due) / 2).clamp(FIRST_RETRY, LONGEST_RETRY);
                    return Some(Timer {
                        wake: now.after(delay),
                        ..timer
                    });
                }
            }
        }
        occurrence.next.map(|due| Timer {
            due,
            scheduled: true,
            wake: due,
            unreported,
            ..timer
        })
    }

    fn timer_message(
        &mut self,
        agent: &Agent,
        owner: &StateOwner,
        timer: &Timer,
        firing: TimerFiring,
    ) -> Message {
        let number = self.next_number();
        let (id, to) = (format_smolstr!("timer-{number}"), owner.address(&agent.spec.name));
        let payload = timer.payload.as_deref();
        let post = OutgoingMessage {
            form: payload.map_or(PayloadForm::Bytes, |_| PayloadForm::Json),
            ..OutgoingMessage::new(id, to, payload.unwrap_or_default().to_owned())
        };
        Message {
            series: series_of(owner, &firing.name),
            timer: Some(Box::new(firing)),
            ..Message::of_cluster(number, self.now, post)
        }
    }

    /// Returns whether there was room. A full shared mailbox also pauses the agent's other timers, which limits the cost of retries.
    fn send_firing(&mut self, agent: &Agent, id: &MailboxId, message: Message) -> bool {
        // Firings leave half of the mailbox, and half of a key's backlog, to other messages.
        let mailbox = self.mailbox(id).filter(|_| self.is_v3());
        let has_share = mailbox.is_some_and(|one| one.firings().have_their_share(one.policy));
        let of_key = mailbox.filter(|_| message.post.to.key().is_some());
        if of_key.is_some_and(|one| {
            2 * one.firings().of(message.series).count() as u64 >= self.backlog_limit(agent)
        }) {
            return false;
        }
        if has_share || !self.has_room(id, &message, FanOut::ONE) {
            let until = self.now.after(FIRST_RETRY);
            if matches!(id, MailboxId::Agent(_)) {
                self.change_store(agent.id, |store| store.resting_until = until);
            }
            return false;
        }
        let key = message.post.to.key();
        let is_sent = key.is_none_or(|key| self.room_in_backlog(agent, key, &message).is_ok())
            && self
                .distribute(&Arc::new(message), std::slice::from_ref(id))
                .is_ok();
        self.hub.firings += u64::from(is_sent);
        is_sent
    }
}
