//! A seeded simulation of placement. Containers join, fail and return, labels change, agents scale, disks fill and moves fail, while the
//! leader's commands and the runners' reports arrive late and in any order.
//!
//! Once the changes stop, the cluster must come to rest, and no single move may improve it. The oracles use none of the scheduler's
//! filters. `QUORATE_PLACEMENT_SEEDS=1000` runs more seeds.

use std::{collections::BTreeSet, sync::Arc};

use serde_json::json;

use crate::{
    command::{AgentCommand, Command, MigrationCommand},
    fixture::StateFixture,
    model::{
        AgentId, AgentSpec, AgentState, Container, ContainerId, ContainerState, MigrationCause, Placement,
        PlacementId, PlacementRole, ReplicaId,
    },
    plan::{Planner, automatic_moves, due_rebalance, rebalance, repairs},
};

const AGENTS: u64 = 6;
const MAX_CONTAINERS: usize = 7;
const CPU_MILLIS: u64 = 1_000;
const DISK_MIB: u64 = 200;
/// A disk of that size is full with less free space.
const RESERVE_MIB: u64 = 10;
const DAY: u64 = 24 * 3600;

struct World {
    bench: StateFixture,
    planner: Planner,
    random: u64,
    /// For each container that ever joined, by its id less one, the MiB that are used by something other than replicas.
    junk: Vec<u64>,
    /// The containers in which every process that is moved there crashes.
    broken: BTreeSet<ContainerId>,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut world = Self {
            bench: StateFixture::default().at_version(5),
            planner: Planner::default(),
            random: seed,
            junk: Vec::new(),
            broken: BTreeSet::new(),
        };
        (0..2).for_each(|_| world.join());
        (1..=AGENTS).for_each(|agent| world.deploy(agent));
        world
    }

    /// Knuth's generator of MMIX.
    fn below(&mut self, bound: u64) -> u64 {
        self.random = self
            .random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.random >> 33) % bound
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len() as u64) as usize].clone()
    }

    fn deploy(&mut self, agent: u64) {
        let neighbour = format!("a{}", agent % AGENTS + 1);
        let rules = [
            json!([]),
            json!([]),
            json!([]),
            json!([{"by": "zone"}]),
            json!([{"agent": neighbour}]),
        ];
        let mut fields = json!({
            "replicas": 1 + self.below(4),
            "on_disconnect": self.pick(&["exclusive", "at_least_once"]),
            "rebalance": self.pick(&[None, None, Some(true), Some(false)]),
            "constraints": self.pick(&["", "", "ssd", "zone!=a"]),
            "spread": self.pick(&[None, None, Some("zone"), Some("container")]),
            "anti_affinity": self.pick(&rules),
            "update": {"min_healthy": self.below(3), "max_parallel": 1 + self.below(2)},
        });
        if self.below(2) == 0 {
            fields["checkpoint"] = json!({"directory": true});
        }
        let cpu_millis = self.pick(&[50, 100, 150]);
        self.bench.deploy_with(agent, cpu_millis, fields);
    }

    fn random_labels(&mut self) -> String {
        let zone = self.pick(&["a", "b", "c"]);
        format!("zone={zone}{}", self.pick(&["", ",ssd=yes"]))
    }

    fn join(&mut self) {
        self.junk.push(0);
        let id = self.junk.len() as u64;
        let labels = self.random_labels();
        self.bench.ready_with(id, &labels, CPU_MILLIS);
        if self.below(4) == 0 {
            self.broken.insert(ContainerId(id));
        }
    }

    /// One change from outside.
    fn disturb(&mut self) {
        let containers: Vec<_> = self.bench.state.containers(None).cloned().collect();
        let container = self.pick(&containers);
        let id = container.id.0;
        let is_ready = container.state == ContainerState::Ready;
        let agent = 1 + self.below(AGENTS);
        match self.below(8) {
            0 if containers.len() < MAX_CONTAINERS => self.join(),
            1 if is_ready => drop(self.bench.judge(id, ContainerState::Lost, true).unwrap()),
            2 if !is_ready && containers.len() > 2 => drop(self.bench.remove(id).unwrap()),
            1..=3 if !is_ready => {
                let boot = container.boot + 1;
                self.bench
                    .connect_with(id, boot, None, container.resources)
                    .unwrap();
            }
            4 => {
                let labels = self.random_labels();
                self.bench.relabel(id, &labels);
            }
            5 => {
                let replicas = 1 + self.below(5) as u32;
                self.bench.scale(agent, replicas);
            }
            6 => self.junk[id as usize - 1] = self.pick(&[0, 100, 150, DISK_MIB]),
            _ => {
                let mib = 1 + self.below(50) as u8;
                let placements = self.bench.state.placements_of(AgentId(agent));
                let writers = placements
                    .filter(|one| one.role == PlacementRole::Active && self.spec(one.replica).has_saves());
                for replica in writers.map(|one| one.replica).collect::<Vec<_>>() {
                    self.bench.save_files(replica, mib);
                }
            }
        }
    }

    fn spec(&self, replica: ReplicaId) -> &AgentSpec {
        &self.bench.state.agent(replica.agent).unwrap().spec
    }

    fn files_mib(&self, replica: ReplicaId) -> u64 {
        let save = self.bench.state.checkpoint(replica);
        save.map_or(0, |save| save.blob.bytes >> 20)
    }

    fn free_mib(&self, id: ContainerId) -> u64 {
        let placements = self.bench.state.placements_in(id);
        let files: u64 = placements.map(|one| self.files_mib(one.replica)).sum();
        DISK_MIB.saturating_sub(self.junk[id.0 as usize - 1] + files)
    }

    fn ready(&self) -> impl Iterator<Item = &Arc<Container>> {
        let all = self.bench.state.containers(None);
        all.filter(|one| one.state == ContainerState::Ready)
    }

    /// Each runner reports a change of its disk, though not at once.
    fn report_disks(&mut self) -> bool {
        let reported = |one: &Container| one.assessment.as_ref().map(|host| host.disk_free_bytes >> 20);
        let outdated = self
            .ready()
            .filter(|one| reported(one) != Some(self.free_mib(one.id)));
        let outdated: Vec<_> = outdated.map(|one| one.id).collect();
        for id in &outdated {
            if self.below(2) == 0 {
                let machine = format!("m{}", id.0 % 4);
                self.bench.describe(id.0, &machine, self.free_mib(*id));
            }
        }
        !outdated.is_empty()
    }

    fn reports(&self) -> Vec<Command> {
        let mut reports = self.bench.owed();
        for command in &mut reports {
            if let Command::Agent(AgentCommand::Report {
                container, reports, ..
            }) = command
                && self.broken.contains(container)
                && let [report] = &mut reports[..]
                && report.epoch > 0
                && report.state == AgentState::Running
                && self
                    .bench
                    .state
                    .moving()
                    .any(|one| one.target == report.placement && one.rolls_back)
            {
                report.state = AgentState::CrashLoop;
            }
        }
        reports
    }

    /// Applies some of what is due, in any order. Returns whether anything was due.
    fn step(&mut self) -> bool {
        let has_news = self.report_disks();
        let state = Arc::new(self.bench.state.clone());
        let moves = repairs(&state).into_iter().chain(automatic_moves(&state, 10));
        let mut due: Vec<_> = moves.map(Command::Migration).collect();
        due.extend(self.reports());
        due.extend(self.planner.review(state.now(), 100));
        let place = self.planner.plan(&state, 100).command();
        let is_busy = has_news
            || !due.is_empty()
            || place.is_some()
            || state.moving().next().is_some()
            || state.awaits_steps();
        // The scheduler expects an answer to each of its plans, so that one is late but never lost.
        let kept = self.below(due.len() as u64 + 1);
        let mut arriving = Vec::from_iter(place);
        for _ in 0..kept {
            let command = due.swap_remove(self.below(due.len() as u64) as usize);
            arriving.insert(self.below(arriving.len() as u64 + 1) as usize, command);
        }
        for command in arriving {
            self.apply(command);
        }
        let seconds = self.below(4);
        self.bench.pass(seconds);
        is_busy
    }

    /// Applies a command that may be outdated, and checks the placements that it creates.
    fn apply(&mut self, command: Command) {
        let before = self.bench.state.clone();
        let _ = self.bench.apply(command);
        let state = &self.bench.state;
        for new in state
            .placements
            .values()
            .filter(|one| before.placement(one.id).is_none())
        {
            let migration = state
                .last_migration(new.replica)
                .filter(|one| one.target == new.id);
            let cause = migration.map(|one| one.cause);
            let spec = self.spec(new.replica);
            let may_move = spec.rebalance.unwrap_or(spec.may_overlap());
            assert!(
                may_move || cause != Some(MigrationCause::AutoRebalance),
                "{migration:?}"
            );
            let host = state.container(new.container).unwrap().assessment.as_ref();
            let free_mib = host.map_or(DISK_MIB, |host| host.disk_free_bytes >> 20);
            let is_returning =
                cause == Some(MigrationCause::Rollback) || self.was_last_in(new.replica, new.container);
            assert!(
                is_returning || self.files_mib(new.replica) <= free_mib,
                "no room for the files of {new:?}"
            );
        }
    }

    fn was_last_in(&self, replica: ReplicaId, container: ContainerId) -> bool {
        let agent = self.bench.state.agent(replica.agent).unwrap();
        let previous = agent.replica(replica.ordinal).unwrap().previous;
        previous.is_some_and(|(_, id)| id == container)
    }

    fn placements(&self) -> Vec<PlacementId> {
        self.bench.state.placements.keys().copied().collect()
    }

    fn finish_work(&mut self) {
        assert!((0..1_000).any(|_| !self.step()), "the cluster stays busy");
    }

    /// Runs until two days change no placement, which outlasts every delay of the planners.
    fn come_to_rest(&mut self) {
        // Moves that are under way would miss their deadlines if days passed first.
        self.finish_work();
        for _ in 0..20 {
            let before = self.placements();
            self.bench.pass(2 * DAY);
            self.finish_work();
            if self.placements() == before {
                return;
            }
        }
        panic!("replicas keep moving");
    }

    /// Runs rebalances as an operator would, until the last one has nothing to do.
    fn rebalance(&mut self) {
        for _ in 0..20 {
            let before = self.placements();
            let moves = rebalance(&self.bench.state, 100).moves;
            let start = MigrationCommand::Rebalance { max_moves: 100 };
            let end = MigrationCommand::Rebalance { max_moves: 0 };
            let begins = moves.into_iter().map(MigrationCommand::Begin);
            for command in [start].into_iter().chain(begins).chain([end]) {
                self.apply(Command::Migration(command));
            }
            self.come_to_rest();
            if self.placements() == before {
                return;
            }
        }
        panic!("rebalances keep moving replicas");
    }
}

