//! Extends the state fixture with the commands of runners, the leader and operators during migrations.

use serde_json::{Value, json};

use super::*;
use crate::{
    command::{AgentEdit, CheckpointCommand, MigrationCommand, Move, Selection, Stored, Writer},
    model::{Blob, BlobId, MigrationCause, OnDeadline, Placement},
};

impl StateFixture {
    /// The same cluster at another version.
    pub(crate) fn at_version(mut self, version: u16) -> Self {
        self.state.cluster_version = version;
        self
    }

    /// Containers 1 to `count` of 1000m each.
    pub(crate) fn with_room(count: u64) -> Self {
        let mut bench = Self::default().at_version(2);
        (1..=count).for_each(|n| bench.ready_with(n, "", 1_000));
        bench
    }

    /// An agent `a<n>` with these fields, of which each replica takes so much.
    pub(crate) fn deploy_with(&mut self, n: u64, cpu_millis: u64, mut fields: Value) {
        (fields["name"], fields["command"]) = (json!(format!("a{n}")), json!("x"));
        let mut whole: AgentSpec = serde_json::from_value(fields).unwrap();
        whole.resources.cpu_millis = cpu_millis;
        self.deploy(n, |spec| *spec = whole).unwrap();
    }

    /// One with a replica in each of these containers, and all have settled.
    pub(crate) fn running_in(&mut self, containers: &[u64], n: u64, cpu_millis: u64, mut fields: Value) {
        fields["replicas"] = json!(containers.len());
        self.deploy_with(n, cpu_millis, fields);
        for (ordinal, container) in (1..).zip(containers) {
            let mut binding = self.binding(n, *container);
            (binding.replica.ordinal, binding.after) = (ordinal, 0);
            assert!(self.bind(binding));
        }
        self.runners_report();
        self.pass(6);
    }

    /// Lets time pass, with an entry that takes the steps which are due then.
    pub(crate) fn pass(&mut self, seconds: u64) {
        self.revision += seconds * 1_000;
        let due = Vec::from_iter(self.state.steps_due(Timestamp(self.revision)));
        self.apply(Command::Agent(AgentCommand::Advance(due))).unwrap();
    }

    /// The report that a placement is in a state.
    pub(crate) fn reporting(&self, one: &Placement, state: AgentState) -> Command {
        let report = PlacementReport {
            placement: one.id,
            replica: one.replica,
            epoch: one.epoch,
            generation: one.generation,
            state,
            reason: "seen".into(),
            restarts: 0,
            number: self.revision,
            exit_code: None,
            details: Default::default(),
        };
        let (container, boot) = (one.container, self.container(one.container.0).boot);
        Command::Agent(AgentCommand::Report {
            container,
            boot,
            reports: vec![report],
        })
    }

    /// What runners say next that do as they are told, by placement.
    pub(crate) fn owed(&self) -> Vec<Command> {
        let live = self.state.placements.values().filter(|one| !one.is_terminal());
        let owed = live.filter_map(|one| {
            let next = if self.state.shall_run(one) {
                AgentState::Running
            } else {
                AgentState::Stopped
            };
            (one.state != next).then(|| self.reporting(one, next))
        });
        owed.collect()
    }

    pub(crate) fn runners_report(&mut self) {
        for report in self.owed() {
            self.apply(report).unwrap();
        }
    }

    /// Places each replica that waits in the last container that takes it.
    pub(crate) fn placing(&self) -> Command {
        let mut bindings = Vec::new();
        for (replica, agent) in self.state.pending() {
            let (after, generation) = (agent.replica(replica.ordinal).unwrap().epoch, agent.generation);
            let all = self.state.containers.keys().rev();
            bindings.extend(all.map(|&container| Binding {
                replica,
                after,
                generation,
                container,
            }));
        }
        Command::Agent(AgentCommand::Place(bindings))
    }

    /// An operator's move of a replica from where it is.
    pub(crate) fn moving(&self, replica: ReplicaId, to: u64) -> Command {
        let from = self
            .state
            .active(replica)
            .map_or(ContainerId(0), |one| one.container);
        let (to, cause) = (ContainerId(to), MigrationCause::Operator);
        Command::Migration(MigrationCommand::Begin(Move {
            replica,
            from,
            to,
            cause,
        }))
    }

