//! Tests of the attempts and outcomes of jobs.

use std::time::Duration;

use serde_json::{Value, json};

use crate::{
    command::{AgentEdit, ClusterCommand, MigrationCommand, Selection},
    model::{Desired, OnDeadline, RunResult},
    tests::{migration_fixture::changing, *},
};

pub(crate) const FIRST: ContainerId = ContainerId(1);

fn connect_as(bench: &mut StateFixture, id: u64, version: &str) {
    let mut command = bench.connecting(id, 1, None, bench.container(id).resources);
    if let Command::Container(ContainerCommand::Connect { capabilities, .. }) = &mut command {
        capabilities.runner = version.into();
    }
    bench.apply(command).unwrap();
}

/// The job `a1`, running in the first of two containers.
pub(crate) fn running(mut fields: Value) -> StateFixture {
    let mut bench = StateFixture::with_room(2).at_version(4);
    (1..=2).for_each(|id| connect_as(&mut bench, id, "0.4.0"));
    fields["kind"] = json!("job");
    bench.deploy_with(1, 100, fields);
    // This starts a run if there is a schedule.
    bench.desire(1, Desired::Running).unwrap();
    assert!(bench.place(1, 1));
    bench.runners_report();
    bench
}

fn scheduled(at_most_once: bool) -> StateFixture {
    running(json!({"schedule": {"cron": "0 * * * *"}, "at_most_once": at_most_once}))
}

pub(crate) fn success(bench: &StateFixture) -> PlacementReport {
    PlacementReport {
        exit_code: Some(0),
        ..bench.seen(1, AgentState::Stopped)
    }
}

/// The state, the attempts, and whether the outcome is unknown.
pub(crate) fn status(bench: &StateFixture) -> (AgentState, u32, bool) {
    let replica = bench.state.agent(AgentId(1)).unwrap().replica(1).unwrap();
    (bench.agent(1).state, replica.attempts, replica.outcome_unknown)
}

fn history(bench: &StateFixture) -> Vec<(RunResult, u32)> {
    let runs = bench.state.agent(AgentId(1)).unwrap().runs.as_ref().unwrap();
    runs.past
        .iter()
        .chain(&runs.current)
        .map(|run| (run.result, run.attempts))
        .collect()
}

fn lose(bench: &mut StateFixture) {
    bench.judge(1, ContainerState::Lost, true).unwrap();
}

pub(crate) fn force_drain(bench: &mut StateFixture, seconds: u64) {
    let drain = MigrationCommand::Drain {
        containers: Selection::One(FIRST, Precondition::Any),
        within: Some(Duration::from_secs(seconds)),
        on_deadline: OnDeadline::Force,
    };
    bench.apply(Command::Migration(drain)).unwrap();
}

/// Starts a drain as a pool does.
pub(crate) fn drain_as_pool(bench: &mut StateFixture) {
    let drain = bench
        .state
        .new_drain(Some(Duration::from_secs(120)), OnDeadline::Force);
    let known = bench.state.known_container(FIRST).unwrap();
    bench.state.set_drain(&known, Some(drain));
}

#[test]
fn every_attempt_is_counted_until_the_next_run() {
    let mut bench = scheduled(false);
    let is_allowed = |bench: &StateFixture| {
        bench
            .state
            .allows_attempt(bench.state.active(replica(1)).unwrap(), 1)
    };
    assert!(!is_allowed(&bench));
    for _ in 0..2 {
        bench
            .say(
                1,
                1,
                PlacementReport {
                    restarts: 1,
                    ..bench.seen(1, AgentState::Starting)
                },
            )
            .unwrap();
    }
    assert!(is_allowed(&bench));
    bench.desire(1, Desired::Paused).unwrap();
    // It exits with 0 on the stop signal, and still continues after a pause.
    bench.report(1, 1, AgentState::Failed).unwrap();
    bench.apply(changing(1, AgentEdit::Resume)).unwrap();
    assert!(bench.place(1, 1));
    lose(&mut bench);
    bench.update_command(1);
    assert!(bench.place(1, 2));
    assert_eq!(bench.state.replica(replica(1)).unwrap().restarts(), 3);
    bench.say(2, 1, success(&bench)).unwrap();
    bench.desire(1, Desired::Running).unwrap();
    assert!(bench.place(1, 2));
    assert_eq!(
        history(&bench),
        [(RunResult::Succeeded, 4), (RunResult::Running, 1)]
    );
}

