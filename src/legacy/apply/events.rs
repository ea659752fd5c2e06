//! The events that commands cause, as `0d13ebb` recorded them.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use imbl::{OrdMap, ordmap::DiffItem};
use serde::Deserialize;

use super::State;
use crate::{
    command::{ClusterCommand, Command, ContainerCommand},
    model::{
        Agent, AgentId, AgentState, Breaker, Container, ContainerId, ContainerState, Engine, EngineId,
        EngineState, Event, EventId, EventType, HealthStatus, Name, Revision, Subject, Timestamp,
    },
};
use quorate_model::text::sanitize;

const KEEP_FOR: Duration = Duration::from_secs(7 * 24 * 3600);
const KEEP_AT_MOST: usize = 100_000;
const MAX_REASON: usize = 200;
#[derive(Default, Deserialize)]
pub struct Events {
    pub kept: VecDeque<Event>,
    pub floor: EventId,
}

impl Events {
    fn forget_old(&mut self, now: Timestamp, revision: Revision) {
        while let Some(oldest) = self.kept.front() {
            let full = self.kept.len() > KEEP_AT_MOST;
            let old = full || now.since(oldest.at) >= KEEP_FOR;
            if !old || oldest.id.revision == revision {
                return;
            }
            self.floor = oldest.id;
            self.kept.pop_front();
        }
    }
}
pub(super) struct Before {
    containers: OrdMap<ContainerId, Arc<Container>>,
    agents: OrdMap<AgentId, Arc<Agent>>,
    engines: OrdMap<EngineId, Arc<Engine>>,
    breaker: Breaker,
}
type Told = (EventType, String);

impl State {
    pub(super) fn before(&self) -> Before {
        Before {
            containers: self.containers.clone(),
            agents: self.agents.clone(),
            engines: self.engines.clone(),
            breaker: self.breaker.clone(),
        }
    }
    pub(super) fn tell(&mut self, before: &Before, command: &Command) {
        let mut told: Vec<(Subject, Option<Name>, Told)> = Vec::new();
        if let Some(what) = of_breaker(&before.breaker, &self.breaker, command) {
            told.push((Subject::Breaker, None, what));
        }
        changed(&before.engines, &self.engines, |id, old, new| {
            let name = new.or(old).map(|engine| engine.name.clone());
            told.extend(of_engine(old, new).map(|what| (Subject::Engine(id), name, what)));
        });
        changed(&before.containers, &self.containers, |id, old, new| {
            let name = new.or(old).map(|container| container.name.clone());
            let all = of_container(old, new, command).into_iter();
            told.extend(all.map(|what| (Subject::Container(id), name.clone(), what)));
        });
        changed(&before.agents, &self.agents, |id, old, new| {
            let name = new.or(old).map(|agent| agent.spec.name.clone());
            told.extend(of_agent(old, new).map(|what| (Subject::Agent(id), name, what)));
        });
        told.sort_by_key(|(_, _, (what, _))| *what != EventType::Removed);
        for (place, (subject, name, (what, reason))) in (0..u32::MAX).zip(told) {
            self.events.kept.push_back(Event {
                id: EventId {
                    revision: self.revision,
                    place,
                },
                at: self.now,
                subject,
                name,
                what,
                reason: sanitize(&reason, MAX_REASON),
            });
        }
        self.events.forget_old(self.now, self.revision);
    }
}
fn changed<K: Ord + Copy, V: PartialEq>(
    before: &OrdMap<K, Arc<V>>,
    after: &OrdMap<K, Arc<V>>,
    mut tell: impl FnMut(K, Option<&V>, Option<&V>),
) {
    for item in before.diff(after) {
        match item {
            DiffItem::Add(key, new) => tell(*key, None, Some(new)),
            DiffItem::Remove(key, old) => tell(*key, Some(old), None),
            DiffItem::Update { old, new } => tell(*new.0, Some(old.1), Some(new.1)),
        }
    }
}

fn of_breaker(old: &Breaker, new: &Breaker, command: &Command) -> Option<Told> {
    match (&old.open, &new.open) {
        (None, Some(open)) => Some((EventType::Opened, open.reason.clone())),
        (Some(_), None) => {
            let lifted = matches!(command, Command::Cluster(ClusterCommand::LiftBreaker { .. }));
            Some(if lifted {
                (EventType::Lifted, "lifted by an operator".into())
            } else {
                (EventType::Closed, "those who had fallen silent are back".into())
            })
        }
        _ => None,
    }
}

