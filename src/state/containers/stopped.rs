//! Containers that were stopped in order: after a while their records are forgotten.

use std::{sync::Arc, time::Duration};

use crate::{
    Decision, State,
    command::Outcome,
    model::{Container, ContainerId, Timestamp},
};

impl State {
    /// When a stopped container's record is due to be forgotten. A worker stays, because its engine may still run containers.
    /// So does a machine that can return by its key: the tokens of `setup` and `join` are those that may add an engine.
    pub fn forgotten_at(&self, container: &Container, after: Duration) -> Option<Timestamp> {
        let at = container.forgotten_at(after);
        let is_expected_back = container.may_add_engine && self.readmits_by_key();
        at.filter(|_| !is_expected_back && self.engine_of_worker(container.id).is_none())
    }

    /// Forgets those of these containers that were stopped so long ago by log time, and have not come back.
    pub(super) fn forget_stopped(&mut self, ids: &[ContainerId], after: Duration) -> Decision {
        for id in ids {
            let known = self.containers.get(id).cloned();
            let due =
                |known: &Arc<Container>| self.forgotten_at(known, after).is_some_and(|at| at <= self.now);
            if let Some(known) = known.filter(due) {
                self.drop_container(&known);
            }
        }
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        command::{ClusterCommand, Command, ContainerCommand, Precondition},
        fixture::StateFixture,
        model::{READMIT_SETTING, SettingChange},
    };

    #[test]
    fn a_machine_that_returns_by_its_key_is_never_forgotten() {
        for (readmit, is_machine, stays) in [
            ("auto", true, true),
            ("auto", false, false),
            ("manual", true, false),
        ] {
            let (mut bench, id) = (StateFixture::with_containers(1).at_version(4), ContainerId(1));
            let change = ClusterCommand::ChangeSettings {
                changes: [(
                    READMIT_SETTING.parse().unwrap(),
                    SettingChange::Plain(readmit.into()),
                )]
                .into(),
                condition: Precondition::Any,
            };
            bench.apply(Command::Cluster(change)).unwrap();
            let known = bench.state.known_container(id).unwrap();
            let joined = Container {
                may_add_engine: is_machine,
                ..(*known).clone()
            };
            bench.state.replace_container(&known, joined);
            bench
                .container_command(ContainerCommand::Leave { id, boot: known.boot })
                .unwrap();
            let (ids, after) = (vec![id], Duration::ZERO);
            bench
                .container_command(ContainerCommand::Forget { ids, after })
                .unwrap();
            assert_eq!(
                bench.state.container(id).is_some(),
                stays,
                "{readmit}, {is_machine}"
            );
        }
    }
}
