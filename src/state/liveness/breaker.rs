//! Opens and closes the circuit breaker.
//!
//! The leader decides when it opens and closes (see `plan::liveness::breaker`), and an operator can lift it. It is in the state so
//! that every manager shows it and a new leader keeps it. If it is set to hold, apply rejects every verdict that a container is lost.
//!
//! Closed by itself or lifted, it is *settled*: whoever is not ready then is judged as usual and does not
//! open it again. [`Container::silent_since`] tells those from the ones that fall silent later, under
//! whichever leader.

use std::sync::Arc;

use crate::{
    Decision, State,
    cluster::quota::bounded,
    command::{ClusterCommand, Outcome, Precondition, Rejection},
    model::{Breaker, Container, ContainerState, MassSilence, Revision},
    reasons::Reasons,
};

impl State {
    pub(crate) fn open_breaker(&mut self, command: &ClusterCommand) -> Decision {
        let ClusterCommand::OpenBreaker {
            term,
            version,
            silent,
            fleet,
            since,
            reason,
        } = command
        else {
            return Ok(Outcome::Done);
        };
        self.breaker_as_judged(*term, *version)?;
        if self.breaker.open.is_some() {
            return Err(Rejection::Busy("the circuit breaker is already open".into()));
        }
        self.breaker.open = Some(MassSilence {
            silent: *silent,
            fleet: *fleet,
            since: (*since).min(self.revision),
            reason: bounded(reason),
            at: self.now,
        });
        self.breaker.version = self.revision;
        let suffix = self.reasons().breaker_open_suffix();
        self.reword_suspects(|reason| Some(format!("{reason}{suffix}")));
        Ok(Outcome::Done)
    }

    pub(crate) fn close_breaker(&mut self, term: u64, version: Revision) -> Decision {
        self.breaker_as_judged(term, version)?;
        self.settle_breaker()
    }

    pub(crate) fn lift_breaker(&mut self, condition: &Precondition) -> Decision {
        condition.check(Some(self.breaker.version))?;
        self.settle_breaker()
    }

    /// Refuses what another leader judged, or what was judged on another breaker.
    fn breaker_as_judged(&self, term: u64, version: Revision) -> Result<(), Rejection> {
        if term != self.term {
            return Err(Rejection::Busy(format!(
                "the circuit breaker was evaluated in term {term}, which is not the current term"
            )));
        }
        if version != self.breaker.version {
            return Err(Rejection::Busy(
                "the circuit breaker has changed since it was evaluated".into(),
            ));
        }
        Ok(())
    }

    fn settle_breaker(&mut self) -> Decision {
        if self.breaker.open.take().is_none() {
            return Err(Rejection::Busy(
                "the circuit breaker is closed: there is nothing to lift".into(),
            ));
        }
        self.breaker.settled = self.revision;
        self.breaker.version = self.revision;
        // The cluster may have been finalized while the breaker was open.
        let suffixes = [Reasons::V1, self.reasons()].map(Reasons::breaker_open_suffix);
        self.reword_suspects(|reason| {
            let stripped = suffixes.iter().find_map(|suffix| reason.strip_suffix(*suffix));
            stripped.map(str::to_owned)
        });
        Ok(Outcome::Done)
    }

    /// Gives suspect containers another reason, where there is another.
    fn reword_suspects(&mut self, other: impl Fn(&str) -> Option<String>) {
        let suspect = |c: &&Arc<Container>| c.state == ContainerState::Suspect;
        let suspects: Vec<_> = self.containers.values().filter(suspect).cloned().collect();
        for known in suspects {
            if let Some(reason) = other(&known.reason) {
                let reworded = Container {
                    reason,
                    ..(*known).clone()
                };
                self.replace_container(&known, reworded);
            }
        }
    }

    /// The reason for a state, with a word about the breaker where that is why it goes no further.
    pub(crate) fn reason_while_open(&self, state: ContainerState, reason: String) -> String {
        if state == ContainerState::Suspect && self.breaker.open.is_some() {
            reason + self.reasons().breaker_open_suffix()
        } else {
            reason
        }
    }

    /// Whether an open breaker stops failover entirely. Otherwise it only slows it down.
    pub fn breaker_holds(&self) -> bool {
        !self.is_v3() || self.liveness.windows.mass.hold
    }

    /// The breaker.
    pub fn breaker(&self) -> &Breaker {
        &self.breaker
    }
}
