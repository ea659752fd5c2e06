//! Played runners, their sessions and their troubles.
//!
//! A runner belongs to the world, and outlives managers. Its session is a task of the manager that it calls. That proposes
//! what a real session would, reads the runner's placements from the manager's state, and takes heartbeats to the leader.
//! A runner keeps to its lease. So no exclusive replica may ever have two processes, which is checked whenever one starts.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use quorate_consensus::DEADLINE;
use quorate_control::liveness::HeartbeatBatch;
use quorate_model::{
    AgentState, Capabilities, ContainerId, ContainerState, DisconnectPolicy, IncarnationClaim, Placement,
    PlacementId,
    command::{AgentCommand, Command, ContainerCommand, Outcome, Principal},
    hub::{HubCaller, ProcessIdentity},
    session::PlacementReport,
    whole_millis,
};
use quorate_state::State;
use rand::{RngExt, seq::IndexedRandom};
use tokio::time::{Instant, sleep};

use crate::{
    agents::{Agents, BROKEN},
    bank::handler::{self, Handler},
    leader::Manager,
    oracle::Verdict,
    saves,
    world::{ManagerRequest, Shared, World},
};

pub const CONTAINERS: [ContainerId; 4] = [ContainerId(1), ContainerId(2), ContainerId(3), ContainerId(4)];

const HEARTBEAT: Duration = Duration::from_millis(500);

/// Between two looks of a session at the state.
const LOOK: Duration = Duration::from_millis(40);

/// After so many milliseconds without an acknowledged heartbeat a runner calls another manager.
const PATIENCE: u64 = 1_200;

/// The longest that a process takes to start or to stop, in milliseconds.
const TAKES: u64 = 400;

/// One session of a runner. It is over once the runner has counted on.
#[derive(Debug, Clone, Copy)]
pub struct Session {
    container: ContainerId,
    number: u64,
}

struct Process {
    /// The latest that is to be said of it.
    report: PlacementReport,
    /// Whether that is known to stand in the log.
    told: bool,
    exclusive: bool,
    broken: bool,
    /// When it has started, or stopped.
    due: u64,
    /// Used only by the replicas of the bank.
    handler: Handler,
}

impl Process {
    fn is_alive(&self) -> bool {
        !self.report.state.is_terminal()
    }
}

/// Times are the world's milliseconds.
#[derive(Default)]
struct Runner {
    boot: u64,
    session: u64,
    /// Numbers its heartbeats and its reports.
    counter: u64,
    /// When it asks for another session.
    calls_at: u64,
    /// Until when its exclusive processes may run.
    lease: u64,
    processes: BTreeMap<PlacementId, Process>,
}

pub struct Runners(BTreeMap<ContainerId, Runner>);

impl Runners {
    pub fn new() -> Self {
        let runner = || Runner {
            boot: 1,
            ..Runner::default()
        };
        Self(CONTAINERS.map(|id| (id, runner())).into())
    }

    fn processes(&self) -> impl Iterator<Item = &Process> {
        let all = self.0.values().flat_map(|runner| runner.processes.values());
        all.filter(|process| process.is_alive())
    }

    /// How many processes there are.
    pub fn alive(&self) -> usize {
        self.processes().count()
    }

    /// Whether a placement has a process that is running.
    pub fn runs(&self, placement: &Placement) -> bool {
        let process = self.0[&placement.container].processes.get(&placement.id);
        process.is_some_and(|process| process.report.state == AgentState::Running)
    }

    /// The processes that can call the hub through a session, each with the identity that its runner gives it.
    pub fn callers(&mut self, session: Session) -> Option<Vec<(PlacementId, HubCaller)>> {
        let runner = self.of(session)?;
        let acts = |one: &&Process| matches!(one.report.state, AgentState::Running | AgentState::Stopping);
        let callers = runner.processes.values().filter(acts).map(|process| {
            let PlacementReport { placement, epoch, .. } = process.report;
            let (container, boot, started) = (session.container, runner.boot, process.handler.started);
            let stamp = ProcessIdentity {
                placement,
                epoch,
                started,
            };
            (
                placement,
                HubCaller::Replica {
                    stamp,
                    container,
                    boot,
                },
            )
        });
        Some(callers.collect())
    }

    /// The memory of a live process, while its runner has this session.
    pub fn handler(&mut self, session: Session, placement: PlacementId) -> Option<&mut Handler> {
        let process = self.of(session)?.processes.get_mut(&placement)?;
        process.is_alive().then_some(&mut process.handler)
    }

