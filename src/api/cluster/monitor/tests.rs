//! Tests the grace periods and the bounds of the monitor, on a clock that the tests advance.

use serde_json::json;

use super::*;
use crate::{
    command::{AgentCommand, Command, PoolCommand, PoolStep},
    model::{AgentKind, AgentState, ContainerState, Desired, PoolSpec},
    state::fixture::StateFixture,
};

const GRACE: Duration = Duration::from_secs(30);

struct Watched {
    cluster: StateFixture,
    tracker: Tracker,
    now: Instant,
}

impl Watched {
    fn new() -> Self {
        let mut cluster = StateFixture::new();
        cluster.ready(1);
        Self {
            cluster,
            tracker: Tracker::default(),
            now: Instant::now(),
        }
    }

    fn with_service(state: AgentState) -> Self {
        let mut watched = Self::new();
        watched.cluster.deploy(1, |_| {}).unwrap();
        assert!(watched.cluster.place(1, 1));
        watched.cluster.report(1, 1, state).unwrap();
        watched
    }

    /// The fixture's clock is its revision, in milliseconds.
    fn update(&mut self) -> Problems {
        self.tracker.update(
            &self.cluster.state,
            self.now,
            Timestamp(self.cluster.revision),
            GRACE,
        )
    }

    /// The details of the checks that fail once the current state has lasted for some more seconds.
    fn after(&mut self, seconds: u64) -> Vec<String> {
        self.update();
        self.now += Duration::from_secs(seconds);
        self.cluster.revision += seconds * 1000;
        let problems = self.update();
        let checks = checks::all(&self.cluster.state, &problems, 0).into_iter();
        checks.filter(|one| !one.healthy).map(|one| one.detail).collect()
    }

    #[track_caller]
    fn passes_after(&mut self, seconds: u64) {
        assert_eq!(self.after(seconds), [""; 0]);
    }

    #[track_caller]
    fn fails_after(&mut self, seconds: u64, words: &str) {
        let failed = self.after(seconds);
        assert!(failed.len() == 1 && failed[0].contains(words), "{failed:?}");
    }

    fn advance(&mut self) {
        self.cluster
            .apply(Command::Agent(AgentCommand::Advance(vec![AgentId(1)])))
            .unwrap();
    }

    fn start_due_runs(&mut self) {
        self.advance();
        let command = AgentCommand::Run(self.cluster.state.due_runs());
        self.cluster.apply(Command::Agent(command)).unwrap();
    }
}

#[test]
fn a_missing_replica_counts_after_the_grace_period_unless_its_agent_is_paused() {
    let mut watched = Watched::new();
    watched.cluster.deploy(1, |spec| spec.replicas = 2).unwrap();
    watched
        .cluster
        .deploy(2, |spec| spec.kind = AgentKind::Job)
        .unwrap();
    watched.passes_after(29);
    watched.fails_after(1, "agent `a1` has no ready replica");
    assert!(watched.cluster.place(1, 1));
    watched.cluster.report(1, 1, AgentState::Running).unwrap();
    watched.fails_after(0, "has only 1 of 2 replicas ready");
    watched.cluster.desire(1, Desired::Paused).unwrap();
    watched.passes_after(1000);
}

#[test]
fn a_replica_that_never_becomes_ready_counts_after_its_startup_period() {
    let mut watched = Watched::with_service(AgentState::Starting);
    watched.passes_after(89);
    watched.fails_after(1, "has no ready replica");
    watched.cluster.report(1, 1, AgentState::Running).unwrap();
    watched.passes_after(0);
}

#[test]
fn a_replica_in_an_unresponsive_container_is_not_ready() {
    let mut watched = Watched::with_service(AgentState::Running);
    watched.passes_after(1000);
    watched.cluster.judge(1, ContainerState::Suspect, false).unwrap();
    watched.passes_after(29);
    watched.fails_after(1, "its runner does not respond");
}

#[test]
fn the_short_runs_of_a_crashing_replica_do_not_restart_the_grace_period() {
    let mut watched = Watched::with_service(AgentState::CrashLoop);
    let retry = |watched: &mut Watched| {
        watched.advance();
        assert!(watched.cluster.place(1, 1));
        watched.cluster.report(1, 1, AgentState::Running).unwrap();
    };
    watched.passes_after(10);
    retry(&mut watched);
    watched.passes_after(10);
    watched.cluster.report(1, 1, AgentState::CrashLoop).unwrap();
    watched.fails_after(10, "has no ready replica");
    retry(&mut watched);
    watched.fails_after(29, "has no ready replica after repeated crashes");
    watched.passes_after(1);
}

#[test]
fn a_hung_run_counts_under_every_overlap_policy() {
    for (overlap, words) in [
        ("skip", "misses runs"),
        ("queue", "misses runs"),
        ("replace", "replaced it"),
    ] {
        let mut watched = Watched::new();
        let schedule = serde_json::from_value(json!({"cron": "* * * * *", "overlap": overlap})).unwrap();
        watched
            .cluster
            .deploy(1, |spec| (spec.kind, spec.schedule) = (AgentKind::Job, schedule))
            .unwrap();
        // The schedule is planned, and then its first run starts.
        for _ in 0..2 {
            watched.start_due_runs();
            watched.passes_after(60);
        }
        watched.start_due_runs();
        watched.passes_after(29);
        watched.fails_after(1, words);
        watched.cluster.desire(1, Desired::Paused).unwrap();
        watched.passes_after(1000);
    }
}

#[test]
fn a_failing_pool_counts_after_the_grace_period() {
    let mut watched = Watched::new();
    watched.cluster.engine(1).unwrap();
    let (id, mut spec) = (PoolId(1), PoolSpec::named("batch".parse().unwrap()));
    (spec.engines, spec.image, spec.max) = (vec!["e1".parse().unwrap()], "image".into(), 1);
    let spec = Arc::new(spec);
    watched
        .cluster
        .apply(Command::Pool(PoolCommand::Create { id, spec }))
        .unwrap();
    let trouble = |why| {
        Command::Pool(PoolCommand::Step {
            id,
            step: PoolStep::Trouble(why),
        })
    };
    watched
        .cluster
        .apply(trouble(Some("no such image".into())))
        .unwrap();
    watched.passes_after(29);
    watched.fails_after(1, "pool `batch` is failing: no such image");
    watched.cluster.apply(trouble(None)).unwrap();
    watched.passes_after(0);
}

#[test]
fn lines_and_series_are_bounded_and_keep_the_worst_services() {
    let mut watched = Watched::new();
    watched.cluster.unchecked = true;
    for id in 1..=150 {
        watched.cluster.deploy(id, |spec| spec.replicas = 2).unwrap();
    }
    assert!(watched.cluster.place(1, 1));
    watched.cluster.report(1, 1, AgentState::Running).unwrap();
    assert_eq!(watched.after(30)[20..], ["and 130 more"]);
    let problems = watched.update();
    let text = gauges::render(
        &watched.cluster.state,
        &problems,
        &watched.tracker.schedules,
        &[],
        true,
    );
    assert_eq!(text.matches("{agent=").count(), 200);
    assert!(text.contains("\"a2\"") && !text.contains("\"a1\""), "{text}");
}
