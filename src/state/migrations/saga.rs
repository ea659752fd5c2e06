//! The steps of a migration, each with its undo and its races.
//!
//! ```text
//!  prepare ──> freeze ══cutover══> verify ──> release ──> done
//!     │          │                   └───────────┴──────> failed ──> a new migration back
//!     │          └──> undo ──┐
//!     └──────────────────────┴──> undone
//! ```
//!
//! No command takes a step. After each entry, apply looks whether a step has become due, and takes it in that same entry. So a
//! step can't be late, repeated or of an old leader, and a new leader has nothing to resume. No other command needs to know of
//! migrations either: whatever stops, replaces or loses a placement, the next look sees it.
//!
//! Each step has the agent's `update.deadline_seconds`, beside the drain time and the grace of a stop.

use std::sync::Arc;

use crate::{
    State,
    agents::fit::FilterFailure,
    cluster::quota::bounded,
    model::{
        AgentState, Container, ContainerState, Migration, MigrationCause, MigrationStep, Placement,
        PlacementRole, StatusDetails, Timestamp,
    },
};

/// One step.
pub(crate) struct Row {
    pub step: MigrationStep,
    /// Whether it is done at this time, or why it can't be done any more.
    look: fn(&State, &Migration, Timestamp) -> Result<bool, String>,
    /// What follows when it is done.
    forward: fn(&mut State, &mut Migration) -> MigrationStep,
    /// What follows when it fails, is late or is cancelled.
    back: fn(&mut State, &mut Migration) -> MigrationStep,
}

/// All steps that something follows.
pub(crate) const SAGA: [Row; 5] = [
    // The target has room, and its runner fetches the checkpoint and the inputs. A standby process is started, without an epoch.
    // Race: another drain or a roll-out takes a replica down meanwhile. The budget is counted again, in the entry that freezes.
    // Race: the source's container is lost. Once it is fenced there is nothing to freeze, and the target takes over.
    // Undo: the target has had no effect, so its placement just ends. The source has noticed nothing.
    Row {
        step: MigrationStep::Prepare,
        look: prepared,
        forward: freeze,
        back: |state, migration| {
            free_target(state, migration);
            MigrationStep::Undone
        },
    },
    // The source drains, and gets its stop signal. It still has the epoch, so its last checkpoint counts. It is killed after its grace.
    // Race: the source falls silent. Only its report or its container's fence ends the placement, as for any exclusive agent.
    // Race: a checkpoint is still on its way when the process has ended. Before the cutover it counts, and after it it is refused.
    // Undo: the target's placement ends. A signal can't be taken back, so the source goes on stopping.
    Row {
        step: MigrationStep::Freeze,
        look: frozen,
        forward: cut_over,
        back: |state, migration| {
            free_target(state, migration);
            MigrationStep::Undo
        },
    },
    // The entry in which the source ends places the replica there again, although that container may be drained.
    // Race: that container is lost, or has given the room away. The replica then waits for a container as any other.
    Row {
        step: MigrationStep::Undo,
        look: source_is_gone,
        forward: start_source_again,
        back: |_, _| MigrationStep::Undone,
    },
    // The target has the epoch, and starts from the latest checkpoint.
    // Race: the source comes back from a partition. Its placement is over or outgoing, and its effects are refused by their epoch.
    // No undo: the target may have acted. A rollback is another migration. Without one, the replica recovers as after any crash.
    Row {
        step: MigrationStep::Verify,
        look: verified,
        forward: |state, migration| {
            // A rollout observes its replicas itself, and nobody waits for the result of a preemption.
            let settles = !matches!(
                migration.cause,
                MigrationCause::Update | MigrationCause::Preemption
            );
            migration.running_at = (state.is_v3() && settles).then_some(state.now);
            release_source(state, migration);
            MigrationStep::Release
        },
        back: |state, migration| {
            release_source(state, migration);
            fail(state, migration)
        },
    },
    // Only a source that overlaps is still there. Its room is free once its runner says that it has ended.
    // The target must keep running for the agent's settle time, as in a rollout.
    // Race: the replica loses its new container meanwhile. It is not placed again before its old process has ended.
    Row {
        step: MigrationStep::Release,
        look: released,
        forward: |_, migration| match migration.failure {
            None => MigrationStep::Done,
            Some(_) => MigrationStep::Failed,
        },
        back: fail,
    },
];

