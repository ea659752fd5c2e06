//! The migrations that apply creates by itself: the rollback of a failed move, and the record of a failover.
//!
//! Both begin with cluster version 5. A rollback is a new migration with a new epoch, because the failed process may have acted. It
//! starts from that process's last save, and is never rolled back itself.

use crate::{
    State,
    agents::fit::FeasibilityChecker,
    command::Move,
    model::{
        Agent, AgentKind, AgentState, Container, ContainerId, DrainState, FailedTarget, Migration,
        MigrationCause, MigrationId, MigrationStep, POOL_LABEL, Placement, PlacementId, PlacementRole,
        ReplicaId,
    },
};

/// The most containers that a replica avoids. The oldest is forgotten first.
const MAX_AVOIDED: usize = 8;

impl State {
    /// Whether a move that begins now is to be rolled back if its new process fails.
    pub(super) fn is_reversible(&self, agent: &Agent, source: &Placement, cause: MigrationCause) -> bool {
        // A rollout has its own revert, and a preempted replica has lost its room.
        let may_return = !matches!(
            cause,
            MigrationCause::Update | MigrationCause::Preemption | MigrationCause::Rollback
        );
        // A replica that keeps crashing anyway gains nothing by going back, and its drain would never end.
        let settle_seconds = agent.spec.update.unwrap_or_default().settle_seconds;
        let is_stable = source.running_since.is_some_and(|since| {
            source.restarts == 0 || self.now.since(since).as_secs() >= settle_seconds.into()
        });
        self.is_v5()
            && may_return
            && is_stable
            && agent.spec.kind == AgentKind::Service
            && !agent.spec.has_own_containers()
    }

    /// Whether a migration fails because of its new process, and not because that was stopped, has finished or lost its container.
    pub(super) fn has_failed_target(&self, migration: &Migration) -> bool {
        self.placements.get(&migration.target).is_some_and(|target| {
            target.role == PlacementRole::Active
                && self.shall_run(target)
                && !target.unresponsive
                && target.state != AgentState::Stopped
                && (target.state != AgentState::Running || target.restarts > 0)
        })
    }

    /// Ends a migration that has failed after its cutover, and starts its rollback if it gets one.
    pub(super) fn finish_failed(&mut self, mut failed: Migration) {
        if failed.rolls_back {
            self.avoid(failed.replica, failed.to);
        }
        failed.rolls_back = failed.rolls_back && self.can_return(&failed);
        self.put_migration(failed.clone());
        if failed.rolls_back {
            self.begin_rollback(&failed);
        }
    }

    /// Records that a process keeps crashing where a move has put it. That may begin after the move has succeeded, and the next
    /// repair or rebalance would otherwise bring it back.
    pub(crate) fn avoid_after_crash(&mut self, crashed: &Placement) {
        let was_moved = self.last_migration(crashed.replica).is_some_and(|last| {
            last.target == crashed.id
                && matches!(last.cause, MigrationCause::Repair | MigrationCause::AutoRebalance)
        });
        if self.is_v5() && was_moved {
            self.avoid(crashed.replica, crashed.container);
        }
    }

    fn avoid(&mut self, replica: ReplicaId, container: ContainerId) {
        let at = self.now;
        self.change_replica(replica, |replica| {
            replica.avoids.retain(|one| one.container != container);
            if replica.avoids.len() >= MAX_AVOIDED {
                replica.avoids.remove(0);
            }
            replica.avoids.push(FailedTarget { container, at });
        });
    }

    fn can_return(&self, failed: &Migration) -> bool {
        let Some((agent, home)) = self.agent(failed.replica.agent).zip(self.container(failed.from)) else {
            return false;
        };
        let current = self.active(failed.replica);
        // The new process may have crashed so often that its placement has ended, while the old one was stopping.
        let is_wanted = current.map_or(self.is_pending(failed.replica), |one| {
            self.shall_run(one) && !self.is_superseded(agent, one) && one.epoch < self.revision
        });
        // A runner that drains itself exits, and a pool deletes its container, as soon as that is empty.
        let is_pooled = home.labels.engine.get(POOL_LABEL).is_some();
        let is_going_away = home
            .drain
            .as_ref()
            .is_some_and(|drain| drain.by_runner || is_pooled);
        // `State::without` would count its change, and the counts are not up to date within an entry.
        let mut without = self.clone();
        if let Some(current) = current {
            without.end_placement(current, None);
        }
        is_wanted && !is_going_away && without.takes_back(agent, home)
    }

