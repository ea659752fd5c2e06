//! Exit codes of the commands that wait for a change, and of `agent run`.

use std::process::Stdio;

use nix::sys::signal::Signal;
use quorate_model::AgentState;
use serde_json::json;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Child,
};

use crate::{
    stage::{IDLE, Stage},
    support::process::send_signal,
};

/// Starts a command, and returns once it has printed its first line.
async fn begin(stage: &Stage, line: &str) -> Child {
    let mut command = stage.command(line);
    let mut child = command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut first = String::new();
    BufReader::new(child.stdout.as_mut().unwrap())
        .read_line(&mut first)
        .await
        .unwrap();
    assert!(!first.is_empty(), "{line}: {:?}", child.wait_with_output().await);
    child
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wait_fails_when_another_change_undoes_its_own() {
    let stage = Stage::with_processes(&["a"]).await;
    for (name, other, expected) in [
        ("one", "rollback", "was updated again"),
        ("two", "stop", "two is stopped"),
        ("three", "rm", "was removed"),
    ] {
        stage
            .deploy(name, IDLE, json!({"update": {"settle_seconds": 0}}))
            .await;
        stage.running(name).await;
        // The new replica never reports that it is ready.
        let waiting = begin(
            &stage,
            &format!("agent deploy --name {name} --reset --set health.kind=ready --wait -- {IDLE}"),
        )
        .await;
        stage.ok(&format!("agent {other} {name}")).await;
        let output = waiting.wait_with_output().await.unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.code() == Some(1) && said.contains(expected),
            "{other}: {output:?}"
        );
    }
    let again = format!("agent deploy --name two --wait -- {IDLE}");
    stage.fails(&again, 1, "quorate agent start two").await;
    stage.ok("agent update two --env A=1 --wait").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wait_sees_a_late_crash_and_the_end_of_a_job() {
    let stage = Stage::with_processes(&["a"]).await;
    let crash = "agent deploy --name crash --set update.settle=1m --wait -- sleep 3; exit 1";
    let failing = "agent deploy --name failing --set kind=job --restart never --wait -- sleep 3; exit 3";
    let good = "agent deploy --name good --set kind=job --wait -- sleep 3";
    tokio::join!(
        stage.fails(crash, 1, "replica 1 was restarted"),
        stage.fails(failing, 1, "agent failing has failed"),
        stage.ok(good),
    );
    // A retry changes nothing, and must not take the time between two crashes for success.
    let retry = stage.fed(&crash.replace("--wait", "--wait=8s"), b"").await;
    assert_eq!(retry.status.code(), Some(1), "{retry:?}");
    assert_eq!(
        stage
            .ok("agent get good -o jsonpath=.replicas[0].exit_code")
            .await,
        "0\n"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_is_waited_for_without_being_asked() {
    let stage = Stage::with_processes(&["a"]).await;
    let typed = async |line: &str, code: i32, words: &str| {
        let output = stage.command_as_typed(line).output().await.unwrap();
        let said = String::from_utf8_lossy(&output.stderr).contains(words);
        assert!(said && output.status.code() == Some(code), "{line}: {output:?}");
    };
    let service = async {
        let deploy = format!("agent deploy --name web --set update.settle=3s -- {IDLE}");
        typed(&deploy, 0, "waiting for web to run for 3 s").await;
        let missing = "agent update web --set command=/missing --set update.settle=1m";
        typed(missing, 1, "reverts to its previous spec").await;
        typed("agent stop web", 0, "done after").await;
        assert_eq!(
            stage.client.agent("web").await.unwrap().replicas[0].placement,
            None
        );
    };
    // A job has to start, but need not finish. It is not started again by an update.
    let job = async {
        let deploy = format!("agent deploy --name long --set kind=job --set update.settle=0s -- {IDLE}");
        typed(&deploy, 0, "done after").await;
        let running = stage.client.agent("long").await.unwrap();
        assert_eq!(running.counts.running, 1);
        typed("agent update long --env A=1", 4, "job `long` is running").await;
        assert_eq!(
            stage.client.agent("long").await.unwrap().generation,
            running.generation
        );
        let failing = "agent deploy --name bad --set kind=job --set update.settle=1m -- exit 3";
        typed(failing, 1, "agent bad has failed").await;
    };
    // Without a health check, a project's program must outlast the first seconds.
    let project = async {
        let dir = stage.cluster.bundle().join("late");
        std::fs::create_dir(&dir).unwrap();
        std::fs::write(dir.join("run.sh"), "sleep 3; exit 1").unwrap();
        typed("deploy late", 1, "replica 1 was restarted").await;
    };
    tokio::join!(service, job, project);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_advice_after_a_crash_shows_its_cause() {
    let stage = Stage::with_processes(&["a"]).await;
    // It crashes once, so that its state and reason show no trace of the crash afterwards.
    let mark = stage.cluster.bundle().join("crashed");
    let script = format!(
        "test -e {0} && exec sleep 1000; touch {0}; echo no database; exit 1",
        mark.display()
    );
    let deploy = format!("agent deploy --name once --set update.settle=1m --wait -- {script}");
    let failed = stage.fed(&deploy, b"").await;
    assert_eq!(failed.status.code(), Some(1), "{failed:?}");
    stage
        .until("once", |agent| agent.restarts == 1 && agent.counts.running == 1)
        .await;
    let described = stage.ok("agent get once").await;
    for advice in [String::from_utf8(failed.stderr).unwrap(), described] {
        let command = advice.rsplit_once("`quorate ").expect(&advice).1;
        let output = stage.ok(command.split_once('`').unwrap().0).await;
        assert_eq!(output, "no database\n", "{advice}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_signal_to_run_removes_its_job() {
    let stage = Stage::with_processes(&["a"]).await;
    let mut signals = vec![Signal::SIGTERM];
    // Under `nohup` the command inherits that SIGHUP is ignored.
    let nohup = quorate_model::hangup::is_ignored(&std::fs::read_to_string("/proc/self/status").unwrap());
    signals.extend((!nohup).then_some(Signal::SIGHUP));
    for signal in signals {
        let name = signal.as_str().to_lowercase();
        let mut run = begin(
            &stage,
            &format!("agent run --rm --name {name} -- echo up; exec sleep 1000"),
        )
        .await;
        send_signal(run.id().unwrap().cast_signed(), signal);
        assert_eq!(run.wait().await.unwrap().code(), Some(128 + signal as i32));
        let desired = stage
            .fed(&format!("agent get {name} -o jsonpath=.desired"), b"")
            .await;
        assert!(
            desired.stdout == b"removed\n" || desired.status.code() == Some(3),
            "{desired:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_with_several_names_changes_all_before_it_waits_for_any() {
    let stage = Stage::with_processes(&["a"]).await;
    let ignores_term = "trap '' TERM; echo $$; while :; do sleep 1; done";
    stage
        .deploy("slow", ignores_term, json!({"stop_grace_seconds": 600}))
        .await;
    stage.deploy("quick", IDLE, json!({})).await;
    stage.running("quick").await;
    let has_started = async || !stage.fed("agent logs slow", b"").await.stdout.is_empty();
    stage.cluster.eventually("it ignores TERM", has_started).await;

    let waiting = begin(&stage, "agent stop slow absent quick --wait=600s").await;
    stage.reaches("quick", AgentState::Stopped, "").await;
    stage.reaches("slow", AgentState::Stopping, "").await;
    let pid = stage.ok("agent logs slow").await;
    send_signal(pid.trim().parse().unwrap(), Signal::SIGKILL);
    let output = waiting.wait_with_output().await.unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(3), "{errors}");
    for expected in ["`absent`", "slow: done after", "quick: done after"] {
        assert!(errors.contains(expected), "{errors}");
    }
}