fn row(migration: &Migration) -> Option<&'static Row> {
    SAGA.iter().find(|row| row.step == migration.step)
}

impl State {
    /// Takes all steps of migrations that are due.
    pub(crate) fn advance_migrations(&mut self) {
        for replica in self.index.moving.clone().keys() {
            // A rollback takes the place of the migration that has failed.
            while let Some(known) = self.last_migration(*replica).cloned()
                && let Some(row) = row(&known)
            {
                match self.look(row, &known, self.now) {
                    Ok(false) => break,
                    Ok(true) => self.take(&known, row.forward),
                    Err(why) => self.give_up(&known, &why),
                }
            }
        }
    }

    /// Whether an entry at this time would take a step of a migration.
    pub(crate) fn migrations_are_due(&self, now: Timestamp) -> bool {
        let is_due = |one| row(one).is_some_and(|row| self.look(row, one, now) != Ok(false));
        self.moving().any(|one| is_due(one))
    }

    /// Takes the way back from the step that a migration is at.
    pub(super) fn give_up(&mut self, known: &Migration, why: &str) {
        let mut failed = known.clone();
        // A second failure means that the old process has not exited, so its container has no room for the replica.
        failed.rolls_back &= known.failure.is_none() && self.has_failed_target(known);
        failed.failure.get_or_insert_with(|| bounded(why));
        let is_open = self
            .containers
            .get(&known.to)
            .is_some_and(|to| crate::agents::fit::open(to).is_ok());
        failed.crowded_out = !is_open
            || self
                .placements
                .get(&known.target)
                .is_none_or(|target| target.displaced.is_some());
        if let Some(row) = row(known) {
            self.take(&failed, row.back);
        }
    }

    fn take(&mut self, known: &Migration, way: fn(&mut Self, &mut Migration) -> MigrationStep) {
        let mut migration = known.clone();
        migration.step = way(self, &mut migration);
        if migration.step == MigrationStep::Failed {
            self.finish_failed(migration);
        } else {
            self.put_migration(migration);
        }
    }

    fn look(&self, row: &Row, migration: &Migration, now: Timestamp) -> Result<bool, String> {
        let agent = self.agents.get(&migration.replica.agent);
        let spec = &agent.ok_or("its agent was deleted")?.spec;
        let deadline = u64::from(spec.update.unwrap_or_default().deadline_seconds);
        // A more important replica waits for this room. A slow start elsewhere must not cost it more than a slow stop would.
        let holds_up = (migration.cause, row.step) == (MigrationCause::Preemption, MigrationStep::Prepare);
        let deadline = if holds_up { 0 } else { deadline }.saturating_add(spec.longest_stop_seconds());
        let draining = self
            .placements
            .get(&migration.source)
            .filter(|source| source.leaving);
        let deadline = deadline + draining.map_or(0, |source| self.drain_seconds(source));
        let done = (row.look)(self, migration, now)?;
        if done || now.since(migration.stepped_at).as_secs() < deadline {
            return Ok(done);
        }
        let awaited = self.awaited(migration);
        Err(self.reasons().migration_timed_out(deadline, awaited))
    }

