//! Pools: their specs, and which containers they have.
//!
//! A container is noted here before any engine is asked to make it, and until an engine has said that it is gone. Its name follows
//! from its number, so whoever leads can make or remove it as often as it takes.

use std::{sync::Arc, time::Duration};

use crate::{
    Decision, State,
    cluster::quota::{bounded, room},
    command::{Outcome, PoolCommand, PoolStep, Precondition, Rejection},
    model::{
        Container, ContainerId, ContainerSpec, ContainerState, EngineId, Name, ObjectKind, ObservedContainer,
        OnDeadline, POOL_LABEL, Pool, PoolId, PoolMember, PoolSpec,
    },
};

/// How long the replicas in a container that is given up have to move, before they are stopped.
pub(super) const DRAINED_WITHIN: Duration = Duration::from_secs(120);

/// The same for a container that is replaced. Nothing is urgent then, so the replicas' budgets get more time.
const REPLACED_WITHIN: Duration = Duration::from_secs(3600);

impl State {
    pub(crate) fn decide_pool(&mut self, command: &PoolCommand) -> Decision {
        match command {
            PoolCommand::Create { id, spec } => {
                self.has_room_for_pool(*id, spec)?;
                self.knows_engines(&spec.engines)?;
                return self.create_pool(*id, spec, None, None);
            }
            PoolCommand::Update { id, spec, condition } => {
                let pool = self.pool_to_change(*id, condition)?;
                if pool.spec.is_for_image() {
                    let name = &pool.spec.name;
                    return Err(Rejection::Busy(format!(
                        "Quorate manages pool `{name}` for the agents of its image: change it with `quorate pool images`"
                    )));
                }
                if pool.deleted || spec.name != pool.spec.name {
                    let name = &pool.spec.name;
                    return Err(Rejection::Busy(format!(
                        "pool `{name}` is being deleted, or the spec has a different name"
                    )));
                }
                self.knows_engines(&spec.engines)?;
                self.update_pool(pool, spec.clone());
            }
            PoolCommand::Delete { id, condition } => {
                let pool = self.pool_to_change(*id, condition)?;
                self.delete_pool(pool, self.reasons().pool_deleting());
            }
            PoolCommand::SetImagePolicy { policy, condition } => {
                return self.set_image_policy(policy, condition);
            }
            PoolCommand::CreateForImage { id, image } => return self.create_image_pool(*id, image),
            PoolCommand::DeleteUnused(id) => return self.delete_unused_pool(*id),
            PoolCommand::MoveProject { project, engine } => {
                return self.move_project(project, engine.as_ref());
            }
            PoolCommand::Step { id, step } => {
                let mut pool = self.pool_to_change(*id, &Precondition::Any)?;
                self.step_pool(&mut pool, step)?;
                self.put_pool(pool);
            }
        }
        Ok(Outcome::Done)
    }

    pub(super) fn has_room_for_pool(&self, id: PoolId, spec: &PoolSpec) -> Result<(), Rejection> {
        room(self.pools.len(), self.max_pools(), ObjectKind::Pool)?;
        if self.pools.contains_key(&id) || self.pools().any(|pool| pool.spec.name == spec.name) {
            return Err(Rejection::Exists {
                kind: ObjectKind::Pool,
                name: spec.name.to_string(),
            });
        }
        Ok(())
    }

    /// The caller has checked [`Self::has_room_for_pool`].
    pub(super) fn create_pool(
        &mut self,
        id: PoolId,
        spec: &Arc<PoolSpec>,
        digest: Option<String>,
        container: Option<Arc<ContainerSpec>>,
    ) -> Decision {
        self.put_pool(Pool {
            id,
            spec: spec.clone(),
            members: Default::default(),
            next: 1,
            digest,
            found: None,
            reason: "created".into(),
            trouble: None,
            deleted: false,
            version: 0,
            created_at: self.now,
            successor: None,
            container,
            has_image_volumes: false,
            left_unsaved: Default::default(),
        });
        Ok(Outcome::PoolCreated(id))
    }

    pub(super) fn update_pool(&mut self, mut pool: Pool, spec: Arc<PoolSpec>) {
        let old = std::mem::replace(&mut pool.spec, spec.clone());
        let replaces_all = self.is_v2() && !spec.has_same_containers(&old);
        pool.digest.take_if(|_| spec.image != old.image);
        pool.found
            .take_if(|_| replaces_all || spec.image != old.image || spec.engines != old.engines);
        pool.trouble = None;
        if self.is_v2() {
            let engines: Vec<_> = self.engines_of(&pool).map(|engine| engine.id).collect();
            for member in pool.members.values_mut() {
                member.outdated |=
                    replaces_all || (spec.engines != old.engines && !engines.contains(&member.engine));
            }
            pool.successor = pool.successor.filter(|number| !pool.is_outdated(*number));
        }
        self.put_pool(pool);
    }

