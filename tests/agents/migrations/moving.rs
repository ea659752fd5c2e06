//! Migrations by hand, drains and rebalances.

use std::time::{Duration, Instant};

use quorate::dev::docker::docker;
use quorate_client::types::MigrateRequest;
use quorate_model::{AgentState, ContainerState, DrainState, MigrationStep};
use serde_json::json;

use crate::{
    counting::{assert_one_copy_and_no_loss, unsettled},
    stage::{IDLE, Stage, epochs},
    support::{
        Cluster,
        figures::{measuring, percentile, show_time},
        runner::Runner,
    },
};

const SMALL: &str = "-e QUORATE_CAPACITY_CPU_MILLIS=100";

async fn drain_is(stage: &Stage, container: &str, state: Option<DrainState>) {
    let is = async || {
        stage
            .client
            .container(container)
            .await
            .unwrap()
            .drain
            .map(|drain| drain.state)
            == state
    };
    stage
        .cluster
        .eventually(&format!("{container} is {state:?}"), is)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_replica_moves_with_its_count_and_what_can_not_be_done_is_refused() {
    let mut stage = Stage::of(Cluster::of(3)).await;
    stage.add_sharing("a", "").await;
    stage
        .count("one", json!({"resources": {"cpu_millis": 200}}))
        .await;
    let deaf = "trap '' TERM; while :; do sleep 1; done";
    stage.deploy("deaf", deaf, json!({"stop_grace_seconds": 1})).await;
    let bystander = stage.count("bystander", json!({})).await;
    stage.fails("agent migrate one", 4, "no other container").await;
    stage.add_sharing("b", "").await;
    stage.add_sharing("small", SMALL).await;
    stage.ok("container cordon b").await;
    for (line, code, words) in [
        ("agent migrate one --to nowhere", 3, "nowhere"),
        ("agent migrate one --to a", 4, "already"),
        ("agent migrate one --to b", 4, "cordoned"),
        ("agent migrate one --to small", 4, "cannot host the replica"),
        ("agent migrate one --replica 2", 3, "replica"),
        ("migration cancel m-aaaaaaaaaaaaa", 3, "migration"),
    ] {
        stage.fails(line, code, words).await;
    }
    stage.ok("container uncordon b").await;

    stage.counts_in("one", "a").await;
    stage.ok("agent migrate one").await;
    stage.counts_in("one", "b").await;
    let done = stage.steps_to("one", MigrationStep::Done).await;
    stage
        .fails(&format!("migration cancel {}", done.id), 4, "past its cutover")
        .await;
    assert!(stage.ok("migration ls").await.contains("done"));
    assert!(stage.ok("events --object one").await.contains("migration_done"));
    assert!(stage.ok("cluster audit").await.contains("migrat"));
    // Who never answers the freeze is killed after its grace.
    stage.ok("agent migrate deaf --to b").await;
    stage
        .shows("a", "ps | grep -c '[w]hile :; do sleep 1;'", "0")
        .await;
    assert_eq!(epochs(&stage.running("bystander").await), epochs(&bystander));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_drain_has_a_planned_downtime_and_loses_no_count() {
    let mut stage = Stage::of(Cluster::of(3)).await;
    stage.add_sharing("a", "").await;
    stage.add_sharing("b", "").await;
    for handover in ["cold", "standby"] {
        let mut at = stage
            .count(handover, json!({"handover": handover}))
            .await
            .container_name
            .unwrap()
            .to_string();
        let mut downtimes = Vec::new();
        for _ in 0..if measuring() { 100 } else { 2 } {
            stage.ok(&format!("container drain {at}")).await;
            let moved = stage.steps_to(handover, MigrationStep::Done).await;
            stage.ok(&format!("container undrain {at}")).await;
            downtimes.extend(moved.downtime_millis.map(Duration::from_millis));
            at = moved.to;
            stage.counts_in(handover, &at).await;
        }
        for percent in [50, 99] {
            show_time(
                &format!("downtime of a drain, {handover}: p{percent}"),
                percentile(downtimes.clone(), percent),
            );
        }
        stage.ok(&format!("agent rm {handover} --yes")).await;
    }
}

/// By the evidence of the processes, not by what managers believe.
fn assert_never_fewer(stage: &Stage, fewest: usize) {
    let evidence = std::fs::read_to_string(stage.shared().join("evidence")).unwrap();
    let mut acting = 0;
    for line in evidence.lines() {
        acting += usize::from(line.contains(" began "));
        if line.contains(" ended ") {
            acting -= 1;
            assert!(acting >= fewest, "{acting} are left after `{line}`");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn two_drains_at_once_keep_the_budget() {
    let mut stage = Stage::of(Cluster::of(3)).await;
    for name in ["a", "b", "c", "d", "e"] {
        stage.add_sharing(name, "").await;
    }
    // A replica is healthy once it has counted: the check looks for its first checkpoint.
    let check = "grep -q \"^three/$QUORATE_REPLICA $QUORATE_EPOCH began\" /shared/evidence";
    let fields = json!({
        "replicas": 3, "anti_affinity": [{"by": "container"}], "update": {"min_healthy": 2, "max_parallel": 3},
        "health": {"kind": "exec", "command": ["sh", "-c", check], "interval_seconds": 1},
    });
    stage.count("three", unsettled(fields)).await;
    for _ in 0..if measuring() { 100 } else { 2 } {
        let replicas = stage.all_running("three").await.replicas;
        let [one, other] = [0, 1].map(|at| replicas[at].container_name.clone().unwrap());
        let lines = [&one, &other].map(|name| format!("container drain {name}"));
        tokio::join!(stage.ok(&lines[0]), stage.ok(&lines[1]));
        stage.ok("container undrain -l !none").await;
    }
    assert_never_fewer(&stage, 2);
    (1..=3).for_each(|ordinal| assert_one_copy_and_no_loss(&stage.told(&format!("three/{ordinal}"))));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_drain_of_everything_stops_nobody_unless_it_is_forced() {
    let stage = Stage::with(&["a", "b"]).await;
    stage.deploy("one", IDLE, json!({})).await;
    let one = stage.running("one").await;
    let host = one.container_name.as_deref().unwrap();
    stage
        .fails("container drain -l !none --deadline 1s", 1, "cannot move one/1")
        .await;
    drain_is(&stage, host, Some(DrainState::Paused)).await;
    stage.needs_attention("drain_stuck", "missed its deadline").await;
    stage
        .ok(&format!(
            "container drain {host} --deadline 1s --on-deadline abort --no-wait"
        ))
        .await;
    drain_is(&stage, host, None).await;
    assert_eq!(stage.running("one").await.epoch, one.epoch);

    stage
        .ok(&format!(
            "container drain {host} --deadline 1s --on-deadline force"
        ))
        .await;
    stage
        .reaches("one", AgentState::Pending, "no container accepts agents")
        .await;
    stage.shows(host, "pidof sleep | wc -w", "0").await;
    stage.ok(&format!("container undrain {host}")).await;
    stage.running("one").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_runner_that_is_told_to_end_has_its_agents_moved_first() {
    let mut stage = Stage::of(Cluster::of(3)).await;
    stage.add("a", "-e QUORATE_DRAIN_ON_STOP=1m").await;
    stage.deploy("one", IDLE, json!({})).await;
    stage.running("one").await;
    stage.add("b", "").await;
    docker(&["stop", "--time", "100", &stage.on_engine("a")]).unwrap();
    stage.steps_to("one", MigrationStep::Done).await;
    docker(&["start", &stage.on_engine("a")]).unwrap();
    drain_is(&stage, "a", None).await;
    stage.runs_in("one", "b").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_rebalance_fills_a_new_container_within_its_bound_and_does_not_swing() {
    let mut stage = Stage::of(Cluster::of(3).set("rebalance.every", "0s")).await;
    let size = "-e QUORATE_CAPACITY_CPU_MILLIS=1000 -e QUORATE_CAPACITY_MEMORY=64GiB";
    stage.add("a", size).await;
    let fields = json!({"replicas": 7, "on_disconnect": "at_least_once", "resources": {"cpu_millis": 100}});
    stage.deploy("web", IDLE, unsettled(fields)).await;
    stage
        .deploy("exclusive", IDLE, json!({"resources": {"cpu_millis": 100}}))
        .await;
    stage.all_running("web").await;
    stage.running("exclusive").await;
    stage.add("b", size).await;

    let planned = stage.client.weigh(10).await.unwrap();
    assert!(
        planned.moves.len() == 4 && planned.score_after < planned.score,
        "{planned:?}"
    );
    assert!(stage.ok("cluster rebalance --dry-run").await.contains("web/"));
    assert!(stage.migration("web").await.is_none());
    for (line, in_b) in [
        ("cluster rebalance --max-moves 1", "1"),
        ("cluster rebalance", "4"),
    ] {
        stage.ok(line).await;
        stage.shows("b", "pidof sleep | wc -w", in_b).await;
    }
    stage.shows("a", "pidof sleep | wc -w", "4").await;
    assert!(stage.client.weigh(10).await.unwrap().moves.is_empty());
    assert!(stage.migration("exclusive").await.is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manager_that_returns_gets_sessions_again_and_a_new_container_gets_replicas() {
    let managers = Cluster::of(3).set("rebalance.every", "1s");
    let mut stage = Stage::without_docker(managers).await;
    stage.cluster.kill(0);
    let start = |number| Runner::start(&stage.cluster, &format!("box-{number}"));
    let mut runners = vec![start(0)];
    let fields = json!({"replicas": 2, "on_disconnect": "at_least_once", "resources": {"cpu_millis": 400}});
    stage.deploy("web", IDLE, unsettled(fields)).await;
    stage.all_running("web").await;
    runners.extend((1..12).map(start));
    stage.steps_to("web", MigrationStep::Done).await;
    let held_by = async |stage: &Stage, holds: &dyn Fn(u64) -> bool| {
        let all = stage.client.containers(&Default::default()).await.unwrap().items;
        all.iter()
            .filter(|one| one.state == ContainerState::Ready && one.manager.is_some_and(holds))
            .count()
    };
    stage
        .cluster
        .eventually("all are ready", async || held_by(&stage, &|_| true).await == 12)
        .await;
    let before = stage.all_running("web").await;
    stage.cluster.restart(0);
    stage
        .cluster
        .eventually("it holds some", async || {
            held_by(&stage, &|id| id == 1).await >= 2
        })
        .await;
    assert_eq!(epochs(&stage.all_running("web").await), epochs(&before));
    stage.ok("agent stop web --wait").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn all_replicas_of_a_container_that_dies_go_on_elsewhere_from_their_checkpoints() {
    let mut stage = Stage::of(Cluster::of(3)).await;
    let replicas: usize = if measuring() { 200 } else { 10 };
    stage.add_sharing("a", "").await;
    let script = "exec quorate example-agent --count --every 20000 --fill 65536 --evidence /shared/evidence";
    stage
        .deploy(
            "many",
            script,
            json!({"replicas": replicas, "resources": {"cpu_millis": 1}}),
        )
        .await;
    let names: Vec<_> = (1..=replicas).map(|ordinal| format!("many/{ordinal}")).collect();
    let all_have = async |stage: &Stage, what: &str, times: usize| {
        let has = |name: &String| stage.told(name).iter().filter(|one| one.what == what).count() >= times;
        stage
            .cluster
            .eventually(what, async || names.iter().all(has))
            .await;
    };
    all_have(&stage, "saved", 1).await;
    stage.add_sharing("b", "").await;
    stage.add_sharing("c", "").await;
    docker(&["kill", &stage.on_engine("a")]).unwrap();
    let killed = Instant::now();
    stage
        .cluster
        .eventually("it is fenced", async || {
            stage.client.container("a").await.unwrap().fenced
        })
        .await;
    let fenced = Instant::now();
    all_have(&stage, "began", 2).await;
    show_time(
        &format!("{replicas} replicas resume after a kill"),
        killed.elapsed(),
    );
    show_time(
        &format!("{replicas} replicas resume after the fence"),
        fenced.elapsed(),
    );
    names
        .iter()
        .for_each(|name| assert_one_copy_and_no_loss(&stage.told(name)));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_example_in_python_is_moved_with_its_database() {
    let stage = Stage::with_processes(&[]).await;
    let _runners = ["a", "b"].map(|name| {
        Runner::start_with(&stage.cluster, name, |runner| {
            runner.env("PATH", "/usr/bin:/bin");
        })
    });
    let example = concat!(env!("CARGO_MANIFEST_DIR"), "/config/examples/tally/tally");
    stage.ok(&format!("config put tally.py {example}.py")).await;
    stage.ok(&format!("agent deploy -f {example}.toml --wait")).await;
    let logs = async |line: &str| stage.ok(line).await;
    stage
        .cluster
        .eventually("it saves", async || {
            logs("agent logs tally").await.contains("saved")
        })
        .await;
    let asked = MigrateRequest::default();
    stage
        .cluster
        .eventually("it may move", async || {
            stage.client.migrate("tally", &asked).await.is_ok()
        })
        .await;
    stage.steps_to("tally", MigrationStep::Done).await;
    let before = logs("agent logs tally --previous").await;
    let resumed = before.lines().last().unwrap().replace("saved", "resumed with");
    stage
        .cluster
        .eventually(&resumed, async || {
            logs("agent logs tally").await.contains(&resumed)
        })
        .await;
    assert!(!resumed.contains(" 0 "), "{before}");
    stage.ok("agent stop tally --wait").await;
}
