//! Agents: what operators ask for, and what must hold of it.
//!
//! Each manager has an operator, who deploys, updates, scales and deletes a few agents, and puts their secret. Some updates
//! are broken. After the heal operators only replace a broken spec that the cluster has no way to leave by itself.
//!
//! The checks look at the replay of the committed log, which `checks` holds each manager's state against.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use quorate_consensus::Consensus;
use quorate_model::{
    Agent, AgentId, AgentSpec, AgentState, BreakerThreshold, ContainerId, Desired, Labels, LivenessTimeouts,
    Placement, ReplicaId, Revision, RolloutState, Sealed,
    command::{
        AgentCommand, AgentEdit, ClusterCommand, Command, ContainerCommand, Precondition, Principal, Reply,
        SecretCommand,
    },
};
use quorate_state::State;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::sleep;

use crate::{
    bank::Bank,
    oracle::Verdict,
    plan::has_bank,
    runners::{CONTAINERS, Runners},
    saves::Saves,
    world::Shared,
};

/// The command of a spec whose processes crash.
pub const BROKEN: &str = "/bin/false";

const NAMES: [&str; 3] = ["x", "y", "z"];
const SECRET: &str = "key";
const CA: [u8; 32] = [7; 32];

/// About as short as they may be, so that they pass within a run.
const WINDOWS: LivenessTimeouts = LivenessTimeouts {
    suspect: Duration::from_secs(2),
    lost: Duration::from_millis(2_100),
    self_stop: Duration::from_millis(3_200),
    fence: Duration::from_secs(4),
    mass: BreakerThreshold {
        share: 20,
        least: 3,
        within: Duration::from_secs(2),
        hold: false,
    },
};

/// What happened to agents in a run, counted.
#[derive(Debug, Default, Clone, Copy, Serialize, Deserialize)]
pub struct AgentCounts {
    pub acknowledged: u64,
    pub placed: u64,
    pub rolled_out: u64,
    pub reverted: u64,
    pub runner_faults: u64,
    pub fenced: u64,
    pub saves: u64,
}

/// The agents of a run. All their chance comes from `rng`, so that a run without them draws what it always drew.
pub struct Agents {
    pub rng: StdRng,
    pub runners: Runners,
    pub saves: Saves,
    pub counts: AgentCounts,
    /// If a run has the bank, it is the only agent.
    pub bank: Option<Bank>,
    /// What operators were told has taken effect, and where.
    acknowledged: Vec<(Revision, Command)>,
    /// What has taken effect by the log.
    accepted: BTreeMap<Revision, Command>,
    /// How many replicas each agent was last asked to have.
    wanted: BTreeMap<AgentId, u32>,
    /// The greatest epoch that each replica ever had.
    epochs: BTreeMap<ReplicaId, Revision>,
}

impl Agents {
    pub fn new(seed: u64) -> Self {
        Self {
            rng: StdRng::seed_from_u64(seed ^ 0x6167_656e),
            runners: Runners::new(),
            saves: Saves::default(),
            counts: AgentCounts::default(),
            bank: has_bank(seed).then(Bank::default),
            acknowledged: Vec::new(),
            accepted: BTreeMap::new(),
            wanted: BTreeMap::new(),
            epochs: BTreeMap::new(),
        }
    }

    /// Takes the next committed command, with the states on both sides of it.
    pub fn take(&mut self, command: &Command, reply: &Reply, before: &State, after: &State) -> Verdict {
        if matches!(command, Command::Config(_)) {
            return Ok(());
        }
        after.check().map_err(|violation| violation.to_string())?;
        if reply.result.is_ok() {
            self.accept(reply.revision, command);
        }
        let kept = after.agents(None).filter(|one| one.desired != Desired::Removed);
        let kept: BTreeMap<_, _> = kept.map(|one| (one.id, one.spec.replicas)).collect();
        if kept != self.wanted {
            return Err(format!("the replicas are {kept:?}, not {:?}", self.wanted));
        }
        for agent in after.agents(None) {
            self.follow(agent, before, after)?;
            if matches!(command, Command::Agent(AgentCommand::Advance(_))) {
                stops_few_enough(agent, before, after)?;
            }
        }
        self.saves.take(command, reply, before, after)?;
        let bank = self.bank.as_mut();
        bank.map_or(Ok(()), |bank| bank.take(command, reply, before, after))
    }

