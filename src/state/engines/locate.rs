//! In which of an engine's containers a runner is.
//!
//! An engine tells of its containers, and a runner says in which of them it is. Only who takes both for the same thing makes
//! the runner end with that container, gives it its labels, and has a command about its networks go there: so a runner's word
//! is a claim, and nothing else comes of it, until a manager has looked into that container through the engine. What an engine does not
//! answer changes nothing.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    Decision, State,
    cluster::quota::bounded,
    command::{LocateResult, Outcome, Rejection},
    containers::naming::gave_way,
    model::{Container, ContainerId, ContainerState, EngineClaim, Labels},
    reasons::Reasons,
};

/// Takes a runner's word for where it is as a claim. Where it is known to be it stays, but for `moved`: another start of it
/// may run elsewhere, and has to be looked for as well.
pub(crate) fn claim(open: &mut Container, theirs: Option<&str>, moved: bool, reasons: Reasons) {
    let there = open.engine_container.as_deref() == theirs;
    if !there {
        leave(open);
    }
    let claimed = open.engine_claim.take();
    let Some(theirs) = theirs else { return };
    let known = claimed.filter(|claimed| claimed.container == theirs);
    let new = (!there || moved).then(|| EngineClaim {
        container: bounded(theirs),
        reason: reasons.claim_unverified().into(),
    });
    open.engine_claim = known.or(new);
}

/// It is in no container of an engine, as far as is known.
pub(super) fn leave(open: &mut Container) {
    open.leave_engine();
    open.engine_container = None;
    open.adoption = None;
}

/// Gives a runner's record what it would have had if the engine had told of its container before the runner joined. What
/// operators said of both records is kept, and of the runner's own counts more.
fn inherit(open: &mut Container, waiting: &Container) {
    open.take_place_of(waiting);
    // A registered one has the name of the container that was made again, or the one that an operator chose.
    if gave_way(open, waiting) || waiting.state == ContainerState::Registered {
        open.name = waiting.name.clone();
    }
    let labels = waiting.labels.operator.iter().chain(open.labels.operator.iter());
    let labels: BTreeMap<_, _> = labels
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect();
    open.labels.operator = Labels::lenient(labels).0;
    open.bounds.operator = open.bounds.operator.or(waiting.bounds.operator);
    open.cordoned = open.cordoned.take().or_else(|| waiting.cordoned.clone());
}

impl State {
    /// Takes in what came of looking for a runner in the container that it says.
    pub(crate) fn locate(
        &mut self,
        id: ContainerId,
        boot: u64,
        theirs: &str,
        answer: &LocateResult,
    ) -> Decision {
        let known = self.known_container(id)?;
        let claimed = known.engine_claim.as_ref();
        if known.boot == 0 || known.boot != boot || claimed.is_none_or(|claim| claim.container != theirs) {
            return Err(Rejection::Busy(format!(
                "the runner of {id} no longer claims to run in that engine container"
            )));
        }
        let mut located = (*known).clone();
        let doubt = match answer {
            LocateResult::There => {
                self.move_in(&mut located, Some(theirs));
                let alone = located.engine_container.is_some();
                (!alone).then_some(self.reasons().claim_taken())
            }
            LocateResult::Missing(why) => {
                leave(&mut located);
                Some(why.as_str())
            }
            LocateResult::Unknown(why) => Some(why.as_str()),
        };
        located.engine_claim = doubt.map(|why| EngineClaim {
            container: theirs.to_owned(),
            reason: bounded(why),
        });
        if located != *known {
            self.replace_container(&known, located);
        }
        Ok(Outcome::Done)
    }

    /// Puts a runner into the engine's container that it was found in; into none without one. It takes the place of a
    /// record that waits for its runner, or of a runner that is proven dead, and nothing from one that may live.
    pub(crate) fn move_in(&mut self, open: &mut Container, theirs: Option<&str>) {
        if open.engine_container.as_deref() == theirs {
            return;
        }
        leave(open);
        let Some(theirs) = theirs else { return };
        match self.at_engine(theirs).cloned() {
            Some(dead) if dead.fenced => {
                let mut left = (*dead).clone();
                leave(&mut left);
                self.replace_container(&dead, left);
                open.take_place_of(&dead);
            }
            Some(other) if !other.is_unclaimed() => return,
            Some(waiting) => {
                self.drop_container(&waiting);
                inherit(open, &waiting);
            }
            None => {}
        }
        open.engine_container = Some(theirs.to_owned());
    }

    /// The record that stands for a container of an engine, by the engine's id of it.
    pub fn at_engine(&self, theirs: &str) -> Option<&Arc<Container>> {
        let id = self.index.engine_containers.get(theirs)?;
        self.containers.get(id)
    }
}