fn of_engine(old: Option<&Engine>, new: Option<&Engine>) -> Option<Told> {
    let Some(new) = new else {
        return Some((EventType::Removed, "removed by an operator".into()));
    };
    let known = old.map(|old| old.state);
    let what = match new.state {
        _ if known.is_none() => EventType::Added,
        same if known == Some(same) => return None,
        EngineState::Connected => EventType::Connected,
        EngineState::Unreachable => EventType::Unreachable,
        _ => EventType::Added,
    };
    Some((what, new.reason.clone()))
}

fn of_container(old: Option<&Container>, new: Option<&Container>, command: &Command) -> Vec<Told> {
    let mut told = Vec::new();
    let Some(new) = new else {
        return vec![(EventType::Removed, why_removed(command).to_owned())];
    };
    let stood = old.map(|old| old.state);
    if new.state <= ContainerState::Registered
        && let Some(old) = old.filter(|old| old.state > ContainerState::Registered && !old.fenced)
    {
        let reason = "its engine reports it dead, and another of its name";
        if old.state != ContainerState::Lost {
            told.push((EventType::Lost, reason.to_owned()));
        }
        told.push((EventType::Fenced, reason.to_owned()));
    }
    if stood != Some(new.state) {
        let what = match new.state {
            ContainerState::Candidate => EventType::Candidate,
            ContainerState::Registered => EventType::Registered,
            ContainerState::Ready => EventType::Ready,
            ContainerState::Suspect => EventType::Suspect,
            _ => EventType::Lost,
        };
        told.push((what, new.reason.clone()));
    } else if new.state == ContainerState::Ready && old.is_some_and(|old| old.boot != new.boot) {
        told.push((EventType::Restarted, "its runner started anew".into()));
    }
    if new.fenced && !old.is_some_and(|old| old.fenced) {
        told.push((EventType::Fenced, new.reason.clone()));
    }
    let (from, to) = (old.and_then(host), host(new));
    if let (Some(from), Some(to)) = (from, to)
        && from != to
        && new.state != ContainerState::Candidate
    {
        told.push((
            EventType::Moved,
            format!("its runner dials from {to}, and dialled from {from} before"),
        ));
    }
    let cordoned = old.and_then(|old| old.cordoned.as_ref());
    match &new.cordoned {
        same if same.as_ref() == cordoned => {}
        Some(why) => told.push((EventType::Cordoned, why.clone())),
        None => told.push((EventType::Uncordoned, "by an operator".into())),
    }
    let health = old.map_or(HealthStatus::Unchecked, |old| old.health);
    match new.health {
        same if same == health => {}
        HealthStatus::Healthy => told.push((EventType::Healthy, "its engine's check passes".into())),
        HealthStatus::Unhealthy => told.push((EventType::Unhealthy, "its engine's check fails".into())),
        _ if health == HealthStatus::Unhealthy => {
            told.push((
                EventType::Unchecked,
                "its engine's check does not say that it fails any more".into(),
            ));
        }
        _ => {}
    }
    let adoption = old
        .and_then(|old| old.adoption.as_ref())
        .map(|adoption| &adoption.reason);
    if let Some(now) = new.adoption.as_ref().filter(|now| Some(&now.reason) != adoption) {
        told.push((EventType::Adoption, now.reason.clone()));
    }
    told
}

fn why_removed(command: &Command) -> &'static str {
    use ContainerCommand as C;
    match command {
        Command::Container(C::Remove { .. }) => "removed by an operator",
        Command::Container(C::Observe { .. }) => "its engine reports that it runs no more",
        Command::Container(C::Enroll { .. }) => "another runner has taken its place",
        Command::Container(C::Connect { .. }) => "its runner has a record of its own",
        Command::Discovery(_) => "no scan meets it any more",
        Command::Engine(_) => "its engine was removed",
        _ => "its record is gone",
    }
}

fn host(container: &Container) -> Option<&str> {
    let (host, _) = container.address.as_deref()?.rsplit_once(':')?;
    Some(host)
}

fn of_agent(old: Option<&Agent>, new: Option<&Agent>) -> Option<Told> {
    let Some(new) = new else {
        return Some((EventType::Removed, "deleted by an operator".into()));
    };
    let same = old.is_some_and(|old| {
        old.state == new.state && old.container == new.container && old.epoch == new.epoch
    });
    if same {
        let again = old.is_some_and(|old| old.restarts < new.restarts);
        return again.then(|| (EventType::Restarted, new.reason.clone()));
    }
    let what = match new.state {
        AgentState::Pending => EventType::Pending,
        AgentState::Assigned => EventType::Assigned,
        AgentState::Starting => EventType::Starting,
        AgentState::Running => EventType::Running,
        AgentState::Stopping => EventType::Stopping,
        AgentState::Stopped => EventType::Stopped,
        _ => EventType::Failed,
    };
    Some((what, new.reason.clone()))
}