    /// Whether a replica may return to the container that it was leaving. A cordon does not prevent that, nor does a drain until it is
    /// forced.
    pub(super) fn takes_back(&self, agent: &Agent, home: &Container) -> bool {
        let open = Container {
            cordoned: None,
            drain: None,
            ..home.clone()
        };
        !self.is_forced(home, self.now) && FeasibilityChecker::of(self, agent).check(&open).is_ok()
    }

    fn begin_rollback(&mut self, failed: &Migration) {
        let Some(agent) = self.agents.get(&failed.replica.agent).cloned() else {
            return;
        };
        // The move has caused this end, so it does not count even with `restart = "never"`.
        self.change_replica(failed.replica, |replica| {
            replica.ended = None;
            replica.exit_code = None;
        });
        self.resume_drain(failed.from);
        let back = Move {
            replica: failed.replica,
            from: failed.to,
            to: failed.from,
            cause: MigrationCause::Rollback,
        };
        let target = self.add_placement(back.replica, agent.generation, back.to, PlacementRole::Incoming);
        let mut migration = self.new_migration(&agent, &back, failed.target, target);
        // The failed process serves nobody, so neither a budget nor the preparation of the target delays its stop.
        migration.step = super::saga::freeze(self, &mut migration);
        self.put_migration(migration);
        self.forget_oldest_migration();
    }

    /// Reopens the drain of a container that became empty at the cutover, so that it looks for another target.
    fn resume_drain(&mut self, id: ContainerId) {
        let Some(home) = self.containers.get(&id).cloned() else {
            return;
        };
        if let Some(mut drain) = home.drain.as_deref().cloned()
            && drain.state == DrainState::Drained
        {
            drain.state = DrainState::Draining;
            self.set_drain(&home, Some(drain));
        }
    }

    /// Marks the replica of a placement that is about to end with its container, so that its next placement counts as a failover.
    pub(crate) fn await_failover(&mut self, lost: &Placement) {
        let is_failover = lost.role == PlacementRole::Active && self.shall_run(lost) && !lost.is_terminal();
        // A migration that is under way has a record already, and its target takes over.
        let is_taken_over = self
            .last_migration(lost.replica)
            .is_some_and(|one| one.source == lost.id && !one.step.is_terminal());
        if self.is_v5() && is_failover && !is_taken_over {
            self.change_replica(lost.replica, |replica| replica.fails_over = true);
        }
    }

    /// Makes a waiting replica active in a container. If its last placement was lost in another one, that is recorded as a migration.
    pub(crate) fn place_replica(&mut self, agent: &Agent, replica: ReplicaId, to: ContainerId) {
        let lost = agent.replica(replica.ordinal).filter(|one| one.fails_over);
        let target = self.add_placement(replica, agent.generation, to, PlacementRole::Active);
        if let Some((source, from)) = lost.and_then(|one| one.previous)
            && from != to
        {
            let moved = Move {
                replica,
                from,
                to,
                cause: MigrationCause::Failover,
            };
            let mut record = self.new_migration(agent, &moved, source, target);
            record.step = MigrationStep::Done;
            self.put_migration(record);
            self.forget_oldest_migration();
        }
    }

    /// A migration at its first step.
    pub(super) fn new_migration(
        &self,
        agent: &Agent,
        wanted: &Move,
        source: PlacementId,
        target: PlacementId,
    ) -> Migration {
        Migration {
            id: MigrationId(target.0),
            replica: wanted.replica,
            agent: agent.spec.name.clone(),
            cause: wanted.cause,
            source,
            from: wanted.from,
            target,
            to: wanted.to,
            overlaps: false,
            step: MigrationStep::Prepare,
            failure: None,
            crowded_out: false,
            began: self.revision,
            began_at: self.now,
            stepped_at: self.now,
            frozen_at: None,
            running_at: None,
            version: self.revision,
            rolls_back: false,
        }
    }
}
