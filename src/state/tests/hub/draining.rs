//! Tests of how long a stopping replica may finish its work, and of what waits for it.

use super::*;
use crate::{
    command::AgentEdit,
    model::{MigrationStep, RolloutState},
    tests::migration_fixture::changing,
};

const AGENT: AgentId = AgentId(2);

/// The drain times of the placements that are stopping.
fn drain_times(bench: &StateFixture) -> Vec<u64> {
    let stopping = bench
        .state
        .placements_of(AGENT)
        .filter(|one| !bench.state.shall_run(one));
    stopping.map(|one| bench.state.drain_seconds(one)).collect()
}

#[test]
fn the_drain_time_of_an_update_depends_on_the_spec_and_on_other_replicas() {
    for (containers, fields, seconds) in [
        (&[2, 3][..], json!({}), 120),
        (&[2, 3], json!({"stop_grace_seconds": 2}), 2),
        (&[2, 3], json!({"drain_seconds": 0}), 0),
        (&[2], json!({}), 0),
        (&[2], json!({"drain_seconds": 50}), 50),
    ] {
        let mut bench = StateFixture::with_hub(containers, fields).at_version(3);
        bench.update_command(2);
        assert_eq!(drain_times(&bench), [seconds]);
    }
}

#[test]
fn a_scale_down_drains_for_an_hour_until_a_pause_or_a_stop() {
    for desired in [Desired::Paused, Desired::Stopped, Desired::Removed] {
        let mut bench = StateFixture::with_hub(&[2, 3], json!({"stop_grace_seconds": 2})).at_version(3);
        bench.apply(changing(2, AgentEdit::Scale(1))).unwrap();
        assert_eq!(drain_times(&bench), [3600]);
        bench.desire(2, desired).unwrap();
        assert_eq!(drain_times(&bench), [0, 0]);
    }
}

#[test]
fn the_time_of_a_drain_does_not_count_against_the_rollout() {
    let mut bench =
        StateFixture::with_hub(&[2, 3], json!({"update": {"deadline_seconds": 20}})).at_version(3);
    let after = |bench: &mut StateFixture, seconds| {
        bench.pass(seconds);
        bench
            .apply(Command::Agent(AgentCommand::Advance(vec![AGENT])))
            .unwrap();
        bench.state.agent(AGENT).unwrap().rollout.as_ref().unwrap().state
    };
    bench.update_command(2);
    assert_eq!(after(&mut bench, 60), RolloutState::Rolling);
    bench.runners_report();
    assert_eq!(after(&mut bench, 20), RolloutState::Rolling);
    assert_ne!(after(&mut bench, 20), RolloutState::Rolling);
}

#[test]
fn an_overlapping_move_lets_the_source_finish_its_messages() {
    let fields = json!({"on_disconnect": "at_least_once", "update": {"deadline_seconds": 20}});
    let mut bench = StateFixture::with_hub(&[2, 2], fields).at_version(3);
    let (source, other) = (bench.process(2, 1), bench.process(2, 2));
    let [slow] = bench.mail("a2", ["slow"]);
    bench.take(&source, 1);
    bench.apply(bench.moving(replica(2), 3)).unwrap();
    bench.runners_report();
    assert_eq!(
        (bench.take(&other, 1).as_str(), drain_times(&bench)),
        ("", vec![120])
    );
    bench.pass(100);
    assert_eq!(
        bench.state.last_migration(replica(2)).unwrap().step,
        MigrationStep::Freeze
    );
    assert!(bench.ack(&source, &[slow]));
}

#[test]
fn a_rollback_does_not_extend_a_drain() {
    let mut bench = StateFixture::with_hub(&[2, 3], json!({})).at_version(3);
    bench.update_command(2);
    bench.apply(changing(2, AgentEdit::Rollback(None))).unwrap();
    assert_eq!(drain_times(&bench), [120]);
}

#[test]
fn a_process_that_serves_beside_its_successor_can_only_send() {
    let fields = json!({"on_disconnect": "at_least_once", "expose": {}, "allow": {"send": ["a1"]}});
    let mut bench = StateFixture::with_hub(&[2], fields).at_version(3);
    let source = bench.process(2, 1);
    bench.apply(bench.moving(replica(2), 3)).unwrap();
    bench.runners_report();
    assert!(
        bench
            .state
            .placements_of(AGENT)
            .any(|one| bench.state.serves_beside_successor(one))
    );
    bench.send_as(&source, post("last", "a1")).unwrap();
    let settled = bench.op(&source, HubOp::Settle(vec![1], Disposition::Ack));
    assert_eq!(refusal(settled), HubErrorKind::Fenced);
}
