//! Jobs, and what a process finds when it starts.

use nix::sys::signal::Signal;
use quorate_client::types::AgentView;
use quorate_model::AgentState;
use serde_json::json;
use tokio::time::timeout;

use crate::{
    stage::{IDLE, Stage},
    support::PATIENCE,
};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_job_gives_its_output_and_exit_code_and_can_run_again() {
    let stage = Stage::with(&["a"]).await;
    for count in ["1", "2"] {
        let line =
            r"agent run --name count --user app -- echo >> /tmp/n; wc -l < /tmp/n; printf '\377'; exit 7";
        let output = stage.fed(line, b"").await;
        assert_eq!(
            (output.status.code(), &output.stdout),
            (Some(7), &[count.as_bytes(), b"\n\xff"].concat()),
            "{output:?}"
        );
    }
    let kept = stage.client.agent("count").await.unwrap();
    assert_eq!(
        (kept.state, kept.replicas[0].exit_code),
        (AgentState::Failed, Some(7))
    );
    stage
        .fails(
            "agent run --rm --timeout 1s -- sleep 100",
            124,
            "timed out after 1 s",
        )
        .await;
    stage
        .fails("agent run --rm --set command=nothing", 126, "no such program")
        .await;
    stage
        .fails(
            "agent run --rm --working-dir /etc/passwd -- true",
            126,
            "is not a directory",
        )
        .await;
    stage
        .fails(
            "agent run --rm --constraints zone=x -- true",
            1,
            "a: does not match `zone=x`",
        )
        .await;
    stage
        .ok("agent run --rm -- (setsid sleep 777 &); exec >&- 2>&-; rm -rf $PWD; true")
        .await;
    assert_eq!(stage.inside("a", "pidof sleep; true"), "");
    assert_eq!(
        stage
            .client
            .agents(&Default::default())
            .await
            .unwrap()
            .items
            .len(),
        1
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn an_agent_finds_its_containers_environment_and_nothing_of_its_runner() {
    let mut stage = Stage::with(&[]).await;
    let options = "-e API_KEY=theirs -e MODE=theirs -e QUORATE_CAPACITY_GPUS=3 --workdir /etc";
    stage
        .add_running("a", options, "exec quorate runner 7</etc/passwd")
        .await;
    let script = "echo $API_KEY $MODE $PWD $QUORATE_REPLICA $QUORATE_JOIN_TOKEN $(umask); touch ~/x; ls /proc/$$/fd; true";
    let said = stage
        .ok(&format!("agent run --rm --env MODE=ours -- {script}"))
        .await;
    assert_eq!(said, "theirs ours /etc 1 0077\n0\n1\n2\n");
    let privileges = stage
        .ok("agent run --rm -- grep NoNewPrivs /proc/self/status")
        .await;
    assert_eq!(privileges, "NoNewPrivs:\t1\n");
    assert_eq!(
        stage
            .ok("agent run --rm --set clean_env=true -- echo $API_KEY")
            .await,
        "\n"
    );

    stage
        .deploy("two", IDLE, json!({"resources": {"gpus": 2}, "replicas": 2}))
        .await;
    stage
        .until("two", |agent| {
            (agent.counts.running, agent.counts.pending) == (1, 1)
        })
        .await;
    let line = "agent run --rm --gpus 1 --constraints cap.gpu>=3 -- echo $QUORATE_GPU $CUDA_VISIBLE_DEVICES";
    assert_eq!(stage.ok(line).await, "2 2\n");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_job_that_exhausts_its_containers_memory_is_told_so_and_spares_its_neighbour() {
    let mut stage = Stage::with(&[]).await;
    let greedy = "exec dd if=/dev/zero of=/dev/null bs=900M count=1";
    stage.add("a", "--memory 300m --memory-swap 300m").await;
    stage.deploy("neighbour", IDLE, json!({})).await;
    let before = stage.running("neighbour").await;
    stage
        .fails(
            &format!("agent run --rm -- {greedy}"),
            137,
            "oom: the container ran out of memory",
        )
        .await;
    assert_eq!(stage.running("neighbour").await.replicas, before.replicas);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn what_has_ended_is_started_by_policy_or_by_verb_and_a_run_outlives_its_manager() {
    let mut stage = Stage::with(&["a"]).await;
    let second_try = "test -e ~/tried || { touch ~/tried; exit 1; }";
    stage
        .deploy("retried", second_try, json!({"restart": "on_failure"}))
        .await;
    assert_eq!(
        stage
            .reaches("retried", AgentState::Stopped, "status 0")
            .await
            .restarts,
        1
    );

    let script = "test -e /tmp/mended || exit 1; trap 'sleep 8; touch /tmp/late' TERM; touch /tmp/set; sleep 1000 & wait";
    stage
        .deploy(
            "once",
            script,
            json!({"restart": "never", "stop_grace_seconds": 0}),
        )
        .await;
    stage.reaches("once", AgentState::Failed, "status 1").await;
    stage.inside("a", "touch /tmp/mended");
    stage.ok("agent start once").await;
    stage.shows("a", "ls /tmp/set", "/tmp/set").await;
    stage.ok("agent stop once --wait").await;
    assert_eq!(
        stage.inside("a", "rm /tmp/set; ls /tmp"),
        "mended",
        "the default grace lets it finish"
    );
    stage.ok("agent start once").await;
    stage.shows("a", "ls /tmp/set", "/tmp/set").await;

    let line = "agent run --name long -- echo one | tee /tmp/began; until test -e /tmp/go; do sleep 0.1; done; echo two; exit 3";
    let run = stage.command(line).spawn().unwrap();
    stage.shows("a", "cat /tmp/began", "one").await;
    // The command line asks the first one first.
    stage.cluster.kill(0);
    stage.inside("a", "touch /tmp/go");
    let output = timeout(PATIENCE, run.wait_with_output()).await.unwrap().unwrap();
    assert_eq!(
        (output.status.code(), &output.stdout[..]),
        (Some(3), &b"one\ntwo\n"[..]),
        "{output:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scheduled_job_runs_at_its_times_and_by_hand() {
    use quorate_model::RunResult;
    let stage = Stage::with_processes(&["box"]).await;
    stage
        .fails(
            "agent deploy --name bad --schedule often -- true",
            2,
            "cron expression",
        )
        .await;
    stage
        .fails(
            "agent deploy --name bad --schedule @daily --timezone Mars -- true",
            2,
            "time zone",
        )
        .await;
    let script = "echo ran";
    stage
        .deploy(
            "report",
            script,
            serde_json::json!({"kind": "job", "schedule": "0 0 29 2 *"}),
        )
        .await;
    assert!(stage.ok("agent get report").await.contains("-02-29T00:00:00"));
    assert_eq!(
        stage.client.agent("report").await.unwrap().epoch,
        0,
        "it has never been placed"
    );
    stage.ok("agent start report --wait").await;
    assert_eq!(stage.ok("agent logs report").await, "ran\n");
    assert!(stage.ok("agent get report").await.contains("by hand"));

    stage
        .deploy(
            "report",
            script,
            serde_json::json!({"kind": "job", "schedule": "*/2 * * * * *"}),
        )
        .await;
    let on_time = |run: &&quorate_model::JobRun| {
        run.result == RunResult::Succeeded
            && run
                .due
                .is_some_and(|due| due.0 % 2000 == 0 && due <= run.started_at)
    };
    stage
        .until("report", |agent| {
            agent
                .schedule
                .as_ref()
                .unwrap()
                .runs
                .iter()
                .filter(on_time)
                .count()
                >= 2
        })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_finished_job_keeps_its_result_when_its_runner_stops_and_its_manager_dies() {
    let mut stage = Stage::with_processes(&["a"]).await;
    let [runs, done] = ["runs", "done"].map(|name| stage.cluster.dir.path().join(name));
    // The main process exits at once. Its child delays the report, so the runner shuts down in between.
    let script = format!(
        "echo run >> {}; (trap '' TERM; while kill -0 $$; do sleep 0.05; done; touch {}; sleep 2) & exit 0",
        runs.display(),
        done.display()
    );
    let manager = stage.client.container("a").await.unwrap().manager.unwrap() as usize - 1;
    stage.deploy("invoice", &script, json!({"kind": "job"})).await;
    let cluster = &stage.cluster;
    cluster
        .eventually("the job has exited", async || done.exists())
        .await;
    let mut runner = stage.processes.remove(0);
    runner.signal(Signal::SIGTERM);
    stage.cluster.kill(manager);
    assert!(runner.wait().success(), "{}", runner.log());
    assert!(!runner.log().contains("no manager confirmed"), "{}", runner.log());

    stage.add_process("b").await;
    let has_result = |job: &AgentView| job.replicas.iter().any(|one| one.exit_code == Some(0));
    stage.until("invoice", has_result).await;
    assert_eq!(std::fs::read_to_string(runs).unwrap(), "run\n");
}

/// Starts a job that notes its start and its end in the file `NAME.runs`. It ends once the file `NAME.go` exists.
async fn start_job(stage: &Stage, name: &str, flags: &str, prelude: &str) {
    let file = stage.cluster.dir.path().join(name);
    let script = "echo start >> $F.runs; until [ -e $F.go ]; do sleep 0.2; done; echo end >> $F.runs";
    let line = format!(
        "agent deploy --name {name} --set kind=job --env F={} {flags} -- {prelude}{script}",
        file.display()
    );
    stage.ok(&line).await;
    has_done(stage, name, "start").await;
    stage.running(name).await;
}

async fn has_done(stage: &Stage, name: &str, steps: &str) {
    let file = stage.cluster.dir.path().join(format!("{name}.runs"));
    let is_done = async || std::fs::read_to_string(&file).is_ok_and(|text| text.lines().eq(steps.split(' ')));
    stage
        .cluster
        .eventually(&format!("{name} has done: {steps}"), is_done)
        .await;
}

fn let_end(stage: &Stage, name: &str) {
    std::fs::write(stage.cluster.dir.path().join(format!("{name}.go")), "").unwrap();
}

/// Waits for a job's end. Returns its exit code, its attempts, and whether its outcome is unknown.
async fn outcome(stage: &Stage, name: &str) -> (Option<u8>, u32, bool) {
    let job = stage.until(name, |job| job.state.is_terminal()).await;
    let replica = &job.replicas[0];
    (replica.exit_code, replica.attempts, replica.outcome_unknown)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_repeats_a_job_only_if_it_was_killed_after_its_drain_time() {
    let mut stage = Stage::with_processes(&["a"]).await;
    start_job(&stage, "patient", "", "").await;
    start_job(&stage, "killed", "--drain 1s", "").await;
    start_job(&stage, "tidy", "--drain 1s", "trap 'exit 0' TERM; ").await;
    stage.add_process("b").await;
    stage.ok("container drain a --no-wait").await;
    has_done(&stage, "killed", "start start").await;
    assert!(stage.ok("agent get killed").await.contains("has had 2 attempts"));
    assert_eq!(outcome(&stage, "tidy").await, (None, 1, true));
    let_end(&stage, "killed");
    let is_named = async || {
        stage
            .ok("container ls -o json")
            .await
            .contains("waiting for job patient/1")
    };
    stage
        .cluster
        .eventually("the drain names the job", is_named)
        .await;
    let_end(&stage, "patient");
    stage.ok("container drain a").await;
    assert_eq!(outcome(&stage, "patient").await, (Some(0), 1, false));
    has_done(&stage, "patient", "start end").await;
    has_done(&stage, "tidy", "start").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_runner_returns_with_the_results_of_its_jobs() {
    let mut stage = Stage::with_processes(&["a"]).await;
    start_job(&stage, "plain", "", "").await;
    start_job(&stage, "once", "--at-most-once", "").await;
    let mut runner = stage.processes.remove(0);
    runner.signal(Signal::SIGKILL);
    runner.wait();
    let_end(&stage, "plain");
    let_end(&stage, "once");
    assert_eq!(outcome(&stage, "once").await, (None, 1, true));
    stage.add_process("a").await;
    for name in ["plain", "once"] {
        assert_eq!(outcome(&stage, name).await, (Some(0), 1, false), "{name}");
        has_done(&stage, name, "start end").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_lease_is_a_counted_attempt_or_an_unknown_outcome() {
    let stage = Stage::with_processes(&["a"]).await;
    stage
        .fails(
            "agent deploy --name both --at-most-once --restart on-failure -- true",
            2,
            "at_most_once",
        )
        .await;
    start_job(&stage, "plain", "", "echo $$ > $F.pid; ").await;
    start_job(&stage, "once", "--restart never", "echo $$ > $F.pid; ").await;
    (0..3).for_each(|at| stage.cluster.signal(at, Signal::SIGSTOP));
    for file in ["plain.pid", "once.pid"] {
        let pid = std::fs::read_to_string(stage.cluster.dir.path().join(file)).unwrap();
        let is_gone = async || !std::path::Path::new("/proc").join(pid.trim()).exists();
        stage
            .cluster
            .eventually("the lease has stopped the job", is_gone)
            .await;
    }
    (0..3).for_each(|at| stage.cluster.signal(at, Signal::SIGCONT));
    stage.cluster.serving().await;
    let_end(&stage, "plain");
    assert_eq!(outcome(&stage, "plain").await, (Some(0), 2, false));
    assert_eq!(outcome(&stage, "once").await, (None, 1, true));
    has_done(&stage, "plain", "start start end").await;
    has_done(&stage, "once", "start").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scheduled_run_outlasts_an_update_a_new_secret_and_a_rollback() {
    let stage = Stage::with_processes(&["a"]).await;
    let file = stage.cluster.dir.path().join("nightly");
    let script = "echo start$V$KEY >> $F.runs; until [ -e $F.go ]; do sleep 0.2; done; echo end >> $F.runs";
    let fields = json!({
        "kind": "job", "schedule": {"cron": "0 3 29 2 *"}, "env": {"F": file, "V": "1"},
        "secrets": [{"name": "key", "env": "KEY"}],
    });
    assert!(stage.fed("secret put key", b"a").await.status.success());
    stage.deploy("nightly", script, fields).await;
    stage.ok("agent start nightly").await;
    has_done(&stage, "nightly", "start1a").await;
    stage.ok("agent update nightly --env V=2 --wait").await;
    stage.ok("agent update nightly --env V=3 --wait").await;
    stage.ok("agent rollback nightly --to 2 --wait").await;
    assert!(stage.fed("secret put key", b"b").await.status.success());
    assert_eq!(
        stage.client.agent("nightly").await.unwrap().state,
        AgentState::Running
    );
    let_end(&stage, "nightly");
    assert_eq!(outcome(&stage, "nightly").await, (Some(0), 1, false));
    stage.ok("agent start nightly --wait").await;
    has_done(&stage, "nightly", "start1a end start2b end").await;
}
