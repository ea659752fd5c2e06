//! Events: what commands changed, object by object, in the order of the log.
//!
//! They are read off the tables: what an object was before a command is held against what it is after it. So
//! no command can forget to tell of a change, one that is rejected tells of none, and every manager has the same
//! events under the same ids. What comes and goes within one command is not told: its effect is. Configs tell of
//! themselves to those who watch them.
//!
//! Kept for 7 days of log time or the last hundred thousand, replicated and in snapshots. What is no more is
//! told: whoever asks for what followed one that was let go must not take the rest for all of it.

use std::{sync::Arc, time::Duration};

use imbl::Vector;
use serde::{Deserialize, Deserializer, Serialize};

use crate::{
    State,
    agents::replica::ReplicaStatus,
    command::{ClusterCommand, Command, ContainerCommand},
    migrations::events::{of_drain, of_migration, of_pool},
    model::{
        Agent, AgentState, Breaker, Container, ContainerState, Engine, EngineState, Event, EventId,
        EventType, HealthStatus, Name, ObservedState, Revision, RolloutState, Subject, Timestamp,
        text::{sanitize, without_output},
    },
    reasons::Reasons,
    store::touched::{AgentChange, Changed},
};

const KEEP_FOR: Duration = Duration::from_secs(7 * 24 * 3600);
/// About 20 MB of memory as a rule, and 100 if all reasons are as long as they may be.
const KEEP_AT_MOST: usize = 100_000;
/// Characters of a reason.
const MAX_REASON: usize = 200;

/// The events that are kept, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Events {
    #[serde(deserialize_with = "read")]
    kept: Vector<Arc<Event>>,
    /// The newest one that was let go; the default if none was.
    floor: EventId,
}

/// By way of a `Vec`, which unlike a `Vector` is read without asking for all the room that the bytes claim to need.
pub(crate) fn read<'de, D, T>(from: D) -> Result<Vector<T>, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + Clone,
{
    Vec::deserialize(from).map(Vector::from)
}

impl Events {
    pub(crate) fn imported(events: Vec<Event>, floor: EventId) -> Self {
        let kept = events.into_iter().map(Arc::new).collect();
        Self { kept, floor }
    }

    /// Removes the oldest event if it exceeds a bound. The events of this revision stay, because no client has seen them yet.
    fn pop_expired(&mut self, now: Timestamp, revision: Revision) -> Option<Arc<Event>> {
        let oldest = self.kept.front()?;
        let is_expired = self.kept.len() > KEEP_AT_MOST || now.since(oldest.at) >= KEEP_FOR;
        if !is_expired || oldest.id.revision == revision {
            return None;
        }
        self.floor = oldest.id;
        self.kept.pop_front()
    }

    /// Whether they are in order and within their bounds.
    pub(crate) fn are_sound(&self, revision: Revision) -> bool {
        let ids: Vec<_> = self.kept.iter().map(|event| event.id).collect();
        let ascend = ids.windows(2).all(|two| two[0] < two[1]);
        let first = ids.first().is_none_or(|first| *first > self.floor);
        let last = ids.last().is_none_or(|last| last.revision <= revision);
        // One command may tell of more than there is room for.
        let bounded = ids.len() <= KEEP_AT_MOST || ids.first().map(|id| id.revision) == Some(revision);
        ascend && first && last && bounded && self.floor.revision <= revision
    }
}

/// What happened to one object, and why.
pub(crate) type TypeAndReason = (EventType, String);