    /// What a migration waits for, or what became of it, for a person to read.
    pub fn awaited(&self, migration: &Migration) -> String {
        let (from, to) = (
            self.container_name(migration.from),
            self.container_name(migration.to),
        );
        let target = self.placements.get(&migration.target);
        let (is_ready, says) =
            target.map_or((false, ""), |one| (one.state == AgentState::Running, &one.reason));
        let failure = migration.failure.as_deref().unwrap_or_default();
        match migration.step {
            MigrationStep::Prepare if is_ready => {
                "too few other replicas are healthy for `update.min_healthy`".into()
            }
            MigrationStep::Prepare | MigrationStep::Verify => format!("in `{to}`: {says}"),
            MigrationStep::Release if !self.placements.contains_key(&migration.source) => {
                format!("running in `{to}`; checking that it keeps running")
            }
            MigrationStep::Freeze | MigrationStep::Release => format!("its process in `{from}` is stopping"),
            MigrationStep::Undo => self.reasons().migration_undoing(from, failure),
            MigrationStep::Done if migration.cause == MigrationCause::Failover => {
                format!("placed in `{to}` because `{from}` became unavailable")
            }
            MigrationStep::Done if migration.cause == MigrationCause::Rollback => {
                format!("moved back from `{from}` to `{to}`")
            }
            MigrationStep::Done if migration.from == migration.to => format!("replaced in `{to}`"),
            MigrationStep::Done => format!("moved from `{from}` to `{to}`"),
            MigrationStep::Undone => format!("not moved to `{to}`: {failure}"),
            MigrationStep::Failed if migration.rolls_back => {
                format!("moved to `{to}`, and then failed, so it returns to `{from}`: {failure}")
            }
            MigrationStep::Failed => self.reasons().migration_failed(to, failure),
        }
    }
}

/// The target's placement, unless it will not run.
fn live_target<'a>(state: &'a State, migration: &Migration) -> Result<&'a Arc<Placement>, String> {
    let agent = state.agents.get(&migration.replica.agent);
    if agent.is_none_or(|agent| !agent.wants(migration.replica.ordinal)) {
        return Err(state.reasons().replica_unwanted().into());
    }
    let to = || state.container_name(migration.to);
    match state.placements.get(&migration.target) {
        Some(target) if target.is_terminal() || target.leaving => {
            Err(format!("in `{}`: {}", to(), target.reason))
        }
        Some(target) => Ok(target),
        None => Err(state.reasons().target_unavailable(to())),
    }
}

/// The same before the cutover, when it also has to be what a new placement would be.
fn fit_target<'a>(state: &'a State, migration: &Migration) -> Result<(&'a Placement, &'a Container), String> {
    let target = live_target(state, migration)?;
    let agent = state.agents.get(&migration.replica.agent);
    if agent.is_some_and(|agent| agent.generation != target.generation || agent.restarted > migration.began) {
        return Err("its agent was updated or restarted".into());
    }
    match state.containers.get(&migration.to) {
        Some(to) if to.state == ContainerState::Ready => Ok((target, to)),
        _ => {
            let name = state.container_name(migration.to);
            Err(state.reasons().target_unresponsive(name))
        }
    }
}

fn prepared(state: &State, migration: &Migration, now: Timestamp) -> Result<bool, String> {
    let (target, to) = fit_target(state, migration)?;
    crate::agents::fit::open(to).map_err(|why| match why {
        FilterFailure::Unhealthy => state.reasons().target_unhealthy(&to.name),
        _ => format!("container `{}` {why}", to.name),
    })?;
    if migration.cause == MigrationCause::Update {
        let agent = state.agents.get(&migration.replica.agent);
        let rollout = agent.and_then(|agent| agent.rollout.as_ref());
        if target.restarts > 0 {
            return Err(target.reason.clone());
        } else if !rollout.is_some_and(|rollout| rollout.state.is_under_way()) {
            return Err(state.reasons().rollout_stopped().into());
        }
    }
    match state.placements.get(&migration.source) {
        Some(source) if source.is_terminal() || source.leaving => Err(source.reason.clone()),
        Some(source) => Ok(target.state == AgentState::Running && state.may_interrupt(source, now)),
        None => Ok(true),
    }
}

fn frozen(state: &State, migration: &Migration, now: Timestamp) -> Result<bool, String> {
    fit_target(state, migration)?;
    planted!(CutoverBeforeEnd => return Ok(true););
    let is_tied = state
        .tie(migration.replica)
        .is_some_and(|tie| tie.id != migration.to);
    if is_tied && source_is_gone(state, migration, now)? {
        return Err(
            "its state directory could not be saved; `quorate cluster health` shows the cause, and how to force the move".into(),
        );
    }
    Ok(migration.overlaps || source_is_gone(state, migration, now)?)
}

fn source_is_gone(state: &State, migration: &Migration, _: Timestamp) -> Result<bool, String> {
    Ok(!state.placements.contains_key(&migration.source))
}

