//! Opens the breaker when too many containers fall silent together, and closes it when few enough have
//! been silent for long enough. Part of the liveness loop: what counts is in `plan::liveness::breaker`.
//!
//! The time for which few enough have been silent is the leader's own; a new leader, or one that slept,
//! begins to count it again.

use tokio::time::Instant;

use crate::{
    StateHandle,
    command::{ClusterCommand, Command, ControllerKind},
    model::{Breaker, BreakerThreshold, Revision},
    plan::Tally,
};

/// What the leader remembers of the breaker between its looks.
#[derive(Debug, Default)]
pub(crate) struct Watch {
    /// Since when few enough are silent while it is open.
    calm: Option<Instant>,
    /// The version that was last told to the log of this process.
    told: Revision,
}

impl Watch {
    /// Counts from now on.
    pub(super) fn begin_again(&mut self) {
        self.calm = None;
    }

    /// The change that is due.
    pub(crate) fn look(
        &mut self,
        breaker: &Breaker,
        tally: &Tally,
        mass: &BreakerThreshold,
        term: u64,
        now: Instant,
    ) -> Option<ClusterCommand> {
        self.tell(breaker);
        let version = breaker.version;
        match (breaker.open.is_some(), tally.is_mass(mass)) {
            (false, false) => None,
            (false, true) => {
                self.calm = None;
                Some(ClusterCommand::OpenBreaker {
                    term,
                    version,
                    silent: tally.silent,
                    fleet: tally.fleet,
                    since: tally.since,
                    reason: format!(
                        "{} of {} machines became unresponsive within {:?}",
                        tally.silent, tally.fleet, mass.within
                    ),
                })
            }
            (true, true) => {
                self.calm = None;
                None
            }
            (true, false) => {
                let calm = *self.calm.get_or_insert(now);
                let over = now.saturating_duration_since(calm) >= mass.within;
                over.then_some(ClusterCommand::CloseBreaker { term, version })
            }
        }
    }

    fn tell(&mut self, breaker: &Breaker) {
        if self.told == breaker.version {
            return;
        }
        self.told = breaker.version;
        match &breaker.open {
            Some(open) => tracing::warn!(
                silent = open.silent,
                fleet = open.fleet,
                reason = %open.reason,
                "the circuit breaker is open: the failover of unresponsive containers is delayed"
            ),
            None => tracing::info!("the circuit breaker is closed: normal failure detection applies"),
        }
    }
}

/// Proposes a change of the breaker. What fails is decided anew by the next look.
pub(crate) async fn propose<R: StateHandle>(replica: R, command: ClusterCommand) {
    match replica
        .propose(ControllerKind::Breaker, Command::Cluster(command))
        .await
    {
        Ok(reply) => {
            if let Err(rejection) = reply.result {
                tracing::debug!(%rejection, "a circuit breaker change was rejected as outdated");
            }
        }
        Err(error) => tracing::warn!(%error, "a circuit breaker change was not confirmed"),
    }
}
