//! Converts the state of `0d13ebb` to today's. Ids, versions, epochs and event ids stay as they are.

use std::{io, sync::Arc};

use super::{apply, invalid, model as old};
use quorate_model::{
    Adoption, Agent, AgentSpec, Breaker, Capabilities, CapacityBounds, Config, Container, ContainerLabels,
    ContainerState, Engine, Finding, IncarnationRecord, JoinBounds, JoinToken, Labels, ManagerId,
    MassSilence, Member, OWN_PREFIX, PeerInfo, Placement, PlacementId, PlacementRole, Replica, ReplicaId,
    Resources, Scan, StatusDetails, Timestamp, Token,
};
use quorate_state::Import;

/// Builds `$new` from the fields of `$old` that have not changed, and the fields after the semicolon.
macro_rules! carry {
    ($old:ident => $new:ident { $($same:ident),* $(; $($field:ident: $value:expr),*)? }) => {
        $new { $($same: Clone::clone(&$old.$same),)* $($($field: $value,)*)? }
    };
}

/// Converts all tables. Open sessions are attributed to `manager`, because the old state does not say where they were.
pub fn state(old: apply::State, manager: ManagerId) -> io::Result<Import> {
    let mut new = Import {
        revision: old.revision,
        term: old.term,
        now: old.now,
        cluster_id: old.cluster_id,
        next_manager: old.next_manager,
        allocated: old.allocated.into_iter().collect(),
        answers: old.answers.into(),
        events: old.events.kept.into(),
        events_floor: old.events.floor,
        breaker: breaker(&old.breaker),
        ..Import::default()
    };
    for it in old.configs.into_values() {
        new.configs
            .push(carry!(it => Config { name, content_type, value, version, created, updated_at; unchanged_since: None }));
    }
    for it in old.tokens.into_values() {
        new.tokens
            .push(carry!(it => Token { id, name, role, hash, expires_at, version; scope: None, namespaces: Default::default(), logs: false, identity: None }));
    }
    for it in old.join_tokens.into_values() {
        new.join_tokens.push(carry!(it => JoinToken {
            id, role, hash, expires_at, uses_left, version;
            labels: Labels::default(), bounds: JoinBounds::default()
        }));
    }
    for it in old.engines.values() {
        new.engines.push(engine(it)?);
    }
    for it in old.scans.into_values() {
        new.scans.push(carry!(it => Scan {
            id, plan, scheduled, state, reason, count, term, seen, asked, version, asked_at, ended_at
        }));
    }
    for it in old.findings.into_values() {
        new.findings
            .push(carry!(it => Finding { address, kind, detail, scan, seen_at }));
    }
    for it in old.containers.values() {
        new.containers.push(container(it, manager, old.now));
    }
    for it in old.agents.values() {
        new.agents.push(agent(it, old.now)?);
        let id = PlacementId(new.placements.len() as u64 + 1);
        new.placements.extend(placement(it, id, old.now));
    }
    Ok(new)
}

pub fn member(old: &old::Member) -> Member {
    let info = &old.info;
    carry!(old => Member { incarnation; info: carry!(info => PeerInfo { peer, api, session }) })
}

fn breaker(old: &old::Breaker) -> Breaker {
    let silence = |it: &old::MassSilence| carry!(it => MassSilence { silent, fleet, since, reason, at });
    carry!(old => Breaker { settled, version; open: old.open.as_ref().map(silence) })
}

fn engine(old: &old::Engine) -> io::Result<Engine> {
    let text = old.url.0.to_string_lossy();
    let url = text.parse().map_err(|_| {
        let name = &old.name;
        invalid(format!(
            "engine \"{name}\" has an address that is no longer valid ({text:?}); remove it with the old release first"
        ))
    })?;
    Ok(
        carry!(old => Engine { id, name, state, reason, version, added_at; url: url, own_id: None, manager: None, runner: None }),
    )
}

fn resources(old: old::Resources) -> Resources {
    carry!(old => Resources { cpu_millis, memory_bytes; gpus: 0 })
}