impl State {
    /// Tells what a command has changed.
    pub(crate) fn tell(&mut self, before: &Self, changed: &Changed, command: &Command) {
        let reasons = self.reasons();
        let mut told: Vec<(Subject, Option<Name>, TypeAndReason)> = Vec::new();
        if let Some(what) = of_breaker(&before.breaker, &self.breaker, command, reasons) {
            told.push((Subject::Breaker, None, what));
        }
        for (id, old, new) in &changed.engines {
            let name = new.as_ref().or(old.as_ref()).map(|engine| engine.name.clone());
            let what = of_engine(old.as_deref(), new.as_deref());
            told.extend(what.map(|what| (Subject::Engine(*id), name, what)));
        }
        for (id, old, new) in &changed.containers {
            let name = new
                .as_ref()
                .or(old.as_ref())
                .map(|container| container.name.clone());
            let all = of_container(old.as_deref(), new.as_deref(), command, reasons).into_iter();
            told.extend(all.map(|what| (Subject::Container(*id), name.clone(), what)));
        }
        for change @ AgentChange { id, name, was, .. } in &changed.agents {
            let both = was.as_ref().zip(self.agents.get(id));
            let all = both
                .into_iter()
                .flat_map(|(old, new)| of_update(old, new, reasons));
            let all = all.chain(of_agent(change));
            told.extend(all.map(|what| (Subject::Agent(*id), Some(name.clone()), what)));
        }
        for (_, old, new) in &changed.migrations {
            let Some(new) = new else { continue };
            let what = of_migration(self, old.as_deref(), new);
            told.extend(what.map(|what| (Subject::Agent(new.replica.agent), Some(new.agent.clone()), what)));
        }
        for (id, old, new) in &changed.pools {
            let name = new.as_ref().or(old.as_ref()).map(|pool| pool.spec.name.clone());
            told.extend(of_pool(old.as_deref(), new.as_deref()).map(|what| (Subject::Pool(*id), name, what)));
        }
        // Who takes the name of another one over comes after it.
        let frees_a_name = |what| matches!(what, EventType::Removed | EventType::Renamed);
        told.sort_by_key(|(_, _, (what, _))| !frees_a_name(*what));
        told.into_iter()
            .for_each(|(subject, name, what)| self.tell_of(subject, name, what));
        self.forget_old_events();
    }

    fn forget_old_events(&mut self) {
        while let Some(event) = self.events.pop_expired(self.now, self.revision) {
            self.uncount_event(&event);
        }
    }

    /// Drops all events. A request for those after an earlier revision then fails.
    pub(super) fn forget_all_events(&mut self) {
        for event in std::mem::take(&mut self.events.kept) {
            self.uncount_event(&event);
        }
        self.events.floor = EventId::end_of(self.revision);
    }

    /// Tells the next event of this entry, also on its topic.
    pub(crate) fn tell_of(&mut self, subject: Subject, name: Option<Name>, (what, reason): TypeAndReason) {
        let (revision, last) = (self.revision, self.events.kept.back());
        // There are far fewer objects than places.
        let place = last
            .filter(|last| last.id.revision == revision)
            .map_or(0, |last| last.id.place + 1);
        // Viewers and subscribed agents read events.
        let reason = if self.is_v2() {
            without_output(&reason)
        } else {
            reason
        };
        let event = Arc::new(Event {
            id: EventId { revision, place },
            at: self.now,
            subject,
            name,
            what,
            reason: sanitize(&reason, MAX_REASON),
        });
        self.publish(&event);
        self.count_event(&event);
        self.events.kept.push_back(event);
        self.forget_old_events();
    }

    /// The events after `after`, oldest first, if all of them are kept.
    ///
    /// # Errors
    /// The newest event that was let go: all that follow it are kept.
    pub fn events(&self, after: Option<EventId>) -> Result<Vector<Arc<Event>>, EventId> {
        self.events_after(&self.events.kept, after)
    }

    /// Like [`Self::events`], for a sorted selection of the retained events.
    pub(crate) fn events_after(
        &self,
        events: &Vector<Arc<Event>>,
        after: Option<EventId>,
    ) -> Result<Vector<Arc<Event>>, EventId> {
        let Some(after) = after else {
            return Ok(events.clone());
        };
        if after < self.events.floor {
            return Err(self.events.floor);
        }
        let known = events.binary_search_by(|event| event.id.cmp(&after));
        Ok(events.skip(known.map_or_else(|here| here, |here| here + 1)))
    }
}

fn of_breaker(old: &Breaker, new: &Breaker, command: &Command, reasons: Reasons) -> Option<TypeAndReason> {
    match (&old.open, &new.open) {
        (None, Some(open)) => Some((EventType::Opened, open.reason.clone())),
        (Some(_), None) => {
            let lifted = matches!(command, Command::Cluster(ClusterCommand::LiftBreaker { .. }));
            Some(if lifted {
                (EventType::Lifted, "lifted by an operator".into())
            } else {
                (EventType::Closed, reasons.breaker_closed().into())
            })
        }
        _ => None,
    }
}

