//! Breaker commands, as `0d13ebb` applied them.

use std::sync::Arc;

use super::{Decision, State, quota::bounded};
use crate::{
    command::{ClusterCommand, Outcome, Precondition, Rejection},
    model::{Container, ContainerState, MassSilence, Revision},
};
const UNKNOWN: &str = "; whether it is gone is unknown, as too many fell silent with it: the breaker is open";

impl State {
    pub(super) fn open_breaker(&mut self, command: &ClusterCommand) -> Decision {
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
            return Err(Rejection::Busy("the breaker is open already".into()));
        }
        self.breaker.open = Some(MassSilence {
            silent: *silent,
            fleet: *fleet,
            since: (*since).min(self.revision),
            reason: bounded(reason),
            at: self.now,
        });
        self.breaker.version = self.revision;
        self.reword_suspects(|reason| Some(format!("{reason}{UNKNOWN}")));
        Ok(Outcome::Done)
    }

    pub(super) fn close_breaker(&mut self, term: u64, version: Revision) -> Decision {
        self.breaker_as_judged(term, version)?;
        self.settle_breaker()
    }

    pub(super) fn lift_breaker(&mut self, condition: &Precondition) -> Decision {
        condition.check(Some(self.breaker.version))?;
        self.settle_breaker()
    }
    fn breaker_as_judged(&self, term: u64, version: Revision) -> Result<(), Rejection> {
        if term != self.term {
            return Err(Rejection::Busy(format!(
                "the breaker was judged in term {term}, which is over"
            )));
        }
        if version != self.breaker.version {
            return Err(Rejection::Busy(
                "the breaker has changed since it was judged".into(),
            ));
        }
        Ok(())
    }

    fn settle_breaker(&mut self) -> Decision {
        if self.breaker.open.take().is_none() {
            return Err(Rejection::Busy(
                "the breaker is closed: there is nothing to lift".into(),
            ));
        }
        self.breaker.settled = self.revision;
        self.breaker.version = self.revision;
        self.reword_suspects(|reason| reason.strip_suffix(UNKNOWN).map(str::to_owned));
        Ok(Outcome::Done)
    }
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
    pub(super) fn reason_while_open(&self, state: ContainerState, reason: String) -> String {
        if state == ContainerState::Suspect && self.breaker.open.is_some() {
            reason + UNKNOWN
        } else {
            reason
        }
    }
}
