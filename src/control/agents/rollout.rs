//! Advances roll-outs, and moves replicas that keep crashing. The state decides each step; this loop says when.

use std::time::Duration;

use tokio::time::sleep;

use crate::{
    StateHandle,
    command::{AgentCommand, Command, ControllerKind},
    log_clock::LogClock,
    model::{ObjectKind, Tables},
    task::run_blocking,
};

/// Agents in one entry.
const BATCH: usize = 200;

/// Between two looks.
const PERIOD: Duration = Duration::from_millis(100);

pub(crate) async fn run<R: StateHandle>(replica: R) {
    let mut applied = replica.watch(Tables::of(&[ObjectKind::Agent]));
    let mut clock = LogClock::new();
    loop {
        sleep(PERIOD).await;
        applied.mark_unchanged();
        let state = replica.state();
        if !state.awaits_steps() {
            drop(state);
            // The sender lives as long as the replica, which this loop holds.
            let _ = applied.changed().await;
            continue;
        }
        let now = clock.now(&state, replica.wall());
        let Ok(due) = run_blocking(move || Vec::from_iter(state.steps_due(now))).await else {
            return;
        };
        for agents in due.chunks(BATCH) {
            let command = Command::Agent(AgentCommand::Advance(agents.to_vec()));
            if let Err(error) = replica.propose(ControllerKind::Rollout, command).await {
                tracing::warn!(%error, "a rollout step was not confirmed");
                break;
            }
        }
    }
}