fn of_engine(old: Option<&Engine>, new: Option<&Engine>) -> Option<TypeAndReason> {
    let Some(new) = new else {
        return Some((EventType::Removed, "removed by an operator".into()));
    };
    let known = old.map(|old| old.state);
    let what = match new.state {
        _ if known.is_none() => EventType::Added,
        same if known == Some(same) => return None,
        EngineState::Unknown => EventType::Added,
        EngineState::Connected => EventType::Connected,
        EngineState::Unreachable => EventType::Unreachable,
    };
    Some((what, new.reason.clone()))
}

fn of_container(
    old: Option<&Container>,
    new: Option<&Container>,
    command: &Command,
    reasons: Reasons,
) -> Vec<TypeAndReason> {
    let mut told = Vec::new();
    let Some(new) = new else {
        return vec![(EventType::Removed, why_removed(command, reasons).to_owned())];
    };
    if let Some(before) = old.map(|old| &old.name).filter(|before| **before != new.name) {
        told.push((EventType::Renamed, reasons.container_renamed(before)));
    }
    let stood = old.map(|old| old.state);
    // An engine may tell of a death and of another container of that name at once.
    if new.state <= ContainerState::Registered
        && let Some(old) = old.filter(|old| old.state > ContainerState::Registered && !old.fenced)
    {
        if was_stopped(old, command) {
            let reason = reasons.container_stopped_and_replaced();
            told.push((EventType::Stopped, reason.to_owned()));
        } else {
            let reason = reasons.container_died_and_replaced();
            if old.state != ContainerState::Lost {
                told.push((EventType::Lost, reason.to_owned()));
            }
            told.push((EventType::Fenced, reason.to_owned()));
        }
    }
    if stood != Some(new.state) {
        let what = match new.state {
            ContainerState::Candidate => EventType::Candidate,
            ContainerState::Registered => EventType::Registered,
            ContainerState::Ready => EventType::Ready,
            ContainerState::Suspect => EventType::Suspect,
            ContainerState::Lost => EventType::Lost,
            ContainerState::Stopped => EventType::Stopped,
        };
        told.push((what, new.reason.clone()));
    } else if new.state == ContainerState::Ready && old.is_some_and(|old| old.boot != new.boot) {
        told.push((EventType::Restarted, reasons.runner_restarted().into()));
    }
    // Who was stopped in order can't act: that goes without saying.
    let proven = |one: &Container| one.fenced && one.state != ContainerState::Stopped;
    if proven(new) && !old.is_some_and(proven) {
        told.push((EventType::Fenced, new.reason.clone()));
    }
    let (from, to) = (old.and_then(host), host(new));
    if let (Some(from), Some(to)) = (from, to)
        && from != to
        && new.state != ContainerState::Candidate
    {
        told.push((EventType::Moved, reasons.runner_address_changed(from, to)));
    }
    let cordoned = old.and_then(|old| old.cordoned.as_ref());
    match &new.cordoned {
        same if same.as_ref() == cordoned => {}
        Some(why) => told.push((EventType::Cordoned, why.clone())),
        None => told.push((EventType::Uncordoned, "by an operator".into())),
    }
    told.extend(of_drain(old, new, reasons));
    let health = old.map_or(HealthStatus::Unchecked, |old| old.health);
    match new.health {
        same if same == health => {}
        HealthStatus::Healthy => told.push((EventType::Healthy, reasons.health_check_passes().into())),
        HealthStatus::Unhealthy => told.push((EventType::Unhealthy, reasons.health_check_fails().into())),
        HealthStatus::Unchecked | HealthStatus::Starting if health == HealthStatus::Unhealthy => {
            told.push((EventType::Unchecked, reasons.health_check_cleared().into()));
        }
        HealthStatus::Unchecked | HealthStatus::Starting => {}
    }
    if let Some(why) = &new.cloned
        && old.is_none_or(|old| old.cloned != new.cloned)
    {
        told.push((EventType::Cloned, why.clone()));
    }
    if let Some(why) = &new.cut_off
        && old.is_none_or(|old| old.cut_off != new.cut_off)
    {
        told.push((EventType::CutOff, why.clone()));
    }
    let adoption = old
        .and_then(|old| old.adoption.as_ref())
        .map(|adoption| &adoption.reason);
    if let Some(now) = new.adoption.as_ref().filter(|now| Some(&now.reason) != adoption) {
        told.push((EventType::Adoption, now.reason.clone()));
    }
    told
}

