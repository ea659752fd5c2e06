//! Records the events of migrations, drains and pools.

use crate::{
    State,
    cluster::events::TypeAndReason,
    model::{Container, DrainState, EventType, Migration, MigrationCause, MigrationStep, Pool},
    reasons::Reasons,
};

pub(crate) fn of_migration(state: &State, old: Option<&Migration>, new: &Migration) -> Option<TypeAndReason> {
    let (what, reason) = match new.step {
        // The events of the replica's placements tell of a failover.
        _ if new.cause == MigrationCause::Failover => return None,
        MigrationStep::Done => (EventType::MigrationDone, state.awaited(new)),
        MigrationStep::Undone => (EventType::MigrationUndone, state.awaited(new)),
        MigrationStep::Failed => (EventType::MigrationFailed, state.awaited(new)),
        _ if old.is_some() => return None,
        _ => {
            let (from, to) = (state.container_name(new.from), state.container_name(new.to));
            let reasons = state.reasons();
            let cause = match new.cause {
                MigrationCause::Operator => "an operator",
                MigrationCause::Drain => "a drain",
                MigrationCause::Rebalance => "a rebalance",
                MigrationCause::Update => reasons.cause_rollout(),
                MigrationCause::Preemption => reasons.cause_preemption(),
                MigrationCause::AutoRebalance => "an automatic rebalance",
                MigrationCause::Repair => "a placement rule",
                MigrationCause::Rollback => "a rollback",
                MigrationCause::Failover => "a failover",
            };
            (
                EventType::MigrationStarted,
                reasons.migration_started(from, to, cause),
            )
        }
    };
    Some((
        what,
        format!("replica {}, {}: {reason}", new.replica.ordinal, new.id),
    ))
}

pub(crate) fn of_drain(old: Option<&Container>, new: &Container, reasons: Reasons) -> Option<TypeAndReason> {
    let (old, new) = (old.and_then(|old| old.drain.as_deref()), new.drain.as_deref());
    if old.map(|old| old.state) == new.map(|new| new.state) {
        return None;
    }
    let (what, reason) = match new.map(|new| (new.state, new.by_runner)) {
        Some((DrainState::Draining, true)) => (EventType::Draining, reasons.drain_by_runner()),
        Some((DrainState::Draining, false)) => (EventType::Draining, reasons.drain_started()),
        Some((DrainState::Paused, _)) => (EventType::DrainPaused, reasons.drain_paused()),
        Some((DrainState::Drained, _)) => (EventType::Drained, "no replica is left"),
        None => (EventType::Undrained, reasons.drain_lifted()),
    };
    Some((what, reason.into()))
}

pub(crate) fn of_pool(old: Option<&Pool>, new: Option<&Pool>) -> Option<TypeAndReason> {
    let (Some(old), Some(new)) = (old, new) else {
        let what = new.map_or(EventType::Removed, |_| EventType::Added);
        let is_for_image = old.or(new).is_some_and(|pool| pool.spec.is_for_image());
        let reason = if is_for_image {
            "for the agents that name its image"
        } else {
            "by an operator"
        };
        return Some((what, reason.into()));
    };
    if old.spec != new.spec {
        Some((EventType::Updated, "by an operator".into()))
    } else if old.next != new.next {
        Some((EventType::Grown, new.reason.clone()))
    } else if new.staying().count() < old.staying().count() {
        Some((EventType::Shrunk, new.reason.clone()))
    } else {
        let trouble = new.trouble.clone().filter(|_| old.trouble != new.trouble);
        trouble.map(|why| (EventType::Failed, why))
    }
}
