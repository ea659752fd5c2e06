//! The checks of `cluster health`. Each failed check names the problem and its remedy. `monitor` has those of agents.

use std::time::{Duration, SystemTime};

use super::monitor::Report;
use crate::{
    api_types::{Check, CheckSet, Health, ManagerView},
    consensus::Status,
    model::{BlobOwner, ContainerState, EngineState, Timestamp},
    state::{LimitUsage, State},
};

/// Before a certificate ends there is a warning for so long. Managers' are renewed months before.
const WARNING: Duration = Duration::from_secs(30 * 24 * 3600);

/// The most problems of one check that get a line of their own.
pub(super) const MAX_LISTED: usize = 20;

/// What to do where there is no quorum.
const NO_QUORUM: &str =
    "start the managers that are down, and check that they can reach each other's peer ports";

/// The checks, for whoever knows whether a quorum confirms the leader. Certificates are checked where the CA's end is given.
pub(crate) fn health_of(
    state: &State,
    status: &Status,
    managers: &[ManagerView],
    quorum: Result<(), String>,
    ca_ends_at: Option<Timestamp>,
) -> Health {
    let has_quorum = quorum.is_ok();
    let mut checks = vec![
        match quorum {
            Ok(()) => check("quorum", true, "a quorum confirms the leader".into()),
            Err(why) => check("quorum", false, format!("{why}; {NO_QUORUM}")),
        },
        check(
            "bootstrap",
            state.cluster_id().is_some(),
            state.cluster_id().map_or_else(
                || "the cluster has no id yet: it is assigned once a leader is elected".into(),
                |id| format!("cluster {id}"),
            ),
        ),
    ];
    checks.extend(managers_checks(state, status, managers, has_quorum));
    checks.extend(room_checks(state, managers));
    checks.extend(blobs_checks(state));
    checks.extend(saves_checks(state));
    checks.extend(super::backup::checks(state));
    checks.extend(super::backup::restore_check(state));
    checks.push(clocks_check(status));
    checks.extend(engines_checks(state));
    checks.extend(adoption_checks(managers));
    checks.extend(telemetry_checks(managers));
    checks.push(containers_check(state));
    checks.push(breaker_check(state));
    checks.extend(
        ca_ends_at
            .into_iter()
            .flat_map(|end| certificates_checks(end, managers)),
    );
    let healthy = checks.iter().all(|check| check.healthy);
    Health { healthy, checks }
}

/// Adds the monitor's checks, and keeps those of `set`. The agents come first, and then the possible causes.
pub(crate) fn complete(mut health: Health, report: &Report, set: CheckSet) -> Health {
    health.checks.extend_from_slice(&report.checks);
    if set == CheckSet::All {
        health
            .checks
            .sort_by_key(|check| !matches!(check.name.as_str(), "services" | "schedules" | "saves"));
    }
    health.select(set);
    health
}

fn check(name: &str, healthy: bool, detail: String) -> Check {
    Check {
        name: name.to_owned(),
        healthy,
        detail,
        warning: false,
    }
}

/// A failed check for each problem. If there is none, a passed check with the detail `well`, if that is given.
pub(super) fn lines(name: &str, wrong: impl Iterator<Item = String>, well: Option<String>) -> Vec<Check> {
    let mut checks: Vec<_> = wrong.map(|detail| check(name, false, detail)).collect();
    if checks.is_empty() {
        checks.extend(well.map(|detail| check(name, true, detail)));
    }
    checks
}

/// The IP address of the runner that `setup` or `join` started beside a manager, if it is not the manager's registered one.
fn new_address(state: &State, manager: &ManagerView) -> Option<std::net::IpAddr> {
    let ip = |text: &str| Some(text.parse::<std::net::SocketAddr>().ok()?.ip());
    let (id, registered) = (manager.id.to_string(), ip(&manager.peer)?);
    let runner = state.containers(None).find(|one| {
        // Only a token can vouch that the runner is on a manager's machine.
        one.labels.get("manager-id") == Some(id.as_str())
            && one.holder().is_some()
            && one
                .labels
                .iter()
                .any(|(key, _, source)| key == "manager" && source == crate::model::LabelSource::Token)
    })?;
    ip(runner.address.as_deref()?).filter(|now| *now != registered)
}

