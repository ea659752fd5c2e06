//! Managers that die between two steps whose order matters: nothing acknowledged is lost, nothing is
//! applied twice, and the cluster recovers.
//!
//! Each crash is of a real process under load, at a point that `FAILPOINTS` names; see
//! [`quorate_model::failpoints`]. Afterwards the process is started again without it.

use std::{
    collections::BTreeMap,
    os::unix::process::ExitStatusExt,
    time::{Duration, Instant},
};

use futures::future::join_all;
use nix::sys::signal::Signal;
use quorate_client::Condition;
use quorate_model::failpoints::POINTS;

use crate::support::{
    Cluster, PATIENCE,
    figures::show_time,
    load::{Load, all_there, configs},
    whole_again,
};

/// Raft purges in batches of 1,024: this many writes make it purge, and leave who missed them behind.
const PURGED: usize = 1_400;

/// Entries between two snapshots where managers are to purge as soon as they can.
const SNAPSHOT_EVERY: u64 = 20;

/// What has to happen for a manager to reach a point.
#[derive(Clone, Copy, PartialEq)]
enum When {
    /// It follows, and entries come in.
    Follows,
    /// It leads.
    Leads,
    /// Leaders change.
    Votes,
    /// It was away until the log that it lacks was purged.
    WasAway,
}

