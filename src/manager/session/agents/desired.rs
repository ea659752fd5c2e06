//! What a container shall have, read from the state.

use crate::{
    model::{Container, ContainerId, ContainerState, Placement, Revision, session::Assignment},
    session::Refusal,
    state::State,
};

/// Converts the placements of one container to the list for its runner.
pub(super) fn assignments(state: &State, placements: &[&Placement]) -> Vec<Assignment> {
    // Who has taken the room of others starts once they have ended.
    let crowded_since = placements
        .iter()
        .filter_map(|placement| placement.displaced)
        .min();
    let placements = placements.iter().filter_map(|placement| {
        // Its runner keeps the files of a crashed service at hand, and starts no process.
        let run = state.shall_run(placement) && !state.is_repairable(placement);
        // A process that ended for good is not started again, not even by a new start of the runner.
        let held_back =
            placement.is_terminal() || crowded_since.is_some_and(|since| came(state, placement) >= since);
        (!(run && held_back)).then_some(Assignment {
            placement: placement.id,
            replica: placement.replica,
            epoch: placement.epoch,
            generation: placement.generation,
            role: placement.role,
            run,
        })
    });
    placements.collect()
}

/// The revision at which a placement took its room.
fn came(state: &State, placement: &Placement) -> Revision {
    let migration = state.last_migration(placement.replica);
    let migration = migration.filter(|one| one.target == placement.id);
    migration.map_or(placement.epoch, |one| one.began)
}

/// The container, if the state still knows the session that was opened at revision `opened`.
///
/// # Errors
/// Why the session is over.
pub(in crate::session) fn standing(
    state: &State,
    id: ContainerId,
    boot: u64,
    opened: Revision,
) -> Result<&Container, Refusal> {
    let Some(container) = state.container(id) else {
        return Err(removed(id));
    };
    if container.boot != boot {
        return Err(Refusal::for_now(if container.boot == 0 {
            format!(
                "container `{}` was declared dead: {}",
                container.name, container.reason
            )
        } else {
            format!(
                "a newer runner process has connected for container `{}`",
                container.name
            )
        }));
    }
    if container.connected > opened {
        return Err(replaced());
    }
    // The runner's next hello makes it ready at once; its heartbeats would only after a while.
    if container.state == ContainerState::Lost {
        return Err(Refusal::for_now(format!(
            "container `{}` was lost: {}",
            container.name, container.reason
        )));
    }
    Ok(&**container)
}

pub(in crate::session) fn removed(id: ContainerId) -> Refusal {
    Refusal::for_good(format!(
        "{id} is no longer known to the cluster: it was removed, or another runner replaced it; \
         move the runner's data directory aside to join again; it may contain unsaved state directories"
    ))
}

/// Like [`removed`], for a runner that may instead have joined after the backup that this cluster was restored from.
///
/// Its certificate is not enough to admit it, because the old cluster's managers had the key that signed it.
pub(in crate::session) fn unknown(state: &State, id: ContainerId) -> Refusal {
    if !state.was_recovered() {
        return removed(id);
    }
    Refusal::for_good(format!(
        "{id} is not known to the cluster. If it joined after the backup that the cluster was restored from, create a token with \
         `quorate cluster join-token create`, and restart the runner with it. If it was removed, also move the runner's data \
         directory aside; it may contain unsaved state directories"
    ))
}

pub(in crate::session) fn replaced() -> Refusal {
    Refusal::for_now("a later session of this container has replaced this one")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        model::{AgentState, Desired, PlacementId},
        state::fixture::StateFixture,
    };

    const ID: ContainerId = ContainerId(1);

    #[test]
    fn only_what_a_runner_can_tell_apart_makes_another_list() {
        let mut bench = StateFixture::with_containers(1);
        let list = |bench: &StateFixture| -> Vec<_> {
            let placements: Vec<_> = bench.state.placements_in(ID).map(|one| &**one).collect();
            let all = assignments(&bench.state, &placements).into_iter();
            all.map(|one| (one.placement, one.epoch, one.run)).collect()
        };
        bench.waiting(7, "", 0);
        assert!(bench.place(7, 1));
        let epoch = bench.revision;
        let first = PlacementId(1);
        assert_eq!(list(&bench), [(first, epoch, true)]);
        bench.report(1, 7, AgentState::Running).unwrap();
        assert_eq!(list(&bench), [(first, epoch, true)]);
        bench.desire(7, Desired::Stopped).unwrap();
        assert_eq!(list(&bench), [(first, epoch, false)]);
        bench.report(1, 7, AgentState::Stopped).unwrap();
        assert_eq!(list(&bench), []);
        bench.desire(7, Desired::Running).unwrap();
        assert!(bench.place(7, 1));
        assert_eq!(list(&bench), [(PlacementId(2), bench.revision, true)]);
        assert!(bench.revision > epoch);
        bench.report(1, 7, AgentState::Failed).unwrap();
        assert_eq!(list(&bench), [], "it ended for good");
    }
}