fn managers_checks(state: &State, status: &Status, managers: &[ManagerView], has_quorum: bool) -> Vec<Check> {
    let unwell = managers.iter().filter_map(|manager| {
        let (ManagerView { id, peer, .. }, reason) = (manager, manager.reason.as_ref()?);
        let away = match new_address(state, manager) {
            None => format!("manager {id} {reason} at {peer}: start it, or check its log and the network"),
            Some(now) => format!(
                "manager {id} {reason} at {peer}, and its machine connects from {now}: if that address is new, repeat its \
                 `quorate setup` or `quorate join` command with `--address {now}`; otherwise start it, or check its log"
            ),
        };
        Some(if manager.answered {
            format!("manager {id} {reason}: it must be able to reach a majority of the voters; check its log")
        } else if has_quorum {
            format!("{away}; if it is permanently lost, run `quorate cluster remove-manager {id}`")
        } else {
            format!("{away}; if too many managers are permanently lost, see `quorate cluster recover --help`")
        })
    });
    let count = managers.len();
    let well = match status.leader {
        Some(leader) => format!("{count} of {count} are healthy, and manager {leader} is the leader"),
        None => format!("{count} of {count} are healthy, and a leader election is in progress"),
    };
    lines("managers", unwell, Some(well))
}

fn room_checks(state: &State, managers: &[ManagerView]) -> Vec<Check> {
    let short = managers.iter().filter_map(|manager| {
        let (id, left) = (manager.id, manager.no_room.as_ref()?);
        let holders = state.describe_holders().map(|holders| format!("; {holders}"));
        Some(format!(
            "manager {id} has {left}: free up space, or delete objects that you no longer need{}",
            holders.unwrap_or_default()
        ))
    });
    let disks = managers.iter().filter_map(|manager| manager.disk);
    let least = disks.map(|disk| disk.free_bytes >> 20).min();
    lines(
        "room",
        short,
        least.map(|free| format!("the fullest disk has {free} MiB left")),
    )
}

fn blobs_checks(state: &State) -> Vec<Check> {
    if state.lost_blobs().next().is_none() {
        return Vec::new();
    }
    let owners = state.blob_owners(&|id| state.is_blob_lost(id));
    let lost = owners.iter().take(MAX_LISTED).map(|(blob, owner)| {
        let accept = match owner {
            BlobOwner::Checkpoint { name, version, .. } => {
                format!("run `quorate agent checkpoint rm {name} {version}`")
            }
            BlobOwner::Message { address, .. } => format!("purge the dead letter that it becomes at its next delivery, or drop all messages with `quorate hub mailbox purge {address}`"),
            BlobOwner::DeadLetter { number, .. } => format!("run `quorate hub dead-letters purge {number}`"),
            BlobOwner::States { name, .. } => format!("replace or delete the states that `quorate key ls {name} --lost` lists"),
            BlobOwner::Bundle { .. } => "deploy the same files again, which restores it, or wait until no generation uses it".into(),
        };
        format!("{owner} is lost on all managers (blob {blob}); to accept the loss, {accept}")
    });
    let more = owners.len().saturating_sub(MAX_LISTED);
    let more = (more > 0).then(|| format!("{more} more checkpoints or messages are lost"));
    lines("blobs", lost.chain(more), None)
}

/// A warning for each limit that is nearly reached, the fullest first.
pub(super) fn limits_checks(state: &State, quota: u64) -> Vec<Check> {
    let mut near: Vec<_> = state.limit_usage(quota).filter(LimitUsage::is_near).collect();
    near.sort_by(|a, b| b.ratio().total_cmp(&a.ratio()));
    let more = near.len().saturating_sub(MAX_LISTED);
    let more = (more > 0).then(|| format!("{more} more limits are nearly reached"));
    let listed = near.iter().take(MAX_LISTED).map(|usage| usage.describe(state));
    let warning = |detail| Check {
        warning: true,
        ..check("limits", true, detail)
    };
    listed.chain(more).map(warning).collect()
}

fn saves_checks(state: &State) -> Vec<Check> {
    let all = describe_unsaved(state);
    let has_failures = all.len() > 0;
    let more = all.len().saturating_sub(MAX_LISTED);
    let more = (more > 0).then(|| format!("{more} more state directories are not saved"));
    let listed = all
        .take(MAX_LISTED)
        .map(|(name, problem)| format!("agent `{name}`: {problem}"));
    let holders = has_failures.then(|| state.describe_holders()).flatten();
    let holders = holders.map(|holders| format!("if saves do not fit on the managers, {holders}"));
    lines("saves", listed.chain(more).chain(holders), None)
}

/// For each replica whose state directory is not saved, its agent's name and the problem.
pub(super) fn describe_unsaved(state: &State) -> impl ExactSizeIterator<Item = (String, String)> {
    let now = Timestamp::from(SystemTime::now());
    state.unsaved_replicas().into_iter().map(move |(replica, (cause, container))| {
        let name = state.agent(replica.agent).map(|agent| agent.spec.name.to_string());
        let saved = state.checkpoint(replica).map_or_else(
            || "has never been saved".to_owned(),
            |last| format!("was last saved {} s ago", now.since(last.at).as_secs()),
        );
        let (ordinal, container) = (replica.ordinal, state.container_name(container));
        let problem = format!(
            "the state directory of replica {ordinal} {saved}, and exists only in container `{container}`: {cause}; fix that, or \
             give up the unsaved files with `quorate container drain {container} --deadline 1s --on-deadline force`"
        );
        (name.unwrap_or_default(), problem)
    })
}