    fn accept(&mut self, revision: Revision, command: &Command) {
        self.accepted.insert(revision, command.clone());
        match command {
            Command::Agent(AgentCommand::Deploy { id, spec })
            | Command::Agent(AgentCommand::Change {
                id,
                change: AgentEdit::Update(spec),
                ..
            }) => drop(self.wanted.insert(*id, spec.replicas)),
            Command::Agent(AgentCommand::Change {
                id,
                change: AgentEdit::Scale(replicas),
                ..
            }) => drop(self.wanted.insert(*id, *replicas)),
            Command::Agent(AgentCommand::SetDesired { id, .. }) => drop(self.wanted.remove(id)),
            Command::Container(ContainerCommand::Judge { fenced: true, .. }) => self.counts.fenced += 1,
            _ => {}
        }
    }

    /// Each new placement of a replica has a greater epoch than all before it, and keeps it.
    fn follow(&mut self, agent: &Agent, before: &State, after: &State) -> Verdict {
        for placement in after.placements_of(agent.id) {
            let last = self.epochs.insert(placement.replica, placement.epoch);
            let is_new = before.placement(placement.id).is_none();
            self.counts.placed += u64::from(is_new);
            if last.is_some_and(|last| placement.epoch < last || is_new != (placement.epoch > last)) {
                return Err(format!("after epoch {last:?} comes {placement:?}"));
            }
        }
        if before.agent(agent.id).and_then(|was| rollout(was)) != rollout(agent) {
            self.counts.rolled_out += u64::from(rollout(agent) == Some(RolloutState::Done));
            self.counts.reverted += u64::from(rollout(agent) == Some(RolloutState::Reverted));
        }
        Ok(())
    }

    /// Why not all that is wanted runs as it was last asked for, and nothing else.
    pub fn at_rest(&self, state: &State) -> Verdict {
        self.bank.as_ref().map_or(Ok(()), |bank| bank.at_rest(state))?;
        let mut wanted = self.wanted.values().sum::<u32>() as usize;
        for agent in state.agents(None) {
            let name = &agent.spec.name;
            let unfinished = rollout(agent).is_some_and(|state| !state.is_complete());
            if agent.desired != Desired::Running || agent.spec.command == BROKEN || unfinished {
                return Err(format!("{name} is {:?}: {:?}", agent.desired, agent.rollout));
            }
            // A secret in the environment reaches only the processes that start after it was put.
            let secret = state.secret(SECRET).filter(|_| !agent.spec.secrets.is_empty());
            let current = |one: &Placement| {
                one.generation == agent.generation && secret.is_none_or(|it| it.version < one.epoch)
            };
            for (ordinal, replica) in (1..).zip(state.replicas(agent)) {
                if agent.is_asleep(ordinal) {
                    wanted -= 1;
                    continue;
                }
                let active = replica.active.as_deref();
                if !active.is_some_and(|one| serves(one) && current(one) && self.runners.runs(one)) {
                    return Err(format!(
                        "{name} of generation {} has {replica:?}",
                        agent.generation
                    ));
                }
            }
        }
        match self.runners.alive() {
            alive if alive == wanted => Ok(()),
            alive => Err(format!("{alive} processes run for {wanted} replicas")),
        }
    }

    /// All that was acknowledged stands in the log, and has taken effect there.
    pub fn finish(&self) -> Verdict {
        self.bank.as_ref().map_or(Ok(()), Bank::finish)?;
        self.saves.finish()?;
        let is_lost = |(at, command): &&(Revision, Command)| self.accepted.get(at) != Some(command);
        let lost = self.acknowledged.iter().find(is_lost);
        lost.map_or(Ok(()), |lost| Err(format!("acknowledged and lost: {lost:?}")))
    }
}

fn rollout(agent: &Agent) -> Option<RolloutState> {
    agent.rollout.as_ref().map(|rollout| rollout.state)
}

fn serves(placement: &Placement) -> bool {
    placement.state == AgentState::Running && !placement.leaving
}

/// A step of a roll-out that stops a running replica leaves no more than `max_parallel` out of service, besides those that sleep.
fn stops_few_enough(agent: &Agent, before: &State, after: &State) -> Verdict {
    let serving = |state: &State| state.placements_of(agent.id).filter(|one| serves(one)).count();
    let (was, is) = (serving(before), serving(after));
    let most = agent.spec.update.unwrap_or_default().max_parallel;
    let is_awake = |ordinal: &u32| !before.agent(agent.id).is_some_and(|old| old.is_asleep(*ordinal));
    if is < was && is + (most as usize) < (1..=agent.spec.replicas).filter(is_awake).count() {
        return Err(format!("a roll-out leaves {is} in service: {agent:?}"));
    }
    Ok(())
}

