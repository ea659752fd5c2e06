//! The control loop that removes the records of containers that shut down cleanly and have stayed stopped for a long time.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use tokio::time::sleep;

use super::StateHandle;
use crate::{
    command::{Command, ContainerCommand, ControllerKind},
    model::{Container, ContainerId, ContainerState, Timestamp},
    state::State,
};

/// Containers in one entry.
const BATCH: usize = 1_000;

/// Between two looks, at least.
const PAUSE: Duration = Duration::from_secs(1);

/// How long a new leader waits for stopped runners, which could not return while the managers were off.
const RETURN_WITHIN: Duration = Duration::from_secs(3600);

pub(super) async fn run<R: StateHandle>(replica: R, after: Duration) {
    let expects_runners = replica.state().readmits_by_key();
    if expects_runners {
        sleep(RETURN_WITHIN).await;
    }
    loop {
        let now = SystemTime::now().into();
        let (due, next) = look(&replica.state(), now, after);
        for ids in due.chunks(BATCH) {
            propose(&replica, ids.to_vec(), after).await;
        }
        // Those that stopped one after the other go together, a hundredth of their time too late.
        sleep(next.max(after / 100).max(PAUSE)).await;
    }
}

/// The containers to forget now, and how long nobody will be due: no time, if some are. By log time, which apply goes
/// by, they may be due a little later.
fn look(state: &State, now: Timestamp, after: Duration) -> (Vec<ContainerId>, Duration) {
    if state.by_state().containers(ContainerState::Stopped) == 0 {
        return (Vec::new(), after);
    }
    let ends = |one: &Arc<Container>| Some((state.forgotten_at(one, after)?, one.id));
    let ends = state.containers(None).filter_map(ends);
    let (due, later): (Vec<_>, Vec<_>) = ends.partition(|(at, _)| *at <= now);
    if !due.is_empty() {
        return (due.into_iter().map(|(_, id)| id).collect(), Duration::ZERO);
    }
    let next = later.iter().map(|(at, _)| at.since(now)).min();
    (Vec::new(), next.unwrap_or(after))
}

async fn propose<R: StateHandle>(replica: &R, ids: Vec<ContainerId>, after: Duration) {
    tracing::info!(
        containers = ids.len(),
        "removing the records of containers that stopped long ago"
    );
    let command = Command::Container(ContainerCommand::Forget { ids, after });
    if let Err(error) = replica.propose(ControllerKind::Forget, command).await {
        tracing::warn!(%error, "the removal of stopped containers' records was not confirmed");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        command::{ClusterCommand, Precondition},
        fixture::SingleNode,
        model::{READMIT_SETTING, SettingChange},
    };

    fn leave(alone: &SingleNode, id: ContainerId) {
        alone.ready(id, 1);
        let leave = ContainerCommand::Leave { id, boot: 1 };
        alone.apply(Command::Container(leave)).result.unwrap();
    }

    #[test]
    fn it_looks_again_when_the_next_one_is_due() {
        let (alone, after) = (SingleNode::new(), Duration::from_millis(50));
        let looked = |now| look(&alone.state(), Timestamp(now), after);
        assert_eq!(looked(1_000), (vec![], after));
        for id in 1..=3 {
            leave(&alone, ContainerId(id));
        }
        let since = |id| alone.state().container(ContainerId(id)).unwrap().since.0;
        let due = |ids: &[u64]| ids.iter().map(|id| ContainerId(*id)).collect::<Vec<_>>();
        assert_eq!(looked(since(1) + 49), (due(&[]), Duration::from_millis(1)));
        // Whoever was not due by log time was forgotten up to a day late.
        assert_eq!(looked(since(2) + 50), (due(&[1, 2]), Duration::ZERO));
        assert_eq!(looked(since(3) + 50), (due(&[1, 2, 3]), Duration::ZERO));
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_leader_gives_stopped_runners_time_to_return() {
        let alone = SingleNode::new();
        let change = ClusterCommand::ChangeSettings {
            changes: [(
                READMIT_SETTING.parse().unwrap(),
                SettingChange::Plain("auto".into()),
            )]
            .into(),
            condition: Precondition::Any,
        };
        for command in [ClusterCommand::Finalize { version: 4 }, change] {
            alone.apply(Command::Cluster(command)).result.unwrap();
        }
        leave(&alone, ContainerId(1));
        let loops = tokio::spawn(run(alone.clone(), Duration::from_millis(1)));
        sleep(RETURN_WITHIN / 2).await;
        assert!(alone.state().container(ContainerId(1)).is_some());
        sleep(RETURN_WITHIN).await;
        assert!(alone.state().container(ContainerId(1)).is_none());
        loops.abort();
    }

    #[tokio::test]
    async fn a_container_that_was_stopped_long_ago_is_forgotten() {
        let alone = SingleNode::new();
        leave(&alone, ContainerId(1));
        alone.ready(ContainerId(2), 1);
        let loops = tokio::spawn(run(alone.clone(), Duration::from_millis(1)));
        alone
            .until("forgotten", |state| state.container(ContainerId(1)).is_none())
            .await;
        assert!(alone.state().container(ContainerId(2)).is_some());
        loops.abort();
    }
}