    pub(super) fn delete_pool(&mut self, pool: Pool, reason: &str) {
        // A container that is being replaced must not hold up the deletion for longer than the others.
        let soon = self.new_drain(Some(DRAINED_WITHIN), OnDeadline::Force);
        for (number, _) in pool
            .members
            .iter()
            .filter(|(_, member)| member.leaving && member.outdated)
        {
            let is_later = |one: &&Arc<Container>| {
                one.drain
                    .as_ref()
                    .is_some_and(|drain| drain.deadline > soon.deadline)
            };
            if let Some(record) = self.pool_container(&pool, *number).filter(is_later).cloned() {
                self.set_drain(&record, Some(soon.clone()));
            }
        }
        self.put_pool(Pool {
            deleted: true,
            reason: reason.into(),
            successor: None,
            ..pool
        });
    }

    /// Gives a container up. Its record is dropped if it is empty; otherwise it is drained, by force after `within`.
    pub(super) fn retire(&mut self, pool: &mut Pool, number: u64, reason: &str, within: Duration) {
        let (record, is_outdated) = (
            self.pool_container(pool, number).cloned(),
            pool.is_outdated(number),
        );
        if let Some(member) = pool.members.get_mut(&number).filter(|member| !member.leaving) {
            (member.leaving, pool.reason) = (true, bounded(reason));
            pool.successor
                .take_if(|successor| is_outdated || *successor == number);
        }
        let Some(record) = record else { return };
        if let Some(found) = record.assessment.clone().filter(|_| !is_outdated) {
            pool.found = Some(found);
        }
        if self.is_idle(record.id) {
            if self.has_open_directory(&record) {
                self.keep_member(pool, &record);
            }
            let why = "the replica's container was removed by its pool";
            self.end_placements(record.id, why, |_| true);
            self.drop_container(&record);
        } else if !is_retired(&record) {
            let drain = self.new_drain(Some(within), OnDeadline::Force);
            self.set_drain(&record, Some(drain));
        }
    }

    /// Whether a pool should add a container to replace an outdated one. It waits until the previous one has been drained.
    pub fn needs_successor(&self, pool: &Pool) -> bool {
        let is_draining = |(number, member): (&u64, &PoolMember)| {
            member.leaving && self.pool_container(pool, *number).is_some()
        };
        !pool.deleted
            && pool.successor.is_none()
            && pool.outdated().next().is_some()
            && pool.staying().count() <= pool.spec.max as usize
            && pool.members.len() <= 2 * pool.spec.max as usize
            && !pool.members.iter().any(is_draining)
            && self.may_create_containers(pool)
    }

    /// Whether the container that was added to replace an outdated one can take agents.
    pub fn has_ready_successor(&self, pool: &Pool) -> bool {
        let successor = pool
            .successor
            .and_then(|number| self.pool_container(pool, number));
        successor.is_some_and(|one| one.state == ContainerState::Ready && one.assessment.is_some())
    }

    /// Whether a pool can do without one of its outdated containers.
    pub fn may_replace(&self, pool: &Pool) -> bool {
        self.has_ready_successor(pool) || pool.has_extra()
    }

    pub(super) fn knows_engines(&self, engines: &[Name]) -> Result<(), Rejection> {
        let unknown = engines.iter().find(|name| self.find_engine(name).is_none());
        unknown.map_or(Ok(()), |name| {
            Err(Rejection::Busy(format!(
                "there is no engine `{name}`: run `quorate engine ls` to list the engines"
            )))
        })
    }

    fn pool_to_change(&self, id: PoolId, condition: &Precondition) -> Result<Pool, Rejection> {
        let known = self.pools.get(&id).ok_or_else(|| Rejection::NotFound {
            kind: ObjectKind::Pool,
            name: id.to_string(),
        })?;
        condition.check(Some(known.version))?;
        Ok((**known).clone())
    }

