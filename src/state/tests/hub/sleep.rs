//! Tests of sleep and autoscaling.

use serde_json::{Value, json};

use super::*;
use crate::{
    command::{AgentEdit, SleepCommand},
    model::{ProcessActivity, RolloutState, golden::stays},
    tests::migration_fixture::changing,
};

const AGENT: AgentId = AgentId(2);

const IDLE: ProcessActivity = ProcessActivity {
    calls: 0,
    busy: false,
    idle: true,
};

fn command(command: SleepCommand) -> Command {
    Command::Agent(AgentCommand::Sleep(command))
}

/// `a2`, which sleeps after 5 s, with so many running replicas.
fn awake(replicas: usize, mut fields: Value) -> StateFixture {
    fields["sleep_after_seconds"] = 5.into();
    StateFixture::with_hub(&vec![2; replicas], fields)
}

fn asleep(replicas: usize, fields: Value) -> StateFixture {
    let mut bench = awake(replicas, fields);
    (1..=replicas as u32).for_each(|ordinal| bench.activity(ordinal, IDLE));
    bench.reduce(None);
    bench.runners_report();
    assert!(bench.state.is_agent_sleeping(bench.state.agent(AGENT).unwrap()));
    bench
}

impl StateFixture {
    fn activity(&mut self, ordinal: u32, activity: ProcessActivity) {
        let placement = self
            .state
            .active(ReplicaId {
                agent: AGENT,
                ordinal,
            })
            .unwrap();
        let report = SleepCommand::Activity {
            container: placement.container,
            placement: placement.id,
            activity,
        };
        self.apply(command(report)).unwrap();
    }

    fn reduce(&mut self, at_most: Option<u32>) {
        self.apply(command(SleepCommand::Reduce(vec![(AGENT, at_most)])))
            .unwrap();
    }

    fn awake(&self) -> Vec<u32> {
        self.state.awake_replicas(AGENT).map(|id| id.ordinal).collect()
    }

    fn start_awake_replicas(&mut self) {
        self.runners_report();
        self.apply(self.placing()).unwrap();
        self.runners_report();
        self.pass(6);
    }

    /// Sends messages that are all in different series.
    fn backlog(&mut self, ids: std::ops::Range<u32>) {
        for id in ids.map(|id| id.to_string()) {
            self.mail_with(&id, "a2", |post| post.key = Some(id.as_str().into()));
        }
    }
}

#[test]
fn a_sleeping_replica_frees_its_container_and_is_woken_by_the_entry_of_a_message() {
    let mut bench = asleep(3, json!({}));
    assert_eq!(bench.state.placements_in(ContainerId(2)).count(), 0);
    bench.through_snapshot();
    bench.mail_with("later", "a2", |post| post.delay_seconds = 30);
    assert_eq!(bench.awake(), [0; 0]);
    bench.mail("a2/3", ["own"]);
    assert_eq!(bench.awake(), [3]);

    bench.start_awake_replicas();
    bench.consume(&bench.process(2, 3));
    bench.activity(3, IDLE);
    bench.reduce(None);
    bench.runners_report();
    assert_eq!(bench.awake(), [0; 0]);
    bench.tick_after(30);
    assert_eq!(bench.awake(), [1]);
}

#[test]
fn a_message_that_races_with_the_decision_to_sleep_is_delivered() {
    // It arrives before the leader's proposal, or while the process is stopping.
    for is_late in [false, true] {
        let mut bench = awake(1, json!({}));
        let before = bench.process(2, 1);
        bench.activity(1, IDLE);
        if is_late {
            bench.reduce(None);
        }
        bench.mail("a2", ["m"]);
        bench.reduce(None);
        assert_eq!((bench.awake(), bench.state.pending().count()), (vec![1], 0));
        bench.start_awake_replicas();
        let after = bench.process(2, 1);
        assert_eq!((bench.take(&after, 1).as_str(), before != after), ("m", is_late));
    }
}

