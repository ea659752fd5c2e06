//! Open sessions: lists, reports, heartbeats, and their ends.

use super::*;
use crate::{
    model::{ContainerState, LivenessTimeouts},
    session::{Count, liveness::fan_in::FanIn},
};

#[tokio::test(flavor = "multi_thread")]
async fn a_hello_makes_the_container_ready_and_the_first_list_is_not_older() {
    let bench = Bench::start().await;
    let runner = bench.runner("box-1").await;
    let mut peer = bench.hello(&runner, 5).await;
    let managers = vec!["session-1".to_owned()];
    assert_eq!(peer.welcome().await, (runner.id, managers, 8_000));
    let (revision, agents) = peer.desired().await;
    let container = bench.container(runner.id);
    assert_eq!((container.state, container.boot), (ContainerState::Ready, 5));
    assert!(container.connected > 0 && revision >= container.connected);
    assert_eq!(container.holder(), Some(bench.consensus.id()));
    assert_eq!(agents, []);
    bench.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_fields_of_a_report_enter_the_log_as_sentences_until_the_cluster_is_finalized() {
    let bench = Bench::start_with(false).await;
    let mut leadership = bench.consensus.watch_leadership();
    leadership.wait_for(Option::is_some).await.unwrap();
    for command in [ClusterCommand::Finalize { version: 4 }, bootstrap(&bench.ca)] {
        bench.propose(Command::Cluster(command)).await.result.unwrap();
    }
    let runner = bench.runner("box-1").await;
    let mut peer = bench.session(&runner, 5).await;
    let (agent, _) = bench.agent(1, runner.id).await;
    for (number, why) in [(1, "disk full"), (2, "quota exceeded")] {
        let mut report = bench.seen(agent, AgentState::Running);
        report.number = number;
        report.reason = "behind".into();
        report.details.save_failure = Some(why.into());
        peer.send(FromRunner::Report(report)).await;
        let has_failure = |state: &State| state.save_failure(replica(agent)) == Some(why);
        let state = bench.until("the failure is known", has_failure).await;
        let placement = state.active(replica(agent)).unwrap();
        assert_eq!(placement.details.from_text, number == 1);
        assert_eq!(placement.reason == "behind", number == 2);
        let finalize = ClusterCommand::Finalize { version: 5 };
        bench.propose(Command::Cluster(finalize)).await.result.unwrap();
    }
    bench.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn agents_are_told_of_reported_stopped_and_forgotten() {
    let bench = Bench::start().await;
    let runner = bench.runner("box-1").await;
    let mut peer = bench.session(&runner, 5).await;
    let (agent, epoch) = bench.agent(1, runner.id).await;
    let (revision, list) = peer.desired().await;
    assert!(revision >= epoch);
    assert_eq!(
        (list[0].replica.agent, list[0].epoch, list[0].run),
        (agent, epoch, true)
    );
    assert_eq!(peer.specs[&(agent, list[0].generation)].command, "sh");

    peer.send(FromRunner::Report(bench.seen(agent, AgentState::Running)))
        .await;
    let in_state =
        |wanted| move |state: &State| state.replica(replica(agent)).is_some_and(|r| r.state == wanted);
    bench
        .until("it is reported running", in_state(AgentState::Running))
        .await;

    bench.want(agent, Desired::Stopped).await;
    let (later, list) = peer.desired().await;
    assert!(later > revision);
    assert_eq!(
        (list.len(), list[0].run),
        (1, false),
        "reports alone change no list"
    );
    peer.send(FromRunner::Report(bench.seen(agent, AgentState::Stopped)))
        .await;
    bench.until("it is stopped", in_state(AgentState::Stopped)).await;
    assert_eq!(peer.desired().await.1, []);
    bench.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_hello_tells_of_agents_is_reported_before_the_welcome() {
    let bench = Bench::start().await;
    let runner = bench.runner("box-1").await;
    let first = bench.session(&runner, 5).await;
    let (agent, _) = bench.agent(1, runner.id).await;
    drop(first);
    let mut about = bench.about(&runner, 5);
    about.placements = vec![bench.seen(agent, AgentState::Running)];
    let mut peer = bench.introduce(&runner, about).await;
    peer.welcome().await;
    let state = bench.consensus.state();
    assert_eq!(state.replica(replica(agent)).unwrap().state, AgentState::Running);
    assert_eq!(peer.desired().await.1.len(), 1);
    bench.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_that_ended_for_good_is_not_given_to_a_new_start_of_the_runner() {
    let bench = Bench::start().await;
    let runner = bench.runner("box-1").await;
    let mut peer = bench.session(&runner, 5).await;
    let (agent, _) = bench.agent(1, runner.id).await;
    assert_eq!(peer.desired().await.1.len(), 1);
    peer.send(FromRunner::Report(bench.seen(agent, AgentState::Failed)))
        .await;
    assert_eq!(peer.desired().await.1, []);
    let mut again = bench.hello(&runner, 6).await;
    again.welcome().await;
    assert_eq!(again.desired().await.1, []);
    bench.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_heartbeat_is_counted_and_acknowledged() {
    let bench = Bench::start().await;
    let runner = bench.runner("box-1").await;
    let mut peer = bench.session(&runner, 5).await;
    for seq in [1, 2, 3] {
        peer.send(FromRunner::Heartbeat { seq, applied: 0 }).await;
        assert_eq!(peer.read().await, FromManager::HeartbeatAck { seq });
        assert!(bench.counted.lock().unwrap().contains(&(runner.id, 5, seq)));
    }
    bench.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn heartbeats_are_acknowledged_while_the_first_list_waits_for_its_turn() {
    let bench = Bench::start().await;
    let runner = bench.runner("box-1").await;
    drop(bench.session(&runner, 5).await);
    bench.agent(1, runner.id).await;
    let turn = bench.server.core.first_lists.turn().await;
    let mut peer = bench.hello(&runner, 5).await;
    peer.welcome().await;
    peer.send(FromRunner::Heartbeat { seq: 1, applied: 0 }).await;
    assert_eq!(peer.read().await, FromManager::HeartbeatAck { seq: 1 });
    bench.agent(2, runner.id).await;
    drop(turn);
    assert_eq!(peer.desired().await.1.len(), 2);
    bench.stop().await;
}

/// A dead runner that was fenced was ready again.
#[tokio::test(flavor = "multi_thread")]
async fn a_heartbeat_of_a_start_that_does_not_count_is_not_counted() {
    let bench = Bench::start().await;
    let runner = bench.runner("box-1").await;
    let _peer = bench.session(&runner, 5).await;
    let counted = Arc::<Mutex<Vec<DigestEntry>>>::default();
    let counting = counted.clone();
    let incarnation = 1;
    let peers = Peers::new(Arc::new(Alone), LocalNode { id: 1, incarnation });
    let count: Count = Arc::new(move |digest| counting.lock().unwrap().extend(&digest.heartbeats));
    let fan_in = FanIn::start(bench.consensus.clone(), peers, count);
    for (boot, strangers) in [(4, vec![runner.id]), (5, vec![])] {
        let told = fan_in.send(vec![(runner.id, boot, 1)]).await.unwrap();
        assert_eq!(told.strangers, strangers);
    }
    assert_eq!(*counted.lock().unwrap(), [(runner.id, 5, 1)]);
    bench.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_runner_is_told_the_lease_of_the_windows_in_force_with_its_next_heartbeat() {
    let bench = Bench::start().await;
    let runner = bench.runner("box-1").await;
    let mut peer = bench.hello(&runner, 5).await;
    assert_eq!(peer.welcome().await.2, 8_000);
    peer.desired().await;
    for (seq, seconds) in [(1, 20), (2, 9)] {
        let windows = LivenessTimeouts {
            self_stop: Duration::from_secs(seconds),
            fence: Duration::from_secs(30),
            ..LivenessTimeouts::default()
        };
        let condition = Precondition::Any;
        let set = ClusterCommand::SetWindows { windows, condition };
        bench.propose(Command::Cluster(set)).await.result.unwrap();
        peer.send(FromRunner::Heartbeat { seq, applied: 0 }).await;
        let fence_after_ms = seconds * 1_000;
        assert_eq!(peer.read().await, FromManager::Lease { fence_after_ms });
        assert_eq!(peer.read().await, FromManager::HeartbeatAck { seq });
    }
    peer.send(FromRunner::Heartbeat { seq: 3, applied: 0 }).await;
    assert_eq!(
        peer.read().await,
        FromManager::HeartbeatAck { seq: 3 },
        "nothing has changed"
    );
    bench.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_session_takes_the_place_of_the_first() {
    let bench = Bench::start().await;
    let runner = bench.runner("box-1").await;
    let mut first = bench.session(&runner, 5).await;
    let mut second = bench.session(&runner, 5).await;
    let (reason, retry) = first.refused().await;
    assert!(reason.contains("later session") && retry, "{reason}");
    second.send(FromRunner::Heartbeat { seq: 1, applied: 0 }).await;
    assert_eq!(second.read().await, FromManager::HeartbeatAck { seq: 1 });
    bench.agent(1, runner.id).await;
    assert_eq!(second.desired().await.1.len(), 1);
    bench.stop().await;
}

/// A session with another manager.
fn elsewhere(bench: &Bench, runner: &Runner, boot: u64) -> Command {
    let hello = bench.about(runner, boot);
    Command::Container(ContainerCommand::Connect {
        id: runner.id,
        boot,
        manager: 2,
        address: "127.0.0.1:1".into(),
        engine_container: None,
        labels: Labels::default(),
        capabilities: Capabilities::default(),
        resources: Resources::default(),
        start: hello.start,
        as_of: bench.consensus.state().revision(),
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_or_start_at_another_manager_ends_this_one() {
    let bench = Bench::start().await;
    let runner = bench.runner("box-1").await;
    for (boot, words) in [(5, "later session"), (6, "newer runner process")] {
        let mut peer = bench.session(&runner, 5).await;
        bench
            .propose(elsewhere(&bench, &runner, boot))
            .await
            .result
            .unwrap();
        let (reason, retry) = peer.refused().await;
        assert!(reason.contains(words) && retry, "{reason}");
    }
    bench.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_container_has_to_say_hello_again() {
    let bench = Bench::start().await;
    let runner = bench.runner("box-1").await;
    let mut peer = bench.session(&runner, 5).await;
    let judge = ContainerCommand::Judge {
        id: runner.id,
        version: bench.container(runner.id).version,
        term: bench.consensus.state().term(),
        state: ContainerState::Lost,
        fenced: true,
        reason: "no heartbeat".into(),
    };
    bench.propose(Command::Container(judge)).await.result.unwrap();
    let (reason, retry) = peer.refused().await;
    assert!(reason.contains("no heartbeat") && retry, "{reason}");
    bench.session(&runner, 5).await;
    assert_eq!(bench.container(runner.id).state, ContainerState::Ready);
    bench.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_container_is_refused_for_good() {
    let bench = Bench::start().await;
    let runner = bench.runner("box-1").await;
    let mut peer = bench.session(&runner, 5).await;
    bench.remove(runner.id).await;
    let (reason, retry) = peer.refused().await;
    assert!(reason.contains("removed") && !retry, "{reason}");
    let (reason, retry) = bench.hello(&runner, 5).await.refused().await;
    assert!(reason.contains("removed") && !retry, "{reason}");
    bench.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renewed_certificate_opens_the_next_session() {
    let bench = Bench::start().await;
    let mut runner = bench.runner("box-1").await;
    let mut peer = bench.session(&runner, 5).await;
    let csr = "nonsense".to_owned();
    peer.send(FromRunner::Renew { csr }).await;
    // Renewals follow each other slowly; a bad one must not cost the session.
    peer.send(FromRunner::Heartbeat { seq: 1, applied: 0 }).await;
    assert_eq!(peer.read().await, FromManager::HeartbeatAck { seq: 1 });

    let mut peer = bench.session(&runner, 5).await;
    let request = runner.leaf.renewal().unwrap();
    peer.send(FromRunner::Renew { csr: request.csr_pem }).await;
    let FromManager::Certificate { container, chain } = peer.read().await else {
        panic!("no certificate");
    };
    assert_eq!(container, runner.id);
    runner.leaf = Leaf::from_pem(&chain, &request.key_pem).unwrap();
    bench.session(&runner, 5).await;
    bench.stop().await;
}

/// The log had it as soon as the certificate was made. Where that was lost on its way, and the CA before was dropped, the
/// runner was shut out with what it had.
#[tokio::test(flavor = "multi_thread")]
async fn a_runner_has_moved_to_another_ca_when_it_says_so() {
    let bench = Bench::start().await;
    let runner = bench.runner("box-1").await;
    let (next, shared) = bench.keyring.successor().unwrap();
    bench.keyring.keep(&shared).unwrap();
    let first = bench.ca.fingerprint();
    bench.keyring.follow(&[first, next]).unwrap();
    let ca = |state: &State| state.runner_pin(runner.id).unwrap().ca;

    let mut peer = bench.session(&runner, 5).await;
    assert_eq!(peer.read().await, FromManager::RenewCertificate);
    let csr = runner.leaf.renewal().unwrap().csr_pem;
    peer.send(FromRunner::Renew { csr }).await;
    assert!(matches!(peer.read().await, FromManager::Certificate { .. }));
    peer.send(FromRunner::Heartbeat { seq: 1, applied: 0 }).await;
    assert_eq!(peer.read().await, FromManager::HeartbeatAck { seq: 1 });
    // Whatever was proposed of it before is in the log with this.
    bench.token(JoinRole::Runner, None, None).await;
    assert_eq!(ca(&bench.consensus.state()), first.bytes());
    peer.send(FromRunner::Renewed).await;
    bench
        .until("it has moved", |state| ca(state) == next.bytes())
        .await;
    bench.stop().await;
}

/// Who had stolen a key made a certificate for one of his own with it, and had that one for good.
#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_is_renewed_for_its_own_key_only() {
    let bench = Bench::start().await;
    let runner = bench.runner("box-1").await;
    let mut peer = bench.session(&runner, 5).await;
    let another = KeyRequest::generate().unwrap();
    peer.send(FromRunner::Renew { csr: another.csr_pem }).await;
    peer.send(FromRunner::Heartbeat { seq: 1, applied: 0 }).await;
    assert_eq!(peer.read().await, FromManager::HeartbeatAck { seq: 1 });
    bench.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_goodbye_frees_the_agents_before_the_connection_closes() {
    let bench = Bench::start().await;
    let runner = bench.runner("box-1").await;
    let mut peer = bench.session(&runner, 5).await;
    let (agent, _) = bench.agent(1, runner.id).await;
    peer.desired().await;
    peer.send(FromRunner::Goodbye).await;
    assert_eq!(peer.try_read().await, None);
    let state = bench.consensus.state();
    let container = state.container(runner.id).unwrap();
    assert_eq!((container.boot, container.fenced), (0, true));
    assert_eq!(state.replica(replica(agent)).unwrap().active, None);
    bench.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manager_that_stops_sends_runners_on() {
    let bench = Bench::start().await;
    let runner = bench.runner("box-1").await;
    let mut peer = bench.session(&runner, 5).await;
    bench.shutdown.cancel();
    let (reason, retry) = peer.refused().await;
    assert!(reason.contains("stopping") && retry, "{reason}");
    timeout(WAIT, bench.server.stopped()).await.unwrap();
    assert!(TcpStream::connect(bench.address).await.is_err());
    bench.running.stop().await;
}

/// Above 4 MiB of specs the last placed agents once did not start.
#[tokio::test(flavor = "multi_thread")]
async fn five_thousand_agents_with_large_specs_are_told_of_in_one_container() {
    const COUNT: u64 = 5_000;
    let bench = Bench::start().await;
    let runner = bench.runner("box-1").await;
    let deploy = |n: u64| {
        let spec =
            serde_json::json!({ "name": format!("a{n}"), "command": "sh", "args": ["x".repeat(8 << 10)] });
        let spec = serde_json::from_value(spec).unwrap();
        Command::Agent(AgentCommand::Deploy { id: AgentId(n), spec })
    };
    for some in (1..=COUNT).collect::<Vec<_>>().chunks(250) {
        let all = some.iter().map(|n| bench.propose(deploy(*n)));
        for reply in futures::future::join_all(all).await {
            reply.result.unwrap();
        }
    }
    let first = bench.session(&runner, 5).await;
    drop(first);
    let bindings = (1..=COUNT).map(|n| binding(AgentId(n), runner.id)).collect();
    let placed = bench.propose(Command::Agent(AgentCommand::Place(bindings))).await;
    let all = u32::try_from(COUNT).unwrap();
    assert_eq!(
        placed.result,
        Ok(Outcome::Placed {
            made: all,
            refused: 0
        })
    );

    let mut peer = bench.hello(&runner, 5).await;
    peer.welcome().await;
    let (_, list) = peer.desired().await;
    assert_eq!(list.len() as u64, COUNT);
    assert!(list.iter().all(|one| one.run));
    let sent: usize = peer.specs.values().map(|spec| spec.args[0].len()).sum();
    assert_eq!(sent as u64, COUNT * (8 << 10));
    // A change of one is another list, without any spec again.
    bench.want(AgentId(7), Desired::Stopped).await;
    let (_, list) = peer.desired().await;
    assert_eq!(list.iter().filter(|one| !one.run).count(), 1);
    bench.stop().await;
}

/// Two machines with one key took the session from each other for ever, and both ran its agents.
#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_a_runner_is_refused_once_the_runner_has_answered() {
    let bench = Bench::start().await;
    let runner = bench.runner("box-1").await;
    let mut first = bench.session(&runner, 5).await;
    let mut copy = bench.about(&runner, 6);
    copy.start.lock = 2;
    let (reason, retry) = bench.introduce(&runner, copy.clone()).await.refused().await;
    assert!(reason.contains("may still be running") && retry, "{reason}");
    first.answer().await;
    let known = |state: &State| state.container(runner.id).is_some_and(|c| c.cloned.is_some());
    bench.until("the key exists twice", known).await;
    let (reason, retry) = bench.introduce(&runner, copy).await.refused().await;
    assert!(reason.contains("duplicate runner key") && !retry, "{reason}");
    first.send(FromRunner::Heartbeat { seq: 1, applied: 0 }).await;
    assert_eq!(first.read().await, FromManager::HeartbeatAck { seq: 1 });
    bench.stop().await;
}

/// A runner that was cut off until its agents had been given to others found its place taken by a copy, and took it back.
#[tokio::test(flavor = "multi_thread")]
async fn a_runner_whose_place_a_copy_has_is_refused_for_good() {
    let bench = Bench::start().await;
    let runner = bench.runner("box-1").await;
    let first = bench.session(&runner, 5).await;
    let mut copy = bench.about(&runner, 6);
    copy.start.lock = 2;
    let mut late = bench.about(&runner, 5);
    drop(first);
    let leave = ContainerCommand::Leave {
        id: runner.id,
        boot: 5,
    };
    bench.propose(Command::Container(leave)).await.result.unwrap();
    bench.introduce(&runner, copy).await.welcome().await;
    for _ in 0..2 {
        let (reason, retry) = bench.introduce(&runner, late.clone()).await.refused().await;
        assert!(reason.contains("duplicate runner key") && !retry, "{reason}");
        late.start.session += 1;
    }
    assert_eq!(bench.container(runner.id).boot, 6);
    bench.stop().await;
}