#[test]
fn a_late_result_is_accepted_once_and_only_from_its_container() {
    for (at_most_once, meanwhile) in [(false, RunResult::Running), (true, RunResult::Unknown)] {
        let mut bench = scheduled(at_most_once);
        let result = success(&bench);
        assert!(!bench.state.is_urgent_result(FIRST, &result));
        bench.judge(1, ContainerState::Suspect, false).unwrap();
        assert!(bench.state.is_urgent_result(FIRST, &result));
        lose(&mut bench);
        bench.say(2, 1, result.clone()).unwrap();
        assert_eq!(history(&bench), [(meanwhile, 1)]);
        assert!(bench.state.is_urgent_result(FIRST, &result));
        bench.say(1, 1, result.clone()).unwrap();
        assert_eq!(status(&bench), (AgentState::Stopped, 1, false));
        assert_eq!(history(&bench), [(RunResult::Succeeded, 1)]);
        assert!(!bench.state.report_matters(FIRST, &result));
    }
}

#[test]
fn a_late_result_does_not_end_other_work() {
    let changes: [fn(&mut StateFixture, &mut PlacementReport); 4] = [
        |bench, _| assert!(bench.place(1, 2)),
        |bench, _| bench.update_command(1),
        |bench, _| assert!(bench.apply(changing(1, AgentEdit::Restart)).is_ok()),
        |_, result| (result.state, result.exit_code) = (AgentState::Failed, Some(1)),
    ];
    for change in changes {
        let mut bench = running(json!({"restart": "on_failure"}));
        let mut result = success(&bench);
        lose(&mut bench);
        assert!(bench.state.report_matters(FIRST, &result));
        change(&mut bench, &mut result);
        bench.say(1, 1, result).unwrap();
        assert!(!bench.agent(1).state.is_terminal());
    }
}

#[test]
fn an_interrupted_job_that_starts_at_most_once_waits_for_an_operator() {
    let interruptions: [fn(&mut StateFixture); 4] = [
        lose,
        |bench| force_drain(bench, 0),
        |bench| assert!(bench.report(1, 1, AgentState::Failed).is_ok()),
        |bench| assert!(bench.desire(1, Desired::Paused).is_ok()),
    ];
    for interrupt in interruptions {
        let mut bench = running(json!({"at_most_once": true}));
        assert!(bench.apply(bench.moving(replica(1), 2)).is_err());
        interrupt(&mut bench);
        bench.runners_report();
        bench.apply(changing(1, AgentEdit::Resume)).unwrap();
        assert!(!bench.place(1, 2));
        assert_eq!(status(&bench), (AgentState::Failed, 1, true));
        assert!(bench.agent(1).reason.starts_with("outcome unknown: "));
        bench.desire(1, Desired::Running).unwrap();
        assert!(bench.place(1, 2));
        assert_eq!(status(&bench), (AgentState::Assigned, 1, false));
    }
}

#[test]
fn an_update_leaves_a_run_that_starts_at_most_once_and_a_restart_replaces_it() {
    let mut bench = scheduled(true);
    bench.update_command(1);
    bench.state.restart(AgentId(1), "a config has changed");
    bench.runners_report();
    assert_eq!(status(&bench), (AgentState::Running, 1, false));
    bench.apply(changing(1, AgentEdit::Restart)).unwrap();
    bench.runners_report();
    assert!(bench.place(1, 2));
    assert_eq!(
        history(&bench),
        [(RunResult::Stopped, 1), (RunResult::Running, 1)]
    );
}

