//! Stores the host information that runners report.

use std::sync::Arc;

use crate::{
    Decision, State,
    command::{Outcome, Rejection},
    model::{Container, ContainerId, HostInfo},
};

impl State {
    /// Keeps what a runner found, unless a later look of the same start is known already.
    pub(crate) fn assess(&mut self, id: ContainerId, boot: u64, found: &HostInfo) -> Decision {
        let known = self.known_container(id)?;
        if known.boot == 0 || known.boot != boot {
            return Err(Rejection::Busy(format!(
                "this process is not the current runner of container {id}"
            )));
        }
        let last = known.assessment.as_ref().map_or(0, |last| last.number);
        if found.number > last {
            let (bounded, _) = found.clone().bounded();
            let assessed = Container {
                assessment: Some(Arc::new(bounded)),
                ..(*known).clone()
            };
            self.replace_container(&known, assessed);
        }
        Ok(Outcome::Done)
    }
}
