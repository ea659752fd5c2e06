//! Counts unresponsive machines for the circuit breaker.
//!
//! The breaker opens when at least three machines, and a fifth of all, become unresponsive within ten seconds. It then stays open
//! while that many are still unresponsive and not fenced. A machine counts if any of its containers does.
//!
//! **The fleet** is the machines with a container that has a runner (`boot`). A death that an engine or the runner itself reports
//! removes the runner from the record, so it does not count. Neither do containers that were lost earlier: a hundred forgotten
//! records must not hide that all ten live machines are unresponsive.
//!
//! **Timing.** Containers that are cut off together were last heard within 1.6 s of each other: one heartbeat and one batch. If
//! `lost` is two seconds longer than `suspect`, all of them are suspect before the first is lost. By default it is three.
//!
//! **A new leader** restarts all heartbeat timers. Containers that are suspect in the state pass the timeout again together, so an
//! outage that began under the old leader opens the breaker under the new one. While the breaker is open, suspects count by their
//! state alone, so that restarted timers are not mistaken for a recovery.
//!
//! **After it has closed or was lifted**, containers that were not ready at that time are handled as usual. They count again only
//! after they have been ready: when `silent_since` is after `settled`.

use std::{collections::BTreeSet, time::Duration};

use crate::model::{
    Breaker, BreakerThreshold, Container, ContainerState, Domain, LivenessTimeouts, MassSilence, Revision,
};

/// What the leader's clock says of one container.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Quiet {
    /// How long it has been silent.
    pub silence: Duration,
    /// How long ago it fell silent, that is, passed the suspect window; `None` when this leader did not
    /// see it fall: it is heard, or was lost before.
    pub fell: Option<Duration>,
}

/// The counts of machines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tally {
    /// The unresponsive machines.
    pub silent: u32,
    /// All machines.
    pub fleet: u32,
    /// The first revision at which one of the silent stopped being ready; the greatest there is when
    /// none did so yet.
    pub since: Revision,
}

impl Tally {
    /// Whether that is a mass silence.
    pub fn is_mass(&self, mass: &BreakerThreshold) -> bool {
        let share = u64::from(self.silent) * 100 >= u64::from(self.fleet) * u64::from(mass.share);
        self.silent >= mass.least && share
    }
}

/// Counts, while the breaker is closed, those that fell silent lately, and while it is open all that are
/// silent.
pub fn tally<'a>(
    breaker: &Breaker,
    windows: &LivenessTimeouts,
    containers: impl IntoIterator<Item = (&'a Container, Quiet)>,
) -> Tally {
    let (mut unresponsive, mut fleet, mut first) = (BTreeSet::new(), BTreeSet::new(), Revision::MAX);
    for (container, quiet) in containers.into_iter().filter(|(c, _)| c.boot != 0) {
        let silent = match &breaker.open {
            None => fell(container, quiet, breaker.settled, windows),
            Some(open) => is_silent(container, quiet, open, windows),
        };
        let machine = Domain::machine_of(container);
        if silent {
            unresponsive.insert(machine);
            let since = Some(container.silent_since).filter(|since| *since != 0);
            first = first.min(since.unwrap_or(Revision::MAX));
        }
        if silent || container.state != ContainerState::Lost {
            fleet.insert(machine);
        }
    }
    // There are far fewer containers than u32::MAX.
    Tally {
        silent: unresponsive.len() as u32,
        fleet: fleet.len() as u32,
        since: first,
    }
}

fn fell(container: &Container, quiet: Quiet, settled: Revision, windows: &LivenessTimeouts) -> bool {
    let again = container.silent_since == 0 || container.silent_since > settled;
    again && quiet.fell.is_some_and(|ago| ago < windows.mass.within)
}

fn is_silent(container: &Container, quiet: Quiet, open: &MassSilence, windows: &LivenessTimeouts) -> bool {
    match container.state {
        ContainerState::Candidate | ContainerState::Registered | ContainerState::Stopped => false,
        ContainerState::Ready => quiet.silence >= windows.suspect,
        ContainerState::Suspect => true,
        ContainerState::Lost => !container.fenced && container.silent_since >= open.since,
    }
}

#[cfg(test)]
#[path = "breaker_tests.rs"]
mod tests;