#[test]
fn at_most_once_needs_a_new_runner_and_a_job_that_is_not_running() {
    let mut bench = running(json!({}));
    let spec = AgentSpec {
        at_most_once: true,
        ..(*bench.state.agent(AgentId(1)).unwrap().spec).clone()
    };
    let update = changing(1, AgentEdit::Update(spec.into()));
    assert!(bench.apply(update.clone()).is_err());
    bench.say(1, 1, success(&bench)).unwrap();
    bench.apply(update).unwrap();
    assert_eq!(bench.agent(1).state, AgentState::Stopped);
    connect_as(&mut bench, 2, "0.3.0");
    bench.desire(1, Desired::Running).unwrap();
    assert!(!bench.place(1, 2) && bench.place(1, 1));
}

#[test]
fn attempts_are_counted_from_the_finalization_on() {
    let mut bench = StateFixture::with_room(1).at_version(3);
    bench.running_in(&[1], 1, 100, json!({"kind": "job"}));
    assert_eq!(status(&bench).1, 0);
    for _ in 0..2 {
        bench
            .apply(Command::Cluster(ClusterCommand::Finalize { version: 4 }))
            .unwrap();
        assert_eq!(status(&bench).1, 1);
    }
}

fn finalized(mut bench: StateFixture) -> StateFixture {
    let finalize = ClusterCommand::Finalize { version: 5 };
    bench.apply(Command::Cluster(finalize)).unwrap();
    bench
}

/// An update that needs a new process.
fn new_arguments(bench: &StateFixture) -> Command {
    let mut spec = (*bench.state.agent(AgentId(1)).unwrap().spec).clone();
    spec.args.push("new".into());
    changing(1, AgentEdit::Update(spec.into()))
}

fn generation(bench: &StateFixture) -> u64 {
    bench.state.active(replica(1)).unwrap().generation
}

#[test]
fn a_scheduled_run_finishes_once_and_an_update_applies_to_the_next() {
    let mut old = scheduled(false);
    old.apply(new_arguments(&old)).unwrap();
    assert_eq!(status(&old).0, AgentState::Stopping, "version 4 restarts it");

    let mut bench = finalized(scheduled(false));
    let rollback = changing(1, AgentEdit::Rollback(Some(2)));
    bench.apply(new_arguments(&bench)).unwrap();
    bench.apply(new_arguments(&bench)).unwrap();
    bench.apply(rollback).unwrap();
    bench.runners_report();
    assert_eq!(status(&bench), (AgentState::Running, 1, false));
    assert_eq!(generation(&bench), 1);
    bench.say(1, 1, success(&bench)).unwrap();
    assert!(!bench.place(1, 2));
    bench.desire(1, Desired::Running).unwrap();
    assert!(bench.place(1, 2));
    assert_eq!(generation(&bench), 4);
    assert_eq!(
        history(&bench),
        [(RunResult::Succeeded, 1), (RunResult::Running, 1)]
    );
}

#[test]
fn the_result_of_a_run_that_outlived_an_update_still_counts() {
    let interruptions: [fn(&mut StateFixture); 2] =
        [lose, |bench| assert!(bench.desire(1, Desired::Paused).is_ok())];
    for interrupt in interruptions {
        let mut bench = finalized(scheduled(false));
        let result = success(&bench);
        bench.apply(new_arguments(&bench)).unwrap();
        interrupt(&mut bench);
        bench.say(1, 1, result).unwrap();
        assert_eq!(history(&bench), [(RunResult::Succeeded, 1)]);
    }
}

#[test]
fn a_run_that_outlived_an_update_can_leave_a_drained_container() {
    let mut bench = finalized(scheduled(false));
    bench.apply(new_arguments(&bench)).unwrap();
    bench.apply(bench.moving(replica(1), 2)).unwrap();
    (0..4).for_each(|_| bench.runners_report());
    assert_eq!(bench.state.active(replica(1)).unwrap().container, ContainerId(2));
}

