//! Puts idle replicas to sleep, and scales agents down whose load has stayed low. Waking needs no loop: see `state/agents/sleep.rs`.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::{Instant, sleep};

use crate::{
    StateHandle,
    command::{AgentCommand, Command, ControllerKind, SleepCommand},
    log_clock::LogClock,
    model::{Agent, AgentId, ObjectKind, Tables},
    state::State,
};

/// Agents in one entry.
const BATCH: usize = 200;

const PERIOD: Duration = Duration::from_millis(250);

/// A period in which an agent has needed fewer replicas than were awake. A new leader starts these periods again.
#[derive(Debug, Clone, Copy)]
struct Lull {
    since: Instant,
    awake: u32,
    /// The most replicas that were needed in it.
    peak: u32,
}

impl Lull {
    /// Extends `last` with the agent's current load. Each change of the number of awake replicas starts a new period.
    fn of(state: &State, agent: &Agent, last: Option<&Self>) -> Option<Self> {
        agent.spec.autoscale?;
        // An agent has at most a thousand replicas.
        let awake = state.awake_replicas(agent.id).count() as u32;
        let needed = state.needed_replicas(agent.id).max(1);
        let last = last.filter(|last| last.awake == awake);
        (needed < awake).then(|| Self {
            since: last.map_or_else(Instant::now, |last| last.since),
            awake,
            peak: last.map_or(needed, |last| last.peak.max(needed)),
        })
    }
}

pub(crate) async fn run<R: StateHandle>(replica: R) {
    let mut changes = replica.watch(Tables::of(&[ObjectKind::Agent]));
    let (mut clock, mut lulls) = (LogClock::new(), BTreeMap::<AgentId, Lull>::new());
    loop {
        sleep(PERIOD).await;
        changes.mark_unchanged();
        let state = replica.state();
        let now = clock.now(&state, replica.wall());
        let (earlier, mut due) = (std::mem::take(&mut lulls), Vec::new());
        for agent in state.awake_agents() {
            let lull = Lull::of(&state, agent, earlier.get(&agent.id));
            lulls.extend(lull.map(|lull| (agent.id, lull)));
            let long = lull.filter(|lull| lull.since.elapsed() >= agent.spec.idle_time());
            let at_most = long.map(|lull| lull.peak);
            if !state.due_to_sleep(agent.id, at_most, now).is_empty() {
                due.push((agent.id, at_most));
            }
        }
        let is_quiet = state.awake_agents().next().is_none();
        drop(state);
        for agents in due.chunks(BATCH) {
            let command = Command::Agent(AgentCommand::Sleep(SleepCommand::Reduce(agents.to_vec())));
            if let Err(error) = replica.propose(ControllerKind::Schedule, command).await {
                tracing::warn!(%error, "putting replicas to sleep was not confirmed");
                break;
            }
        }
        if is_quiet {
            // The sender lives as long as the replica, which this loop holds.
            let _ = changes.changed().await;
        }
    }
}