    /// The runner, while it has this session.
    fn of(&mut self, session: Session) -> Option<&mut Runner> {
        let runner = self.0.get_mut(&session.container);
        runner.filter(|runner| runner.session == session.number)
    }
}

/// What runners do by themselves: they keep their lease, and call a manager when they hear none.
pub fn step(world: &mut World) {
    let Some(agents) = &mut world.agents else { return };
    let (now, mut calling) = (world.now, Vec::new());
    for (id, runner) in &mut agents.runners.0 {
        if now >= runner.lease {
            runner
                .processes
                .retain(|_, one| !(one.exclusive && one.is_alive()));
        }
        if now >= runner.calls_at && world.truth.newest().is_some_and(|it| it.container(*id).is_some()) {
            (runner.session, runner.calls_at) = (runner.session + 1, now + PATIENCE);
            calling.push(Session {
                container: *id,
                number: runner.session,
            });
        }
    }
    for session in calling {
        if let Some(to) = world.live().choose(&mut world.agents().rng) {
            world.ask(*to, ManagerRequest::Serve(session));
        }
    }
}

/// About every two seconds a runner is cut off or killed, or its container dies. The first container may die for good.
pub fn trouble(world: &mut World) {
    let Some(Agents {
        rng, runners, counts, ..
    }) = &mut world.agents
    else {
        return;
    };
    if !rng.random_ratio(1, 2_000) {
        return;
    }
    let id = CONTAINERS[rng.random_range(0..CONTAINERS.len())];
    let runner = runners.0.get_mut(&id).expect("each container has one");
    let mut until = world.now + rng.random_range(50..6_000);
    let what = match rng.random_range(0..3) {
        0 => "is cut off",
        1 => {
            // Its processes have keepers, and go on within their lease.
            runner.boot += 1;
            "is killed"
        }
        _ => {
            runner.boot += 1;
            runner.processes.clear();
            until = if id == CONTAINERS[0] { u64::MAX } else { until };
            "dies with its container"
        }
    };
    (runner.session, runner.calls_at) = (runner.session + 1, until.max(runner.calls_at));
    counts.runner_faults += 1;
    world.note(format!("the runner of {id} {what}, until {until}"));
}

/// Runs a session on its manager, until it is over.
pub async fn serve(world: &Shared, manager: &Manager, session: Session) -> Option<()> {
    let consensus = &manager.consensus;
    let boot = world.borrow_mut().agents().runners.of(session)?.boot;
    let connect = Command::Container(ContainerCommand::Connect {
        id: session.container,
        boot,
        manager: consensus.id(),
        address: format!("10.0.0.{}:1", session.container.0),
        engine_container: None,
        labels: Default::default(),
        capabilities: Capabilities {
            runner: env!("CARGO_PKG_VERSION").into(),
            ..Capabilities::default()
        },
        resources: Default::default(),
        // All its starts have one directory.
        start: IncarnationClaim {
            after: 0,
            claim: 1,
            lock: 1,
            session: session.number,
        },
        as_of: consensus.objects().revision(),
    });
    let reply = consensus.propose(Principal::Manager, None, connect).await.ok()?;
    (reply.result == Ok(Outcome::Done)).then_some(())?;
    consensus
        .at_least(reply.revision, Instant::now() + DEADLINE)
        .await
        .ok()?;
    for process in world
        .borrow_mut()
        .agents()
        .runners
        .of(session)?
        .processes
        .values_mut()
    {
        process.told = false;
    }
    let has_bank = world.borrow_mut().agents().bank.is_some();
    tokio::select! {
        // The runner has its placements before it has a lease.
        biased;
        over = follow(world, manager, session, boot) => over,
        over = beat(world, manager, session, boot) => over,
        over = handler::run(world, consensus, session), if has_bank => over,
        over = saves::run(world, consensus, session), if !has_bank => over,
    }
}

async fn beat(world: &Shared, manager: &Manager, session: Session, boot: u64) -> Option<()> {
    loop {
        let sent = world.borrow().now;
        let number = world.borrow_mut().agents().runners.of(session)?.count();
        let digest = HeartbeatBatch {
            from: manager.consensus.id(),
            heartbeats: vec![(session.container, boot, number)],
        };
        if let Some(counted) = manager.send(digest).await.filter(|it| it.strangers.is_empty()) {
            let mut here = world.borrow_mut();
            let runner = here.agents().runners.of(session)?;
            (runner.lease, runner.calls_at) = (sent + whole_millis(counted.lease), sent + PATIENCE);
        }
        sleep(HEARTBEAT).await;
    }
}

