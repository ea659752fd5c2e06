//! Each measure of agents as rows of the second table.

use super::{
    deploy::Deploy,
    million::{Million, Restart},
    recovery::Recovery,
};
use crate::{
    cluster::MEMBERS,
    scale::{
        rows::{NONE, Row, failed, mebibytes, took},
        times::Times,
    },
    spread::{grouped, short},
};

pub fn deploy(deploy: &Deploy) -> Vec<Row> {
    let (replicas, singles) = (deploy.assigned.count, &deploy.singles);
    let ones = singles.running.map_or(0, |times| times.count);
    let (managers, runners) = (
        seconds(deploy.managers_processor),
        seconds(deploy.runners_processor),
    );
    vec![
        row(
            format!(
                "{} replicas of {} agents are deployed → assigned in {} containers",
                count(replicas),
                count(deploy.agents),
                count(deploy.containers)
            ),
            deploy.assigned.text(),
        ),
        row(
            "placements, committed and assigned",
            format!("{}/s", grouped(deploy.placements_per_second)),
        ),
        row("→ all are running", with_rate(replicas, deploy.running_seconds)),
        row(
            "processor time until then",
            format!("managers together {managers}, runners {runners}"),
        ),
        row(
            format!(
                "{} single replicas beside them, one at a time → accepted",
                count(ones)
            ),
            latency(singles.accepted),
        ),
        row("→ assigned", latency(singles.assigned)),
        row("→ running", latency(singles.running)),
        row(
            "all are deleted → stopped and gone",
            seconds(deploy.removed_seconds),
        ),
        row("deploys that were repeated", deploy.repeats.to_string()),
        row("the runners meanwhile", deploy.disruption.to_string()),
    ]
}

pub fn recovery(recovery: &Recovery, sessions: usize) -> Vec<Row> {
    let kind = if recovery.at_least_once {
        "at_least_once"
    } else {
        "exclusive"
    };
    let whose = match recovery.crowded {
        true => "all in these".to_owned(),
        false => format!("in the whole cluster, {} in these", count(recovery.lost)),
    };
    vec![
        row(
            format!(
                "{} of {} containers die; {} {kind} replicas run, {whose} → assigned",
                count(recovery.died),
                count(sessions),
                count(recovery.replicas)
            ),
            took(recovery.assigned),
        ),
        row("→ all are running again", seconds(recovery.running_seconds)),
        row("writes at the API meanwhile", latency(recovery.api.writes)),
        row("linearizable reads meanwhile", latency(recovery.api.reads)),
        row(
            "calls that failed; what else failed",
            format!("{}; {}", recovery.api.failed, failed(&recovery.failures)),
        ),
    ]
}

pub fn million(million: &Million) -> Vec<Row> {
    let fate = million.assigned_seconds.map_or("stay pending", |_| "are placed");
    let deployed = with_rate(million.agents, million.deployed_seconds);
    let mut rows = vec![row(
        format!("{} agents are deployed, and {fate}", count(million.agents)),
        format!("{deployed}; {} repeated", million.repeats),
    )];
    rows.extend(
        million
            .assigned_seconds
            .map(|took| row("→ all are assigned", with_rate(million.agents, took))),
    );
    rows.extend((0..MEMBERS).map(|turn| memory(million, turn)));
    let (snapshot, each) = (million.snapshot, |bytes: u64| {
        grouped(bytes as f64 / million.agents as f64)
    });
    let written = snapshot
        .seconds
        .map_or_else(|| "an unknown time".to_owned(), seconds);
    let restarted = |from: &str, restart: Restart| {
        let Restart { entries, memory, .. } = restart;
        let more = memory
            .resident
            .saturating_sub(million.before[million.follower].resident);
        row(
            format!(
                "a follower starts from {from} and {} entries → it serves",
                grouped(entries as f64)
            ),
            format!(
                "{}; {} resident, {} bytes an agent",
                seconds(restart.seconds),
                mebibytes(memory.resident),
                each(more)
            ),
        )
    };
    rows.extend([
        restarted("its last snapshot, if any,", million.as_it_was),
        row(
            "a snapshot of everything",
            format!(
                "{}, {} bytes an agent; written in {written}",
                mebibytes(snapshot.bytes),
                each(snapshot.bytes)
            ),
        ),
        restarted("that snapshot", million.from_snapshot),
    ]);
    rows
}

/// The memory of one manager; the leader has the first turn.
fn memory(million: &Million, turn: usize) -> Row {
    let member = (million.leader + turn) % MEMBERS;
    let (before, after) = (million.before[member], million.after[member]);
    row(
        format!(
            "resident memory of {}, before → after",
            if turn == 0 { "the leader" } else { "a follower" }
        ),
        format!(
            "{} → {} (at most {}); {} bytes an agent",
            mebibytes(before.resident),
            mebibytes(after.resident),
            mebibytes(after.peak),
            grouped(million.bytes_per_agent[member])
        ),
    )
}

fn row(what: impl Into<String>, figure: String) -> Row {
    (what.into(), figure)
}

fn count(count: usize) -> String {
    grouped(count as f64)
}

fn seconds(seconds: f64) -> String {
    format!("{} s", short(seconds))
}

fn with_rate(done: usize, took: f64) -> String {
    format!("{}, {}/s", seconds(took), grouped(done as f64 / took))
}

fn latency(times: Option<Times>) -> String {
    times.map_or_else(
        || NONE.to_owned(),
        |times| {
            format!(
                "p50 {} ms, p99 {} ms, slowest {} ms",
                short(times.p50_ms),
                short(times.p99_ms),
                short(times.last_ms)
            )
        },
    )
}