fn certificates_checks(ca_ends_at: Timestamp, managers: &[ManagerView]) -> Vec<Check> {
    let now = Timestamp::from(SystemTime::now());
    let days = |left: Duration| left.as_secs() / 86_400;
    let ca = ca_ends_at.since(now);
    if ca < WARNING {
        let detail = format!(
            "the cluster's CA expires in {} days: run `quorate cluster ca rotate`",
            days(ca)
        );
        return vec![check("certificates", false, detail)];
    }
    let own = managers
        .iter()
        .filter_map(|one| Some((one.id, one.certificate_ends_at?.since(now))));
    let ending = own.clone().filter(|(_, left)| *left < WARNING).map(|(id, left)| {
        format!(
            "manager {id}'s certificate expires in {} days and has not been renewed: check the manager's log for the cause",
            days(left)
        )
    });
    let first = own.map(|(_, left)| left).min();
    let well = first.map(|left| {
        format!(
            "the managers' certificates are valid for at least {} days, and the CA for {} days",
            days(left),
            days(ca)
        )
    });
    lines("certificates", ending, well)
}

fn clocks_check(status: &Status) -> Check {
    let wrong = status.managers.values().filter(|m| !m.clock_is_right());
    let wrong: Vec<_> = wrong
        .map(|m| {
            let ahead = m.clock_ahead.unwrap_or_default();
            let side = if ahead < 0 { "behind" } else { "ahead of" };
            format!(
                "manager {}'s clock is {} s {side} the majority",
                m.id,
                ahead.unsigned_abs() / 1000
            )
        })
        .collect();
    let detail = if wrong.is_empty() {
        "the managers' wall clocks are in sync".to_owned()
    } else {
        format!("{}: correct the time, preferably with NTP", wrong.join(", "))
    };
    check("clocks", wrong.is_empty(), detail)
}

fn engines_checks(state: &State) -> Vec<Check> {
    let away = state
        .engines()
        .filter(|engine| engine.state == EngineState::Unreachable);
    let away = away.map(|engine| {
        let (name, reason) = (&engine.name, &engine.reason);
        let remedy = match state.worker_of(engine.id) {
            Some(worker) => format!(
                "start its worker and Docker, or run `quorate leave {}`",
                worker.name
            ),
            None => format!("restore it, or run `quorate engine rm {name}`"),
        };
        format!("engine `{name}` is unreachable ({reason}): {remedy}")
    });
    let total = state.engines().count();
    lines(
        "engines",
        away,
        (total > 0).then(|| format!("{total} watched, none unreachable")),
    )
}

fn adoption_checks(managers: &[ManagerView]) -> Vec<Check> {
    let problems = managers.iter().filter_map(|manager| {
        let (id, problem) = (manager.id, manager.adoption_problem.as_ref()?);
        Some(format!("manager {id} {problem}"))
    });
    lines("adoption", problems, None)
}

/// These are only warnings, because the cluster serves without its collector.
fn telemetry_checks(managers: &[ManagerView]) -> Vec<Check> {
    let mut checks = Vec::new();
    for manager in managers {
        checks.extend(manager.export_problems.iter().map(|problem| Check {
            warning: true,
            ..check("telemetry", true, format!("manager {} {problem}", manager.id))
        }));
    }
    checks
}

fn containers_check(state: &State) -> Check {
    let of = |wanted| state.by_state().containers(wanted);
    let (suspect, lost) = (of(ContainerState::Suspect), of(ContainerState::Lost));
    let mut detail = format!(
        "{} ready, {suspect} suspect, {lost} lost, {} stopped",
        of(ContainerState::Ready),
        of(ContainerState::Stopped)
    );
    if suspect + lost > 0 {
        detail += ": `quorate container ls` shows why; start their runners, or remove containers that no longer exist with \
            `quorate container rm`";
    }
    check("containers", suspect + lost == 0, detail)
}

fn breaker_check(state: &State) -> Check {
    let detail = match &state.breaker().open {
        None => "closed".to_owned(),
        Some(open) => {
            let failover = match state.breaker_holds() {
                true => "are not rescheduled until the machines reconnect",
                false => "are rescheduled after 30 s, at a limited rate, if other containers are ready",
            };
            format!(
                "open: {}; their agents {failover}; if you know that they are down, run `quorate cluster breaker lift`",
                open.reason
            )
        }
    };
    check("breaker", state.breaker().open.is_none(), detail)
}
