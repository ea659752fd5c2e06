//! Describes the monitor's problems as lines of `cluster health`.

use super::Problems;
use crate::{
    agents::reasons::Reasons,
    api_types::Check,
    cluster::health::{MAX_LISTED, lines},
    model::{Agent, Container, ContainerState, FirewallState, ReplicaId, text::without_output},
    state::State,
    views,
};

/// `scheduled` is the number of active schedules.
pub(super) fn all(state: &State, problems: &Problems, scheduled: usize) -> Vec<Check> {
    let mut reasons = Reasons::new(state);
    let services = problems.worst_services().filter_map(|(id, outage)| {
        let agent = state.agent(*id)?;
        let status = state.replica(ReplicaId {
            agent: *id,
            ordinal: outage.first,
        })?;
        let mut replica = views::replica(status, state);
        // Viewers may read health, but not the output of agents.
        replica.reason = without_output(&replica.reason);
        let reason = reasons.of_agent(agent, &mut replica);
        Some(format!(
            "agent `{}` {}: {reason}",
            agent.spec.name,
            outage.describe()
        ))
    });
    let schedules = problems.schedules.iter().filter_map(|(id, problem)| {
        let agent = state.agent(*id)?;
        Some(format!("agent `{}` {}", agent.spec.name, problem.describe(agent)))
    });
    let losses = state.losses().map(|(address, count)| {
        let letters = if *count == 1 { "letter" } else { "letters" };
        let name = address.name().map(ToString::to_string).unwrap_or_default();
        format!(
            "`{address}` has {count} dead {letters}: see `quorate hub dead-letters ls {name}`, then retry with `quorate hub \
             dead-letters resend --all --name {name}`, or discard with `quorate hub dead-letters purge --all --name {name}`"
        )
    });
    let retries = problems.retries.iter().filter_map(|id| {
        Some(format!(
            "a message for `{}` keeps failing, and those that must follow it wait: read the receiver's log, and fix the cause \
             before the message becomes a dead letter",
            state.address_of(id)?
        ))
    });
    let pools = problems.pools.iter().filter_map(|id| {
        let pool = state.pool(*id)?;
        Some(format!(
            "pool `{}` is failing: {}",
            pool.spec.name,
            pool.trouble.as_ref()?
        ))
    });
    let disks = problems.disks.iter().filter_map(|id| {
        let container = state.container(*id)?;
        Some(format!(
            "container `{}` {}",
            container.name,
            describe_full_disk(container)?
        ))
    });
    let firewalls = problems.firewalls.iter().filter_map(|id| {
        let why = FirewallState::Failed.gap()?;
        Some(format!(
            "the ports of the agents in container `{}` are open: {why}",
            state.container(*id)?.name
        ))
    });
    let relays = problems
        .relays
        .iter()
        .filter_map(|id| Some(describe_missing_relay(state, state.agent(*id)?)));
    let links = problems.links.iter().filter_map(|link| {
        Some(format!(
            "the link from `{}` to `{}` fails: {}",
            link.from,
            link.to,
            link.problem.as_ref()?
        ))
    });
    let all_ready = Some("no service has lacked a replica for long".to_owned());
    let on_time = (scheduled > 0).then(|| format!("{scheduled} active, none failing or behind"));
    [
        listed("services", problems.services.len(), services, all_ready),
        listed("schedules", problems.schedules.len(), schedules, on_time),
        listed("dead_letters", state.losses().len(), losses, None),
        listed("retries", problems.retries.len(), retries, None),
        listed("pools", problems.pools.len(), pools, None),
        listed("disks", problems.disks.len(), disks, None),
        listed(
            "firewalls",
            problems.firewalls.len() + problems.relays.len(),
            firewalls.chain(relays),
            None,
        ),
        listed("links", problems.links.len(), links, None),
    ]
    .concat()
}

fn listed(
    name: &str,
    total: usize,
    details: impl Iterator<Item = String>,
    well: Option<String>,
) -> Vec<Check> {
    let more = (total > MAX_LISTED).then(|| format!("and {} more", total - MAX_LISTED));
    lines(name, details.take(MAX_LISTED).chain(more), well)
}

fn describe_missing_relay(state: &State, agent: &Agent) -> String {
    let name = &agent.spec.name;
    let stays = if state.stays_without_relay(agent) {
        ", so its project does not move by itself"
    } else {
        ""
    };
    format!(
        "agent `{name}` confirms writes that are not saved yet{stays}: its container lacks the nftables table `inet quorate_relay`; \
         fix the cause in the leader's log and restart the container, or accept that with `quorate agent update {name} --sync=false`"
    )
}

pub(super) fn has_failed_firewall(container: &Container) -> bool {
    let firewall = container.assessment.as_ref().and_then(|host| host.firewall);
    container.state == ContainerState::Ready && firewall == Some(FirewallState::Failed)
}

/// If a container is ready and its disk is full, a clause whose subject is the container.
pub(in crate::cluster) fn describe_full_disk(container: &Container) -> Option<String> {
    let host = container.assessment.as_ref()?;
    (container.state == ContainerState::Ready && host.is_disk_full()).then(|| {
        format!(
            "has a full disk ({} of {} MiB free): free up space or inodes on the disk of its runner's data directory",
            host.disk_free_bytes >> 20,
            host.disk_bytes >> 20
        )
    })
}
