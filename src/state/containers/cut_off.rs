//! Runners that a manager sent away for what they did.

use crate::{
    Decision, State,
    cluster::quota::bounded,
    command::{Outcome, Rejection},
    model::{Container, ContainerId},
};

impl State {
    /// Notes it in the container's record, until its runner starts anew.
    pub(crate) fn cut_off(&mut self, id: ContainerId, boot: u64, reason: &str) -> Decision {
        let known = self.known_container(id)?;
        if known.boot == 0 || known.boot != boot {
            return Err(Rejection::Busy(format!(
                "this process is not the current runner of container {id}"
            )));
        }
        let cut_off = Some(bounded(reason));
        if known.cut_off != cut_off {
            let told = Container {
                cut_off,
                ..(*known).clone()
            };
            self.replace_container(&known, told);
        }
        Ok(Outcome::Done)
    }
}