#[test]
fn a_replica_stays_awake_while_it_is_new_busy_or_holds_a_message() {
    let mut bench = awake(3, json!({}));
    bench.mail("a2", ["held"]);
    assert_eq!(bench.take(&bench.process(2, 3), 1), "held");
    let busy = ProcessActivity {
        busy: true,
        ..ProcessActivity::default()
    };
    for (ordinal, activity) in [(1, IDLE), (2, busy), (3, IDLE)] {
        bench.activity(ordinal, activity);
    }
    bench.reduce(None);
    assert_eq!(bench.awake(), [2, 3]);

    let mut bench = asleep(1, json!({}));
    let wake = SleepCommand::Wake {
        agent: AGENT,
        ordinal: None,
    };
    bench.apply(command(wake)).unwrap();
    bench.apply(bench.placing()).unwrap();
    bench.runners_report();
    bench.activity(1, IDLE);
    bench.reduce(None);
    assert_eq!(bench.awake(), [1]);
}

#[test]
fn the_load_decides_how_many_replicas_are_awake() {
    let mut bench = asleep(5, json!({}));
    bench.change_spec(2, |spec| {
        spec.autoscale = serde_json::from_value(json!({"min": 1, "target": 2})).ok()
    });
    assert_eq!(bench.awake(), [1]);
    let generation = bench.state.agent(AGENT).unwrap().generation;
    // More replicas would not help with one series.
    bench.mail("a2", ["a", "b", "c", "d", "e", "f"]);
    assert_eq!(bench.awake(), [1]);
    bench.start_awake_replicas();
    bench.consume(&bench.process(2, 1));

    bench.backlog(0..5);
    assert_eq!(bench.awake(), [1, 2, 3]);
    bench.activity(
        1,
        ProcessActivity {
            calls: 100,
            ..ProcessActivity::default()
        },
    );
    assert_eq!(bench.awake(), [1, 2, 3, 4, 5]);
    bench.start_awake_replicas();
    bench.reduce(Some(1));
    assert_eq!(bench.awake().len(), 5, "the proposal is outdated");

    bench.activity(1, ProcessActivity::default());
    bench.reduce(Some(1));
    assert_eq!(bench.awake(), [1, 2, 3]);
    bench.consume(&bench.process(2, 1));
    (1..=3).for_each(|ordinal| bench.activity(ordinal, IDLE));
    bench.reduce(Some(0));
    assert_eq!(
        (bench.awake(), bench.state.agent(AGENT).unwrap().generation),
        (vec![1], generation)
    );
}

#[test]
fn a_new_agent_starts_with_its_minimum_and_at_least_one_replica() {
    for (min, expected) in [(0, vec![1]), (2, vec![1, 2])] {
        let mut bench = StateFixture::with_room(1);
        bench.deploy_with(2, 0, json!({"replicas": 50, "autoscale": {"min": min}}));
        bench.apply(changing(2, AgentEdit::Scale(100))).unwrap();
        assert_eq!(bench.awake(), expected);
        bench.apply(changing(2, AgentEdit::Scale(1))).unwrap();
        bench.state.agent(AGENT).unwrap().spec.check().unwrap();
    }
}

#[test]
fn a_paused_agent_is_not_woken_until_it_is_resumed() {
    let mut bench = asleep(3, json!({}));
    bench.have(2, Desired::Paused);
    bench.mail("a2/2", ["m"]);
    let wake = SleepCommand::Wake {
        agent: AGENT,
        ordinal: Some(3),
    };
    bench.apply(command(wake)).unwrap();
    assert_eq!(
        (bench.state.pending().count(), bench.agent(2).state),
        (0, AgentState::Paused)
    );
    bench.apply(changing(2, AgentEdit::Resume)).unwrap();
    assert_eq!(bench.awake(), [1, 2]);
    bench.change_spec(2, |spec| spec.sleep_after_seconds = 0);
    assert_eq!(bench.state.pending().count(), 3);
}

