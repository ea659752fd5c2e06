//! A test fixture that builds states by applying commands, as a real cluster does.

use super::State;
use crate::{
    command::{
        AgentCommand, Binding, ClusterCommand, Command, ContainerCommand, EngineCommand, IdempotencyKey,
        LocateResult, Outcome, Precondition, Proposal, Rejection, Reply, SecretCommand,
    },
    model::{
        AgentId, AgentSpec, AgentState, Capabilities, Container, ContainerId, ContainerState, Desired,
        EngineId, Generation, HealthStatus, HostInfo, IncarnationClaim, JoinBounds, JoinRole, JoinToken,
        JoinTokenId, Labels, ObservedContainer, ObservedState, PlacementId, ReplicaId, Resources, Revision,
        Sealed, Strategy, Timestamp, session::PlacementReport,
    },
};

/// The term of all entries, until there is an election.
pub const TERM: u64 = 5;
/// The join token that [`StateFixture::new`] makes.
pub const TOKEN: JoinTokenId = JoinTokenId(1);

/// A state with shortcuts for applying commands. The invariants are checked after each entry.
#[derive(Default)]
pub struct StateFixture {
    pub state: State,
    pub revision: Revision,
    /// Skips the invariant check, which traverses the whole state. For measurements.
    pub unchecked: bool,
    /// How many terms have followed [`TERM`].
    pub elections: u64,
}

pub type Result<T = Outcome> = std::result::Result<T, Rejection>;

impl StateFixture {
    /// A cluster of the current version, with a join token.
    pub fn new() -> Self {
        let mut bench = Self::v1();
        bench.state.cluster_version = crate::model::Versions::of_managers().highest();
        bench
    }

    /// A cluster that has not been finalized since version 1, with a join token.
    pub fn v1() -> Self {
        let mut bench = Self::default();
        let token = JoinToken {
            id: TOKEN,
            role: JoinRole::Runner,
            hash: [0; 32],
            expires_at: None,
            uses_left: None,
            labels: Default::default(),
            // It gives any name, also one that was left by another.
            bounds: JoinBounds {
                name: Some("*".parse().unwrap()),
                ..JoinBounds::default()
            },
            version: 0,
        };
        bench
            .apply(Command::Cluster(ClusterCommand::CreateJoinToken(token)))
            .unwrap();
        bench
    }

    pub fn reply(&mut self, key: Option<IdempotencyKey>, command: Command) -> Reply {
        self.revision += 1;
        let proposal = Proposal {
            at: Timestamp(self.revision),
            by: crate::command::Principal::Manager,
            key,
            command,
        };
        let reply = self.state.apply(self.revision, TERM + self.elections, &proposal);
        if !self.unchecked {
            self.state.check().unwrap();
        }
        reply
    }

    pub fn apply(&mut self, command: Command) -> Result {
        self.reply(None, command).result
    }

    /// Stores secrets with these names, sealed with the key of a new certificate authority.
    pub fn put_secrets(&mut self, names: &[&str]) {
        let fingerprint = [6; 32];
        let version = self.state.authority().version;
        self.apply(Command::Cluster(ClusterCommand::TrustCa { fingerprint, version }))
            .unwrap();
        for name in names {
            let put = SecretCommand::Put {
                name: name.parse().unwrap(),
                sealed: Sealed {
                    key: fingerprint,
                    nonce: [0; 12],
                    bytes: "value".into(),
                },
                condition: Precondition::Any,
            };
            self.apply(Command::Secret(put)).unwrap();
        }
    }

    pub fn container_command(&mut self, command: ContainerCommand) -> Result {
        self.apply(Command::Container(command))
    }

    pub fn enroll(&mut self, id: u64, name: &str, theirs: Option<&str>) -> Result {
        self.container_command(ContainerCommand::Enroll {
            id: ContainerId(id),
            token: TOKEN,
            name: name.parse().unwrap(),
            engine_container: theirs.map(str::to_owned),
        })
    }

    pub fn register(&mut self, id: u64, name: &str) -> Result {
        self.container_command(ContainerCommand::Register {
            id: ContainerId(id),
            name: name.parse().unwrap(),
            labels: Labels::default(),
        })
    }

    pub fn connect(&mut self, id: u64, boot: u64, theirs: Option<&str>) -> Result {
        let resources = Resources {
            cpu_millis: 1_000,
            memory_bytes: 0,
            gpus: 0,
        };
        self.connect_with(id, boot, theirs, resources)
    }

    pub fn connect_with(&mut self, id: u64, boot: u64, theirs: Option<&str>, resources: Resources) -> Result {
        let connected = self.apply(self.connecting(id, boot, theirs, resources));
        if let Some(theirs) = theirs {
            // Where it is found already it has not been looked for.
            let _ = self.locate(id, boot, theirs, LocateResult::There);
        }
        connected
    }

