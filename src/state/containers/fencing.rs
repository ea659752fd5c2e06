//! Marks containers as suspect, lost or fenced, and ends their placements.
//!
//! An exclusive agent leaves its container only when the container is *fenced*, that is, proven unable to act. The proof is the expiry
//! of its lease, the runner's own shutdown, or an engine's report that the container has exited.

use std::sync::Arc;

use crate::{
    Decision, State,
    cluster::quota::bounded,
    command::{ContainerCommand, Outcome, Rejection},
    engines::adopt,
    model::{Container, ContainerState, DisconnectPolicy},
};

impl State {
    /// Applies a liveness verdict, unless the container or the leader has changed since.
    pub(super) fn judge(&mut self, command: &ContainerCommand) -> Decision {
        let ContainerCommand::Judge {
            id,
            version,
            term,
            state,
            fenced,
            reason,
        } = command
        else {
            return Ok(Outcome::Done);
        };
        use ContainerState::{Lost, Ready, Suspect};
        let known = self.known_container(*id)?;
        let busy = |why: String| Err(Rejection::Busy(why));
        if *term != self.term {
            return busy(format!(
                "the liveness of {id} was evaluated in term {term}, which is not the current term"
            ));
        }
        if known.version != *version {
            return busy(format!("{id} has changed since its liveness was evaluated"));
        }
        let follows = match (known.state, state, fenced) {
            (Ready, Suspect, false) | (Ready | Suspect, Lost, _) | (Lost, Lost, true) => true,
            (Suspect | Lost, Ready, false) => known.boot != 0,
            _ => false,
        };
        if !follows {
            return busy(format!("{id} cannot change from {:?} to {state:?}", known.state));
        }
        if *state == Lost && self.breaker.open.is_some() && self.breaker_holds() && !planted!(BreakerIgnored)
        {
            return busy(format!("cannot mark {id} as lost: the circuit breaker is open"));
        }
        let reason = self.reason_while_open(*state, bounded(reason));
        self.set_container(&known, *state, *fenced, &reason);
        Ok(Outcome::Done)
    }

    /// Moves a container to a state; placements end as the state demands.
    pub(crate) fn set_container(
        &mut self,
        known: &Arc<Container>,
        state: ContainerState,
        fenced: bool,
        reason: &str,
    ) {
        if known.state == state && known.fenced == fenced {
            return;
        }
        let mut moved = (**known).clone();
        moved.state = state;
        moved.fenced = fenced;
        moved.reason = reason.to_owned();
        if fenced {
            moved.starts.ended = self.revision;
            moved.starts.rival = None;
        }
        if state == ContainerState::Ready {
            moved.silent_since = 0;
            adopt::connected(&mut moved, self.reasons());
        } else if known.state == ContainerState::Ready {
            moved.silent_since = self.revision;
        }
        self.replace_container(known, moved);
        if state == ContainerState::Lost {
            self.await_reboot(known);
        }
        let why = self.reasons().container_unavailable(&known.name, reason);
        if fenced {
            self.end_placements(known.id, &why, |_| true);
        } else if state == ContainerState::Lost {
            self.end_placements(known.id, &why, |spec| {
                spec.on_disconnect == DisconnectPolicy::AtLeastOnce || planted!(FenceNotAwaited)
            });
        }
    }

    /// Fences a container that is known to be dead, and ignores its runner's late heartbeats. A mere candidate is deleted.
    pub(crate) fn bury(&mut self, known: &Arc<Container>, end: ContainerState, reason: &str) {
        match known.state {
            ContainerState::Candidate => return self.drop_container(known),
            // After an orderly shutdown, it does not matter how the process ended.
            ContainerState::Stopped => return,
            _ => self.set_container(known, end, true, reason),
        }
        let Some(dead) = self.containers.get(&known.id).filter(|c| c.boot != 0).cloned() else {
            return;
        };
        let mut silent = Container {
            boot: 0,
            started: 0,
            connected: 0,
            manager: None,
            silent_since: 0,
            ..(*dead).clone()
        };
        silent.starts.ended = self.revision;
        self.replace_container(&dead, silent);
    }
}
