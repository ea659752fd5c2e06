//! Agents outlive their runner, but not the lack of one.

use quorate_model::AgentState;
use serde_json::json;

use crate::{
    stage::{API, IDLE, Stage, epochs},
    support::figures::measuring,
};

/// Starts a runner whenever there is none, unless `/tmp/away` is there.
const AGAIN: &str = "while :; do test -e /tmp/away || { quorate runner & echo $! > /tmp/runner; wait $!; }; usleep 50000; done";

/// Does something to the runner of ten agents again and again, and sees that they notice nothing.
async fn outlive(stage: &Stage, harm: &str) {
    stage
        .deploy("ten", IDLE, json!({"replicas": 10, "local_api": "loopback"}))
        .await;
    let mut agent = stage.running("ten").await;
    stage.shows("a", "pidof sleep | wc -w", "10").await;
    let before = (stage.inside("a", "pidof sleep"), epochs(&agent), 0);
    for _ in 0..if measuring() { 50 } else { 3 } {
        stage.inside("a", harm);
        agent = stage
            .until("ten", |now| {
                now.version > agent.version && now.state == AgentState::Running
            })
            .await;
        assert!(
            agent
                .replicas
                .iter()
                .all(|replica| replica.reason.contains("reattached")),
            "{agent:?}"
        );
        // It answers once the new runner has a lease of its own.
        let line = format!("agent exec ten -- {API}; until api self; do :; done");
        assert!(
            stage
                .ok(&line)
                .await
                .contains(&format!("\"epoch\":{}", agent.epoch))
        );
    }
    assert_eq!(
        (stage.inside("a", "pidof sleep"), epochs(&agent), agent.restarts),
        before
    );
    stage.ok("agent stop ten --wait").await;
    assert_eq!(stage.inside("a", "pidof sleep; true"), "");
    stage.shows("a", "pidof exe", "").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn agents_outlive_a_runner_that_is_killed() {
    let mut stage = Stage::with(&[]).await;
    stage.add_running("a", "", AGAIN).await;
    outlive(&stage, "kill -9 $(cat /tmp/runner)").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn agents_outlive_the_upgrade_of_a_runner_that_is_the_first_process() {
    let mut stage = Stage::with(&[]).await;
    stage
        .add_running("a", "", "cp /bin/quorate /q; exec /q runner")
        .await;
    stage.inside("a", "ln -sf /bin/quorate /q");
    outlive(&stage, "kill -USR2 1").await;
    assert!(
        stage
            .inside("a", "cat /proc/1/cmdline")
            .starts_with("/bin/quorate")
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn without_a_runner_finished_work_stays_finished_and_nothing_is_left_for_long() {
    let mut stage = Stage::with(&[]).await;
    stage.add_running("a", "", AGAIN).await;
    let leave = "kill -STOP $(cat /tmp/runner); touch /tmp/away; kill -9 $(cat /tmp/runner)";
    let script = "echo began; until test -e /tmp/away; do sleep 0.1; done; echo alone; exit 5";
    stage.deploy("job", script, json!({"kind": "job"})).await;
    stage.running("job").await;
    stage.inside(
        "a",
        &format!("{leave}; while pidof exe; do sleep 0.1; done; rm /tmp/away"),
    );
    let job = stage.reaches("job", AgentState::Failed, "status 5").await;
    assert_eq!(
        (job.restarts, &*stage.ok("agent logs job").await),
        (0, "began\nalone\n")
    );

    for (name, policy) in [("one", "exclusive"), ("any", "at_least_once")] {
        stage
            .deploy(
                name,
                "setsid sleep 1000 & exec sleep 1000",
                json!({"on_disconnect": policy}),
            )
            .await;
    }
    stage.shows("a", "pidof sleep | wc -w", "4").await;
    stage.inside("a", leave);
    stage.reaches("one", AgentState::Pending, "is unavailable").await;
    assert_eq!(
        stage.inside("a", "ps | grep -c 'lease[=]'; true"),
        "0",
        "its replica may be placed elsewhere now"
    );
    stage.shows("a", "sleep 0.5; pidof sleep exe", "").await;
    assert_eq!(stage.client.agent("job").await.unwrap().state, AgentState::Failed);
}