    /// A manager has looked for a runner in the container that it says.
    pub fn locate(&mut self, id: u64, boot: u64, theirs: &str, answer: LocateResult) -> Result {
        self.container_command(ContainerCommand::Locate {
            id: ContainerId(id),
            boot,
            engine_container: theirs.into(),
            answer,
        })
    }

    /// A container's runner asks for a session: the start that it has, or one that follows it in the same directory.
    pub fn connecting(&self, id: u64, boot: u64, theirs: Option<&str>, resources: Resources) -> Command {
        let known = self.state.container(ContainerId(id));
        let starts = known.map(|known| known.starts.clone()).unwrap_or_default();
        Command::Container(ContainerCommand::Connect {
            id: ContainerId(id),
            boot,
            manager: 1,
            address: "10.0.0.1:1".into(),
            engine_container: theirs.map(str::to_owned),
            labels: Labels::default(),
            capabilities: Capabilities::default(),
            resources,
            start: IncarnationClaim {
                after: starts.number,
                claim: 0,
                lock: 1,
                session: starts.shown.session + 1,
            },
            as_of: self.revision,
        })
    }

    /// A container that enrolled and connected as `c<id>`.
    pub fn ready(&mut self, id: u64) {
        self.enroll(id, &format!("c{id}"), None).unwrap();
        self.connect(id, 1, None).unwrap();
    }

    /// Containers 1 to `count`, each with a session of start 1 and without bounds of its resources.
    pub fn with_containers(count: u64) -> Self {
        let mut bench = Self::default();
        for n in 1..=count {
            bench.ready_with(n, "", 0);
        }
        bench
    }

    /// A ready container `c<n>` with labels such as `zone=a,gpu=yes`.
    pub fn ready_with(&mut self, n: u64, labels: &str, cpu_millis: u64) {
        let pairs = labels.split(',').filter_map(|pair| pair.split_once('='));
        let (labels, _) = Labels::lenient(pairs.map(|(k, v)| (k.to_owned(), v.to_owned())));
        self.container_command(ContainerCommand::Register {
            id: ContainerId(n),
            name: format!("c{n}").parse().unwrap(),
            labels,
        })
        .unwrap();
        let resources = Resources {
            cpu_millis,
            memory_bytes: 1 << 30,
            gpus: 0,
        };
        self.connect_with(n, 1, None, resources).unwrap();
    }

    pub fn remove(&mut self, id: u64) -> Result {
        let (id, condition) = (ContainerId(id), Precondition::Any);
        self.container_command(ContainerCommand::Remove { id, condition })
    }

    /// What an engine says of the container `c<n>`, in which it is from now on.
    pub fn observe_known(&mut self, n: u64, state: ObservedState, health: Option<HealthStatus>) {
        // Again and again: the first time counts.
        let _ = self.engine(1);
        let known = self.container(n).clone();
        let theirs = format!("ab{n}");
        self.connect_with(n, known.boot, Some(&theirs), known.resources)
            .unwrap();
        let found = ObservedContainer {
            id: ContainerId(0xf000),
            health,
            ..found(&theirs, &known.name, state)
        };
        self.observe_as_of(0, 1, found).unwrap();
    }

    /// An agent `a<n>` that waits.
    pub fn waiting(&mut self, n: u64, constraints: &str, cpu_millis: u64) {
        self.waiting_by(n, Strategy::default(), constraints, cpu_millis);
    }

    /// One whose container is chosen by another strategy.
    pub fn waiting_by(&mut self, n: u64, strategy: Strategy, constraints: &str, cpu_millis: u64) {
        self.deploy(n, |spec| {
            spec.strategy = strategy;
            spec.constraints = constraints.parse().unwrap();
            spec.resources.cpu_millis = cpu_millis;
        })
        .unwrap();
    }

    pub fn assess(&mut self, id: u64, boot: u64, assessment: HostInfo) -> Result {
        let id = ContainerId(id);
        self.container_command(ContainerCommand::Assess { id, boot, assessment })
    }

    pub fn judge(&mut self, id: u64, state: ContainerState, fenced: bool) -> Result {
        let version = self.container(id).version;
        self.judge_as(id, version, TERM + self.elections, state, fenced)
    }

    pub fn judge_as(
        &mut self,
        id: u64,
        version: Revision,
        term: u64,
        state: ContainerState,
        fenced: bool,
    ) -> Result {
        self.container_command(ContainerCommand::Judge {
            id: ContainerId(id),
            version,
            term,
            state,
            fenced,
            reason: "silent".into(),
        })
    }

    pub fn engine(&mut self, id: u64) -> Result {
        self.apply(Command::Engine(EngineCommand::Add {
            id: EngineId(id),
            name: format!("e{id}").parse().unwrap(),
            url: format!("tcp://10.0.0.{id}:1").parse().unwrap(),
        }))
    }

    pub fn observe(&mut self, engine: u64, theirs: &str, state: ObservedState) -> Result {
        let as_of = self.revision;
        self.observe_as_of(as_of, engine, found(theirs, theirs, state))
    }

