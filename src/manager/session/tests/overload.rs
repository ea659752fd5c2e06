//! Sessions of a manager that has more work than it can do at once.

use futures::FutureExt;

use super::*;
use crate::{model::StreamService, session::OpenError};

/// Sends a heartbeat and waits for its acknowledgement, so the manager has handled all earlier frames.
async fn heartbeat(peer: &mut Peer, seq: u64) {
    peer.send(FromRunner::Heartbeat { seq, applied: 0 }).await;
    assert_eq!(peer.read().await, FromManager::HeartbeatAck { seq });
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_wait_for_room_while_heartbeats_and_other_writes_continue() {
    let bench = Bench::start().await;
    let runner = bench.runner("box-1").await;
    let mut peer = bench.session(&runner, 5).await;
    let (agent, _) = bench.agent(1, runner.id).await;
    peer.desired().await;
    let is_running = |state: &State| state.replica(replica(agent)).unwrap().state == AgentState::Running;

    let full = bench.server.core.reports.admit(usize::MAX).await;
    peer.send(FromRunner::Report(bench.seen(agent, AgentState::Running)))
        .await;
    heartbeat(&mut peer, 1).await;
    bench.agent(2, runner.id).await;
    assert_eq!(peer.desired().await.1.len(), 2);
    assert!(!is_running(&bench.consensus.state()));

    drop(full);
    bench.until("the report is applied", is_running).await;
    bench.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_opens_during_a_backlog_and_its_reports_follow() {
    let bench = Bench::start().await;
    let runner = bench.runner("box-1").await;
    drop(bench.session(&runner, 5).await);
    let (agent, _) = bench.agent(1, runner.id).await;
    let is_running = |state: &State| state.replica(replica(agent)).unwrap().state == AgentState::Running;
    let mut about = bench.about(&runner, 5);
    about.placements = vec![bench.seen(agent, AgentState::Running)];

    let full = bench.server.core.reports.admit(usize::MAX).await;
    let mut peer = bench.introduce(&runner, about).await;
    peer.welcome().await;
    peer.desired().await;
    heartbeat(&mut peer, 1).await;
    assert!(!is_running(&bench.consensus.state()));

    drop(full);
    bench.until("the report is applied", is_running).await;
    bench.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_runner_that_leaves_during_a_backlog_loses_no_result() {
    let bench = Bench::start().await;
    let runner = bench.runner("box-1").await;
    let mut peer = bench.session(&runner, 5).await;
    let (agent, _) = bench.agent(1, runner.id).await;
    peer.desired().await;

    let full = bench.server.core.reports.admit(usize::MAX).await;
    peer.send(FromRunner::Report(bench.seen(agent, AgentState::Failed)))
        .await;
    heartbeat(&mut peer, 1).await;
    peer.send(FromRunner::Goodbye).await;
    while peer.try_read().await.is_some() {}
    let state = bench.consensus.state();
    assert_eq!(state.replica(replica(agent)).unwrap().state, AgentState::Failed);
    drop(full);
    bench.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_runner_that_leaves_loses_no_result_when_the_commit_is_slow() {
    let bench = Bench::start().await;
    let runner = bench.runner("box-1").await;
    let mut peer = bench.session(&runner, 5).await;
    let (agent, _) = bench.agent(1, runner.id).await;
    peer.desired().await;

    // This overdraws the runner's rate limit, which delays its next entry by about 7 s.
    let (id, limits) = (runner.id, bench.server.core.allowances.of(runner.id));
    let entry = Command::Container(ContainerCommand::Leave { id, boot: 5 });
    while limits.afford(&entry).now_or_never().is_some() {}
    for _ in 0..900 {
        limits.afford(&entry).now_or_never();
    }
    peer.send(FromRunner::Report(bench.seen(agent, AgentState::Failed)))
        .await;
    peer.send(FromRunner::Goodbye).await;
    let stream = bench.server.core.streams.open(id, StreamService::Engine).await;
    assert!(matches!(
        stream,
        Err(OpenError::SessionEnded | OpenError::NoSession)
    ));
    while peer.try_read().await.is_some() {}
    let state = bench.consensus.state();
    assert_eq!(state.replica(replica(agent)).unwrap().state, AgentState::Failed);
    bench.stop().await;
}
