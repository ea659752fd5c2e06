//! Decides which runner process of a container is admitted.
//!
//! ```text
//!  the request predates the current record                rejected; a new request is up to date
//!  a new session of the last admitted process             admitted
//!  the predecessor is not the last admitted process       rejected permanently: duplicate key
//!  succeeds the last process, which can no longer act     admitted, with a new incarnation number
//!  succeeds the last process, which may still act         waits until that one is proven stopped, or responds
//! ```
//!
//! If the admitted process responds while another one waits to take over, the key is duplicated, and the waiting process is
//! rejected permanently. Of two runners with the same key, the active one therefore continues, and a process that has been
//! superseded is never admitted again.

use std::{cmp::Ordering, sync::Arc};

use crate::{
    Decision, State,
    cluster::quota::bounded,
    command::{Outcome, Rejection},
    model::{Container, ContainerId, IncarnationClaim, ManagerId, PendingIncarnation, Revision},
};

/// A runner process's request for a session.
pub(crate) struct SessionRequest<'a> {
    pub boot: u64,
    pub start: &'a IncarnationClaim,
    pub manager: ManagerId,
    pub address: &'a str,
    pub as_of: Revision,
}

/// What becomes of it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    /// Its session is open.
    Opens,
    /// It was open already: this is the same question again.
    Open,
    /// The start before it may still act.
    Waits,
    /// Its key exists twice, and another start has it from now on.
    Refused,
}

/// Where a runner calls from; the port is another one each time.
fn host(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

impl SessionRequest<'_> {
    fn host(&self) -> String {
        bounded(host(self.address))
    }

    /// Whether this start gets a session.
    ///
    /// # Errors
    /// When this was asked before what is known of the runner now.
    pub(super) fn admission(&self, known: &Container) -> Result<Admission, Rejection> {
        let (starts, start) = (&known.starts, self.start);
        let overtaken = || {
            Err(Rejection::Busy(format!(
                "the runner state of container `{}` has changed since this session was requested",
                known.name
            )))
        };
        if self.as_of < starts.ended {
            return overtaken();
        }
        if starts.last == 0 {
            return Ok(Admission::Opens);
        }
        if starts.last == self.boot {
            let here = known.manager == Some(self.manager) && known.address == Some(bounded(self.address));
            // Of a machine that was copied while it ran, both go on as one start. Whichever first needs another session
            // takes the place, and the other one is refused when it asks for the session of the same number.
            return match start.session.cmp(&starts.shown.session) {
                Ordering::Greater => Ok(Admission::Opens),
                Ordering::Equal if here => Ok(Admission::Open),
                Ordering::Equal => Ok(Admission::Refused),
                Ordering::Less => overtaken(),
            };
        }
        if self.as_of < starts.number.max(known.connected) {
            return overtaken();
        }
        planted!(SupersededStartAccepted => return Ok(Admission::Opens););
        // A number that was not given yet is of before the cluster went back to a snapshot.
        let follows = start.after >= starts.number || start.claim != 0 && start.claim == starts.shown.claim;
        if !follows || starts.refused == self.boot {
            return Ok(Admission::Refused);
        }
        let stopped = known.boot == 0 || known.fenced;
        // A machine that was copied while it ran has the same lock, and calls from elsewhere.
        let same_host = known.address.as_deref().map(host) == Some(host(self.address));
        let same_lock = start.lock != 0 && start.lock == starts.shown.lock && same_host;
        Ok(if stopped || same_lock {
            Admission::Opens
        } else {
            Admission::Waits
        })
    }
}

impl State {
    /// Notes who wants to take a runner's place: its session asks it whether it lives.
    pub(super) fn let_wait(&mut self, known: &Arc<Container>, asking: &SessionRequest<'_>) -> Outcome {
        let rival = Some(PendingIncarnation {
            boot: asking.boot,
            from: asking.host(),
        });
        if known.starts.rival != rival {
            let mut told = (**known).clone();
            told.starts.rival = rival;
            self.replace_container(known, told);
        }
        Outcome::NotAdmitted {
            reason: format!(
                "another runner process of container `{}` may still be running: \
                 this process takes over once the other is confirmed stopped",
                known.name
            ),
            retry: true,
        }
    }

    /// Sends a start away for good.
    pub(super) fn refuse_start(&mut self, known: &Arc<Container>, asking: &SessionRequest<'_>) -> Outcome {
        self.note_clone(known, asking.boot, &asking.host())
    }

    /// Notes that a runner's key exists twice, and who came with it.
    fn note_clone(&mut self, known: &Arc<Container>, boot: u64, host: &str) -> Outcome {
        let mut told = (**known).clone();
        told.starts.refused = boot;
        told.starts.rival = None;
        told.cloned = Some(bounded(&self.reasons().runner_key_duplicated(host)));
        if told != **known {
            self.replace_container(known, told);
        }
        Outcome::NotAdmitted {
            reason: format!(
                "duplicate runner key: another runner already uses the key of container `{}`; if this runner was started \
                 from a copy, remove its data directory and join again",
                known.name
            ),
            retry: false,
        }
    }

    /// The last start has answered while another one waited for its place.
    pub(crate) fn expose(&mut self, id: ContainerId, boot: u64, rival: u64) -> Decision {
        let known = self.known_container(id)?;
        if !known.holds(boot) {
            return Err(Rejection::Busy(format!(
                "this process is not the current runner of container {id}"
            )));
        }
        if let Some(came) = known.starts.rival.clone().filter(|came| came.boot == rival) {
            self.note_clone(&known, rival, &came.from);
        }
        Ok(Outcome::Done)
    }
}