    pub fn observe_as_of(&mut self, as_of: Revision, engine: u64, found: ObservedContainer) -> Result {
        self.container_command(ContainerCommand::Observe {
            engine: EngineId(engine),
            as_of,
            found: vec![found],
        })
    }

    pub fn deploy(&mut self, id: u64, change: impl FnOnce(&mut AgentSpec)) -> Result {
        let mut spec = spec(&format!("a{id}"));
        change(&mut spec);
        self.apply(Command::Agent(AgentCommand::Deploy {
            id: AgentId(id),
            spec: spec.into(),
        }))
    }

    pub fn place(&mut self, agent: u64, container: u64) -> bool {
        let binding = self.binding(agent, container);
        self.bind(binding)
    }

    pub fn bind(&mut self, binding: Binding) -> bool {
        let placed = self.apply(Command::Agent(AgentCommand::Place(vec![binding])));
        matches!(placed, Ok(Outcome::Placed { made: 1, .. }))
    }

    /// What a plan on the state as it is would say.
    pub fn binding(&self, agent: u64, container: u64) -> Binding {
        let now = self.agent(agent);
        Binding {
            replica: replica(agent),
            after: now.epoch,
            generation: now.generation,
            container: ContainerId(container),
        }
    }

    /// The runner of a container reports of the agent's placement of now.
    pub fn report(&mut self, container: u64, agent: u64, state: AgentState) -> Result {
        let report = self.seen(agent, state);
        self.say(container, self.container(container).boot, report)
    }

    /// Reports under another epoch, or of another start, than those of now.
    pub fn report_as(
        &mut self,
        container: u64,
        boot: u64,
        agent: u64,
        epoch: Revision,
        state: AgentState,
    ) -> Result {
        let report = PlacementReport {
            epoch,
            ..self.seen(agent, state)
        };
        self.say(container, boot, report)
    }

    /// What the runner that has an agent would report of it.
    pub fn seen(&self, agent: u64, state: AgentState) -> PlacementReport {
        let now = self.agent(agent);
        PlacementReport {
            placement: now.placement.unwrap_or_default(),
            replica: replica(agent),
            epoch: now.epoch,
            generation: self
                .state
                .active(replica(agent))
                .map_or(now.generation, |one| one.generation),
            state,
            reason: "seen".into(),
            restarts: 0,
            number: self.revision,
            exit_code: None,
            details: Default::default(),
        }
    }

    pub fn say(&mut self, container: u64, boot: u64, report: PlacementReport) -> Result {
        self.apply(Command::Agent(AgentCommand::Report {
            container: ContainerId(container),
            boot,
            reports: vec![report],
        }))
    }

    pub fn desire(&mut self, agent: u64, desired: Desired) -> Result {
        self.apply(Command::Agent(AgentCommand::SetDesired {
            id: AgentId(agent),
            desired,
            condition: Precondition::Any,
        }))
    }

    /// An agent of one replica, as it is now.
    pub fn agent(&self, id: u64) -> AgentNow {
        let agent = self.state.agent(AgentId(id)).expect("no such agent");
        let status = self.state.replica(replica(id)).expect("no replica");
        AgentNow {
            desired: agent.desired,
            version: agent.version,
            generation: agent.generation,
            state: status.state,
            reason: status.reason.to_string(),
            placement: status.active.as_ref().map(|placement| placement.id),
            container: status.container(),
            epoch: status.epoch,
        }
    }

    pub fn container(&self, id: u64) -> &Container {
        self.state.container(ContainerId(id)).expect("no such container")
    }

    pub fn named(&self, name: &str) -> &Container {
        self.state
            .find_container(name)
            .expect("no container of this name")
    }
}

/// An agent of one replica, with where that is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AgentNow {
    pub desired: Desired,
    pub version: Revision,
    pub generation: Generation,
    pub state: AgentState,
    pub reason: String,
    pub placement: Option<PlacementId>,
    pub container: Option<ContainerId>,
    pub epoch: Revision,
}

/// An agent's first replica.
pub fn replica(agent: u64) -> ReplicaId {
    ReplicaId {
        agent: AgentId(agent),
        ordinal: 1,
    }
}

/// What an engine tells of one container.
pub fn found(theirs: &str, name: &str, state: ObservedState) -> ObservedContainer {
    ObservedContainer {
        id: ContainerId(0xf000 + theirs.bytes().map(u64::from).sum::<u64>()),
        container: theirs.into(),
        name: name.parse().unwrap(),
        image: "image".into(),
        labels: Labels::default(),
        labels_left_out: 0,
        networks: None,
        health: None,
        state,
        in_order: false,
        detail: "exited (137)".into(),
    }
}

/// What is needed at least, and no more.
pub fn spec(name: &str) -> AgentSpec {
    serde_json::from_value(serde_json::json!({"name": name, "command": "/bin/true"})).unwrap()
}