#[test]
fn a_running_job_without_a_schedule_refuses_a_change_of_its_process() {
    let mut bench = finalized(running(json!({})));
    let update = new_arguments(&bench);
    let refusal = bench.apply(update.clone()).unwrap_err().to_string();
    assert!(refusal.contains("job `a1` is running"), "{refusal}");
    assert_eq!(status(&bench), (AgentState::Running, 1, false));
    bench.apply(changing(1, AgentEdit::Scale(2))).unwrap();
    bench.say(1, 1, success(&bench)).unwrap();
    bench.apply(update).unwrap();
    assert!(bench.place(1, 2));
}

#[test]
fn an_update_replaces_a_job_that_waits_to_be_retried() {
    for schedule in [json!(null), json!({"cron": "0 * * * *"})] {
        let mut bench = finalized(running(json!({"restart": "on_failure", "schedule": schedule})));
        let mut report = bench.seen(1, AgentState::Starting);
        report.restarts = 1;
        report.details.last_exit = Some(3);
        bench.say(1, 1, report).unwrap();
        bench.apply(new_arguments(&bench)).unwrap();
        bench.runners_report();
        assert!(bench.place(1, 2));
        assert_eq!(generation(&bench), 2);
    }
}

#[test]
fn a_job_that_cannot_resume_is_preempted_only_if_it_allows_that() {
    let urgent = AgentSpec {
        priority: 100,
        ..crate::fixture::spec("urgent")
    };
    let yields = |bench: &StateFixture| {
        bench
            .state
            .yields(bench.state.active(replica(1)).unwrap(), &urgent)
    };
    let overlapping = running(json!({"on_disconnect": "at_least_once"}));
    assert!(yields(&overlapping));
    assert!(!yields(&finalized(overlapping)));
    assert!(yields(&finalized(running(json!({"preemptible": true})))));
}

/// The report of a job that has exited with 0, and whose files are not saved.
fn unsaved(bench: &StateFixture, state: AgentState) -> PlacementReport {
    let mut report = bench.seen(1, state);
    report.details.last_exit = Some(0);
    report
}

#[test]
fn a_job_that_is_lost_during_its_last_save_does_not_run_again() {
    for has_reported in [true, false] {
        let mut bench = running(json!({})).at_version(5);
        let late = unsaved(&bench, AgentState::Failed);
        let saved = success(&bench);
        if has_reported {
            bench.say(1, 1, unsaved(&bench, AgentState::Stopping)).unwrap();
        }
        lose(&mut bench);
        if has_reported {
            let reason = bench.agent(1).reason;
            assert!(reason.contains("may not have been saved"), "{reason}");
        } else {
            assert!(bench.state.is_urgent_result(FIRST, &late));
            bench.say(1, 1, late.clone()).unwrap();
        }
        assert_eq!(status(&bench), (AgentState::Failed, 1, true));
        assert!(!bench.state.report_matters(FIRST, &late));
        // The save may have been committed after all.
        bench.say(1, 1, saved).unwrap();
        assert_eq!(status(&bench), (AgentState::Stopped, 1, false));
    }
}

#[test]
fn a_pause_does_not_make_the_managers_forget_that_a_lost_job_had_exited() {
    for is_paused_first in [true, false] {
        let mut bench = running(json!({})).at_version(5);
        let report = unsaved(&bench, AgentState::Stopping);
        if !is_paused_first {
            bench.say(1, 1, report.clone()).unwrap();
        }
        bench.desire(1, Desired::Paused).unwrap();
        if is_paused_first {
            bench.say(1, 1, report).unwrap();
        }
        lose(&mut bench);
        let replica = bench.state.agent(AgentId(1)).unwrap().replica(1).unwrap();
        assert!(replica.outcome_unknown, "{is_paused_first}");
    }
}

#[test]
fn a_pause_during_a_failing_last_save_does_not_repeat_the_job() {
    let mut bench = running(json!({})).at_version(5);
    let report = unsaved(&bench, AgentState::Failed);
    bench.desire(1, Desired::Paused).unwrap();
    bench.say(1, 1, report).unwrap();
    bench.apply(changing(1, AgentEdit::Resume)).unwrap();
    assert_eq!(status(&bench), (AgentState::Failed, 1, true));
}
