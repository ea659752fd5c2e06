//! The control loops that fire timers and start the runs of scheduled jobs.
//!
//! Both decide by log time alone, so a leader whose clock is ahead cannot make anything happen early, or skip anything. The
//! leader's clock only says when to advance log time.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::{StateHandle, log_clock::LogClock};
use crate::{
    command::{AgentCommand, Command, ControllerKind, HubCommand, KeyCommand},
    model::{ObjectKind, Tables, Timestamp},
    state::State,
};

/// The shortest time between two looks at the state, and the pause after a round without progress.
const PERIOD: Duration = Duration::from_millis(10);
const STALLED: Duration = Duration::from_millis(100);

/// The longest wait, because the wall clock may jump meanwhile.
const LONGEST: Duration = Duration::from_secs(10);

/// Log time is advanced first if it is further behind, so that missed occurrences are counted up to the present.
const MAX_LAG: Duration = Duration::from_millis(500);

pub(super) async fn fire_timers<R: StateHandle>(replica: R) {
    let command = |firings| Command::Hub(HubCommand::Keys(KeyCommand::Fire(firings)));
    run(
        replica,
        ObjectKind::Message,
        State::timers_due,
        State::due_firings,
        command,
    )
    .await;
}

pub(super) async fn start_runs<R: StateHandle>(replica: R) {
    let command = |runs| Command::Agent(AgentCommand::Run(runs));
    run(
        replica,
        ObjectKind::Agent,
        State::runs_due,
        State::due_runs,
        command,
    )
    .await;
}

/// Waits for the time that `next` returns, and proposes the decisions of `decide`. A command without decisions advances log time.
async fn run<R: StateHandle, T>(
    replica: R,
    watched: ObjectKind,
    next: fn(&State) -> Option<Timestamp>,
    decide: fn(&State) -> Vec<T>,
    command: fn(Vec<T>) -> Command,
) {
    let mut changes = replica.watch(Tables::of(&[watched]));
    let (mut clock, mut advanced) = (LogClock::new(), false);
    loop {
        changes.mark_unchanged();
        let state = replica.state();
        let now = clock.now(&state, replica.wall());
        let left = next(&state).map_or(LONGEST, |due| due.since(now).min(LONGEST));
        if !left.is_zero() {
            drop(state);
            advanced = false;
            sleep(left.min(PERIOD)).await;
            let _ = timeout(left.saturating_sub(PERIOD), changes.changed()).await;
            continue;
        }
        let is_current = advanced || now.since(state.now()) <= MAX_LAG;
        let decisions = if is_current { decide(&state) } else { Vec::new() };
        drop(state);
        // This manager's clock is ahead of log time.
        if decisions.is_empty() && advanced {
            sleep(STALLED).await;
        }
        advanced = decisions.is_empty();
        if let Err(error) = replica.propose(ControllerKind::Expire, command(decisions)).await {
            tracing::warn!(%error, "the firing of timers or schedules was not confirmed");
            advanced = false;
            sleep(STALLED).await;
        }
    }
}