    fn step_pool(&mut self, pool: &mut Pool, step: &PoolStep) -> Result<(), Rejection> {
        let holds = |holds: bool| {
            let outdated =
                || Rejection::Busy("the state has changed since the pool change was planned".into());
            holds.then_some(()).ok_or_else(outdated)
        };
        match step {
            PoolStep::Grow {
                first,
                engines,
                reason,
            } => {
                let given = |id: &EngineId| self.engines_of(pool).any(|one| one.id == *id);
                holds(
                    *first == pool.next && engines.len() <= self.pool_room(pool) && engines.iter().all(given),
                )?;
                holds(self.settle_project(pool, engines))?;
                engines.iter().for_each(|engine| self.add_member(pool, *engine));
                pool.reason = bounded(reason);
            }
            PoolStep::Retire { number, idle, reason } => {
                let record = self.pool_container(pool, *number);
                let is_empty = record.is_none_or(|one| self.is_idle(one.id));
                // Within `min`, a container may still have to make room for another namespace.
                let has_tenant = record.is_some_and(|one| self.has_tenant(one.id));
                let is_spare = is_empty && (has_tenant || pool.staying().count() > pool.spec.min as usize);
                holds(pool.members.contains_key(number) && (is_spare || !idle))?;
                // A prepared container cannot take the replica before this one is gone.
                let within = self
                    .prepared_member(pool)
                    .map_or(DRAINED_WITHIN, |_| Duration::ZERO);
                self.retire(pool, *number, reason, within);
            }
            PoolStep::AddSuccessor { number, engine } => {
                let is_given = self.engines_of(pool).any(|one| one.id == *engine);
                holds(*number == pool.next && is_given && self.needs_successor(pool))?;
                holds(self.settle_project(pool, &[*engine]))?;
                pool.successor = Some(pool.next);
                self.add_member(pool, *engine);
                let left = pool.outdated().count();
                pool.reason = format!("replacing containers of an earlier spec: {left} left");
            }
            PoolStep::Replace(number) => {
                holds(self.may_replace(pool) && pool.outdated().any(|one| one == *number))?;
                let reason = format!("`{}` has an earlier spec", pool.member_name(*number));
                self.retire(pool, *number, &reason, REPLACED_WITHIN);
            }
            PoolStep::Blocked(why) => {
                holds((pool.successor.is_some() || pool.has_extra()) && !pool.deleted)?;
                pool.reason = bounded(why);
            }
            PoolStep::Prepared(number) => {
                holds(pool.members.contains_key(number))?;
                pool.members
                    .entry(*number)
                    .and_modify(|member| member.is_prepared = true);
            }
            PoolStep::ClaimVolumes(_) if self.may_have_unknown_volumes(pool) => self.note_image_volumes(pool),
            PoolStep::ClaimVolumes(number) => holds(self.claim_volumes(pool, *number).is_some())?,
            PoolStep::FailOver(engine) => holds(self.fail_over(pool, *engine).is_some())?,
            PoolStep::Removed(number) => {
                holds(pool.members.get(number).is_some_and(|member| member.leaving))?;
                self.forget_member(pool, *number);
            }
            PoolStep::Pin { image, digest } => {
                holds(*image == pool.spec.image)?;
                pool.digest.get_or_insert_with(|| bounded(digest));
            }
            PoolStep::Trouble(why) => pool.trouble = why.as_deref().map(bounded),
        }
        Ok(())
    }

    fn add_member(&mut self, pool: &mut Pool, engine: EngineId) {
        let member = PoolMember {
            engine,
            leaving: false,
            outdated: false,
            has_unsaved: false,
            is_prepared: false,
            address: self.assign_address(pool).unwrap_or(0),
        };
        pool.members.insert(pool.next, member);
        pool.next += 1;
    }

    /// Whether nothing runs in a container, or is about to. A replica that waits to be moved after crashes still needs it.
    pub fn is_idle(&self, id: ContainerId) -> bool {
        !self.has_tied_replica(id)
            && !self.keeps_set_aside(id)
            && self
                .placements_in(id)
                .all(|one| self.is_v2() && one.is_terminal() && !self.index.crashed.contains(&one.replica))
    }

    pub(super) fn put_pool(&mut self, mut pool: Pool) {
        if pool.deleted && pool.members.is_empty() {
            self.pools.remove(&pool.id);
            self.forget_unused_project(&pool);
        } else if self.pools.get(&pool.id).is_none_or(|known| **known != pool) {
            pool.version = self.revision;
            self.pools.insert(pool.id, Arc::new(pool));
        }
    }

    /// Whether a container that an engine tells of was made by a pool which does not keep it, or by another cluster's.
    pub(super) fn is_strange_to_pools(&self, engine: EngineId, found: &ObservedContainer) -> bool {
        found.labels.get(POOL_LABEL).is_some_and(|id| {
            let pool = id.parse::<PoolId>().ok().and_then(|id| self.pools.get(&id));
            let member = pool.and_then(|pool| pool.members.get(&pool.number_of(&found.name)?));
            member.is_none_or(|member| member.leaving || member.engine != engine)
        })
    }

    /// The record of one of a pool's containers, once its engine has told of it.
    pub fn pool_container(&self, pool: &Pool, number: u64) -> Option<&Arc<Container>> {
        let (member, known) = (
            pool.members.get(&number)?,
            self.find_container(&pool.member_name(number))?,
        );
        let there = known
            .engine
            .as_ref()
            .is_some_and(|place| place.engine == member.engine);
        (there && known.labels.engine.get(POOL_LABEL) == Some(&pool.id.to_string())).then_some(known)
    }

    /// A pool by id.
    pub fn pool(&self, id: PoolId) -> Option<&Arc<Pool>> {
        self.pools.get(&id)
    }

    /// A pool by name or id.
    pub fn find_pool(&self, name_or_id: &str) -> Option<&Arc<Pool>> {
        let named = self.pools().find(|pool| pool.spec.name.as_str() == name_or_id);
        named.or_else(|| self.pools.get(&name_or_id.parse::<PoolId>().ok()?))
    }

    /// All pools, by id.
    pub fn pools(&self) -> impl Iterator<Item = &Arc<Pool>> {
        self.pools.values()
    }
}

/// Whether a container has a drain that is certain to empty it.
pub fn is_retired(container: &Container) -> bool {
    let drain = container.drain.as_deref();
    drain.is_some_and(|drain| drain.deadline.is_some() && drain.on_deadline == OnDeadline::Force)
}
