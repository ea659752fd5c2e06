//! Tests the digests and the attention list on states that are hard to reach in a running cluster.

use super::{attention::attention, digests::Digests, reasons::Output};
use crate::{
    api_types::{AgentView, AttentionType, Severity},
    model::{AgentState, ContainerId, ContainerState, Desired, ObservedState},
    state::{State, fixture::StateFixture},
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
            let view = AgentView::new(&digest.agent, state);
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
    let found = attention(&fixture.state, &digests_of(&fixture.state), Output::Hidden, 2);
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
