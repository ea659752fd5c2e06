//! Updates, scaling and roll-outs, with a leader and a runner that take one step a second.

use proptest::prelude::*;
use serde_json::{Value, json};

use crate::{
    command::AgentEdit,
    model::{Agent, RolloutState},
    tests::*,
};

const ID: AgentId = AgentId(1);

/// One agent in one container. Its command says what its processes do: `crash`, `quit`, `hang` (never healthy), or run.
pub(in crate::tests) struct World {
    pub bench: StateFixture,
}

fn changed(spec: &AgentSpec, fields: &Value) -> AgentSpec {
    let mut whole = json!(spec);
    whole
        .as_object_mut()
        .unwrap()
        .extend(fields.as_object().unwrap().clone());
    serde_json::from_value(whole).unwrap()
}

impl World {
    /// An agent with these fields that has run for a while.
    pub fn of(fields: Value) -> Self {
        Self::at_version(2, fields)
    }

    pub fn at_version(version: u16, fields: Value) -> Self {
        let mut world = Self {
            bench: StateFixture::with_containers(1).at_version(version),
        };
        world
            .bench
            .deploy(1, |spec| *spec = changed(spec, &fields))
            .unwrap();
        world.run(8);
        world
    }

    fn agent(&self) -> &Agent {
        self.bench.state.agent(ID).unwrap()
    }

    pub fn edit(&mut self, change: AgentEdit) -> Result {
        self.bench.apply(Command::Agent(AgentCommand::Change {
            id: ID,
            change,
            condition: Precondition::Any,
        }))
    }

    pub fn update(&mut self, fields: Value) {
        self.edit(AgentEdit::Update(changed(&self.agent().spec, &fields).into()))
            .unwrap();
    }

    pub fn epochs(&self) -> Vec<Revision> {
        self.agent()
            .replicas
            .iter()
            .map(|replica| replica.epoch)
            .collect()
    }

    /// How many replicas still have these epochs.
    pub fn kept(&self, epochs: &[Revision]) -> usize {
        self.epochs()
            .iter()
            .zip(epochs)
            .filter(|(now, before)| now == before)
            .count()
    }

    pub fn rollout(&self) -> RolloutState {
        self.agent().rollout.as_ref().unwrap().state
    }

    /// How many replicas are running a command that works.
    fn well(&self) -> usize {
        let state = &self.bench.state;
        let running = state
            .placements_of(ID)
            .filter(|one| one.state == AgentState::Running);
        running
            .filter(|one| state.spec_of(one).unwrap().command != "crash")
            .count()
    }

    /// Lets seconds pass, and gives how few replicas were well meanwhile.
    pub fn run(&mut self, seconds: u64) -> usize {
        let mut fewest = self.well();
        for _ in 0..seconds {
            self.bench.revision += 1_000;
            self.runner();
            if !self
                .bench
                .state
                .steps_due(Timestamp(self.bench.revision))
                .is_empty()
            {
                // Each proposal may arrive twice.
                self.bench
                    .apply(Command::Agent(AgentCommand::Advance(vec![ID, ID])))
                    .unwrap();
            }
            let state = self.bench.state.clone();
            for (replica, agent) in state.pending() {
                let after = agent.replica(replica.ordinal).unwrap().epoch;
                self.bench.bind(Binding {
                    replica,
                    after,
                    generation: agent.generation,
                    container: ContainerId(1),
                });
            }
            fewest = fewest.min(self.well());
        }
        fewest
    }

    /// Has the replicas of the first generation wait for their lease, and the leader see that.
    fn interrupt(&mut self) {
        let state = self.bench.state.clone();
        for one in state.placements_of(ID).filter(|one| one.generation == 1) {
            let report = PlacementReport {
                placement: one.id,
                replica: one.replica,
                epoch: one.epoch,
                generation: one.generation,
                ..self.bench.seen(1, AgentState::Starting)
            };
            self.bench.say(1, 1, report).unwrap();
        }
        self.bench
            .apply(Command::Agent(AgentCommand::Advance(vec![ID])))
            .unwrap();
    }

    fn runner(&mut self) {
        let state = self.bench.state.clone();
        for one in state.placements_of(ID).filter(|one| !one.is_terminal()) {
            let (seen, crashes) = match (state.spec_of(one).unwrap().command.as_str(), one.state) {
                _ if !state.shall_run(one) => (AgentState::Stopped, 0),
                ("crash", AgentState::Running) if one.restarts == 2 => (AgentState::CrashLoop, 0),
                ("crash", AgentState::Running) => (AgentState::Starting, 1),
                ("quit", _) => (AgentState::Stopped, 0),
                ("hang", _) => (AgentState::Starting, 0),
                _ => (AgentState::Running, 0),
            };
            if seen != one.state {
                let report = PlacementReport {
                    placement: one.id,
                    replica: one.replica,
                    epoch: one.epoch,
                    generation: one.generation,
                    restarts: one.restarts + crashes,
                    ..self.bench.seen(1, seen)
                };
                self.bench.say(1, 1, report).unwrap();
            }
        }
    }
}

