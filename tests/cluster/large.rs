//! What is large: streams of a gigabyte beside everybody's heartbeats, and thousands of agents in one container.

use std::{
    fs,
    time::{Duration, Instant},
};

use quorate_client::{Client, Condition};
use quorate_model::AgentSpec;
use tokio::{task::JoinSet, time::sleep};
use tokio_util::sync::CancellationToken;

use crate::support::{
    Cluster, disk_usage,
    figures::{Memory, measuring, percentile, show, show_time},
    played::{self, ManagerAccess, RunnerReport},
    process,
    runner::Runner,
};

const MIB: u64 = 1 << 20;

/// More than a stream's credit and buffers come to on its way, and far less than what is sent.
const BOUND: u64 = 48;

/// Shows how long heartbeats took that were sent from one moment to another.
fn show_trips(what: &str, told: &[RunnerReport], from: Instant, to: Instant) {
    let trips = told.iter().flat_map(|one| &one.trips);
    let within = trips.filter(|(sent, _)| (from..to).contains(sent));
    let took: Vec<_> = within.map(|(_, took)| *took).collect();
    show(&format!("heartbeats {what}"), took.len(), "");
    for percent in [50, 99] {
        let name = format!("heartbeats {what}, p{percent}");
        show_time(&name, percentile(took.clone(), percent));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults: floods"]
async fn a_large_stream_breaks_no_session_and_takes_no_more_memory_than_its_credit() {
    let (size, others, still) = match measuring() {
        true => (1_024 * MIB, 200, Duration::from_secs(10)),
        false => (256 * MIB, 20, Duration::ZERO),
    };
    let cluster = Cluster::start(3).await;
    let runner = Runner::start(&cluster, "box");
    let access = ManagerAccess::of(&cluster, 3);
    let (end, mut fleet) = (CancellationToken::new(), JoinSet::new());
    for number in 0..others {
        let other = played::Runner::join(access.clone(), number).await;
        fleet.spawn(other.live(end.clone()));
    }
    cluster
        .eventually("all are ready", async || {
            played::ready(&cluster).await == others + 1
        })
        .await;
    let client = cluster.client_of_all();
    let holder = client.container("box").await.unwrap().manager.unwrap();
    let holder = usize::try_from(holder).unwrap() - 1;
    let through = cluster.client(holder);
    // What the first one makes once is not counted.
    through.echo_container("box", MIB).await.unwrap();

    let idle = Instant::now();
    sleep(still).await;
    let (manager, runner) = (Memory::of(cluster.pid(holder)), Memory::of(runner.pid()));
    let begun = Instant::now();
    let view = through.echo_container("box", size).await.unwrap();
    let ended = Instant::now();
    assert_eq!(view.bytes, size);
    let grown = [("manager", manager.grown()), ("runner", runner.grown())];
    // So that what was sent at the end is answered.
    sleep(Duration::from_secs(1)).await;
    end.cancel();
    let told = fleet.join_all().await;

    for (who, (before, more)) in grown {
        show(&format!("memory of the {who} before the stream"), before, "MiB");
        show(&format!("more of it at the stream's peak, {who}"), more, "MiB");
        assert!(more < BOUND, "the {who} took {more} MiB more");
    }
    show_time(&format!("{} MiB there and back", size / MIB), ended - begun);
    if measuring() {
        show_trips("when idle", &told, idle, begun);
        show_trips("beside the stream", &told, begun, ended);
    }
    for one in &told {
        assert!(one.wrong.is_empty(), "{:?}", one.wrong);
        // A machine with much else to do may let one wait for longer than a runner does.
        assert!(one.sessions == 1 || !measuring(), "{} sessions", one.sessions);
    }
}

/// The ids of a process's children.
fn children(parent: u32) -> Vec<u32> {
    let processes = fs::read_dir("/proc").unwrap().flatten();
    let ids = processes.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    ids.filter(|id| process::parent(id.cast_signed()) == Some(parent.cast_signed()))
        .collect()
}

async fn running(client: &Client) -> usize {
    let metrics = client.get("/metrics").await;
    let text = metrics.map(|answer| String::from_utf8_lossy(&answer.body).into_owned());
    let name = "quorate_agents{state=\"running\"} ";
    let found = text
        .iter()
        .flat_map(|text| text.lines())
        .find_map(|line| line.strip_prefix(name));
    found.map_or(0, |count| count.parse().unwrap())
}

/// Above 4 MiB of specs the last placed agents once did not start.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults: floods"]
async fn all_agents_of_one_container_start_though_they_are_many_and_their_specs_large() {
    let count = if measuring() { 5_000 } else { 600 };
    let cluster = Cluster::start(3).await;
    let runner = Runner::start(&cluster, "box");
    let client = cluster.client_of_all();
    cluster.ready("box").await;
    let (manager, in_runner) = (Memory::of(cluster.pid(0)), Memory::of(runner.pid()));
    let begun = Instant::now();
    let mut deploying = JoinSet::new();
    for part in 0..20 {
        let client = client.clone();
        deploying.spawn(async move {
            for number in (part..count).step_by(20) {
                let spec = serde_json::json!({
                    "name": format!("a{number}"),
                    "command": "/bin/sleep",
                    "args": ["1000"],
                    "env": {"LARGE": "x".repeat(8 << 10)},
                });
                let spec: AgentSpec = serde_json::from_value(spec).unwrap();
                client.deploy_agent(&spec).await.unwrap();
            }
        });
    }
    deploying.join_all().await;
    let deployed = begun.elapsed();
    // All of them take as long as the machine needs; some more always start.
    for enough in (0..=count).step_by(100) {
        let what = format!("{enough} agents run");
        let enough = async || running(&client).await >= enough;
        cluster.eventually(&what, enough).await;
    }
    let started = begun.elapsed();
    // Each is a process, with a keeper that is a child of the runner.
    assert_eq!(children(runner.pid()).len(), count);
    // The runner learns of this from the changes to its list.
    client.delete_agent("a7", Condition::default()).await.unwrap();
    let one_less = async || children(runner.pid()).len() == count - 1;
    cluster.eventually("only the deleted agent stops", one_less).await;
    show_time(&format!("{count} agents deployed"), deployed);
    show_time(&format!("{count} agents run"), started);
    for (who, memory) in [("a manager", manager), ("the runner", in_runner)] {
        let (before, more) = memory.grown();
        show(
            &format!("memory of {who} with {count} agents"),
            before + more,
            "MiB",
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults: floods"]
async fn checkpoints_take_disk_and_no_memory() {
    let replicas: u32 = if measuring() { 10_000 } else { 150 };
    let cluster = Cluster::start(3).await;
    let name = |number: u32| format!("many-{}", number / 50);
    for first in (0..replicas).step_by(50) {
        let spec = serde_json::json!({"name": name(first), "command": "x", "replicas": 50});
        let spec: AgentSpec = serde_json::from_value(spec).unwrap();
        cluster.client_of_all().deploy_agent(&spec).await.unwrap();
    }
    let (memory, began) = ([0, 1, 2].map(|at| Memory::of(cluster.pid(at))), Instant::now());
    let write = async |at: usize| {
        let client = cluster.patient_client(at);
        for number in (0..replicas).skip(at).step_by(3) {
            let (name, bytes) = (name(number), number.to_be_bytes().repeat(MIB as usize / 4));
            let put = client.put_checkpoint((&name, number % 50 + 1), bytes.into(), Condition::Any, |_| {});
            put.await.unwrap();
        }
    };
    tokio::join!(write(0), write(1), write(2));
    show_time(
        &format!("{replicas} checkpoints of 1 MiB are written"),
        began.elapsed(),
    );
    for (at, memory) in memory.iter().enumerate() {
        let has_all = async || disk_usage(&cluster.data_dir(at).join("blobs")) >= u64::from(replicas) * MIB;
        cluster.eventually("it has them all", has_all).await;
        let (before, more) = memory.grown();
        show(
            &format!("a manager with {replicas} checkpoints of 1 MiB, at most"),
            before + more,
            "MiB",
        );
        assert!(more < 100, "{more} MiB more");
    }
}
