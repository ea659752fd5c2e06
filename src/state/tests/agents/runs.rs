//! Tests of scheduled jobs, with the leader's decisions.

use serde_json::{Value, json};

use crate::{
    command::AgentEdit,
    model::{Desired, EventType, RunResult, golden::stays},
    tests::{migration_fixture::changing, property::invariants::bytes, *},
};

/// The job `a1`, which is due at each full hour.
fn hourly(mut schedule: Value) -> StateFixture {
    schedule["cron"] = "0 * * * *".into();
    let mut bench = StateFixture::with_room(1);
    bench.deploy_with(1, 100, json!({"kind": "job", "schedule": schedule}));
    bench.lead_after(0);
    bench
}

impl StateFixture {
    /// Lets minutes pass, and then acts as the leader and the runners do.
    fn lead_after(&mut self, minutes: u64) {
        self.pass(minutes * 60);
        while let runs = self.state.due_runs()
            && !runs.is_empty()
        {
            // A repeated proposal has no effect.
            for _ in 0..2 {
                self.apply(Command::Agent(AgentCommand::Run(runs.clone())))
                    .unwrap();
            }
        }
        self.runners_report();
        self.apply(self.placing()).unwrap();
        self.runners_report();
    }

    fn exit_with(&mut self, code: u8) {
        let state = if code == 0 {
            AgentState::Stopped
        } else {
            AgentState::Failed
        };
        let report = PlacementReport {
            exit_code: Some(code),
            ..self.seen(1, state)
        };
        self.say(1, self.container(1).boot, report).unwrap();
    }

    /// Each run as the hour for which it was due, and its result.
    fn runs(&self) -> Vec<(Option<u64>, RunResult)> {
        let runs = self.state.agent(AgentId(1)).unwrap().runs.as_ref().unwrap();
        let all = runs.past.iter().chain(&runs.current);
        all.map(|run| (run.due.map(|due| due.0 / 3_600_000), run.result))
            .collect()
    }
}

#[test]
fn a_scheduled_job_runs_only_when_it_is_due_or_started_by_hand() {
    let mut bench = hourly(json!({}));
    let mut spec = (*bench.state.agent(AgentId(1)).unwrap().spec).clone();
    spec.args.push("new".into());
    bench.apply(changing(1, AgentEdit::Update(spec.into()))).unwrap();
    bench.lead_after(59);
    assert_eq!(
        (bench.agent(1).state, bench.runs()),
        (AgentState::Stopped, vec![])
    );

    bench.state = State::read_from(&*bytes(&bench.state)).unwrap();
    bench.lead_after(1);
    assert_eq!(bench.agent(1).state, AgentState::Running);
    bench.exit_with(3);
    bench.desire(1, Desired::Running).unwrap();
    bench.lead_after(1);
    bench.exit_with(0);
    bench.lead_after(1);
    assert_eq!(
        bench.runs(),
        [(Some(1), RunResult::Failed), (None, RunResult::Succeeded)]
    );
    assert_eq!(bench.agent(1).state, AgentState::Stopped);
}

#[test]
fn a_run_that_is_due_during_another_follows_the_overlap_policy() {
    use RunResult::{Running, Skipped, Stopped, Succeeded};
    for (overlap, expected) in [
        ("skip", [(Some(2), Skipped), (Some(1), Succeeded)]),
        ("queue", [(Some(1), Succeeded), (Some(2), Running)]),
        ("replace", [(Some(1), Stopped), (Some(2), Succeeded)]),
    ] {
        let mut bench = hourly(json!({"overlap": overlap}));
        bench.lead_after(60);
        let first = bench.agent(1).epoch;
        bench.lead_after(60);
        assert_eq!(bench.agent(1).epoch > first, overlap == "replace");
        bench.exit_with(0);
        bench.lead_after(1);
        assert_eq!(bench.runs(), expected, "{overlap}");
    }
}

#[test]
fn the_runs_that_a_paused_job_has_missed_follow_the_policy() {
    use RunResult::{Skipped, Succeeded};
    for (missed, expected) in [
        ("merge", vec![(Some(2), Succeeded)]),
        ("skip", vec![(Some(1), Skipped)]),
        ("all", vec![(Some(1), Succeeded), (Some(2), Succeeded)]),
    ] {
        let mut bench = hourly(json!({"missed": missed}));
        bench.desire(1, Desired::Paused).unwrap();
        bench.lead_after(150);
        bench.apply(changing(1, AgentEdit::Resume)).unwrap();
        bench.lead_after(0);
        while bench.agent(1).state == AgentState::Running {
            bench.exit_with(0);
            bench.lead_after(0);
        }
        assert_eq!(bench.runs(), expected, "{missed}");
    }
}

#[test]
fn stopping_a_job_ends_its_run_and_starting_it_resumes_only_the_schedule() {
    let mut bench = hourly(json!({}));
    bench.lead_after(60);
    bench.desire(1, Desired::Stopped).unwrap();
    bench.lead_after(1);
    bench.desire(1, Desired::Running).unwrap();
    bench.lead_after(1);
    assert_eq!(
        (bench.agent(1).state, bench.runs()),
        (AgentState::Stopped, vec![(Some(1), RunResult::Stopped)])
    );

    let later = bench.state.at(Timestamp(7_200_000));
    let command = Command::Agent(AgentCommand::Run(later.due_runs()));
    bench.apply(command.clone()).unwrap();
    assert_eq!(bench.runs().len(), 1, "a run must not start early");
    stays("tests/golden/runs.txt", [("run", command)]);
}

#[test]
fn skipped_runs_are_counted_and_do_not_hide_the_last_success() {
    let mut bench = hourly(json!({})).at_version(4);
    let progress = |bench: &StateFixture| bench.state.agent(AgentId(1)).unwrap().runs.clone().unwrap();
    bench.lead_after(60);
    bench.exit_with(0);
    let succeeded = bench.state.now();
    (0..21).for_each(|_| bench.lead_after(60));
    bench.state = State::read_from(&*bytes(&bench.state)).unwrap();
    let runs = progress(&bench);
    assert_eq!(
        (runs.skipped, runs.last_success(), runs.last_result()),
        (20, Some(succeeded), Some(RunResult::Succeeded))
    );
    let events = bench.state.events(None).unwrap();
    let skips = events.iter().filter(|one| one.what == EventType::RunSkipped);
    assert_eq!(
        Vec::from_iter(skips.map(|one| one.reason.clone())),
        [1, 2, 4, 8, 16]
            .map(|count| "skipped a run (N in a row): run 2 has not ended".replace('N', &count.to_string()))
    );
    bench.exit_with(1);
    bench.lead_after(60);
    let runs = progress(&bench);
    assert_eq!(
        (runs.skipped, runs.skipped_total, runs.last_success()),
        (0, 20, Some(succeeded))
    );
}