/// A point, how often it is passed before, and when.
type Crash = (&'static str, usize, When);

const LOG: [Crash; 7] = [
    ("append", 20, When::Follows),
    ("rows", 20, When::Follows),
    ("fsync", 30, When::Follows),
    ("fsynced", 30, When::Follows),
    ("append", 20, When::Leads),
    ("fsync", 30, When::Leads),
    ("fsynced", 30, When::Leads),
];
const VOTE: [Crash; 2] = [("vote", 0, When::Votes), ("voted", 0, When::Votes)];
const APPLY: [Crash; 4] = [
    ("apply", 20, When::Follows),
    ("applied", 20, When::Follows),
    ("apply", 20, When::Leads),
    ("applied", 20, When::Leads),
];
const SNAPSHOT: [Crash; 2] = [
    ("snapshot-written", 1, When::Follows),
    ("snapshot-built", 1, When::Leads),
];
const INSTALL: [Crash; 4] = [
    ("snapshot-received", 0, When::WasAway),
    ("snapshot-accepted", 0, When::WasAway),
    ("snapshot-kept", 0, When::WasAway),
    ("snapshot-installed", 0, When::WasAway),
];
const PURGE: [Crash; 3] = [
    ("purge", 0, When::Follows),
    ("purge-marked", 0, When::Leads),
    ("purge-rows", 3, When::Follows),
];
const ANSWER: [Crash; 5] = [
    ("reply", 20, When::Follows),
    ("reply", 20, When::Leads),
    ("reply-forwarded", 20, When::Leads),
    ("forward", 20, When::Follows),
    ("forwarded", 20, When::Follows),
];

/// Crashes one manager after another, under load, and looks whether anything is missing at the end.
async fn crash_at_each(crashes: &[Crash]) {
    // Snapshots often, and short logs, so that both are built, installed and purged in a short run.
    let short = Cluster::of(3).set("raft.snapshot_every", 150);
    let mut cluster = short.set("raft.keep_logs", 20).start().await;
    let load = Load::start(&cluster, 24);
    load.more(&cluster, 50).await;
    for crash in crashes {
        crash_at(&mut cluster, &load, *crash).await;
        load.more(&cluster, 50).await;
    }
    let acknowledged = load.finish().await;
    all_there(&cluster, 3, &acknowledged).await;
}

async fn crash_at(cluster: &mut Cluster, load: &Load, (point, passed, when): Crash) {
    let victim = (cluster.leader().await + 1) % 3;
    cluster.kill(victim);
    if when == When::WasAway {
        load.more(cluster, PURGED).await;
    }
    let action = match passed {
        0 => format!("{point}=return"),
        _ => format!("{point}={passed}*off->return"),
    };
    cluster.set_env(victim, "FAILPOINTS", Some(&action));
    cluster.restart(victim);
    died_there(cluster, load, victim, point, when).await;
    cluster.set_env(victim, "FAILPOINTS", None);
    load.more(cluster, 20).await;
    cluster.restart(victim);
    converges(cluster, &format!("{victim} died at `{point}`")).await;
}

/// Leads the victim to the point, and waits until it has aborted.
async fn died_there(cluster: &mut Cluster, load: &Load, victim: usize, point: &str, when: When) {
    let deadline = Instant::now() + PATIENCE;
    let id = u64::try_from(victim).unwrap() + 1;
    let (others, its) = (cluster.client_from(victim + 1), cluster.client(victim));
    let mut to = id;
    for n in 0.. {
        if let Some(status) = cluster.ended(victim) {
            let log = cluster.log(victim);
            assert_eq!(status.signal(), Some(Signal::SIGABRT as i32), "{point}:\n{log}");
            return;
        }
        assert!(
            Instant::now() < deadline,
            "manager {victim} never came to `{point}`:\n{}",
            cluster.log(victim)
        );
        if matches!(when, When::Leads | When::Votes) {
            // Refused while the victim is not up yet, or has just died.
            let _ = others.transfer_leadership(Some(to)).await;
        }
        if when == When::Votes {
            to = to % 3 + 1;
        }
        // Clients that were turned away by its death do not come back by themselves.
        let name = format!("{point}-{}-{n}", cluster.pid(victim));
        let _ = its
            .put_config(&name, "text/plain", "", Condition::Any, None)
            .await;
        if when == When::WasAway && configs(&its).await.is_ok() {
            // It was back before the leader had purged what it lacked, and caught up by the log: raft purges
            // nothing that a stream of entries may need, and looks again when one breaks off.
            cluster.kill(victim);
            load.more(cluster, PURGED).await;
            cluster.restart(victim);
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

async fn converges(cluster: &Cluster, after: &str) {
    match whole_again(cluster, PATIENCE).await {
        Ok(took) => {
            eprintln!("recovered after {after}");
            show_time("recovery after a crash at a failpoint", took);
        }
        Err(why) => panic!(
            "not recovered {PATIENCE:?} after {after}: {why}\n{}\n{}\n{}",
            cluster.log(0),
            cluster.log(1),
            cluster.log(2)
        ),
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults: failpoints"]
async fn dying_around_the_log_loses_nothing() {
    crash_at_each(&LOG).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults: failpoints"]
async fn dying_around_a_vote_loses_nothing() {
    crash_at_each(&VOTE).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults: failpoints"]
async fn dying_around_apply_loses_nothing() {
    crash_at_each(&APPLY).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults: failpoints"]
async fn dying_around_a_snapshot_loses_nothing() {
    crash_at_each(&SNAPSHOT).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults: failpoints"]
async fn dying_around_the_installation_of_a_snapshot_loses_nothing() {
    crash_at_each(&INSTALL).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults: failpoints"]
async fn dying_around_a_purge_loses_nothing() {
    crash_at_each(&PURGE).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults: failpoints"]
async fn dying_around_an_answer_loses_nothing() {
    crash_at_each(&ANSWER).await;
}

/// A leader that was cut off has entries which nobody else has. Killed while another one's snapshot took their place, it
/// came back to a snapshot and a log that contradicted each other, and took itself for damaged.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults: failpoints"]
async fn dying_between_a_snapshot_and_the_truncation_for_it_leaves_one_history() {
    let short = Cluster::of(3).set("raft.snapshot_every", SNAPSHOT_EVERY);
    // A leader that nobody hears takes writes for as long as an election takes.
    let slow = short
        .set("raft.election_min", "3s")
        .set("raft.election_max", "6s");
    let mut cluster = slow.set("raft.keep_logs", 5).start().await;
    let (mut acknowledged, mut round) = (BTreeMap::new(), 0);
    let victim = loop {
        let victim = cluster.leader().await;
        left_with_entries_of_its_own(&mut cluster, victim).await;
        acknowledged.extend(writes_without(&cluster, victim, round).await);
        cluster.set_env(victim, "FAILPOINTS", Some("snapshot-accepted=return"));
        cluster.restart(victim);
        let its = cluster.client(victim);
        // Where the others had not purged yet it catches up by the log, and all is tried again.
        while cluster.ended(victim).is_none() && configs(&its).await.is_err() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        round += 1;
        if cluster.ended(victim).is_some() {
            break victim;
        }
        assert!(round < 10, "no snapshot took the place of a log");
        cluster.set_env(victim, "FAILPOINTS", None);
        cluster.kill(victim);
        cluster.restart(victim);
        cluster.serving().await;
    };
    cluster.set_env(victim, "FAILPOINTS", None);
    cluster.restart(victim);
    converges(&cluster, "a snapshot was accepted").await;
    all_there(&cluster, 3, &acknowledged).await;
}

/// Stops the others and gives the leader writes that nobody else will have; then kills it, and lets the others go on.
async fn left_with_entries_of_its_own(cluster: &mut Cluster, leader: usize) {
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    others.iter().for_each(|at| cluster.signal(*at, Signal::SIGSTOP));
    // More than fit into one connection at a time.
    let clients: Vec<_> = (0..8).map(|_| cluster.client(leader)).collect();
    let writes = (0..PURGED + 120).map(async |n| {
        let (client, name) = (&clients[n % clients.len()], format!("alone-{n}"));
        client
            .put_config(&name, "text/plain", "", Condition::Any, None)
            .await
    });
    for write in join_all(writes).await {
        assert!(write.is_err(), "it was acknowledged without a quorum");
    }
    cluster.kill(leader);
    others.iter().for_each(|at| cluster.signal(*at, Signal::SIGCONT));
}

/// Writes through the other managers what makes raft purge, and waits until both have the snapshot for which it does. No
/// more than that: the one that is away has to have more entries.
async fn writes_without(cluster: &Cluster, away: usize, round: usize) -> BTreeMap<String, u64> {
    let others = [(away + 1) % 3, (away + 2) % 3];
    let client = cluster.client_from(others[0]);
    let mut written = BTreeMap::new();
    while written.len() < PURGED - 300 {
        let from = written.len();
        let writes = (from..from + 20).map(async |n| {
            let name = format!("{round}-{n}");
            let put = client.put_config(&name, "text/plain", "", Condition::Any, Some(&name));
            let version = put.await.unwrap().version;
            (name, version)
        });
        written.extend(join_all(writes).await);
    }
    // The next one is due when so many entries are not in the last.
    let covered = written.values().max().unwrap() - SNAPSHOT_EVERY;
    let deadline = Instant::now() + PATIENCE;
    while !others
        .iter()
        .all(|at| newest_snapshot(cluster, *at) >= Some(covered))
    {
        assert!(Instant::now() < deadline, "no snapshots");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    written
}

/// The last entry that is in a manager's newest snapshot.
fn newest_snapshot(cluster: &Cluster, at: usize) -> Option<u64> {
    let dir = std::fs::read_dir(cluster.data_dir(at).join("snapshots")).unwrap();
    let names = dir.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names
        .filter_map(|name| name.strip_prefix("snapshot-")?.parse().ok())
        .max()
}

#[test]
#[ignore = "make test-faults: failpoints"]
fn there_is_a_crash_at_every_point() {
    let all = [&LOG[..], &VOTE, &APPLY, &SNAPSHOT, &INSTALL, &PURGE, &ANSWER];
    let crashes: Vec<_> = all.into_iter().flatten().map(|(point, ..)| *point).collect();
    for (point, _) in POINTS {
        assert!(crashes.contains(&point), "no crash at `{point}`");
    }
}