/// The oracles.
impl World {
    fn used_millis(&self, id: ContainerId) -> u64 {
        let placements = self.bench.state.placements_in(id);
        placements
            .map(|one| self.spec(one.replica).resources.cpu_millis)
            .sum()
    }

    /// The replicas other than `replica` whose containers have the same value of `key` as `host`.
    fn near(&self, replica: ReplicaId, host: &Container, key: &str) -> Vec<ReplicaId> {
        let value = |one: &Container| match key {
            "container" => one.name.to_string(),
            key => one.fact(key).unwrap().into_owned(),
        };
        let all = self.bench.state.placements.values();
        let near = all.filter(|one| value(self.bench.container(one.container.0)) == value(host));
        near.map(|one| one.replica)
            .filter(|other| *other != replica)
            .collect()
    }

    /// Whether `replica` must keep out of the domain that `other` is in, by `key`.
    fn avoids(&self, replica: ReplicaId, other: ReplicaId, key: &str) -> bool {
        let spec = self.spec(replica);
        let mut rules = spec.anti_affinity.iter();
        rules
            .any(|rule| rule.by == key && rule.agent.as_ref().unwrap_or(&spec.name) == &self.spec(other).name)
    }

    fn meets_constraints(&self, replica: ReplicaId, host: &Container) -> bool {
        self.spec(replica)
            .constraints
            .failing(|key| host.fact(key))
            .is_none()
    }

