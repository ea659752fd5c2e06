//! Migrations that are held at each of their steps, while something happens to the leader, the runners or a container.

use std::fs;

use quorate::dev::docker::docker;
use quorate_model::{
    ContainerState,
    MigrationStep::{self, Done, Failed, Freeze, Prepare, Release, Undo, Undone, Verify},
};
use serde_json::json;

use crate::{counting::COUNT, stage::Stage, support::Cluster};

/// One agent for each step, and how its migration from `a` to `b` ends: if both stay, if `b` is lost, and if `a` is.
const STEPS: [(&str, MigrationStep, [MigrationStep; 3]); 5] = [
    ("prepare", Prepare, [Done, Undone, Done]),
    ("freeze", Freeze, [Done, Undone, Done]),
    ("undo", Undo, [Undone, Undone, Undone]),
    ("verify", Verify, [Done, Failed, Done]),
    ("release", Release, [Done, Done, Done]),
];

/// A counter that does not stand by, or does not end, while a file says so.
fn script() -> String {
    format!(
        r#"held() {{ while [ -e /shared/hold-$QUORATE_AGENT-$1 ]; do sleep 0.1; done; }}
        [ $QUORATE_EPOCH = 0 ] && held start
        trap 'kill $!; wait; held end-$HERE; exit' TERM
        {COUNT} & wait"#
    )
}

const HOLDS: [&str; 5] = [
    "prepare-start",
    "freeze-end-a",
    "undo-end-a",
    "verify-check-b",
    "release-end-a",
];

/// Five migrations, each held at another step.
async fn at_each_step() -> Stage {
    let mut stage = Stage::of(Cluster::of(3)).await;
    stage.add_sharing("a", "").await;
    for (name, step, _) in STEPS {
        let check = "[ ! -e /shared/hold-$QUORATE_AGENT-check-$HERE ]";
        let mut fields = json!({"stop_grace_seconds": 300, "rebalance": false});
        match step {
            Prepare => fields["handover"] = json!("standby"),
            Verify => {
                fields["health"] = json!({"kind": "exec", "command": ["sh", "-c", check], "interval_seconds": 1, "grace_seconds": 300})
            }
            Release => fields["on_disconnect"] = json!("at_least_once"),
            _ => {}
        }
        stage.deploy(name, &script(), fields).await;
    }
    for (name, ..) in STEPS {
        stage.counts_in(name, "a").await;
    }
    stage.add_sharing("b", "").await;
    for hold in HOLDS {
        fs::write(stage.shared().join(format!("hold-{hold}")), "").unwrap();
    }
    for (name, step, _) in STEPS {
        stage.ok(&format!("agent migrate {name} --no-wait")).await;
        if step == Undo {
            let id = stage.steps_to(name, Freeze).await.id;
            stage.ok(&format!("migration cancel {id}")).await;
        }
        stage.steps_to(name, step).await;
    }
    stage
}

async fn assert_still_held(stage: &Stage) {
    for (name, step, _) in STEPS {
        assert_eq!(stage.migration(name).await.unwrap().step, step);
    }
}

/// Lets all go on. Each migration ends as its column says, and each agent then counts on, in the container that is left if one is lost.
async fn all_end(stage: &Stage, column: usize, left: Option<&str>) {
    for hold in HOLDS {
        fs::remove_file(stage.shared().join(format!("hold-{hold}"))).unwrap();
    }
    for (name, step, ends) in STEPS {
        stage.steps_to(name, ends[column]).await;
        let container = left.unwrap_or(if ends[column] == Done { "b" } else { "a" });
        match step {
            Release => drop(stage.runs_in(name, container).await),
            _ => stage.counts_in(name, container).await,
        }
    }
}

async fn lose(stage: &Stage, container: &str) {
    docker(&["kill", &stage.on_engine(container)]).unwrap();
    let is_fenced = async || stage.client.container(container).await.unwrap().fenced;
    stage.cluster.eventually("it is fenced", is_fenced).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_new_leader_goes_on_at_every_step() {
    let mut stage = at_each_step().await;
    let leader = stage.cluster.leader().await;
    stage.cluster.kill(leader);
    stage.ok("container label a --label after=election").await;
    assert_still_held(&stage).await;
    all_end(&stage, 0, None).await;
}

/// A new start of a runner is told everything again, and reports everything again.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn every_step_is_repeated_by_an_operator_and_by_runners_that_come_back() {
    let stage = at_each_step().await;
    for (name, step, _) in STEPS {
        stage
            .fails(&format!("agent migrate {name}"), 4, "already being moved")
            .await;
        let cancel = format!("migration cancel {}", stage.migration(name).await.unwrap().id);
        match step {
            Undo => drop(stage.ok(&cancel).await),
            Verify | Release => stage.fails(&cancel, 4, "past its cutover").await,
            _ => {}
        }
    }
    for name in ["a", "b"] {
        let before = stage.client.container(name).await.unwrap().version;
        stage.inside(name, "kill -9 $(cat /tmp/runner)");
        let is_back = async || {
            let now = stage.client.container(name).await.unwrap();
            now.version > before && now.state == ContainerState::Ready && now.manager.is_some()
        };
        stage.cluster.eventually("its runner is back", is_back).await;
    }
    assert_still_held(&stage).await;
    all_end(&stage, 0, None).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn the_target_dies_at_every_step() {
    let stage = at_each_step().await;
    lose(&stage, "b").await;
    all_end(&stage, 1, Some("a")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn the_source_dies_at_every_step() {
    let stage = at_each_step().await;
    lose(&stage, "a").await;
    all_end(&stage, 2, Some("b")).await;
}