/// The result has no runner key and no start on record. See [`Container::is_imported`].
fn container(old: &old::Container, manager: ManagerId, now: Timestamp) -> Container {
    let capabilities = &old.capabilities;
    let adoption = |it: &old::Adoption| carry!(it => Adoption { adopted, reason, token });
    carry!(old => Container {
        id, name, state, reason, fenced, cordoned, silent_since, engine, engine_container, address, fingerprint,
        invited, image, networks, health, enrolled, boot, started, connected, version, registered_at;
        labels: container_labels(old),
        capabilities: carry!(capabilities => Capabilities { platform, runner }),
        resources: resources(old.resources),
        assessment: old.assessment.as_ref().map(|it| Arc::new(it.0.clone())),
        adoption: old.adoption.as_ref().map(adoption),
        manager: (old.boot != 0).then_some(manager),
        since: now,
        starts: IncarnationRecord::default(),
        bounds: CapacityBounds::default(),
        drain: None,
        engine_claim: None,
        engine_name: None,
        cloned: None,
        cut_off: None,
        joined_with: None,
        may_add_engine: false,
        offered_engine: None,
        outages: 0
    })
}

/// The old release merged labels from all sources and kept them for good. Today only an operator's labels outlast the
/// next report of the runner or the engine, so they become the operator's, unless they must be the engine's.
fn container_labels(old: &old::Container) -> ContainerLabels {
    let of_engine = |(key, _): &(String, String)| {
        old.engine.is_some() && (old.state == ContainerState::Candidate || key.starts_with(OWN_PREFIX))
    };
    let (engine, operator): (Vec<_>, Vec<_>) = old.labels.0.clone().into_iter().partition(of_engine);
    let ((engine, some), (operator, more)) = (Labels::lenient(engine), Labels::lenient(operator));
    ContainerLabels {
        operator,
        engine,
        left_out: some + more,
        ..ContainerLabels::default()
    }
}

/// An old agent is an agent with one replica.
fn agent(old: &old::Agent, now: Timestamp) -> io::Result<Agent> {
    let spec = spec(&old.spec).map_err(|why| {
        let name = &old.spec.name;
        invalid(format!(
            "agent \"{name}\" has a spec that is no longer valid ({why}); redeploy it with the old release first"
        ))
    })?;
    let placed = old.container.is_some();
    let replica = Replica {
        epoch: old.epoch,
        reason: (!placed).then(|| old.reason.as_str().into()),
        waiting_since: now,
        ended: (placed && old.state.is_terminal()).then_some(old.state),
        ..Replica::default()
    };
    Ok(carry!(old => Agent {
        id, desired, version, deployed_at;
        spec: Arc::new(spec),
        generation: 1,
        replicas: [replica].into_iter().collect(),
        history: Box::default(),
        rollout: None,
        restarted: 0,
        runs: None,
        withdrawn: Box::default()
    }))
}

/// Goes through JSON, so that newer fields get the defaults that a deployment of the same spec would get.
fn spec(old: &old::AgentSpec) -> serde_json::Result<AgentSpec> {
    serde_json::from_value(serde_json::json!({
        "name": old.name,
        "command": old.command,
        "args": old.args,
        "env": old.env,
        // That release passed only `PATH` on from the container's environment.
        "clean_env": true,
        "working_dir": old.working_dir,
        "labels": old.labels.0,
        "resources": resources(old.resources),
        "constraints": old.constraints,
        "strategy": old.strategy,
        "restart": old.restart,
        "on_disconnect": old.on_disconnect,
        "stop_grace_seconds": old.stop_grace_seconds,
    }))
}

fn placement(old: &old::Agent, id: PlacementId, now: Timestamp) -> Option<Placement> {
    Some(carry!(old => Placement {
        epoch, state, reason, restarts, version;
        id: id,
        replica: ReplicaId { agent: old.id, ordinal: 1 },
        container: old.container?,
        generation: 1,
        role: PlacementRole::Active,
        reporter: 0,
        reported: 0,
        running_since: (old.state == old::AgentState::Running).then_some(now),
        leaving: false,
        displaced: None,
        prefetch: None,
        activity: None,
        unresponsive: false,
        details: StatusDetails::default()
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored_engine(url: &str) -> old::Engine {
        let id = old::EngineId(1);
        let fields = (
            id,
            "build",
            url,
            old::EngineState::Connected,
            "",
            7_u64,
            1_000_u64,
        );
        postcard::from_bytes(&postcard::to_vec(&fields).unwrap()).unwrap()
    }

    #[test]
    fn an_engine_address_that_is_no_longer_valid_is_refused_with_the_engines_name() {
        let valid = engine(&stored_engine("unix:///run/docker.sock")).unwrap();
        assert_eq!(valid.url.to_string(), "unix:///run/docker.sock");
        let error = engine(&stored_engine("unix:///run/docker.sock\u{200b}")).unwrap_err();
        let expected =
            r#"engine "build" has an address that is no longer valid ("unix:///run/docker.sock\u{200b}")"#;
        assert!(error.to_string().starts_with(expected), "{error}");
    }
}
