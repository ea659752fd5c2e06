//! Replicas, updates and the verbs around them.

use quorate::dev::docker::docker;
use quorate_client::types::AgentView;
use quorate_model::{AgentState, RolloutState};
use serde_json::json;

use crate::stage::{API, IDLE, Stage, epochs};

async fn rollout(stage: &Stage, name: &str, state: RolloutState) -> AgentView {
    stage
        .until(name, |agent| {
            agent
                .rollout
                .as_ref()
                .is_some_and(|rollout| rollout.state == state)
        })
        .await
}

/// How many replicas are the same placement as before.
fn kept(now: &AgentView, before: &AgentView) -> usize {
    epochs(now)
        .iter()
        .filter(|epoch| epochs(before).contains(epoch))
        .count()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn an_agent_is_scaled_updated_rolled_back_paused_and_restarted() {
    let mut stage = Stage::with(&["a", "b"]).await;
    let fields =
        json!({"replicas": 2, "spread": "container", "env": {"V": "1"}, "update": {"settle_seconds": 0}});
    stage.deploy("web", IDLE, fields).await;
    let first = stage.running("web").await;
    assert_ne!(first.replicas[0].container, first.replicas[1].container);
    assert!(
        stage
            .ok("agent update web --env V=2 --dry-run")
            .await
            .contains("would be stopped: 2")
    );
    tokio::join!(
        stage.ok("agent update web --label a=1"),
        stage.ok("agent update web --label b=2")
    );
    stage.ok("agent scale web 3 --wait").await;
    let scaled = stage.running("web").await;
    assert_eq!(
        (&epochs(&scaled)[..2], scaled.spec.labels.iter().count()),
        (&epochs(&first)[..], 2)
    );
    assert_eq!(
        scaled.replicas[0].reason, first.replicas[0].reason,
        "it is the same process"
    );
    stage
        .fails("agent scale web 0", 2, "use a value from 1 to 1000")
        .await;
    stage
        .fails("agent scale web 2 --if-version 1", 4, "precondition_failed")
        .await;

    stage.ok("agent update web --env V=2").await;
    let leader = stage.cluster.leader().await;
    stage.cluster.kill(leader);
    rollout(&stage, "web", RolloutState::Done).await;
    assert_eq!(stage.ok("agent exec web --replica 3 -- echo $V").await, "2\n");
    assert!(stage.ok("agent history web").await.trim_end().ends_with("env"));
    stage.ok("agent rollback web --wait").await;
    assert_eq!(stage.ok("agent exec web --replica 3 -- echo $V").await, "1\n");

    stage.ok("agent pause web --wait").await;
    stage.reaches("web", AgentState::Paused, "").await;
    assert_eq!(stage.inside("a", "pidof sleep; true"), "");
    stage.ok("agent resume web").await;
    let resumed = epochs(&stage.running("web").await);
    stage.ok("agent restart web --wait").await;
    assert!(epochs(&stage.running("web").await).iter().min() > resumed.iter().max());
    stage.ok("agent rm web --wait").await;
    stage.fails("agent get web", 3, "not_found").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broken_update_of_ten_replicas_leaves_nine_alone() {
    let stage = Stage::with_processes(&["a"]).await;
    stage
        .deploy(
            "web",
            IDLE,
            json!({"replicas": 10, "update": {"settle_seconds": 1}}),
        )
        .await;
    let before = stage.running("web").await;
    let broken = "agent update web --wait --set health.kind=ready -- echo no database >&2; exit 3";
    stage.fails(broken, 1, "generation 2 failed: replica").await;
    let after = rollout(&stage, "web", RolloutState::Reverted).await;
    stage
        .needs_attention("rollout_reverted", "generation 2 failed")
        .await;
    let same = after
        .replicas
        .iter()
        .zip(&before.replicas)
        .filter(|(now, before)| now.reason == before.reason);
    assert_eq!(
        (same.count(), after.counts.running, &after.spec),
        (9, 10, &before.spec)
    );
    stage.fails("agent logs web --previous", 0, "| no database").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn who_displaces_another_starts_once_that_one_has_ended() {
    let mut stage = Stage::with(&[]).await;
    stage.add("a", "-e QUORATE_CAPACITY_CPU_MILLIS=100").await;
    let script =
        "umask 022; trap 'sleep 1; echo left > /tmp/low; exit' USR1; echo runs > /tmp/low; sleep 1000 & wait";
    let fields = json!({"resources": {"cpu_millis": 100}, "preemptible": true, "stop_signal": "USR1"});
    stage.deploy("low", script, fields).await;
    stage.shows("a", "cat /tmp/low", "runs").await;
    assert_eq!(
        stage
            .ok("agent run --cpu 100 --set priority=1 -- cat /tmp/low")
            .await,
        "left\n"
    );
    stage.running("low").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_rollout_keeps_to_its_policy_and_a_newer_spec_gets_past_a_broken_one() {
    let stage = Stage::with(&["a"]).await;
    tokio::join!(
        bounds_and_ways_out(&stage),
        settling(&stage),
        files_in_each_form(&stage)
    );
}

async fn bounds_and_ways_out(stage: &Stage) {
    let put = async |mode: &str| {
        assert!(
            stage
                .fed("config put mode", mode.as_bytes())
                .await
                .status
                .success()
        )
    };
    put("good").await;
    let script = format!(
        "{API}; test $V = bad -o $(cat $QUORATE_CONFIGS/mode) = bad || api ready --post-data=; {IDLE}"
    );
    let fields = json!({
        "replicas": 4, "env": {"V": "1"}, "configs": [{"name": "mode", "on_change": "restart"}],
        "health": {"kind": "ready", "grace_seconds": 3600}, "local_api": "loopback", "stop_grace_seconds": 0,
        "update": {"max_parallel": 3, "min_healthy": 2, "settle_seconds": 0},
    });
    stage.deploy("four", &script, fields).await;
    let first = stage.running("four").await;

    // Two are replaced: it would be one without `max_parallel`, and three without `min_healthy`.
    stage
        .ok("agent update four --env V=bad --set update.deadline_seconds=1 --set update.on_failure=pause")
        .await;
    let paused = rollout(stage, "four", RolloutState::Paused).await;
    let reason = &paused.rollout.as_ref().unwrap().reason;
    assert!(reason.contains("is not healthy after 1 s"), "{reason}");
    stage
        .needs_attention("rollout_failed", "is not healthy after 1 s")
        .await;
    let generations = |agent: &AgentView| {
        agent
            .replicas
            .iter()
            .map(|one| one.generation)
            .eq([2, 2, 1, 1].map(Some))
    };
    assert_eq!(kept(&stage.until("four", generations).await, &first), 2);

    stage
        .ok("agent update four --env V=3 --set update.deadline_seconds=600 --set update.on_failure=revert")
        .await;
    let mended = rollout(stage, "four", RolloutState::Done).await;
    assert_eq!(
        (
            kept(&mended, &first),
            mended.counts.running,
            mended.counts.updated
        ),
        (0, 4, 4)
    );

    // A config that changes is held to the same bounds.
    put("bad").await;
    let waits = |agent: &AgentView| {
        agent
            .replicas
            .iter()
            .filter(|one| one.reason.contains("not passed yet"))
            .count()
            == 2
    };
    assert_eq!(kept(&stage.until("four", waits).await, &mended), 2);
    put("good").await;
    let again = rollout(stage, "four", RolloutState::Done).await;

    stage.ok("agent update four --set command=not-there").await;
    assert_eq!(
        kept(&rollout(stage, "four", RolloutState::Reverted).await, &again),
        2
    );
    stage.ok("agent rollback four --to 1 --wait").await;
    assert_eq!(stage.ok("agent exec four --replica 4 -- echo $V").await, "1\n");
}

/// An agent that has to settle for longer is still untouched when a later one has been replaced.
async fn settling(stage: &Stage) {
    let mut before = Vec::new();
    for (name, seconds) in [("slow", 3600), ("quick", 3)] {
        let update = json!({"settle_seconds": seconds, "deadline_seconds": 7200});
        stage.deploy(name, IDLE, json!({"update": update})).await;
        before.push(stage.running(name).await);
        stage.ok(&format!("agent update {name} --env V=2")).await;
    }
    rollout(stage, "quick", RolloutState::Done).await;
    assert_eq!(kept(&stage.running("slow").await, &before[0]), 1);
}

/// Each `deploy` replaces the whole spec of the one before it.
async fn files_in_each_form(stage: &Stage) {
    let toml =
        "name = 'filed'\ncommand = 'sleep'\nargs = ['1000']\nworking_dir = '/etc'\nenv = { FORM = 'toml' }";
    let yaml = "name: filed\ncommand: sleep\nargs: ['1000']\nworking_dir: /bin\nupdate: {settle_seconds: 0}";
    for (file, text, expected) in [("a.toml", toml, "/etc toml\n"), ("a.yaml", yaml, "/bin\n")] {
        std::fs::write(stage.cluster.bundle().join(file), text).unwrap();
        stage.ok(&format!("agent deploy -f {file} --wait")).await;
        assert_eq!(stage.ok("agent exec filed -- echo $PWD $FORM").await, expected);
    }
    stage
        .fails("agent deploy -f a.toml --if-version 1", 4, "precondition_failed")
        .await;
}

/// It counted as a restart, and the roll-out was reverted.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_lease_that_runs_out_stops_only_exclusive_agents_and_fails_no_rollout() {
    let stage = Stage::with(&["a"]).await;
    // The replicas keep their placements, however late the runner is back.
    stage.ok("cluster liveness set --fence 10m").await;
    let script =
        format!("{API}; until test -e /tmp/$V; do usleep 200000; done; api ready --post-data=; {IDLE}");
    let fields = json!({
        "replicas": 3, "env": {"V": "1"}, "local_api": "loopback",
        "health": {"kind": "ready", "grace_seconds": 3600}, "update": {"settle_seconds": 0},
    });
    stage.inside("a", "touch /tmp/1");
    stage.deploy("web", &script, fields).await;
    stage
        .deploy(
            "any",
            "exec tail -f /dev/null",
            json!({"on_disconnect": "at_least_once"}),
        )
        .await;
    stage.running("any").await;
    stage.running("web").await;
    stage.ok("agent update web --env V=2").await;
    let before = stage
        .reaches("web", AgentState::Starting, "has not passed yet")
        .await;

    let signal = |name| docker(&["kill", "--signal", name, &stage.on_engine("a")]).unwrap();
    signal("STOP");
    stage.shows("a", "sleep 0.5; ps | grep -c 'lease[=]'", "0").await;
    assert_eq!(
        stage.inside("a", "echo $(pidof sleep) $(pidof tail | wc -w)"),
        "1"
    );
    signal("CONT");
    let after = stage
        .until("web", |agent| {
            let mut both = agent.replicas.iter().zip(&before.replicas);
            agent.counts.running >= 2
                && both.all(|(now, then)| now.reason.starts_with("running as") && now.reason != then.reason)
        })
        .await;
    assert_eq!(
        (after.generation, kept(&after, &before), after.restarts),
        (2, 3, 0)
    );
    stage.inside("a", "touch /tmp/2");
    rollout(&stage, "web", RolloutState::Done).await;
}
