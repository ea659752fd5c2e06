//! Sessions of a manager that has more work than it can do at once.

use futures::FutureExt;

use super::*;
use crate::{
    model::StreamService,
    session::{OpenError, connection::open::OPENINGS},
};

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

#[tokio::test(flavor = "multi_thread")]
async fn a_reconnecting_runner_renews_its_lease_before_its_placements_are_read() {
    let bench = Bench::start().await;
    let runner = bench.runner("box-1").await;
    drop(bench.session(&runner, 5).await);
    let (agent, _) = bench.agent(1, runner.id).await;
    let is_running = |state: &State| state.replica(replica(agent)).unwrap().state == AgentState::Running;
    let mut about = bench.about(&runner, 5);
    about.placements = vec![bench.seen(agent, AgentState::Running)];

    let core = &bench.server.core;
    let turns = (core.hellos.turn().await, core.first_lists.turn().await);
    let mut peer = bench.introduce(&runner, about).await;
    peer.welcome().await;
    heartbeat(&mut peer, 1).await;
    bench.agent(2, runner.id).await;
    assert!(!is_running(&bench.consensus.state()));

    drop(turns);
    assert_eq!(peer.desired().await.1.len(), 2);
    bench.until("the report is applied", is_running).await;
    bench.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_result_in_a_hello_does_not_wait_for_the_first_list() {
    let bench = Bench::start().await;
    let runner = bench.runner("box-1").await;
    drop(bench.session(&runner, 5).await);
    let (agent, _) = bench.agent(1, runner.id).await;
    let mut about = bench.about(&runner, 5);
    about.placements = vec![bench.seen(agent, AgentState::Failed)];

    let turn = bench.server.core.first_lists.turn().await;
    bench.introduce(&runner, about).await.welcome().await;
    let state = bench.consensus.state();
    assert_eq!(state.replica(replica(agent)).unwrap().state, AgentState::Failed);
    drop(turn);
    bench.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn openings_wait_for_a_slot_while_heartbeats_continue() {
    let bench = Bench::start().await;
    let (first, second) = (bench.runner("box-1").await, bench.runner("box-2").await);
    let mut open = bench.session(&first, 5).await;

    let slots = bench.server.core.openings.acquire_many(OPENINGS as u32).await;
    let mut waiting = bench.hello(&second, 6).await;
    heartbeat(&mut open, 1).await;
    heartbeat(&mut open, 2).await;
    assert!(!bench.consensus.state().container(second.id).unwrap().holds(6));
    drop(slots);
    waiting.welcome().await;
    bench.stop().await;
}

#[tokio::test]
async fn a_burst_of_connections_is_queued_while_the_manager_is_busy() {
    let bench = Bench::start().await;
    bench.runner("box-1").await;
    // This blocks the runtime's only thread, so nothing is accepted meanwhile.
    for _ in 0..300 {
        std::net::TcpStream::connect_timeout(&bench.address, WAIT).unwrap();
    }
    bench.stop().await;
}

/// Stops a manager, and recovers a new cluster from a copy of its data.
async fn recovered(lost: Bench) -> Bench {
    lost.shutdown.cancel();
    lost.running.stop().await;
    let dir = TempDir::new().unwrap();
    let copied = std::process::Command::new("cp")
        .arg("-aT")
        .args([lost._dir.path(), dir.path()])
        .status();
    assert!(copied.unwrap().success());
    let fatal: Fatal = Arc::new(|why| panic!("{why}"));
    let stores = Stores::open(dir.path(), fatal).await.unwrap();
    let remains = crate::consensus::RecoveredState::read(stores).await.unwrap();
    remains.recover(1, "recovered".into()).await.unwrap();
    Bench::start_in(dir, lost.ca.clone(), false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_abandoned_placement_has_a_new_epoch_in_a_delayed_first_list() {
    let bench = Bench::start().await;
    let runner = bench.runner("box-1").await;
    let mut peer = bench.session(&runner, 5).await;
    let spec = r#"{"name": "web", "command": "sh", "on_disconnect": "at_least_once"}"#;
    let (id, spec) = (AgentId(1), serde_json::from_str(spec).unwrap());
    for command in [
        AgentCommand::Deploy { id, spec },
        AgentCommand::Place(vec![binding(id, runner.id)]),
    ] {
        bench.propose(Command::Agent(command)).await.result.unwrap();
    }
    let epoch = peer.desired().await.1[0].epoch;
    peer.send(FromRunner::Report(bench.seen(id, AgentState::Running)))
        .await;
    let is_running = |state: &State| state.replica(replica(id)).unwrap().state == AgentState::Running;
    bench.until("the report is applied", is_running).await;

    let bench = recovered(bench).await;
    let turn = bench.server.core.first_lists.turn().await;
    let mut peer = bench.hello(&runner, 5).await;
    peer.welcome().await;
    assert_eq!(bench.seen(id, AgentState::Running).epoch, epoch);
    drop(turn);
    assert!(peer.desired().await.1[0].epoch > epoch);
    bench.stop().await;
}
