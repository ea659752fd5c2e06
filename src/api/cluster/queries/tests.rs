//! Tests the digests and the attention list on states that are hard to reach in a running cluster.

use std::{sync::Arc, time::Duration};

use super::{attention::attention, digests::Digests, reasons::Output};
use crate::{
    api_types::{AttentionType, Severity},
    cluster::monitor::Problems,
    command::{
        AgentCommand, AgentEdit, ClusterCommand, Command, HubCommand, HubOp, PoolCommand, PoolStep,
        Precondition,
    },
    model::{
        AgentId, AgentState, Blob, BlobId, ContainerId, ContainerState, Desired, HealthStatus, ObservedState,
        PoolId, PoolSpec, Role, Token, TokenId,
        hub::{HubCaller, OutgoingMessage},
    },
    state::{
        State, UNSCHEDULABLE_AFTER,
        fixture::{StateFixture, replica, spec},
    },
    views,
};

fn digests_of(state: &State) -> Digests {
    let mut digests = Digests::default();
    digests.update(state);
    digests
}

#[test]
fn updated_digests_equal_fresh_ones_and_agree_with_the_full_views() {
    let mut fixture = StateFixture::with_containers(2);
    let mut states = vec![fixture.state.clone()];
    let steps: [fn(&mut StateFixture); 9] = [
        |it| drop(it.deploy(1, |spec| spec.replicas = 2).unwrap()),
        |it| drop(it.deploy(2, |_| {}).unwrap()),
        |it| assert!(it.place(1, 1)),
        |it| assert!(it.place(2, 2)),
        |it| drop(it.report(1, 1, AgentState::Running).unwrap()),
        |it| drop(it.report(2, 2, AgentState::Running).unwrap()),
        |it| drop(it.desire(2, Desired::Removed).unwrap()),
        |it| drop(it.report(2, 2, AgentState::Stopped).unwrap()),
        |it| drop(it.desire(1, Desired::Paused).unwrap()),
    ];
    for step in steps {
        step(&mut fixture);
        states.push(fixture.state.clone());
    }
    // Concurrent requests can bring an older state after a newer one.
    let mut digests = Digests::default();
    for state in states.iter().chain(states.iter().rev().step_by(2)) {
        digests.update(state);
        assert!(digests.agents().eq(digests_of(state).agents()));
        assert_eq!(digests.agents().count(), state.counts().agents);
        for digest in digests.agents() {
            let view = views::agent(&digest.agent, state);
            assert_eq!(
                (digest.state, digest.ready, digest.updated),
                (view.state, view.counts.running, view.counts.updated)
            );
        }
        for id in [ContainerId(1), ContainerId(2)] {
            let placed = state.placements_in(id).map(|placement| placement.state);
            assert_eq!(*digests.replicas_in(id), placed.collect());
        }
    }
}

#[test]
fn many_problems_of_one_type_hide_no_other_type() {
    let mut fixture = StateFixture::with_containers(12);
    for id in 1..=8 {
        fixture.judge(id, ContainerState::Suspect, false).unwrap();
    }
    for id in 1..=7 {
        fixture.judge(id, ContainerState::Lost, false).unwrap();
    }
    fixture.engine(1).unwrap();
    fixture.observe(1, "found", ObservedState::Running).unwrap();
    let found = attention(
        &fixture.state,
        &digests_of(&fixture.state),
        &Problems::default(),
        Output::Hidden,
        2,
        u64::MAX,
    );
    let listed: Vec<_> = found
        .items
        .iter()
        .map(|item| (item.severity, item.problem))
        .collect();
    assert_eq!(
        listed,
        [
            (Severity::Critical, AttentionType::ContainerLost),
            (Severity::Critical, AttentionType::ContainerLost),
            (Severity::Warning, AttentionType::ContainerSuspect),
            (Severity::Info, AttentionType::AwaitingRunner),
        ]
    );
    assert_eq!(
        (found.total, found.critical, found.warning, found.info),
        (9, 7, 1, 1)
    );
    assert_eq!(found.problems["container_lost"], 7);
}

/// The fixture's clock is its revision, in milliseconds.
fn pass(fixture: &mut StateFixture, time: Duration) {
    fixture.revision += u64::try_from(time.as_millis()).unwrap();
}

fn assert_only_problem(fixture: &StateFixture, problem: AttentionType, name: &str, words: &str) {
    let found = attention(
        &fixture.state,
        &digests_of(&fixture.state),
        &Problems::default(),
        Output::Visible,
        2,
        u64::MAX,
    );
    let [item] = &found.items[..] else {
        panic!("{found:?}");
    };
    assert_eq!((item.problem, item.name.as_deref()), (problem, Some(name)));
    assert!(item.reason.contains(words), "{item:?}");
}

