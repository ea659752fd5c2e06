//! What operators say of containers, beside other sources: their labels, and what they host at most.

use crate::{
    Decision, State,
    command::{ContainerCommand, Outcome, Precondition},
    model::{ContainerId, Labels},
};

impl State {
    /// Gives a container these labels of operators, in place of all that it had of them.
    pub(crate) fn label(&mut self, id: ContainerId, labels: &Labels, condition: &Precondition) -> Decision {
        let known = self.known_container(id)?;
        condition.check(Some(known.version))?;
        if known.labels.operator != *labels {
            let mut changed = (*known).clone();
            changed.labels.operator = labels.clone();
            self.replace_container(&known, changed);
        }
        Ok(Outcome::Done)
    }

    /// Says what a container hosts at most, in place of what operators said before.
    pub(crate) fn limit(&mut self, command: &ContainerCommand) -> Decision {
        let ContainerCommand::Limit {
            id,
            capacity,
            condition,
        } = command
        else {
            return Ok(Outcome::Done);
        };
        let known = self.known_container(*id)?;
        condition.check(Some(known.version))?;
        if known.bounds.operator != *capacity {
            let mut changed = (*known).clone();
            changed.bounds.operator = *capacity;
            self.replace_container(&known, changed);
        }
        Ok(Outcome::Done)
    }
}
