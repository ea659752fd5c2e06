//! Emergency stops, with real processes.

use quorate::dev::docker::docker;
use quorate_client::{Page, types::EmergencyStopRequest};
use quorate_model::{AgentState, Desired};
use serde_json::json;

use crate::stage::{IDLE, Stage};

/// Prints the arguments of all `sleep` processes, which identify the agents.
const SLEEPERS: &str = "echo $(ps -o args | awk '$1 == \"sleep\" { print $2 }' | sort)";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_stop_survives_a_leader_change_and_resumes_exactly_its_agents() {
    let mut stage = Stage::with(&["a"]).await;
    for (name, seconds, team) in [("web", 1001, "x"), ("idle", 1002, "x"), ("other", 1003, "y")] {
        let fields = json!({"labels": {"team": team}, "on_disconnect": "at_least_once"});
        stage.deploy(name, &format!("exec sleep {seconds}"), fields).await;
        stage.running(name).await;
    }
    stage.ok("agent pause idle --wait").await;
    let preview = stage.ok("emergency stop -l team=x --dry-run").await;
    let expected = "cover 2 agent(s), pause 1 of them and stop 1 replica(s): idle, web";
    assert!(preview.contains(expected), "{preview}");
    stage.shows("a", SLEEPERS, "1001 1003").await;

    let leader = stage.cluster.leader().await;
    let follower = stage.cluster.patient_client((leader + 1) % 3);
    let request = EmergencyStopRequest {
        selector: "team=x".parse().unwrap(),
        all: false,
        reason: "overspending".into(),
    };
    let id = follower.create_emergency_stop(&request).await.unwrap().id;
    // The same request finds the same stop, and returns once the processes are gone.
    let repeated = stage
        .ok("emergency stop -l team=x --reason overspending -q")
        .await;
    assert_eq!(repeated.trim(), id.to_string());
    assert_eq!(stage.inside("a", SLEEPERS), "1003");
    let reason = format!("paused by emergency stop {id}: overspending; `quorate emergency resume {id}`");
    stage.reaches("web", AgentState::Paused, &reason).await;

    stage.cluster.kill(leader);
    assert_ne!(stage.cluster.leader().await, leader);
    stage.fails("agent restart web", 4, "overspending").await;
    let deploy = "agent deploy --name web --label team=x --unset file --wait -- exec sleep 1004";
    stage.fails(deploy, 1, "overspending").await;
    let listed = stage.ok("emergency list").await;
    assert!(
        listed.contains("team=x") && listed.contains("overspending"),
        "{listed}"
    );
    assert!(
        stage
            .ok(&format!("emergency get {id}"))
            .await
            .contains("idle, web")
    );

    let resumed = stage.ok(&format!("emergency resume {id}")).await;
    assert!(resumed.contains("1 agent(s) resumed"), "{resumed}");
    stage.shows("a", SLEEPERS, "1003 1004").await;
    assert_eq!(stage.client.agent("idle").await.unwrap().desired, Desired::Paused);
    assert_eq!(stage.ok("emergency ls -q").await, "");
    assert_eq!(stage.ok("emergency ls --resumed -q").await.trim(), id.to_string());
    let events = stage.ok(&format!("events --kind cluster --object {id}")).await;
    assert!(
        events.contains("emergency_stopped") && events.contains("emergency_resumed"),
        "{events}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_stop_fails_its_wait_and_names_a_replica_that_it_cannot_reach() {
    let stage = Stage::with(&["a"]).await;
    stage
        .deploy("web", IDLE, json!({"on_disconnect": "at_least_once"}))
        .await;
    stage.running("web").await;
    docker(&["pause", &stage.on_engine("a")]).unwrap();
    let stop = "emergency stop --all --reason drill";
    stage
        .fails(stop, 1, "may still be running: web/1 in container a")
        .await;
    docker(&["unpause", &stage.on_engine("a")]).unwrap();
    stage.cluster.ready("a").await;
    stage.shows("a", SLEEPERS, "").await;
    stage.ok(stop).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_requests_stop_nothing_and_a_covered_job_is_not_run_again() {
    let stage = Stage::with_processes(&["a"]).await;
    stage.ok("agent run --name nightly -- true").await;
    let long = format!("stop --all --reason {}", "x".repeat(201));
    for (line, code, words) in [
        ("stop --reason why", 2, "--all"),
        ("stop --all", 2, "--reason"),
        ("stop --all -l a=b --reason why", 2, "cannot be used with"),
        ("stop --selector= --reason why", 2, "no agents were specified"),
        ("stop --all --reason=", 2, "1 to 200 characters"),
        (long.as_str(), 2, "1 to 200 characters"),
        ("stop -l team=none --reason why", 4, "would cover no agent"),
        ("resume nightly", 2, "not an emergency stop id"),
        ("resume x-aaaaaaaaaaaaa", 3, "no emergency stop"),
        ("get x-aaaaaaaaaaaaa", 3, "quorate emergency ls"),
    ] {
        stage.fails(&format!("emergency {line}"), code, words).await;
    }
    let stops = stage.client.emergency_stops(true, &Page::default()).await;
    assert_eq!(stops.unwrap().items, []);

    stage.ok("emergency stop --all --reason drill").await;
    stage.fails("agent run --name nightly -- false", 4, "drill").await;
    assert_eq!(stage.client.agent("nightly").await.unwrap().generation, 1);
}
