//! Migrations: who may begin one, and the records of them. [`super::saga`] has their steps.

use std::{ops::Bound, sync::Arc};

use crate::{
    Decision, Index, State,
    agents::fit::FeasibilityChecker,
    command::{MigrationCommand, Move, Outcome, Rejection},
    model::{
        AgentId, ContainerId, ContainerState, DrainState, MAX_REBALANCE_MOVES, Migration, MigrationCause,
        MigrationId, MigrationStep, ObjectKind, Placement, PlacementRole, Rebalance, ReplicaId,
    },
};

/// Migrations under way at a time. Each entry looks at all of them.
pub const MAX_MOVING: usize = 256;

/// Records that are kept. The oldest of those that are over go first.
const KEPT: usize = 10_000;

impl State {
    pub(crate) fn decide_migration(&mut self, command: &MigrationCommand) -> Decision {
        match command {
            MigrationCommand::Begin(wanted) => self.begin_migration(wanted),
            MigrationCommand::Evict(id) => self.evict(*id),
            MigrationCommand::Cancel(id) => self.cancel_migration(*id),
            MigrationCommand::Drain {
                containers,
                within,
                on_deadline,
            } => self.drain(containers, *within, *on_deadline),
            MigrationCommand::Undrain(containers) => self.undrain(containers),
            MigrationCommand::DrainOwn { id, boot } => self.drain_own(*id, *boot),
            MigrationCommand::NoteObstacle { id, obstacle } => self.note_obstacle(*id, obstacle.as_deref()),
            MigrationCommand::Rebalance { max_moves } => {
                self.set_rebalance(MAX_REBALANCE_MOVES.min(*max_moves));
                Ok(Outcome::Done)
            }
        }
    }

    fn set_rebalance(&mut self, moves_left: u32) {
        let stepped_at = self.now;
        self.rebalance = (moves_left > 0).then_some(Rebalance {
            moves_left,
            stepped_at,
        });
    }