    pub(crate) fn drain(&mut self, id: u64) {
        let containers = Selection::One(ContainerId(id), Precondition::Any);
        let (within, on_deadline) = (None, OnDeadline::Pause);
        self.apply(Command::Migration(MigrationCommand::Drain {
            containers,
            within,
            on_deadline,
        }))
        .unwrap();
    }

    /// The runner of a container reports its machine, and a disk of 200 MiB with so many MiB free.
    pub(crate) fn describe(&mut self, id: u64, machine: &str, free_mib: u64) {
        let mut host = HostInfo {
            number: self.revision,
            machine: Some(machine.into()),
            disk_bytes: 200 << 20,
            disk_free_bytes: free_mib << 20,
            ..HostInfo::default()
        };
        host.disk_full = host.is_disk_full();
        self.assess(id, self.container(id).boot, host).unwrap();
    }

    /// Replaces an operator's labels of a container with ones such as `zone=a,ssd=yes`.
    pub(crate) fn relabel(&mut self, id: u64, labels: &str) {
        let pairs = labels.split(',').filter_map(|pair| pair.split_once('='));
        let (labels, _) = Labels::lenient(pairs.map(|(key, value)| (key.to_owned(), value.to_owned())));
        let command = ContainerCommand::Label {
            id: ContainerId(id),
            labels,
            condition: Precondition::Any,
        };
        self.container_command(command).unwrap();
    }

    pub(crate) fn scale(&mut self, agent: u64, replicas: u32) {
        self.apply(changing(agent, AgentEdit::Scale(replicas))).unwrap();
    }

    /// The active process of a replica saves so many MiB of files.
    pub(crate) fn save_files(&mut self, replica: ReplicaId, mib: u8) {
        let writer = writer(&self.state, self.state.active(replica).unwrap());
        let mut files = stored(mib);
        files.blob.bytes = u64::from(mib) << 20;
        self.apply(saving(replica, Some(writer), files, Precondition::Any))
            .unwrap();
    }

    /// Opens the state directory of a running replica.
    pub(crate) fn open_directory(&mut self, replica: ReplicaId) {
        let (writer, restore) = (writer(&self.state, self.state.active(replica).unwrap()), Some(1));
        self.apply(
            crate::command::SaveCommand::Open {
                replica,
                writer,
                restore,
            }
            .into(),
        )
        .unwrap();
    }

    /// Records that a replica was once moved because it kept crashing.
    pub(crate) fn count_crash_move(&mut self, replica: ReplicaId) {
        self.state.change_replica(replica, |one| one.moves += 1);
    }

    /// Gives an agent a spec for which its processes are replaced.
    pub(crate) fn update_command(&mut self, agent: u64) {
        let mut spec = (*self.state.agent(AgentId(agent)).unwrap().spec).clone();
        spec.command.push('x');
        self.apply(changing(agent, AgentEdit::Update(spec.into())))
            .unwrap();
    }
}

pub(super) fn changing(agent: u64, change: AgentEdit) -> Command {
    let (id, condition) = (AgentId(agent), Precondition::Any);
    Command::Agent(AgentCommand::Change {
        id,
        change,
        condition,
    })
}

/// A blob of one byte, far from any quota.
pub(super) fn stored(n: u8) -> Stored {
    let (id, bytes) = (BlobId([n; 32]), 1);
    Stored {
        blob: Blob { id, bytes },
        as_of: 0,
        quota: u64::MAX,
    }
}

/// The process of a placement.
pub(super) fn writer(state: &State, one: &Placement) -> Writer {
    let boot = state.container(one.container).unwrap().boot;
    Writer {
        placement: one.id,
        epoch: one.epoch,
        boot,
    }
}

pub(super) fn saving(
    replica: ReplicaId,
    writer: Option<Writer>,
    stored: Stored,
    condition: Precondition,
) -> Command {
    Command::Checkpoint(CheckpointCommand::Put {
        replica,
        writer,
        stored,
        condition,
    })
}
