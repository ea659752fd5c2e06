//! Decisions follow the fields of a report, whatever its reason says. The sentences of 0.4.0 are still understood.

use serde_json::json;

use crate::{
    command::{AgentEdit, ClusterCommand},
    model::StatusDetails,
    tests::{migration_fixture::changing, property::invariants, *},
};

const OLD_RUNNING: &str = "running as process 7; its state directory was not saved: disk full";
const OLD_STOPPED: &str = "stopped as requested; its state directory was not saved: disk full";

/// Agent 1, which has a state directory, runs in container 1 of two.
fn with_directory(version: u16) -> StateFixture {
    let mut bench = StateFixture::with_room(2).at_version(version);
    bench.running_in(&[1], 1, 0, json!({"checkpoint": {"directory": true}}));
    let known = bench.state.container(ContainerId(1)).unwrap().clone();
    let mut container = (*known).clone();
    container.capabilities.runner = "0.4.0".into();
    bench.state.replace_container(&known, container);
    bench
}

fn seen(bench: &StateFixture, state: AgentState, reason: &str, details: StatusDetails) -> PlacementReport {
    PlacementReport {
        reason: reason.into(),
        details,
        ..bench.seen(1, state)
    }
}

/// Applies a report as a manager does: in the form that the cluster version allows, and decoded from the log.
fn propose(bench: &mut StateFixture, mut report: PlacementReport) {
    if !bench.state.is_v5() {
        report = report.into_sentences();
    }
    let command = Command::Agent(AgentCommand::Report {
        container: ContainerId(1),
        boot: bench.container(1).boot,
        reports: vec![report],
    });
    assert!(command.since() <= bench.state.cluster_version());
    let decoded = postcard::from_bytes(&postcard::to_vec(&command).unwrap()).unwrap();
    bench.apply(decoded).unwrap();
    let restored = State::read_from(&*invariants::bytes(&bench.state)).unwrap();
    assert_eq!(restored.placements, bench.state.placements);
    assert_eq!(restored.unsaved_replicas(), bench.state.unsaved_replicas());
}

/// A report as it is decoded from a frame of a runner of 0.4.0.
fn of_old_runner(bench: &StateFixture, state: AgentState, reason: &str) -> PlacementReport {
    let known = bench.seen(1, state);
    let variant: u8 = if state == AgentState::Running { 3 } else { 5 };
    let head = (known.placement, known.replica, known.epoch, known.generation);
    let bytes = postcard::to_vec(&(head, variant, reason, known.restarts, known.number)).unwrap();
    postcard::from_bytes(&bytes).unwrap()
}

fn has_only_copy(bench: &StateFixture) -> bool {
    bench
        .state
        .has_only_copy(bench.state.container(ContainerId(1)).unwrap())
}

fn failing() -> StatusDetails {
    StatusDetails {
        save_failure: Some("disk full".into()),
        ..StatusDetails::default()
    }
}

fn stores_details(bench: &StateFixture) -> bool {
    let bytes = postcard::to_vec(bench.state.active(replica(1)).unwrap()).unwrap();
    bytes.windows(7).any(|name| name == b"details")
}

#[test]
fn a_failing_save_protects_the_container_in_any_wording() {
    for version in [4, 5] {
        let mut bench = with_directory(version);
        let report = seen(&bench, AgentState::Running, "up, but behind", failing());
        propose(&mut bench, report);
        assert!(has_only_copy(&bench) && bench.apply(bench.moving(replica(1), 2)).is_err());
        assert_eq!(bench.state.unsaved_replicas()[&replica(1)].0, "disk full");
        assert_eq!(stores_details(&bench), version == 5);

        let report = seen(&bench, AgentState::Running, OLD_RUNNING, StatusDetails::default());
        propose(&mut bench, report);
        assert!(!has_only_copy(&bench), "the old phrase alone decides nothing");
        assert_eq!(stores_details(&bench), version == 5);
    }
}