/// Has the runner follow the manager's state, and proposes what it reports.
async fn follow(world: &Shared, manager: &Manager, session: Session, boot: u64) -> Option<()> {
    let container = session.container;
    loop {
        let state = Arc::clone(&manager.consensus.objects());
        state
            .container(container)
            .filter(|it| it.boot == boot && it.state != ContainerState::Lost)?;
        let reports = converge(&mut world.borrow_mut(), session, &state)?;
        if !reports.is_empty() {
            let command = Command::Agent(AgentCommand::Report {
                container,
                boot,
                reports: reports.clone(),
            });
            let told = manager.consensus.propose(Principal::Manager, None, command).await;
            let mut here = world.borrow_mut();
            let runner = here.agents().runners.of(session)?;
            for report in reports {
                if let Some(process) = runner.processes.get_mut(&report.placement) {
                    process.told = told.as_ref().is_ok_and(|reply| reply.result.is_ok());
                }
            }
        }
        sleep(LOOK).await;
    }
}

/// Starts and stops processes as the state has it. Gives what is still to be reported.
fn converge(world: &mut World, session: Session, state: &State) -> Option<Vec<PlacementReport>> {
    let now = world.now;
    let Agents { rng, runners, .. } = world.agents();
    let runner = runners.of(session)?;
    runner
        .processes
        .retain(|id, one| one.is_alive() || state.placement(*id).is_some());
    for placement in state
        .placements_in(session.container)
        .filter(|one| !one.is_terminal())
    {
        runner.take_up(placement, state, now);
    }
    let mut lines = Vec::new();
    for (id, process) in &mut runner.processes {
        let runs = state.placement(*id).is_some_and(|one| state.shall_run(one));
        process.report.state = match process.report.state {
            AgentState::Assigned if !runs => AgentState::Stopped,
            AgentState::Assigned => AgentState::Starting,
            AgentState::Starting | AgentState::Running if !runs => AgentState::Stopping,
            _ if now < process.due => continue,
            AgentState::Starting if process.broken => AgentState::CrashLoop,
            AgentState::Starting => AgentState::Running,
            AgentState::Stopping => AgentState::Stopped,
            _ => continue,
        };
        runner.counter += 1;
        (process.report.number, process.told) = (runner.counter, false);
        process.due = now + rng.random_range(0..TAKES);
        let PlacementReport {
            replica,
            epoch,
            state,
            ..
        } = process.report;
        lines.push(format!(
            "{} has {replica} of epoch {epoch}: {state:?}",
            session.container
        ));
    }
    let untold = runner.processes.values().filter(|one| !one.told);
    let reports = untold.map(|one| one.report.clone()).collect();
    if !lines.is_empty() {
        let verdict = at_most_one(runners);
        lines.into_iter().for_each(|line| world.note(line));
        world.hold(verdict);
    }
    Some(reports)
}

impl Runner {
    fn count(&mut self) -> u64 {
        self.counter += 1;
        self.counter
    }

    /// Makes a record of a placement that it has none of. An exclusive one that is to run waits for a lease.
    fn take_up(&mut self, placement: &Placement, state: &State, now: u64) {
        let spec = state.spec_of(placement).expect("an invariant");
        let exclusive = spec.on_disconnect == DisconnectPolicy::Exclusive;
        if exclusive && now >= self.lease && state.shall_run(placement) {
            return;
        }
        self.processes.entry(placement.id).or_insert_with(|| Process {
            report: PlacementReport {
                placement: placement.id,
                replica: placement.replica,
                epoch: placement.epoch,
                generation: placement.generation,
                state: AgentState::Assigned,
                exit_code: None,
                details: Default::default(),
                reason: String::new(),
                restarts: 0,
                number: 0,
            },
            told: false,
            exclusive,
            broken: spec.command == BROKEN,
            due: now,
            handler: Handler::new(now),
        });
    }
}

fn at_most_one(runners: &Runners) -> Verdict {
    let mut epochs = BTreeMap::new();
    for Process { report, .. } in runners.processes().filter(|one| one.exclusive) {
        if let Some(other) = epochs.insert(report.replica, report.epoch) {
            let PlacementReport { replica, epoch, .. } = report;
            return Err(format!(
                "two copies of {replica} act, of epochs {other} and {epoch}"
            ));
        }
    }
    Ok(())
}
