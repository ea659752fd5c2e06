use std::{sync::Arc, time::Duration};

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{
    Controller, LivenessTable, StateHandle as _,
    fixture::{SingleNode, deps},
};
use crate::{
    command::{AgentCommand, ClusterCommand, Command, ContainerCommand, EngineCommand, Precondition},
    model::{ContainerId, ContainerState, EngineId, EngineState, LivenessTimeouts},
};

fn start(alone: &SingleNode) -> (CancellationToken, Controller) {
    let stop = CancellationToken::new();
    let table = Arc::new(LivenessTable::default());
    let controller = Controller::start(alone.clone(), deps(table), stop.clone());
    (stop, controller)
}

fn batches(alone: &SingleNode) -> Vec<usize> {
    let of = |command: &Command| match command {
        Command::Agent(AgentCommand::Place(placements)) => Some(placements.len()),
        _ => None,
    };
    alone.proposed().iter().filter_map(of).collect()
}

/// The clock is paused, because these containers send no heartbeats and would be lost on a slow machine.
#[tokio::test(start_paused = true)]
async fn agents_are_placed_while_leading_and_only_then() {
    let alone = SingleNode::new();
    for n in 1..=3 {
        alone.ready(ContainerId(n), 1);
    }
    for n in 1..=5 {
        alone
            .change(|bench| bench.deploy(n, |spec| spec.replicas = 1_000))
            .unwrap();
    }
    let (stop, controller) = start(&alone);
    tokio::task::yield_now().await;
    assert!(batches(&alone).is_empty(), "a follower decides nothing");
    alone.lead(true);
    alone.until("all placed", |s| s.pending().next().is_none()).await;
    assert_eq!(batches(&alone), [2_000, 2_000, 1_000]);

    alone.deploy(3_000, "");
    alone.until("woken", |s| s.pending().next().is_none()).await;
    stop.cancel();
    controller.stopped().await;
}

#[tokio::test(start_paused = true)]
async fn the_scheduler_pauses_after_a_slow_batch_in_proportion_to_its_size() {
    let alone = SingleNode::new();
    alone.ready(ContainerId(1), 1);
    for n in 1..=2 {
        alone
            .change(|bench| bench.deploy(n, |spec| spec.replicas = 1_000))
            .unwrap();
    }
    alone.slow_down(Duration::from_secs(1));
    tokio::spawn(super::agents::schedule::run(alone.clone()));
    alone.until("placed", |s| s.pending().next().is_none()).await;
    // The first follows a full batch, and the second a batch of one.
    for (agent, millis) in [(3, 2_000), (4, 1_010)] {
        let began = Instant::now();
        alone.deploy(agent, "");
        alone.until("placed", |s| s.pending().next().is_none()).await;
        assert_eq!(began.elapsed(), Duration::from_millis(millis));
    }
}

#[tokio::test]
async fn leadership_that_is_lost_ends_the_loops() {
    let alone = SingleNode::new();
    alone.lead(true);
    let (stop, controller) = start(&alone);
    alone.ready(ContainerId(1), 1);
    alone.deploy(1, "");
    alone.until("placed", |s| s.pending().next().is_none()).await;
    alone.lead(false);
    // The controller's turn; it has nothing to await that a test could see.
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
    alone.deploy(2, "");
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert_eq!(alone.state().pending().count(), 1);
    alone.lead(true);
    alone
        .until("placed by the next one", |s| s.pending().next().is_none())
        .await;
    stop.cancel();
    controller.stopped().await;
}

#[tokio::test]
async fn an_agent_that_fits_nowhere_does_not_stand_in_the_way() {
    let alone = SingleNode::new();
    alone.ready(ContainerId(1), 1);
    alone.deploy(1, "zone=nowhere");
    alone.lead(true);
    let (stop, controller) = start(&alone);
    alone.deploy(2, "");
    alone
        .until("the other is placed", |s| s.pending().count() == 1)
        .await;
    stop.cancel();
    controller.stopped().await;
}

#[tokio::test]
async fn a_proposal_that_fails_is_not_repeated_at_once() {
    let alone = SingleNode::new();
    alone.ready(ContainerId(1), 1);
    alone.fail(true);
    alone.deploy(1, "");
    alone.lead(true);
    let (stop, controller) = start(&alone);
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(batches(&alone), [1], "one attempt a period");
    alone.fail(false);
    alone
        .until("placed later", |s| s.pending().next().is_none())
        .await;
    stop.cancel();
    controller.stopped().await;
}

#[tokio::test(start_paused = true)]
async fn a_silent_container_is_lost_and_its_agents_leave_when_it_is_fenced() {
    let alone = SingleNode::new();
    alone.ready(ContainerId(1), 7);
    alone.deploy(1, "");
    let windows = LivenessTimeouts::default();
    let started = Instant::now();
    alone.lead(true);
    let (stop, controller) = start(&alone);
    let state = |state| move |s: &crate::state::State| s.container(ContainerId(1)).unwrap().state == state;
    alone
        .until("placed", |s| s.placed(ContainerId(1)).is_some())
        .await;
    alone.until("suspect", state(ContainerState::Suspect)).await;
    alone.until("lost", state(ContainerState::Lost)).await;
    assert!(
        alone.state().placed(ContainerId(1)).is_some() || started.elapsed() >= windows.fence,
        "an exclusive agent stays until the container is fenced"
    );
    alone
        .until("fenced", |s| s.placed(ContainerId(1)).is_none())
        .await;
    assert!(started.elapsed() >= windows.fence, "never early");

    alone.ready(ContainerId(2), 1);
    alone
        .until("elsewhere", |s| s.placed(ContainerId(2)).is_some())
        .await;
    stop.cancel();
    controller.stopped().await;
}

#[tokio::test(start_paused = true)]
async fn the_leader_ends_an_earlier_fence_once_the_leases_of_before_have_ended() {
    let alone = SingleNode::new();
    let set = |seconds| {
        let windows = LivenessTimeouts {
            self_stop: Duration::from_secs(seconds),
            fence: Duration::from_secs(seconds + 4),
            ..LivenessTimeouts::default()
        };
        let condition = Precondition::Any;
        let set = ClusterCommand::SetWindows { windows, condition };
        alone.apply(Command::Cluster(set)).result.unwrap();
    };
    set(12);
    set(8);
    let earlier = alone.state().liveness().earlier_fence.unwrap();
    let started = Instant::now();
    alone.lead(true);
    let (stop, controller) = start(&alone);
    alone
        .until("over", |s| s.liveness().earlier_fence.is_none())
        .await;
    assert!(started.elapsed() >= earlier, "never early");
    stop.cancel();
    controller.stopped().await;
}

#[tokio::test]
async fn an_engine_that_hangs_is_unreachable_and_its_containers_are_left_alone() {
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("tcp://{}", silent.local_addr().unwrap()).parse().unwrap();
    let alone = SingleNode::new();
    alone.apply(Command::Engine(EngineCommand::Add {
        id: EngineId(1),
        name: "hung".parse().unwrap(),
        url,
    }));
    alone.lead(true);
    let (stop, controller) = start(&alone);
    let unreachable =
        |s: &crate::state::State| s.engine(EngineId(1)).unwrap().state == EngineState::Unreachable;
    alone.until("unreachable", unreachable).await;
    let observed = |c: &Command| matches!(c, Command::Container(ContainerCommand::Observe { .. }));
    assert!(!alone.proposed().iter().any(observed));
    stop.cancel();
    controller.stopped().await;
}