#[test]
fn a_broken_update_of_a_sleeping_agent_is_tried_and_reverted() {
    let mut bench = asleep(3, json!({}));
    bench.change_spec(2, |spec| spec.command = "broken".into());
    assert_eq!(bench.awake(), [1]);
    bench.apply(bench.placing()).unwrap();
    let placement = bench.state.active(replica(2)).unwrap().clone();
    bench
        .apply(bench.reporting(&placement, AgentState::CrashLoop))
        .unwrap();
    bench
        .apply(Command::Agent(AgentCommand::Advance(vec![AGENT])))
        .unwrap();
    let agent = bench.state.agent(AGENT).unwrap();
    assert_eq!(
        (agent.spec.command.as_str(), agent.rollout.as_ref().unwrap().state),
        ("x", RolloutState::Reverting)
    );
}

#[test]
fn only_its_own_runner_reports_the_activity_of_a_replica() {
    let mut bench = awake(1, json!({}));
    let report = SleepCommand::Activity {
        container: ContainerId(1),
        placement: bench.state.active(replica(2)).unwrap().id,
        activity: IDLE,
    };
    let wake = SleepCommand::Wake {
        agent: AGENT,
        ordinal: Some(1),
    };
    let reduce = SleepCommand::Reduce(vec![(AGENT, Some(1))]);
    let commands =
        [("activity", report), ("wake", wake), ("reduce", reduce)].map(|(name, one)| (name, command(one)));
    for (_, command) in &commands {
        bench.apply(command.clone()).unwrap();
    }
    assert_eq!(bench.awake(), [1]);
    stays("tests/golden/sleep.txt", commands);
}

#[test]
fn invalid_settings_are_rejected() {
    for (fields, words) in [
        (
            json!({"kind": "job", "sleep_after_seconds": 5}),
            "a job cannot sleep",
        ),
        (
            json!({"replicas": 2, "autoscale": {"min": 3}}),
            "`autoscale.min` is 3",
        ),
        (json!({"autoscale": {"target": 0}}), "`autoscale.target` is 0"),
    ] {
        let mut fields = fields;
        (fields["name"], fields["command"]) = ("a".into(), "x".into());
        let spec: AgentSpec = serde_json::from_value(fields).unwrap();
        assert!(spec.check().unwrap_err().to_string().contains(words), "{words}");
    }
}

#[test]
fn a_rollback_does_not_take_a_maximum_for_a_number_of_replicas() {
    let mut bench = StateFixture::with_hub(&[2], json!({}));
    bench.change_spec(2, |spec| {
        (spec.command, spec.replicas, spec.autoscale) = ("new".into(), 20, Some(Default::default()));
    });
    bench.apply(changing(2, AgentEdit::Rollback(Some(1)))).unwrap();
    assert_eq!(bench.state.agent(AGENT).unwrap().spec.replicas, 1);
}

#[test]
fn no_replica_sleeps_while_a_rollout_is_paused() {
    let mut bench = awake(
        2,
        json!({"update": {"on_failure": "pause", "deadline_seconds": 10}}),
    );
    bench.change_spec(2, |spec| spec.command = "broken".into());
    bench.runners_report();
    bench.pass(60);
    bench
        .apply(Command::Agent(AgentCommand::Advance(vec![AGENT])))
        .unwrap();
    let rollout = bench.state.agent(AGENT).unwrap().rollout.clone().unwrap();
    assert_eq!(rollout.state, RolloutState::Paused);
    bench.activity(2, IDLE);
    bench.reduce(None);
    assert_eq!(bench.awake(), [1, 2]);
}

#[test]
fn scaling_down_keeps_the_replica_that_has_a_call() {
    let mut bench = awake(2, json!({}));
    bench.activity(
        2,
        ProcessActivity {
            calls: 1,
            ..ProcessActivity::default()
        },
    );
    bench.reduce(Some(1));
    assert_eq!(bench.awake(), [2]);
}

#[test]
fn another_replica_is_woken_while_one_drains() {
    for (version, expected) in [(3, &[1, 2][..]), (2, &[1])] {
        let mut bench = asleep(2, json!({})).at_version(version);
        bench.backlog(0..1);
        bench.start_awake_replicas();
        bench.take(&bench.process(2, 1), 1);
        bench.update_command(2);
        assert_eq!(bench.awake(), expected);
    }
}
