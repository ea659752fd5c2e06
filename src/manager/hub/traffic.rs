//! Counts accepted messages by sender and destination, in memory and outside the Raft log.
//!
//! A message is counted by the manager that accepted it, so the counts of all managers add up. A retry that the hub deduplicates is
//! not counted again. Cluster events have no such manager, and are counted by the leader. Receipts are not counted.
//!
//! Each minute has its own table of at most [`MAX_PAIRS`] pairs, so a burst of one-off topics hides new pairs only until the
//! minute ends. Messages of further pairs are counted as untracked.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, VecDeque},
    iter::Sum,
    mem,
    ops::AddAssign,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, SystemTime},
};

use serde::{Deserialize, Serialize};

use super::{Hub, lock};
use crate::{
    model::{
        EventId, Name, Timestamp,
        hub::{Address, HubCaller, OutgoingMessage, SendAck},
    },
    peers::{PeerRequest, QuestionId},
    state::State,
};

/// The number of full minutes that are retained.
pub const TRAFFIC_MINUTES: u64 = 15;
/// The maximum number of pairs in one minute's table.
const MAX_PAIRS: usize = 1000;
/// The maximum number of pairs in one manager's report.
const MAX_REPORTED: usize = 2000;
const MINUTE_MILLIS: u64 = 60_000;

/// The sender of a message. All replicas of an agent are one source.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TrafficSource {
    Agent(Name),
    /// The name of an API token.
    Operator(Name),
    Cluster,
    Webhook,
}

/// A sender and a destination.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Pair {
    pub from: TrafficSource,
    /// Never a single replica or key. All replies have the request number 0.
    pub to: Address,
}

impl Pair {
    fn new(from: TrafficSource, to: &Address) -> Self {
        let to = match to {
            Address::Replica(agent, _) | Address::Key(agent, _) => Address::Agent(agent.clone()),
            Address::Reply(_) => Address::Reply(0),
            other => other.clone(),
        };
        Self { from, to }
    }

    /// The names of the sender and the destination.
    pub fn names(&self) -> [Option<&str>; 2] {
        let from = match &self.from {
            TrafficSource::Agent(name) | TrafficSource::Operator(name) => Some(name.as_str()),
            TrafficSource::Cluster | TrafficSource::Webhook => None,
        };
        let to = match &self.to {
            Address::Topic(topic) => Some(topic.as_str()),
            other => other.name().map(Name::as_str),
        };
        [from, to]
    }
}

/// A number of messages, and the size of their payloads.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Volume {
    pub messages: u64,
    pub bytes: u64,
}

impl Volume {
    fn of(post: &OutgoingMessage) -> Self {
        Self {
            messages: 1,
            bytes: post.payload_bytes(),
        }
    }
}

impl AddAssign for Volume {
    fn add_assign(&mut self, other: Self) {
        self.messages = self.messages.saturating_add(other.messages);
        self.bytes = self.bytes.saturating_add(other.bytes);
    }
}

impl Sum for Volume {
    fn sum<I: Iterator<Item = Self>>(volumes: I) -> Self {
        let mut total = Self::default();
        volumes.for_each(|volume| total += volume);
        total
    }
}

/// Selects the traffic to report.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TrafficQuery {
    /// The number of full minutes before the current one.
    pub minutes: u64,
    /// The exact name of one end.
    pub name: Option<String>,
    /// A lower-case substring of the name of one end.
    pub search: Option<String>,
}

impl PeerRequest for TrafficQuery {
    const ID: QuestionId = QuestionId(62);
    type Answer = TrafficReport;
}

impl TrafficQuery {
    fn matches(&self, pair: &Pair) -> bool {
        let names = || pair.names().into_iter().flatten();
        let is_named = |wanted: &str| names().any(|name| name == wanted);
        let contains = |part: &str| names().any(|name| name.to_ascii_lowercase().contains(part));
        self.name.as_deref().is_none_or(is_named) && self.search.as_deref().is_none_or(contains)
    }
}

/// The traffic of one or more managers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrafficReport {
    /// The time that the counts cover.
    pub covered: Duration,
    /// The matching pairs, busiest first.
    pub pairs: Vec<(Pair, Volume)>,
    /// The sum of the matching pairs that were cut from `pairs`.
    pub other: Volume,
    /// The messages that were not attributed to a pair.
    pub untracked: Volume,
}

impl TrafficReport {
    /// Adds up reports.
    pub fn merge(reports: impl IntoIterator<Item = Self>) -> Self {
        let (mut merged, mut pairs) = (Self::default(), BTreeMap::<Pair, Volume>::new());
        for report in reports {
            merged.covered = merged.covered.max(report.covered);
            merged.other += report.other;
            merged.untracked += report.untracked;
            for (pair, volume) in report.pairs {
                *pairs.entry(pair).or_default() += volume;
            }
        }
        merged.pairs = pairs.into_iter().collect();
        merged.pairs.sort_by_key(|(_, volume)| Reverse(volume.messages));
        merged
    }

    /// Keeps the `limit` busiest pairs, and adds the rest to `other`.
    pub fn truncate(&mut self, limit: usize) {
        let rest = self.pairs.drain(limit.min(self.pairs.len())..);
        self.other += rest.map(|(_, volume)| volume).sum::<Volume>();
    }
}

#[derive(Debug, Clone, Default)]
struct Minute {
    /// Minutes since the Unix epoch.
    index: u64,
    pairs: BTreeMap<Pair, Volume>,
    untracked: Volume,
}