    fn has_neighbour(
        &self,
        replica: ReplicaId,
        host: &Container,
        which: impl Fn(ReplicaId, &str) -> bool,
    ) -> bool {
        let has_one = |key: &&str| {
            self.near(replica, host, key)
                .into_iter()
                .any(|other| which(other, key))
        };
        ["container", "zone"].iter().any(has_one)
    }

    fn is_too_close(&self, replica: ReplicaId, host: &Container) -> bool {
        self.has_neighbour(replica, host, |other, key| self.avoids(replica, other, key))
    }

    fn fits(&self, replica: ReplicaId, host: &Container) -> bool {
        self.meets_constraints(replica, host)
            && !self.is_too_close(replica, host)
            && self.used_millis(host.id) + self.spec(replica).resources.cpu_millis <= CPU_MILLIS
            && self.files_mib(replica) + RESERVE_MIB <= self.free_mib(host.id)
    }

    /// The number of an agent's other replicas near a container, by each key that it is spread by.
    fn crowd(&self, replica: ReplicaId, host: &Container) -> Vec<usize> {
        let keys: &[&str] = match self.spec(replica).spread.as_deref() {
            Some("zone") => &["zone", "quorate.machine", "container"],
            Some(_) => &["container", "quorate.machine"],
            None => &["quorate.machine"],
        };
        let count = |key: &&str| {
            let near = self.near(replica, host, key);
            near.iter().filter(|other| other.agent == replica.agent).count()
        };
        keys.iter().map(count).collect()
    }