/// Whether a command tells that a container ended in order.
fn was_stopped(old: &Container, command: &Command) -> bool {
    let Command::Container(ContainerCommand::Observe { found, .. }) = command else {
        return false;
    };
    let theirs = old.engine_container.as_ref();
    let mut ends = found
        .iter()
        .filter(|one| one.state == ObservedState::Dead && one.in_order);
    ends.any(|one| theirs == Some(&one.container))
}

fn why_removed(command: &Command, reasons: Reasons) -> &'static str {
    use ContainerCommand as C;
    match command {
        Command::Container(C::Remove { .. }) => "removed by an operator",
        Command::Container(C::Observe { .. }) => reasons.removed_not_running(),
        Command::Container(C::Enroll { .. }) => reasons.removed_replaced(),
        Command::Container(C::Locate { .. }) => reasons.removed_merged(),
        Command::Container(C::Forget { .. }) => reasons.removed_after_stop(),
        Command::Pool(_) => reasons.removed_by_pool(),
        Command::Discovery(_) => reasons.removed_by_scan(),
        Command::Engine(_) => "its engine was removed",
        _ => reasons.removed_otherwise(),
    }
}

/// The host of a runner; its port is another one in each session.
fn host(container: &Container) -> Option<&str> {
    let (host, _) = container.address.as_deref()?.rsplit_once(':')?;
    Some(host)
}

fn of_agent(change: &AgentChange) -> Vec<TypeAndReason> {
    if !change.remains {
        return vec![(EventType::Removed, "deleted by an operator".into())];
    }
    let told = change.replicas.iter().filter_map(|(was, is)| {
        let (what, reason) = match is {
            Some(is) => of_replica(was.as_ref(), is)?,
            None if was.as_ref()?.state == AgentState::Stopped => return None,
            None => (EventType::Stopped, "the agent was scaled down".into()),
        };
        let ordinal = is.as_ref().or(was.as_ref())?.id.ordinal;
        Some(match change.several {
            true => (what, format!("replica {ordinal}: {reason}")),
            false => (what, reason),
        })
    });
    told.collect()
}

fn of_update(old: &Agent, new: &Agent, reasons: Reasons) -> impl Iterator<Item = TypeAndReason> {
    let updated = old.generation != new.generation;
    let updated = updated.then(|| (EventType::Updated, reasons.spec_updated(new.generation)));
    let stage = |agent: &Agent| {
        agent
            .rollout
            .as_ref()
            .map(|rollout| (rollout.state, rollout.began))
    };
    let rollout = new.rollout.iter().filter(move |_| stage(old) != stage(new));
    updated.into_iter().chain(rollout.map(|rollout| {
        let what = match rollout.state {
            RolloutState::Rolling => EventType::RolloutStarted,
            RolloutState::Done => EventType::RolloutDone,
            RolloutState::Paused => EventType::RolloutPaused,
            RolloutState::Reverting => EventType::RolloutReverting,
            RolloutState::Reverted => EventType::RolloutReverted,
        };
        (what, rollout.reason.clone())
    }))
}

fn of_replica(old: Option<&ReplicaStatus>, new: &ReplicaStatus) -> Option<TypeAndReason> {
    let place = |replica: &ReplicaStatus| (replica.state, replica.container(), replica.epoch);
    if old.is_some_and(|old| place(old) == place(new)) {
        let again = old.is_some_and(|old| old.restarts_in_placement() < new.restarts_in_placement());
        return again.then(|| (EventType::Restarted, new.reason.to_string()));
    }
    let what = match new.state {
        AgentState::Pending => EventType::Pending,
        AgentState::Assigned => EventType::Assigned,
        AgentState::Starting => EventType::Starting,
        AgentState::Running => EventType::Running,
        AgentState::Stopping => EventType::Stopping,
        AgentState::Stopped => EventType::Stopped,
        AgentState::Failed => EventType::Failed,
        AgentState::Paused => EventType::Paused,
        AgentState::CrashLoop => EventType::CrashLoop,
        AgentState::Unschedulable => EventType::Unschedulable,
    };
    Some((what, new.reason.to_string()))
}