#[test]
fn only_the_field_of_a_failed_last_save_ties_a_replica() {
    for version in [4, 5] {
        for (reason, failure) in [("over", Some("disk full")), (OLD_STOPPED, None)] {
            let mut bench = with_directory(version);
            bench.apply(changing(1, AgentEdit::Restart)).unwrap();
            let details = StatusDetails {
                last_save_failure: failure.map(str::to_owned),
                ..StatusDetails::default()
            };
            let report = seen(&bench, AgentState::Stopped, reason, details);
            propose(&mut bench, report);
            assert_eq!(has_only_copy(&bench), failure.is_some(), "{version}: {reason}");
            assert_eq!(bench.place(1, 2), failure.is_none(), "{version}: {reason}");
        }
    }
}

#[test]
fn the_sentences_of_an_old_runner_count_before_and_after_finalizing() {
    let mut bench = with_directory(4);
    let report = of_old_runner(&bench, AgentState::Running, OLD_RUNNING);
    propose(&mut bench, report);
    assert_eq!(bench.agent(1).reason, OLD_RUNNING);
    assert!(has_only_copy(&bench) && !stores_details(&bench));

    let finalize = ClusterCommand::Finalize { version: 5 };
    bench.apply(Command::Cluster(finalize)).unwrap();
    assert!(has_only_copy(&bench));
    for (reason, is_failing) in [("running as process 7", false), (OLD_RUNNING, true)] {
        let report = of_old_runner(&bench, AgentState::Running, reason);
        propose(&mut bench, report);
        assert_eq!(has_only_copy(&bench), is_failing);
    }

    bench.apply(changing(1, AgentEdit::Restart)).unwrap();
    let report = of_old_runner(&bench, AgentState::Stopped, OLD_STOPPED);
    propose(&mut bench, report);
    assert!(has_only_copy(&bench) && !bench.place(1, 2));
}

#[test]
fn a_report_with_fields_needs_version_5() {
    let bench = with_directory(4);
    let command = Command::Agent(AgentCommand::Report {
        container: ContainerId(1),
        boot: 1,
        reports: vec![seen(&bench, AgentState::Running, OLD_RUNNING, failing())],
    });
    assert_eq!(command.since(), 5);
}

#[test]
fn only_the_exit_code_tells_a_restart_from_a_crash() {
    for version in [4, 5] {
        for (reason, code) in [("finished", 0), ("exited with status 0, or so", 1)] {
            let mut bench = StateFixture::with_room(1).at_version(version);
            bench.running_in(&[1], 1, 0, json!({}));
            let known = bench.state.active(replica(1)).unwrap().clone();
            let details = StatusDetails {
                last_exit: Some(code),
                ..StatusDetails::default()
            };
            let mut report = seen(&bench, AgentState::Starting, reason, details);
            report.restarts = 2;
            propose(&mut bench, report);
            let now = bench.state.active(replica(1)).unwrap().clone();
            let failing = bench.state.note_restarts(&known, &now);
            assert_eq!(failing.is_some(), code != 0, "{version}: {reason}");
        }
    }
}

#[test]
fn a_placement_with_details_stays_as_it_was_written() {
    let details = StatusDetails {
        resumed_while_stopping: true,
        ..failing()
    };
    let placement = crate::model::Placement {
        id: PlacementId(3),
        replica: replica(1),
        container: ContainerId(2),
        epoch: 12,
        generation: 1,
        role: crate::model::PlacementRole::Active,
        state: AgentState::Stopping,
        reason: "why".into(),
        details,
        restarts: 0,
        reporter: 0,
        reported: 0,
        version: 13,
        running_since: None,
        leaving: true,
        displaced: None,
        prefetch: None,
        activity: None,
        unresponsive: false,
    };
    crate::model::golden::stays("tests/golden/placements.txt", [("with-details", placement)]);
}