    /// Panics if a move that the budgets allow would improve a placement. `was_requested` says whether a rebalance was.
    fn check_placement(&self, placement: &Placement, was_requested: bool) {
        let replica = placement.replica;
        let spec = self.spec(replica);
        let home = self.bench.container(placement.container.0);
        assert_eq!(placement.state, AgentState::Running, "{placement:?}");
        if self.bench.state.has_turn(placement).is_err() {
            return;
        }
        let is_balanced = spec.rebalance.unwrap_or(spec.may_overlap() || was_requested);
        let is_spread = is_balanced || spec.spread.is_some() && spec.rebalance.is_none();
        for other in self
            .ready()
            .filter(|one| one.id != home.id && self.fits(replica, one))
        {
            let move_there = format!(
                "{replica} of {spec:?} could move from {} to {}",
                home.name, other.name
            );
            assert!(
                self.meets_constraints(replica, home),
                "{move_there}, to meet its constraints"
            );
            if self.has_neighbour(replica, other, |neighbour, key| {
                self.avoids(neighbour, replica, key)
            }) {
                continue;
            }
            assert!(
                !self.is_too_close(replica, home),
                "{move_there}, to meet its anti-affinity"
            );
            let here = self.crowd(replica, home);
            let there = self.crowd(replica, other);
            assert!(!is_spread || here <= there, "{move_there}, to spread");
            let full = self.used_millis(home.id);
            let gap = full.saturating_sub(self.used_millis(other.id));
            // A container with a full disk keeps its agents.
            let is_worth_it =
                gap > spec.resources.cpu_millis && gap > full / 10 && self.free_mib(home.id) >= RESERVE_MIB;
            assert!(
                !(is_balanced && is_worth_it && there <= here),
                "{move_there}, to even out the load"
            );
        }
    }

    fn check(&self, was_requested: bool) {
        let state = &self.bench.state;
        println!("at rest; a rebalance was requested: {was_requested}");
        for host in self.ready() {
            let replicas = state.placements_in(host.id).map(|one| one.replica.to_string());
            println!(
                "{}: {:?}, {} millicores, {} MiB free, {:?}",
                host.name,
                ["zone", "quorate.machine"].map(|key| host.fact(key)),
                self.used_millis(host.id),
                self.free_mib(host.id),
                Vec::from_iter(replicas)
            );
        }
        for (replica, _) in state.pending() {
            let fitting = self.ready().find(|host| self.fits(replica, host));
            assert_eq!(fitting.map(|host| host.id), None, "{replica} waits");
        }
        for placement in state.placements.values() {
            self.check_placement(placement, was_requested);
        }
    }
}

#[test]
fn placement_comes_to_rest_where_no_move_would_improve_it() {
    let seeds = std::env::var("QUORATE_PLACEMENT_SEEDS").map_or(16, |count| count.parse().unwrap());
    let mut causes = Vec::new();
    for seed in 0..seeds {
        // The output of a test is shown if it fails.
        println!("seed {seed}");
        let mut world = World::new(seed);
        for _ in 0..60 {
            world.disturb();
            for _ in 0..world.below(6) {
                world.step();
            }
            let seconds = world.pick(&[0, 0, 0, 10, 400]);
            world.bench.pass(seconds);
        }
        world.broken.clear();
        world.come_to_rest();
        world.check(false);
        world.rebalance();
        world.check(true);
        let is_blocked = |replica| {
            world
                .bench
                .state
                .has_turn(world.bench.state.active(replica).unwrap())
                .is_err()
        };
        assert!(due_rebalance(&world.bench.state).is_none_or(|due| is_blocked(due.replica)));
        causes.extend(world.bench.state.migrations(None).map(|one| one.cause));
    }
    use MigrationCause::{AutoRebalance, Failover, Rebalance, Repair, Rollback};
    for cause in [AutoRebalance, Failover, Rebalance, Repair, Rollback] {
        assert!(causes.contains(&cause), "no seed has a migration for {cause:?}");
    }
}
