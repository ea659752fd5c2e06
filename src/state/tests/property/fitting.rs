//! Makes guessed commands about what is there.

use crate::{
    command::{CheckpointCommand, ClusterCommand, DiscoveryCommand, MigrationCommand, PoolCommand, PoolStep},
    tests::*,
};

/// Guessed ids, versions, epochs and starts seldom match: half of the commands get such of the state.
pub(in crate::tests) fn fit(state: &State, command: &mut Command) {
    match command {
        Command::Agent(AgentCommand::Place(bindings)) => {
            for binding in bindings {
                let wanted = usize::try_from(binding.replica.agent.0).unwrap();
                let pending: Vec<_> = state.pending().collect();
                if let Some((id, agent)) = pending.get(wanted % pending.len().max(1)) {
                    binding.replica = *id;
                    binding.after = agent.replica(id.ordinal).unwrap().epoch;
                    binding.generation = agent.generation;
                }
                binding.container = ready_one(state, binding.container);
            }
        }
        Command::Agent(AgentCommand::Report {
            container,
            boot,
            reports,
        }) => {
            *container = ready_one(state, *container);
            *boot = state.container(*container).map_or(0, |c| c.boot);
            let here: Vec<_> = state.placements_in(*container).collect();
            for (report, placement) in reports.iter_mut().zip(here) {
                report.placement = placement.id;
                report.replica = placement.replica;
                report.epoch = placement.epoch;
                report.generation = placement.generation;
            }
        }
        Command::Container(ContainerCommand::Judge {
            id,
            version,
            term,
            state: verdict,
            fenced,
            ..
        }) => {
            let wanted = usize::try_from(id.0).unwrap();
            let busy: Vec<_> = state
                .containers(None)
                .filter(|c| state.placed(c.id).is_some())
                .collect();
            *id = busy.get(wanted % busy.len().max(1)).map_or(*id, |c| c.id);
            *version = state.container(*id).map_or(0, |c| c.version);
            *term = TERM;
            *fenced &= *verdict >= ContainerState::Ready;
            if *fenced {
                *verdict = ContainerState::Lost;
            }
        }
        Command::Container(ContainerCommand::Enroll {
            id,
            token,
            engine_container,
            ..
        }) => {
            let meant = |c: &std::sync::Arc<Container>| {
                c.tokens().next().map(|token| (token, c.engine_container.clone()))
            };
            if let Some((theirs, place)) = state.containers(None).find_map(meant) {
                *token = theirs;
                // Others have taken it to where they are.
                if id.0 % 2 == 0 {
                    *engine_container = place;
                }
            }
        }
        Command::Container(ContainerCommand::Adopt {
            id,
            term,
            engine_container,
            ..
        }) => {
            *term = TERM;
            let wanted = usize::try_from(id.0).unwrap();
            let lone =
                |c: &&std::sync::Arc<Container>| c.engine.is_some() && c.state != ContainerState::Ready;
            let lone: Vec<_> = state.containers(None).filter(lone).collect();
            if let Some(one) = lone.get(wanted % lone.len().max(1)) {
                *id = one.id;
                *engine_container = one.engine_container.clone().unwrap();
            }
        }
        Command::Container(ContainerCommand::Connect { id, start, as_of, .. }) => {
            *as_of = state.revision();
            if let Some(known) = state.container(*id) {
                start.after = known.starts.number;
                start.session = known.starts.shown.session + 1;
            }
        }
        Command::Container(ContainerCommand::Expose { id, boot, rival }) => {
            let waits = |c: &std::sync::Arc<Container>| Some((c.id, c.boot, c.starts.rival.as_ref()?.boot));
            if let Some(one) = state.containers(None).find_map(waits) {
                (*id, *boot, *rival) = one;
            }
        }
        Command::Container(ContainerCommand::Locate {
            id,
            boot,
            engine_container,
            ..
        }) => {
            let claims = |c: &std::sync::Arc<Container>| {
                Some((c.id, c.boot, c.engine_claim.as_ref()?.container.clone()))
            };
            let mut claims: Vec<_> = state.containers(None).filter_map(claims).collect();
            if !claims.is_empty() {
                let wanted = usize::try_from(id.0).unwrap() % claims.len();
                (*id, *boot, *engine_container) = claims.swap_remove(wanted);
            }
        }
        Command::Container(ContainerCommand::Forget { ids, after }) => {
            *after = std::time::Duration::ZERO;
            let stopped = state
                .containers(None)
                .filter(|c| c.state == ContainerState::Stopped);
            *ids = stopped.map(|c| c.id).collect();
        }
        Command::Container(ContainerCommand::Leave { id, boot }) => {
            *boot = state.container(*id).map_or(0, |c| c.boot);
        }
        Command::Container(ContainerCommand::Observe { as_of, .. }) => *as_of = state.revision(),
        Command::Cluster(
            ClusterCommand::TrustCa { version, .. } | ClusterCommand::DropEndedCas { version },
        ) => *version = state.authority().version,
        Command::Cluster(
            ClusterCommand::OpenBreaker { version, term, .. }
            | ClusterCommand::CloseBreaker { version, term },
        ) => {
            *version = state.breaker().version;
            *term = TERM;
        }
        Command::Cluster(ClusterCommand::DropEarlierFence { version, term }) => {
            *version = state.liveness().version;
            *term = TERM;
        }
        Command::Discovery(DiscoveryCommand::Progress { id, term, .. }) => {
            let under_way = state.scans.values().find(|scan| !scan.state.is_terminal());
            (*id, *term) = (under_way.map_or(*id, |scan| scan.id), TERM);
        }
        Command::Checkpoint(CheckpointCommand::Put {
            replica,
            writer: Some(writer),
            stored,
            ..
        }) => {
            if let Some(one) = one_of(state.placements.values(), replica.agent.0) {
                (*replica, *writer) = (one.replica, crate::tests::migration_fixture::writer(state, one));
            }
            stored.as_of = state.revision();
        }
        Command::Checkpoint(CheckpointCommand::Remove { replica, version }) => {
            if let Some((id, all)) = one_of(state.checkpoints.iter(), *version) {
                (*replica, *version) = (*id, all[0].version);
            }
        }
        Command::Migration(MigrationCommand::Begin(wanted)) => {
            let movable = state
                .placements
                .values()
                .filter(|one| state.movable(one.replica).is_ok());
            if let Some(one) = one_of(movable, wanted.replica.agent.0) {
                (wanted.replica, wanted.from) = (one.replica, one.container);
            }
            let other =
                |c: &&std::sync::Arc<Container>| c.id != wanted.from && c.state == ContainerState::Ready;
            let to = one_of(state.containers(None).filter(other), wanted.to.0);
            wanted.to = to.map_or(wanted.to, |c| c.id);
        }
        Command::Migration(MigrationCommand::Cancel(id)) => {
            *id = one_of(state.moving(), id.0).map_or(*id, |one| one.id);
        }
        Command::Migration(MigrationCommand::DrainOwn { id, boot }) => {
            *boot = state.container(*id).map_or(0, |c| c.boot);
        }
        Command::Pool(PoolCommand::Step {
            id,
            step: PoolStep::Grow { first, .. },
        }) => {
            *first = state.pool(*id).map_or(0, |pool| pool.next);
        }
        _ => {}
    }
}

/// The one with this number, counted round and round.
pub(in crate::tests) fn one_of<T>(all: impl IntoIterator<Item = T>, wanted: u64) -> Option<T> {
    let all = Vec::from_iter(all);
    let at = usize::try_from(wanted).unwrap() % all.len().max(1);
    all.into_iter().nth(at)
}

fn ready_one(state: &State, wanted: ContainerId) -> ContainerId {
    let ready = state
        .containers(None)
        .filter(|c| c.state == ContainerState::Ready);
    let ready: Vec<_> = ready.collect();
    let at = usize::try_from(wanted.0).unwrap() % ready.len().max(1);
    ready.get(at).map_or(wanted, |c| c.id)
}