    /// The placement of a replica that runs, or is about to, with the spec of now and in a container that is heard from.
    ///
    /// # Errors
    /// Why there is none.
    pub fn movable(&self, replica: ReplicaId) -> Result<&Arc<Placement>, &'static str> {
        self.movable_for(replica, MigrationCause::Operator)
    }

    fn movable_for(
        &self,
        replica: ReplicaId,
        cause: MigrationCause,
    ) -> Result<&Arc<Placement>, &'static str> {
        let agent = self.agents.get(&replica.agent);
        let (agent, source) = agent
            .zip(self.active(replica))
            .ok_or("the replica is not placed in a container")?;
        let host = self.containers.get(&source.container);
        let is_optional = !matches!(cause, MigrationCause::Update | MigrationCause::Preemption);
        Err(if self.index.moving.contains_key(&replica) {
            "the replica is already being moved"
        } else if source.is_terminal() || !self.shall_run(source) {
            "the replica has exited or is being stopped"
        } else if self.placements_of_replica(replica).count() > 1 {
            "the replica's previous process is still stopping"
        } else if self.is_superseded(agent, source) && cause != MigrationCause::Update {
            "the replica is waiting to be replaced by a rollout"
        } else if host.is_none_or(|host| host.state != ContainerState::Ready) {
            "the replica's container is unresponsive"
        } else if agent.spec.at_most_once {
            "the job is `at_most_once`, so it cannot start again elsewhere; wait until it has ended, or stop it"
        } else if is_optional && self.is_unsaved(source) {
            "its state directory is not saved, so a move would lose files; `quorate cluster health` shows the cause, and how to force the move"
        } else {
            return Ok(source);
        })
    }

    /// Whether it is the turn of a placement to move, by the bounds of its agent and of the cluster.
    ///
    /// # Errors
    /// What it waits for.
    pub fn has_turn(&self, source: &Placement) -> Result<(), &'static str> {
        let agent = source.replica.agent;
        let policy = self.agents.get(&agent).and_then(|agent| agent.spec.update);
        Err(if self.index.moving.len() >= MAX_MOVING {
            "the cluster has reached its limit of concurrent migrations"
        } else if self.moving_of(agent) >= policy.unwrap_or_default().max_parallel as usize {
            "the agent already has as many migrations in progress as `update.max_parallel` allows"
        } else if !self.may_interrupt(source, self.now) {
            "too few other replicas are healthy for `update.min_healthy`"
        } else {
            return Ok(());
        })
    }

    /// Whether a roll-out could migrate a placement now, given a container with room.
    pub fn may_hand_over(&self, source: &Placement) -> bool {
        self.movable_for(source.replica, MigrationCause::Update).is_ok() && self.has_turn(source).is_ok()
    }

    pub(crate) fn moving_of(&self, agent: AgentId) -> usize {
        let of = |ordinal| ReplicaId { agent, ordinal };
        self.index.moving.range(of(0)..=of(u32::MAX)).count()
    }

    /// The placement that a move is about, if the move can begin.
    fn admit_move(&self, wanted: &Move) -> Result<Arc<Placement>, String> {
        let source = self.movable_for(wanted.replica, wanted.cause)?;
        if source.container != wanted.from {
            return Err("the replica has just moved to another container".into());
        }
        let to = self
            .containers
            .get(&wanted.to)
            .ok_or("there is no such container")?;
        let stays = to.id == source.container;
        if stays && wanted.cause != MigrationCause::Update {
            return Err(format!("the replica is already in container `{}`", to.name));
        }
        let drain = self
            .containers
            .get(&wanted.from)
            .and_then(|from| from.drain.as_ref());
        let still_wanted = match wanted.cause {
            MigrationCause::Operator | MigrationCause::Repair => true,
            MigrationCause::AutoRebalance => self.rebalance.is_none(),
            // Only apply creates these.
            MigrationCause::Rollback | MigrationCause::Failover => false,
            MigrationCause::Drain => {
                drain.is_some_and(|drain| drain.state == DrainState::Draining)
                    && !self.awaits_job(source, self.now)
            }
            MigrationCause::Rebalance => self.rebalance.is_some(),
            MigrationCause::Update | MigrationCause::Preemption => {
                self.gives_way(source) == Some(wanted.cause)
            }
        };
        still_wanted.then_some(()).ok_or("the move is no longer needed")?;
        // It is not in its own way, unless both are to be in one container.
        let without = if stays { self.clone() } else { self.without(source) };
        let agent = without
            .agent(wanted.replica.agent)
            .ok_or("the replica is not placed in a container")?;
        let fits = FeasibilityChecker::of(&without, agent)
            .with_files(wanted.replica)
            .check(to);
        fits.map_err(|why| format!("container `{}` cannot host the replica ({why})", to.name))?;
        self.has_turn(source)?;
        Ok(source.clone())
    }

    fn begin_migration(&mut self, wanted: &Move) -> Decision {
        let replica = wanted.replica;
        let agent = self.agents.get(&replica.agent).cloned();
        let agent = agent.ok_or_else(|| Rejection::NotFound {
            kind: ObjectKind::Agent,
            name: replica.agent.to_string(),
        })?;
        let name = agent.spec.name.clone();
        let source = self.admit_move(wanted);
        let source = source
            .map_err(|why| Rejection::Busy(format!("cannot move {name}/{}: {why}", replica.ordinal)))?;
        let target = self.add_placement(replica, agent.generation, wanted.to, PlacementRole::Incoming);
        let id = MigrationId(target.0);
        // The two specs differ during a rollout. A state directory is saved after its process has exited, and that must precede
        // the cutover.
        let overlaps = [Some(&agent.spec), self.spec_of(&source)]
            .into_iter()
            .all(|spec| spec.is_some_and(|spec| spec.may_overlap() && !spec.has_saves()));
        self.put_migration(Migration {
            overlaps,
            rolls_back: self.is_reversible(&agent, &source, wanted.cause),
            ..self.new_migration(&agent, wanted, source.id, target)
        });
        if let Some(rebalance) = self
            .rebalance
            .filter(|_| wanted.cause == MigrationCause::Rebalance)
        {
            self.set_rebalance(rebalance.moves_left - 1);
        }
        if wanted.cause == MigrationCause::Update {
            self.note_replacement(replica);
        }
        self.forget_oldest_migration();
        Ok(Outcome::MigrationBegun(id))
    }

    fn cancel_migration(&mut self, id: MigrationId) -> Decision {
        let known = self.migrations.get(&id).cloned();
        let known = known.ok_or_else(|| Rejection::NotFound {
            kind: ObjectKind::Migration,
            name: id.to_string(),
        })?;
        match known.step {
            MigrationStep::Prepare | MigrationStep::Freeze => {
                self.give_up(&known, "cancelled by an operator")
            }
            MigrationStep::Undo | MigrationStep::Undone => {}
            _ => {
                return Err(Rejection::Busy(format!(
                    "migration {id} is past its cutover: move the replica back with `quorate agent migrate`"
                )));
            }
        }
        Ok(Outcome::Done)
    }

    pub(super) fn put_migration(&mut self, mut migration: Migration) {
        (migration.version, migration.stepped_at) = (self.revision, self.now);
        self.index.note_migration(&migration);
        self.count_migration(&migration);
        self.migrations.insert(migration.id, Arc::new(migration));
    }

    pub(super) fn forget_oldest_migration(&mut self) {
        let oldest = self.migrations.values().find(|one| one.step.is_terminal());
        if let Some(oldest) = oldest.filter(|_| self.migrations.len() > KEPT).cloned() {
            self.migrations.remove(&oldest.id);
            self.uncount_migration(&oldest);
            if self.index.last_migration.get(&oldest.replica) == Some(&oldest.id) {
                self.index.last_migration.remove(&oldest.replica);
            }
        }
    }

    /// A copy of the state in which a placement has ended.
    #[must_use]
    pub fn without(&self, placement: &Arc<Placement>) -> Self {
        let mut without = self.clone();
        let before = without.before();
        without.end_placement(placement, None);
        without.note_changes(&before, false);
        without
    }

    /// A migration by id.
    pub fn migration(&self, id: MigrationId) -> Option<&Arc<Migration>> {
        self.migrations.get(&id)
    }

    /// Migrations, the latest first, from before `before` on.
    pub fn migrations(&self, before: Option<MigrationId>) -> impl Iterator<Item = &Arc<Migration>> {
        let until = before.map_or(Bound::Unbounded, Bound::Excluded);
        let all = self.migrations.range((Bound::Unbounded, until));
        all.rev().map(|(_, migration)| migration)
    }

    /// The migrations that are under way.
    pub fn moving(&self) -> impl Iterator<Item = &Arc<Migration>> {
        self.index
            .moving
            .values()
            .filter_map(|id| self.migrations.get(id))
    }

    /// The latest migration of a replica, while it is kept.
    pub fn last_migration(&self, replica: ReplicaId) -> Option<&Arc<Migration>> {
        self.migrations.get(self.index.last_migration.get(&replica)?)
    }

    /// The rebalance that is under way.
    pub fn rebalance(&self) -> Option<Rebalance> {
        self.rebalance
    }

    /// What a container is called, while it is known.
    pub fn container_name(&self, id: ContainerId) -> String {
        let known = self.containers.get(&id);
        known.map_or_else(|| id.to_string(), |known| known.name.to_string())
    }
}

impl Index {
    /// Migrations of a replica are noted in their order.
    pub(crate) fn note_migration(&mut self, migration: &Migration) {
        self.last_migration.insert(migration.replica, migration.id);
        if migration.step.is_terminal() {
            self.moving.remove(&migration.replica);
        } else {
            self.moving.insert(migration.replica, migration.id);
        }
    }
}
