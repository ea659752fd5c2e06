//! Decides which timers fire and which scheduled jobs run, and when each is due next.

use crate::{
    command::{DueRun, Firing},
    model::hub::Occurrence,
    state::State,
};

/// The limits for one log entry. The one for each agent lets other agents' timers pass a large backlog.
const PER_ENTRY: usize = 512;
const PER_AGENT: usize = 256;

/// The decisions about the timers that are due at the state's log time. No clock is read, so no timer can fire early.
pub fn firings(state: &State) -> Vec<Firing> {
    let due = state.due_timers(PER_AGENT).take(PER_ENTRY);
    let firings = due.map(|(agent, owner, name, timer)| {
        let occurrence = match timer.scheduled {
            true => Occurrence::of(timer.repeat.as_deref(), timer.missed, timer.due, state.now()),
            false => Occurrence::first(timer.next_firing()),
        };
        Firing {
            agent,
            owner: owner.clone(),
            name: name.clone(),
            seen: timer.due,
            serial: timer.serial,
            occurrence,
        }
    });
    firings.collect()
}

/// A run places replicas, so an entry takes fewer of them.
const RUNS_PER_ENTRY: usize = 50;

/// The decisions about the scheduled jobs that are due at the state's log time.
pub fn due_runs(state: &State) -> Vec<DueRun> {
    let due = state.jobs_by_due().take_while(|(due, _)| *due <= state.now());
    let runs = due.take(RUNS_PER_ENTRY).filter_map(|(seen, agent)| {
        let (schedule, runs) = agent.spec.schedule.as_ref().zip(agent.runs.as_ref())?;
        let occurrence = match runs.planned {
            true => Occurrence::of(Some(&runs.rule), schedule.missed, seen, state.now()),
            false => Occurrence::first(runs.next_run()),
        };
        Some(DueRun {
            agent: agent.id,
            generation: agent.generation,
            seen,
            occurrence,
        })
    });
    runs.collect()
}