/// The operator of one manager.
pub async fn operate(world: Shared, consensus: Consensus, mut rng: StdRng) {
    loop {
        let quiet = world.borrow().quiet;
        let state = Arc::clone(&consensus.objects());
        let (command, pause) = match prepare(&state) {
            Some(command) => (Some(command), 10),
            None if quiet => (mend(&state, &mut rng), 300),
            None => (Some(any_change(&state, &mut rng)), 3_000),
        };
        if let Some(command) = command {
            let told = consensus.propose(Principal::Manager, None, command.clone()).await;
            let mut here = world.borrow_mut();
            here.note(format!("m{} {command:?} -> {told:?}", consensus.id()));
            if let Ok(reply) = told
                && reply.result.is_ok()
            {
                let agents = here.agents();
                agents.counts.acknowledged += 1;
                agents.acknowledged.push((reply.revision, command));
            }
        }
        sleep(Duration::from_millis(rng.random_range(1..=pause))).await;
    }
}

/// The next thing that the cluster lacks before it can have agents.
pub fn prepare(state: &State) -> Option<Command> {
    let liveness = state.liveness();
    Some(if liveness.windows != WINDOWS {
        Command::Cluster(ClusterCommand::SetWindows {
            windows: WINDOWS,
            condition: Precondition::Any,
        })
    } else if liveness.earlier_fence.is_some() {
        // There is no container yet, and so no lease to wait for.
        Command::Cluster(ClusterCommand::DropEarlierFence {
            term: state.term(),
            version: liveness.version,
        })
    } else if state.authority().cas.is_empty() {
        Command::Cluster(ClusterCommand::TrustCa {
            fingerprint: CA,
            version: state.authority().version,
        })
    } else if state.secret(SECRET).is_none() {
        put_secret([0; 12])
    } else {
        let id = CONTAINERS.into_iter().find(|id| state.container(*id).is_none())?;
        register(id)
    })
}

fn register(id: ContainerId) -> Command {
    Command::Container(ContainerCommand::Register {
        id,
        name: format!("c{}", id.0).parse().unwrap(),
        labels: Labels::default(),
    })
}

fn put_secret(nonce: [u8; 12]) -> Command {
    Command::Secret(SecretCommand::Put {
        name: SECRET.parse().unwrap(),
        sealed: Sealed {
            key: CA,
            nonce,
            bytes: "sealed".into(),
        },
        condition: Precondition::Any,
    })
}

fn any_change(state: &State, rng: &mut StdRng) -> Command {
    let name = NAMES[rng.random_range(0..NAMES.len())];
    let Some(id) = state.find_agent(name).map(|agent| agent.id) else {
        let (id, spec) = (AgentId(rng.random()), spec(name, "/bin/true", rng));
        return Command::Agent(AgentCommand::Deploy { id, spec });
    };
    let condition = Precondition::Any;
    let change = match rng.random_range(0..10) {
        0..=2 => AgentEdit::Update(spec(name, "/bin/true", rng)),
        3..=4 => AgentEdit::Update(spec(name, BROKEN, rng)),
        5..=7 => AgentEdit::Scale(rng.random_range(1..=4)),
        8 => return put_secret(rng.random()),
        _ => {
            let desired = Desired::Removed;
            return Command::Agent(AgentCommand::SetDesired {
                id,
                desired,
                condition,
            });
        }
    };
    Command::Agent(AgentCommand::Change {
        id,
        change,
        condition,
    })
}

/// A good spec for an agent that waits for an operator.
fn mend(state: &State, rng: &mut StdRng) -> Option<Command> {
    let agent = state.agents(None).find(|agent| match rollout(agent) {
        _ if agent.desired != Desired::Running => false,
        Some(RolloutState::Rolling | RolloutState::Reverting) => false,
        Some(RolloutState::Paused) => true,
        _ => agent.spec.command == BROKEN,
    })?;
    Some(Command::Agent(AgentCommand::Change {
        id: agent.id,
        change: AgentEdit::Update(spec(&agent.spec.name, "/bin/true", rng)),
        condition: Precondition::Version(vec![agent.version]),
    }))
}

/// A spec that runs as no other one. `y` is given the secret, and `z` may run twice.
fn spec(name: &str, command: &str, rng: &mut StdRng) -> Arc<AgentSpec> {
    let spec = json!({
        "name": name,
        "command": command,
        "args": [rng.random::<u32>().to_string()],
        "replicas": rng.random_range(1..=4),
        "secrets": if name == "y" { json!([{"name": SECRET, "env": "KEY"}]) } else { json!([]) },
        "on_disconnect": if name == "z" { "at_least_once" } else { "exclusive" },
        "update": {
            "max_parallel": rng.random_range(1..=2),
            "settle_seconds": u32::from(rng.random_bool(0.3)),
            "on_failure": if rng.random_bool(0.8) { "revert" } else { "pause" },
        },
    });
    Arc::new(serde_json::from_value(spec).unwrap())
}
