//! Renders the monitor's problems in the [text format](https://prometheus.io/docs/instrumenting/exposition_formats/) of Prometheus.

use std::fmt::{Display, Write};

use super::{Problems, schedules::Schedules};
use crate::{
    model::{AgentId, digest},
    state::State,
    telemetry::health::{self, Gauge},
};

/// The most series of one gauge. The worst objects come first, so the limit never keeps an alert from firing.
const MAX_SERIES: usize = 100;

/// A stable label that reveals neither the name nor the id of an object, which may belong to another team than the reader.
fn alias(id: impl Display) -> String {
    let hash = digest::of(id.to_string().as_bytes()).map(|blob| blob.id.to_string());
    format!("hidden-{:.12}", hash.unwrap_or_default())
}

/// `counts` has the number of problems for each check. Unless `has_names` is set, agents and containers are labelled with aliases.
pub(super) fn render(
    state: &State,
    problems: &Problems,
    schedules: &Schedules,
    counts: &[(&str, usize)],
    has_names: bool,
) -> String {
    let label = |id: AgentId| match state.agent(id) {
        Some(agent) if has_names => agent.spec.name.to_string(),
        _ => alias(id),
    };
    let mut text = String::new();
    add(&mut text, health::PROBLEMS, "check", counts.iter().copied());

    let ready = problems.worst_services().map(|(id, one)| (label(*id), one.ready));
    add(&mut text, health::READY_REPLICAS, "agent", ready);
    let missing = problems
        .worst_services()
        .map(|(id, one)| (label(*id), one.missing));
    add(&mut text, health::MISSING_REPLICAS, "agent", missing);

    let healthy = schedules.ids().filter(|id| !problems.schedules.contains_key(*id));
    let shown = problems
        .schedules
        .keys()
        .chain(healthy)
        .take(MAX_SERIES)
        .filter_map(|id| {
            let runs = state.agent(*id)?.runs.as_ref()?;
            let problem = problems.schedules.get(id).copied().unwrap_or_default();
            let values = [
                u64::from(problem.has_failed),
                u64::from(problem.miss.is_some()),
                runs.skipped,
                runs.last_success().unwrap_or_default().0 / 1000,
            ];
            Some((label(*id), values))
        });
    let shown: Vec<_> = shown.collect();
    let gauges = [
        health::SCHEDULE_FAILING,
        health::MISSING_RUNS,
        health::SKIPPED_RUNS,
        health::LAST_SUCCESS,
    ];
    for (at, gauge) in gauges.into_iter().enumerate() {
        add(
            &mut text,
            gauge,
            "agent",
            shown.iter().map(|(agent, values)| (agent, values[at])),
        );
    }

    let full = problems.disks.iter().filter_map(|id| state.container(*id));
    add(
        &mut text,
        health::DISK_FULL,
        "container",
        full.map(|one| {
            (
                if has_names {
                    one.name.to_string()
                } else {
                    alias(one.id)
                },
                1,
            )
        }),
    );
    // A namespace has no id that could take the place of its name.
    if has_names {
        add_namespaces(&mut text, state);
    }
    text
}

/// The number of namespaces is bounded, so all of them are listed.
fn add_namespaces(text: &mut String, state: &State) {
    let all = Vec::from_iter(state.namespaces().map(|one| (&one.name, state.quota_usage(one))));
    for ((name, help), is_limit) in [(health::NAMESPACE_USAGE, false), (health::NAMESPACE_QUOTA, true)] {
        let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} gauge");
        for (namespace, quotas) in &all {
            for (quota, used, limit) in *quotas {
                if let Some(value) = if is_limit { limit } else { Some(used) } {
                    let _ = writeln!(
                        text,
                        "{name}{{namespace=\"{namespace}\",quota=\"{quota}\"}} {value}"
                    );
                }
            }
        }
    }
}

/// Names and ids have no character that would need escaping in a label.
fn add(
    text: &mut String,
    (name, help): Gauge,
    key: &str,
    series: impl Iterator<Item = (impl Display, impl Display)>,
) {
    let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} gauge");
    for (label, value) in series.take(MAX_SERIES) {
        let _ = writeln!(text, "{name}{{{key}=\"{label}\"}} {value}");
    }
}