#[test]
fn an_update_keeps_to_both_of_its_bounds() {
    for (update, fewest) in [
        (json!({}), 5),
        (json!({"max_parallel": 3}), 3),
        (json!({"max_parallel": 3, "min_healthy": 4}), 4),
        (json!({"max_parallel": 3, "min_healthy": 6}), 5),
    ] {
        let mut world = World::of(json!({"replicas": 6}));
        let before = world.epochs();
        world.update(json!({"command": "new", "update": update}));
        assert_eq!(world.run(60), fewest, "{update}");
        assert_eq!(
            (world.rollout(), world.well(), world.kept(&before)),
            (RolloutState::Done, 6, 0)
        );
    }
}

#[test]
fn a_replica_is_placed_anew_only_once_its_process_has_ended() {
    let mut world = World::of(json!({}));
    world.update(json!({"command": "new"}));
    assert_eq!(world.bench.agent(1).state, AgentState::Stopping);
    world.bench.report(1, 1, AgentState::Running).unwrap();
    assert!(!world.bench.place(1, 1));
    world.bench.report(1, 1, AgentState::Stopped).unwrap();
    assert!(world.bench.place(1, 1));
}

#[test]
fn scaling_and_policies_restart_nobody() {
    let mut world = World::of(json!({"replicas": 3}));
    let before = world.epochs();
    world.update(json!({"labels": {"a": "b"}, "priority": 7, "restart": "never", "replicas": 5}));
    world.run(10);
    assert_eq!((world.well(), world.kept(&before)), (5, 3));
    world.edit(AgentEdit::Scale(2)).unwrap();
    world.run(10);
    assert_eq!(world.epochs(), before[..2]);
    assert!(world.bench.state.placements_of(ID).all(|one| one.generation == 3));
    world.edit(AgentEdit::Scale(3)).unwrap();
    world.run(10);
    assert!(world.epochs()[2] > before[2]);
}

#[test]
fn a_broken_update_is_reverted_and_touches_one_replica_of_ten() {
    for command in ["crash", "hang", "quit"] {
        let mut world = World::of(json!({"replicas": 10, "update": {"deadline_seconds": 20}}));
        let before = world.epochs();
        world.update(json!({"command": command}));
        assert_eq!(world.run(60), 9);
        assert_eq!(
            (world.rollout(), world.well(), world.kept(&before)),
            (RolloutState::Reverted, 10, 9)
        );
        let reason = &world.agent().rollout.as_ref().unwrap().reason;
        assert!(reason.starts_with("generation 2 failed: replica 1"), "{reason}");
    }
}

#[test]
fn a_paused_rollout_stays_until_an_operator_acts() {
    let mut world = World::of(json!({"replicas": 3, "update": {"on_failure": "pause"}}));
    let before = world.epochs();
    world.update(json!({"command": "crash"}));
    assert_eq!((world.run(200), world.rollout()), (2, RolloutState::Paused));
    world.edit(AgentEdit::Resume).unwrap();
    assert_eq!(world.rollout(), RolloutState::Rolling);
    assert_eq!((world.run(30), world.rollout()), (2, RolloutState::Paused));
    world.edit(AgentEdit::Rollback(None)).unwrap();
    world.run(30);
    assert_eq!(
        (world.rollout(), world.well(), world.kept(&before)),
        (RolloutState::Done, 3, 2)
    );
}

#[test]
fn replicas_that_lost_their_lease_are_not_all_given_to_a_broken_spec() {
    for update in [json!({}), json!({"max_parallel": 10, "min_healthy": 9})] {
        let mut world = World::of(json!({"replicas": 10}));
        let before = world.epochs();
        world.update(json!({"command": "hang", "update": update}));
        world.run(5);
        world.interrupt();
        world.run(10);
        assert_eq!((world.rollout(), world.kept(&before)), (RolloutState::Rolling, 9));
    }
}

#[test]
fn an_outage_restarts_the_deadline_of_a_rollout() {
    for (version, command, expected) in [
        (3, "new", RolloutState::Reverted),
        (4, "new", RolloutState::Done),
        (4, "hang", RolloutState::Reverted),
    ] {
        let mut world = World::at_version(version, json!({"update": {"deadline_seconds": 20}}));
        world.update(json!({"command": command}));
        world.run(1);
        world.bench.revision += 7 * 24 * 3_600_000;
        world.run(60);
        assert_eq!(world.rollout(), expected, "{command} at version {version}");
    }
}

