//! Output arrives whole, or the exit code says that it did not.

use quorate::dev::docker::docker;
use quorate_model::AgentState;
use serde_json::json;
use tokio::time::timeout;

use crate::{stage::Stage, support::PATIENCE};

#[tokio::test(flavor = "multi_thread")]
async fn a_filter_may_finish_after_the_script_has_exited() {
    let stage = Stage::with_processes(&["a"]).await;
    let script = "mkfifo pipe; (trap '' TERM; exec <pipe; sleep 0.3; cat) & echo hello >pipe";
    assert_eq!(stage.ok(&format!("agent run --rm -- {script}")).await, "hello\n");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_slow_reader_gets_more_output_than_the_log_keeps() {
    let stage = Stage::with(&["a"]).await;
    let line = "agent run --rm -- yes $(seq -s '' 3000) | head -c 38000000; touch /tmp/done";
    let run = stage.command(line).spawn().unwrap();
    stage.shows("a", "sleep 1; ls /tmp", "done").await;
    let output = timeout(PATIENCE, run.wait_with_output()).await.unwrap().unwrap();
    assert_eq!((output.status.code(), output.stdout.len()), (Some(0), 38_000_000));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_run_fails_when_a_full_disk_loses_its_output() {
    let mut stage = Stage::with(&[]).await;
    stage.add("a", "--tmpfs /data/logs:size=64k,mode=700").await;
    // The second job finds the disk full from the start.
    for _ in 0..2 {
        stage
            .fails("agent run --rm -- seq 20000", 1, "some of its output was lost")
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lines_that_are_stored_in_parts_are_shown_and_counted_whole() {
    let stage = Stage::with_processes(&["a"]).await;
    let script = "echo first; seq -s '' 9000; printf slow; sleep 2.5; echo aside >&2; sleep 1; echo ly";
    let long: String = (1..=9000).map(|n| n.to_string()).collect();
    let all = stage
        .ok(&format!("agent run --name two --replicas 2 -- {script}"))
        .await;
    let own: Vec<_> = all
        .lines()
        .filter_map(|line| line.strip_prefix("two/2 | "))
        .collect();
    assert!(own == ["first", long.as_str(), "slowly"], "{} lines", own.len());
    let last = stage.fed("agent logs two --replica 1 --tail 1", b"").await;
    assert_eq!(last.stdout, b"slowly\n");
    assert!(
        !String::from_utf8_lossy(&last.stderr).contains("not kept"),
        "{last:?}"
    );
    let timed = stage.ok("agent logs two --replica 1 --tail 3 -t").await;
    let texts: Vec<_> = timed
        .lines()
        .map(|line| line.split_once("Z ").unwrap().1)
        .collect();
    assert!(texts == [long.as_str(), "slowly"], "{} lines", texts.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_previous_log_is_explained() {
    let stage = Stage::with_processes(&["a"]).await;
    stage
        .deploy("web", "echo first; exec sleep 1000", json!({}))
        .await;
    stage.running("web").await;
    let explanation = "replica 1 has no output from an earlier placement";
    stage.fails("agent logs web --previous", 0, explanation).await;
    for line in ["agent logs web --previous", "agent logs web --previous -o json"] {
        assert_eq!(stage.ok(line).await, "");
    }

    stage.ok("agent update web --env A=1 --wait").await;
    let shown = stage.fed("agent logs web --previous", b"").await;
    assert_eq!(shown.stdout, b"first\n");
    let filtered = stage.fed("agent logs web --previous --tail 0", b"").await;
    for output in [shown, filtered] {
        let notes = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.success() && !notes.contains(explanation),
            "{output:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_log_that_is_gone_is_reported() {
    let mut stage = Stage::with(&["a"]).await;
    stage.deploy("job", "echo rows", json!({"kind": "job"})).await;
    stage.reaches("job", AgentState::Stopped, "status 0").await;
    stage.inside("a", "rm -r /data/logs/*");
    stage
        .fails("agent logs job", 0, "retained: its container has discarded")
        .await;
    assert_eq!(stage.ok("agent logs job").await, "rows\n");
    // The retained tail is in memory, so it is lost when all managers stop at once.
    (0..3).for_each(|at| stage.cluster.kill(at));
    (0..3).for_each(|at| stage.cluster.restart(at));
    stage.cluster.serving().await;
    stage.fails("agent logs job", 0, "there is no log").await;
    docker(&["stop", &stage.on_engine("a")]).unwrap();
    stage
        .fails("agent logs job", 1, "container `a`, which is stopped or lost")
        .await;
    stage.ok("container rm a").await;
    stage
        .fails("agent logs job", 1, "a container that has been removed")
        .await;
}