fn verified(state: &State, migration: &Migration, _: Timestamp) -> Result<bool, String> {
    let target = live_target(state, migration)?;
    // The replica ran well where it was, so it does not wait for the runner's further attempts.
    if migration.rolls_back && target.restarts > 0 {
        return Err(target.reason.clone());
    }
    Ok(target.state == AgentState::Running)
}

fn released(state: &State, migration: &Migration, now: Timestamp) -> Result<bool, String> {
    if migration.failure.is_some() {
        return source_is_gone(state, migration, now);
    }
    // A target that was stopped, has finished or has lost its container did not fail because of the move.
    let target = state.placements.get(&migration.target);
    let target = target.filter(|one| state.shall_run(one) && one.state != AgentState::Stopped);
    if let Some((target, since)) = target.zip(migration.running_at) {
        if target.is_terminal() || target.restarts > 0 {
            return Err(target.reason.clone());
        }
        let policy = state.spec_of(target).and_then(|spec| spec.update);
        if now.since(since).as_secs() < policy.unwrap_or_default().settle_seconds.into() {
            return Ok(false);
        }
    }
    source_is_gone(state, migration, now)
}

/// A source that overlaps still holds its room and its ports, so a rollback waits until it has exited.
fn fail(state: &mut State, migration: &mut Migration) -> MigrationStep {
    if migration.rolls_back && state.placements.contains_key(&migration.source) {
        MigrationStep::Release
    } else {
        MigrationStep::Failed
    }
}

pub(super) fn freeze(state: &mut State, migration: &mut Migration) -> MigrationStep {
    // The cutover would deliver the source's messages again, so a source that may drain finishes them first.
    let source = state.placements.get(&migration.source);
    migration.overlaps &=
        !source.is_some_and(|one| state.holds_messages(one) && state.drain_seconds(one) > 0);
    if !migration.overlaps {
        migration.frozen_at = Some(state.now);
        release_source(state, migration);
    }
    MigrationStep::Freeze
}

/// The one entry after which the target is the replica: it has the new epoch, and all effects of the source are refused.
fn cut_over(state: &mut State, migration: &mut Migration) -> MigrationStep {
    if let Some(source) = state.placements.get(&migration.source).cloned() {
        let restarts = state.restarts_after(&source);
        state.change_replica(migration.replica, |replica| replica.earlier_restarts = restarts);
        let outgoing = Placement {
            role: PlacementRole::Outgoing,
            ..(*source).clone()
        };
        state.replace_placement(&source, outgoing);
    }
    if let Some(target) = state.placements.get(&migration.target).cloned() {
        let active = Placement {
            role: PlacementRole::Active,
            epoch: state.revision,
            state: AgentState::Assigned,
            reason: format!(
                "moved here from container `{}`",
                state.container_name(migration.from)
            ),
            details: StatusDetails::default(),
            restarts: 0,
            running_since: None,
            ..(*target).clone()
        };
        state.replace_placement(&target, active);
        state.begin_epoch(migration.replica);
        let previous = Some((migration.source, migration.from));
        state.change_replica(migration.replica, |replica| replica.previous = previous);
    }
    MigrationStep::Verify
}

fn free_target(state: &mut State, migration: &Migration) {
    if let Some(target) = state.placements.get(&migration.target).cloned() {
        state.end_placement(&target, None);
    }
}

fn release_source(state: &mut State, migration: &Migration) {
    if let Some(source) = state.placements.get(&migration.source).cloned() {
        let reason = state.reasons().moving_to(state.container_name(migration.to));
        state.stop_placement(&source, &reason);
    }
}

fn start_source_again(state: &mut State, migration: &mut Migration) -> MigrationStep {
    let replica = migration.replica;
    let agent = state
        .agents
        .get(&replica.agent)
        .filter(|_| state.is_pending(replica));
    let from = state.containers.get(&migration.from);
    if let Some((agent, from)) = agent.zip(from)
        && state.takes_back(agent, from)
    {
        state.add_placement(replica, agent.generation, from.id, PlacementRole::Active);
    }
    MigrationStep::Undone
}