impl Minute {
    fn add(&mut self, from: Option<&TrafficSource>, to: &Address, volume: Volume) {
        let Some(pair) = from.map(|from| Pair::new(from.clone(), to)) else {
            self.untracked += volume;
            return;
        };
        if let Some(known) = self.pairs.get_mut(&pair) {
            *known += volume;
        } else if self.pairs.len() < MAX_PAIRS {
            self.pairs.insert(pair, volume);
        } else {
            self.untracked += volume;
        }
    }

    fn report(&self, query: &TrafficQuery) -> TrafficReport {
        let matching = self.pairs.iter().filter(|(pair, _)| query.matches(pair));
        TrafficReport {
            pairs: matching.map(|(pair, volume)| (pair.clone(), *volume)).collect(),
            untracked: self.untracked,
            ..TrafficReport::default()
        }
    }
}

#[derive(Debug, Default)]
struct Minutes {
    current: Minute,
    /// Shared, so that a report can read them without holding the lock.
    past: VecDeque<Arc<Minute>>,
}

impl Minutes {
    fn advance(&mut self, now: Timestamp) -> &mut Minute {
        let index = now.0 / MINUTE_MILLIS;
        // A caller may have read the clock just before the current minute began. Anything earlier means that the clock was set back.
        if index > self.current.index || index + 1 < self.current.index {
            let next = Minute {
                index,
                ..Minute::default()
            };
            self.past
                .push_back(Arc::new(mem::replace(&mut self.current, next)));
            let retained = index.saturating_sub(TRAFFIC_MINUTES)..index;
            self.past.retain(|minute| retained.contains(&minute.index));
        }
        &mut self.current
    }
}

/// One manager's counts.
#[derive(Debug)]
pub(super) struct Traffic {
    started: Timestamp,
    minutes: Mutex<Minutes>,
    transient: AtomicU64,
}

impl Default for Traffic {
    fn default() -> Self {
        Self::starting_at(SystemTime::now().into())
    }
}

impl Traffic {
    fn starting_at(started: Timestamp) -> Self {
        Self {
            started,
            minutes: Mutex::default(),
            transient: AtomicU64::new(0),
        }
    }

    /// Takes the lock once for all messages of a call. `from` is `None` if the sender no longer exists.
    fn count<'a>(
        &self,
        from: Option<&TrafficSource>,
        posts: impl IntoIterator<Item = &'a OutgoingMessage>,
        now: Timestamp,
    ) {
        let mut minutes = lock(&self.minutes);
        let minute = minutes.advance(now);
        for post in posts {
            minute.add(from, &post.to, Volume::of(post));
        }
    }

    fn report(&self, query: &TrafficQuery, now: Timestamp) -> TrafficReport {
        let all = {
            let mut minutes = lock(&self.minutes);
            let current = Arc::new(minutes.advance(now).clone());
            Vec::from_iter(minutes.past.iter().cloned().chain([current]))
        };
        let first = (now.0 / MINUTE_MILLIS).saturating_sub(query.minutes);
        let selected = all.iter().filter(|minute| minute.index >= first);
        let mut report = TrafficReport::merge(selected.map(|minute| minute.report(query)));
        report.covered = now.since(self.started.max(Timestamp(first * MINUTE_MILLIS)));
        report.truncate(MAX_REPORTED);
        report
    }
}

/// Unlike `State::resolve_caller`, this checks nothing and allocates nothing.
fn source_of(state: &State, caller: &HubCaller) -> Option<TrafficSource> {
    Some(match caller {
        HubCaller::Replica { stamp, .. } => {
            let agent = state.agent(state.placement(stamp.placement)?.replica.agent)?;
            TrafficSource::Agent(agent.spec.name.clone())
        }
        HubCaller::Operator { token, .. } => TrafficSource::Operator(state.token(*token)?.name.clone()),
        HubCaller::Webhook(_) => TrafficSource::Webhook,
    })
}

impl Hub {
    /// Reports the messages that this manager has accepted recently.
    pub fn traffic(&self, query: &TrafficQuery) -> TrafficReport {
        self.traffic.report(query, SystemTime::now().into())
    }

    /// The number of transient messages that this manager has accepted since it started.
    pub fn transient_sent(&self) -> u64 {
        self.traffic.transient.load(Ordering::Relaxed)
    }

    /// Counts the first messages of `posts`, one for each of `accepted`, except for deduplicated retries.
    pub(super) fn count_durable(&self, caller: &HubCaller, posts: &[OutgoingMessage], accepted: &[SendAck]) {
        let new = posts.iter().zip(accepted).filter(|(_, ack)| !ack.repeated);
        self.count_sent(caller, new.map(|(post, _)| post));
    }

    pub(super) fn count_transient(&self, caller: &HubCaller, post: &OutgoingMessage) {
        self.traffic.transient.fetch_add(1, Ordering::Relaxed);
        self.count_sent(caller, [post]);
    }

    fn count_sent<'a>(&self, caller: &HubCaller, posts: impl IntoIterator<Item = &'a OutgoingMessage>) {
        let from = source_of(&self.consensus.objects(), caller);
        self.traffic.count(from.as_ref(), posts, SystemTime::now().into());
    }

    /// On the leader, counts the cluster events after `seen` that have subscribers.
    pub(super) fn count_events(&self, state: &State, seen: EventId) {
        if state.hub_totals().subscriptions == 0 || self.consensus.leader() != Some(self.consensus.id()) {
            return;
        }
        let has_subscribers = |to: &Address| state.recipients(to).is_ok_and(|all| !all.is_empty());
        for event in &state.events(Some(seen)).unwrap_or_default() {
            if let Some(to) = event.topic().map(Address::Topic).filter(has_subscribers) {
                let (from, post) = (TrafficSource::Cluster, event.as_post(to));
                self.traffic.count(Some(&from), [&post], SystemTime::now().into());
            }
        }
    }
}

#[cfg(test)]
#[path = "traffic_tests.rs"]
mod tests;