#[test]
fn a_crash_loop_is_a_problem_until_the_agent_is_stopped() {
    let mut fixture = StateFixture::with_containers(1);
    fixture.deploy(1, |_| {}).unwrap();
    // The replica is moved five times first.
    for _ in 0..6 {
        pass(&mut fixture, Duration::from_secs(60));
        let advance = AgentCommand::Advance(vec![AgentId(1)]);
        fixture.apply(Command::Agent(advance)).unwrap();
        assert!(fixture.place(1, 1));
        fixture.report(1, 1, AgentState::CrashLoop).unwrap();
    }
    assert_only_problem(&fixture, AttentionType::AgentCrashLoop, "a1", "seen");
    fixture.desire(1, Desired::Stopped).unwrap();
    let found = attention(
        &fixture.state,
        &digests_of(&fixture.state),
        &Problems::default(),
        Output::Visible,
        2,
        u64::MAX,
    );
    assert_eq!(found.total, 0);
}

#[test]
fn an_unschedulable_agent_is_a_problem() {
    let mut fixture = StateFixture::with_containers(1);
    fixture.waiting(1, "zone=nowhere", 0);
    pass(&mut fixture, UNSCHEDULABLE_AFTER);
    let command = AgentCommand::Unschedulable {
        replicas: vec![replica(1)],
        reason: "no container has zone=nowhere".into(),
    };
    fixture.apply(Command::Agent(command)).unwrap();
    assert_only_problem(&fixture, AttentionType::AgentUnschedulable, "a1", "zone=nowhere");
}

#[test]
fn an_update_that_fits_nowhere_is_a_problem() {
    let mut fixture = StateFixture::new();
    fixture.ready(1);
    fixture.deploy(1, |_| {}).unwrap();
    assert!(fixture.place(1, 1));
    fixture.report(1, 1, AgentState::Running).unwrap();
    pass(&mut fixture, Duration::from_secs(60));
    let mut moved = spec("a1");
    moved.constraints = "zone=nowhere".parse().unwrap();
    let command = AgentCommand::Change {
        id: AgentId(1),
        change: AgentEdit::Update(Arc::new(moved)),
        condition: Precondition::Any,
    };
    fixture.apply(Command::Agent(command)).unwrap();
    assert_only_problem(&fixture, AttentionType::RolloutStalled, "a1", "zone=nowhere");
}

#[test]
fn an_unhealthy_container_is_a_problem() {
    let mut fixture = StateFixture::with_containers(1);
    fixture.observe_known(1, ObservedState::Running, Some(HealthStatus::Unhealthy));
    assert_only_problem(&fixture, AttentionType::ContainerUnhealthy, "c1", "health check");
}

#[test]
fn a_pool_that_cannot_grow_is_a_problem() {
    let mut fixture = StateFixture::new();
    fixture.engine(1).unwrap();
    let (id, mut spec) = (PoolId(1), PoolSpec::named("batch".parse().unwrap()));
    (spec.engines, spec.image, spec.max) = (vec!["e1".parse().unwrap()], "image".into(), 1);
    let spec = Arc::new(spec);
    fixture
        .apply(Command::Pool(PoolCommand::Create { id, spec }))
        .unwrap();
    let step = PoolStep::Trouble(Some("no such image".into()));
    fixture
        .apply(Command::Pool(PoolCommand::Step { id, step }))
        .unwrap();
    assert_only_problem(&fixture, AttentionType::PoolFailing, "batch", "no such image");
}

/// A state whose hub has only its reserve left. No mailbox is at its own limit.
fn with_full_hub() -> State {
    let mut fixture = StateFixture::new();
    fixture.unchecked = true;
    let token = Token {
        id: TokenId(1),
        name: "sender".parse().unwrap(),
        role: Role::Admin,
        hash: [1; 32],
        expires_at: None,
        version: 0,
        scope: None,
        namespaces: Default::default(),
        logs: false,
        identity: None,
    };
    fixture
        .apply(Command::Cluster(ClusterCommand::CreateToken(token)))
        .unwrap();
    let caller = HubCaller::Operator {
        token: TokenId(1),
        inbox: None,
    };
    for n in 0..600 {
        let (name, subscribe, policy) = (format!("i{n}").parse().unwrap(), Vec::new(), Default::default());
        fixture
            .apply(Command::Hub(HubCommand::PutInbox {
                name,
                subscribe,
                policy,
            }))
            .unwrap();
    }
    for n in 0..1800 {
        let mut post =
            OutgoingMessage::new(n.to_string(), format!("inbox:i{}", n % 600).parse().unwrap(), "");
        post.blob = Some(Blob {
            id: BlobId([1; 32]),
            bytes: 300_000,
        });
        let send = HubOp::Send {
            posts: vec![post],
            stored: u64::MAX,
        };
        fixture
            .apply(Command::Hub(HubCommand::Batch(vec![(caller.clone(), send)])))
            .unwrap();
    }
    fixture.state
}

#[test]
fn a_full_hub_is_a_problem() {
    let state = with_full_hub();
    let found = attention(
        &state,
        &digests_of(&state),
        &Problems::default(),
        Output::Hidden,
        2,
        u64::MAX,
    );
    assert_eq!(found.problems.get("hub_full"), Some(&1), "{found:?}");
}
