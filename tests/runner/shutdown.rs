//! The goodbye and the results that a runner reports when it shuts down.

use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use quorate_model::{AgentId, AgentKind, AgentState, session::FromRunner};

use crate::{
    scripted::{Peer, Scene, home_of, pid_in, shell},
    support::{
        PATIENCE,
        process::{lives, send_signal},
    },
};

/// Longer than any test.
const NEVER: Duration = Duration::from_secs(600);

/// A job that exits with 0 on SIGTERM.
struct Job {
    main: i32,
    shim: i32,
}

impl Job {
    /// Starts it in a new session.
    async fn start(scene: &Scene) -> (Self, Peer) {
        let (mut peer, _) = scene.manager.session(NEVER).await;
        let script = "trap 'exit 0' TERM; echo $$ > pid; while :; do sleep 0.05; done";
        let mut job = shell(1, 1, script);
        job.spec.kind = AgentKind::Job;
        let file = home_of(scene.dir.path(), &job).join("pid");
        peer.desire(1, &[job]).await;
        let reason = peer.report(AgentId(1), AgentState::Running).await.reason;
        let shim = reason
            .split([' ', ';'])
            .find_map(|word| word.parse().ok())
            .unwrap();
        let main = peer.meanwhile(pid_in(&file)).await;
        (Self { main, shim }, peer)
    }

    /// This blocks the runner's only thread, so that the runner does not notice the exit before the test's next step.
    fn block_until_exited(&self) {
        let began = Instant::now();
        while lives(self.shim) {
            assert!(began.elapsed() < PATIENCE, "the job does not exit");
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

async fn expect_result_in_next_session(scene: &Scene) -> Peer {
    let (peer, hello) = scene.manager.session(NEVER).await;
    let codes: Vec<_> = hello.placements.iter().map(|report| report.exit_code).collect();
    assert_eq!(codes, [Some(0)]);
    peer
}

#[tokio::test]
async fn a_result_is_repeated_if_the_manager_dies_before_it_confirms_the_goodbye() {
    let scene = Scene::start_with(|config| config.drain_on_stop = Duration::from_millis(1)).await;
    let (job, mut peer) = Job::start(&scene).await;
    send_signal(job.main, Signal::SIGTERM);
    peer.report(AgentId(1), AgentState::Stopped).await;
    scene.runner.shutdown.cancel();
    peer.goodbye().await;
    drop(peer);
    let mut peer = expect_result_in_next_session(&scene).await;
    assert_eq!(peer.next().await, FromRunner::Drain);
    scene.runner.stop(peer).await;
}

#[tokio::test]
async fn a_runner_that_shuts_down_between_sessions_reports_its_results() {
    let scene = Scene::start().await;
    let (job, peer) = Job::start(&scene).await;
    drop(peer);
    let _unanswered = scene.manager.accept().await;
    send_signal(job.main, Signal::SIGTERM);
    job.block_until_exited();
    scene.runner.shutdown.cancel();
    let peer = expect_result_in_next_session(&scene).await;
    scene.runner.stop(peer).await;
}

#[tokio::test]
async fn a_runner_that_shuts_down_before_its_welcome_says_goodbye() {
    let scene = Scene::start().await;
    let mut unanswered = scene.manager.accept().await;
    assert!(matches!(unanswered.read().await, FromRunner::Hello { .. }));
    scene.runner.shutdown.cancel();
    let (peer, _) = scene.manager.session(NEVER).await;
    scene.runner.stop(peer).await;
}

#[tokio::test]
async fn a_runner_without_agents_repeats_an_unconfirmed_goodbye() {
    let scene = Scene::start().await;
    let (mut peer, _) = scene.manager.session(NEVER).await;
    peer.desire(1, &[]).await;
    peer.applied(1).await;
    scene.runner.shutdown.cancel();
    peer.goodbye().await;
    drop(peer);
    let (peer, _) = scene.manager.session(NEVER).await;
    scene.runner.stop(peer).await;
}

#[tokio::test]
async fn a_job_that_gets_sigterm_together_with_its_runner_has_no_result() {
    for drain_on_stop in [Duration::ZERO, Duration::from_secs(1)] {
        let scene = Scene::start_with(|config| config.drain_on_stop = drain_on_stop).await;
        let (job, mut peer) = Job::start(&scene).await;
        send_signal(job.shim, Signal::SIGTERM);
        job.block_until_exited();
        scene.runner.shutdown.cancel();
        loop {
            match peer.next().await {
                FromRunner::Report(report) => assert_eq!(report.exit_code, None, "{report:?}"),
                FromRunner::Goodbye => break,
                _ => {}
            }
        }
        drop(peer);
        scene.runner.end().await.unwrap();
    }
}

#[tokio::test]
async fn a_job_that_gets_sigterm_alone_reports_its_exit_code() {
    let scene = Scene::start().await;
    let (job, mut peer) = Job::start(&scene).await;
    send_signal(job.shim, Signal::SIGTERM);
    assert_eq!(
        peer.report(AgentId(1), AgentState::Stopped).await.exit_code,
        Some(0)
    );
    scene.runner.stop(peer).await;
}