#[test]
fn replicas_that_never_come_back_are_replaced_in_turn() {
    let mut world = World::of(json!({"replicas": 3}));
    let before = world.epochs();
    world.update(json!({"command": "new"}));
    for _ in 0..40 {
        world.interrupt();
        world.run(1);
    }
    assert_eq!((world.rollout(), world.kept(&before)), (RolloutState::Done, 0));
}

#[test]
fn ten_generations_are_kept_and_those_that_still_run() {
    let mut world = World::of(json!({"replicas": 2}));
    (2..=14).for_each(|n| world.update(json!({"command": format!("v{n}")})));
    let kept: Vec<_> = world.agent().history.iter().map(|past| past.generation).collect();
    assert_eq!(kept, [1, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13]);
    world.edit(AgentEdit::Rollback(Some(3))).unwrap_err();
    world.edit(AgentEdit::Rollback(Some(4))).unwrap();
    assert_eq!(
        (world.agent().generation, world.agent().spec.command.as_str()),
        (15, "v4")
    );
}

#[test]
fn a_rollback_never_returns_to_a_spec_that_failed() {
    // The commands that are deployed in turn, and the one that runs after a rollback at versions 1 and 2.
    for (on_failure, commands, expected) in [
        ("revert", &["one", "two"][..], ["one", "one"]),
        ("revert", &["one", "two", "crash"], ["crash", "two"]),
        ("revert", &["one", "crash", "two"], ["one", "one"]),
        ("revert", &["crash", "one"], ["crash", "one"]),
        ("pause", &["one", "crash", "quit"], ["crash", "one"]),
        ("pause", &["one", "hang", "two"], ["hang", "one"]),
    ] {
        let after = [1, 2].map(|version| {
            let fields = json!({"command": commands[0], "update": {"on_failure": on_failure}});
            let mut world = World::at_version(version, fields);
            for command in &commands[1..] {
                world.update(json!({"command": command}));
                world.run(20);
            }
            let before = world.agent().generation;
            let accepted = world.edit(AgentEdit::Rollback(None)).is_ok();
            assert_eq!(accepted, world.agent().generation > before);
            world.agent().spec.command.clone()
        });
        assert_eq!(after, expected, "{commands:?}");
    }
}

#[test]
fn an_update_that_cannot_start_stops_nothing_and_is_reverted() {
    for (change, why) in [
        (json!({"constraints": "zone=nowhere"}), "zone=nowhere"),
        (
            json!({"resources": {"memory_bytes": 1_u64 << 40}}),
            "insufficient capacity",
        ),
        (json!({"secrets": [{"name": "absent"}]}), "does not exist"),
    ] {
        let [mut old, mut world] =
            [1, 2].map(|version| World::at_version(version, json!({"update": {"deadline_seconds": 20}})));
        old.update(change.clone());
        assert_eq!(old.well(), 0);
        let before = world.epochs();
        world.update(change);
        let rollout = world.agent().rollout.clone().unwrap();
        assert!(rollout.obstacle.as_ref().unwrap().contains(why), "{rollout:?}");
        assert_eq!(
            (world.run(60), world.rollout(), world.epochs()),
            (1, RolloutState::Reverted, before)
        );
        assert!(world.agent().rollout.as_ref().unwrap().reason.contains(why));
    }
}

#[test]
fn a_parallel_update_stops_only_as_many_replicas_as_fit() {
    let memory = |mib: u64| json!({"memory_bytes": mib << 20});
    let mut world =
        World::of(json!({"replicas": 4, "resources": memory(200), "update": {"max_parallel": 4}}));
    let before = world.epochs();
    world.update(json!({"resources": memory(300)}));
    world.bench.pass(0);
    world.run(30);
    assert_eq!((world.well(), world.kept(&before)), (4, 2));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, failure_persistence: None, max_shrink_iters: 0, ..ProptestConfig::default() })]

    #[test]
    fn a_newer_spec_wins_over_a_broken_one_whenever_it_comes(
        broken in "crash|hang", on_failure in "revert|pause", after in 0..45u64,
    ) {
        let update = json!({"on_failure": on_failure, "deadline_seconds": 20, "settle_seconds": 2});
        let mut world = World::of(json!({"replicas": 10, "update": update}));
        world.bench.unchecked = true;
        world.update(json!({"command": broken}));
        prop_assert!(world.run(after) >= 9);
        world.update(json!({"command": "mended"}));
        prop_assert!(world.run(60) >= 9);
        prop_assert_eq!((world.rollout(), world.well()), (RolloutState::Done, 10));
        let state = &world.bench.state;
        prop_assert!(state.placements_of(ID).all(|one| state.spec_of(one).unwrap().command == "mended"));
        state.check().unwrap();
    }
}
