//! Containers that a pool no longer lists, but that an engine may still have.

use crate::{
    State,
    cluster::quota::bounded,
    model::{Container, EventType, POOL_LABEL, Pool, PoolId, Subject},
};

/// The most numbers in [`Pool::left_unsaved`]. The oldest is dropped first.
const MAX_LEFT_UNSAVED: usize = 256;

impl State {
    /// Marks a pool's container that has unsaved files, so that the pool leaves it on its engine.
    pub(crate) fn keep_pool_container(&mut self, container: &Container) -> Option<()> {
        let id = container.labels.engine.get(POOL_LABEL)?.parse::<PoolId>().ok()?;
        let mut pool = (**self.pools.get(&id)?).clone();
        self.keep_member(&mut pool, container)?;
        self.put_pool(pool);
        Some(())
    }

    /// As [`Self::keep_pool_container`], for a pool that the caller is changing.
    pub(super) fn keep_member(&mut self, pool: &mut Pool, container: &Container) -> Option<()> {
        let number = pool.number_of(container.name.as_str())?;
        let was_kept = std::mem::replace(&mut pool.members.get_mut(&number)?.has_unsaved, true);
        let name = &container.name;
        let reason = match (self.is_v5(), was_kept) {
            (true, true) => return Some(()),
            (true, false) => format!(
                "it may have files that are in no save, so if its engine still has it, its pool keeps it as `{name}-unsaved`: \
                 copy them with `docker cp`, then remove it"
            ),
            (false, _) => format!(
                "it has unsaved state directories, so its pool keeps it as `{name}-unsaved`: copy them with `docker cp`, then remove it"
            ),
        };
        let subject = Subject::Container(container.id);
        self.tell_of(
            subject,
            Some(name.clone()),
            (EventType::DataLost, bounded(&reason)),
        );
        Some(())
    }

    /// Removes a member from its pool. Without its engine nothing was done to the container, so unsaved state is remembered.
    pub(super) fn forget_member(&self, pool: &mut Pool, number: u64) {
        let member = pool.members.remove(&number);
        if member.is_some_and(|member| member.has_unsaved && self.engine(member.engine).is_none()) {
            pool.left_unsaved.insert(number);
            if pool.left_unsaved.len() > MAX_LEFT_UNSAVED {
                pool.left_unsaved.pop_first();
            }
        }
    }

    /// Whether the container with this name on an engine is a former one of the pool, and can be removed without a loss.
    pub fn is_leftover(&self, pool: &Pool, name: &str) -> bool {
        // Its engine may have been removed and added again, with agents or their files in it all the while.
        let is_unused = self
            .find_container(name)
            .is_none_or(|one| self.placed(one.id).is_none() && self.is_idle(one.id));
        let is_former = |number| !pool.members.contains_key(&number) && !pool.left_unsaved.contains(&number);
        is_unused && pool.number_of(name).is_some_and(is_former)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use crate::{
        command::{Command, EngineCommand, PoolCommand, PoolStep, Precondition},
        fixture::StateFixture,
        model::{EngineId, Pool, PoolId, PoolSpec},
    };

    #[test]
    fn unsaved_state_is_no_leftover_after_its_engine_was_removed() {
        let (mut bench, id, engine) = (StateFixture::new(), PoolId(1), EngineId(1));
        bench.engine(1).unwrap();
        let spec = Arc::new(PoolSpec {
            engines: vec!["e1".parse().unwrap()],
            max: 2,
            ..PoolSpec::named("web".parse().unwrap())
        });
        let step = |step| Command::Pool(PoolCommand::Step { id, step });
        bench
            .apply(Command::Pool(PoolCommand::Create { id, spec }))
            .unwrap();
        let grow = PoolStep::Grow {
            first: 1,
            engines: vec![engine; 2],
            reason: String::new(),
        };
        bench.apply(step(grow)).unwrap();
        let mut pool = Pool::clone(bench.state.pool(id).unwrap());
        for (number, member) in &mut pool.members {
            (member.leaving, member.has_unsaved) = (true, *number == 1);
        }
        bench.state.put_pool(pool);
        let remove = EngineCommand::Remove {
            id: engine,
            condition: Precondition::Any,
        };
        bench.apply(Command::Engine(remove)).unwrap();
        for number in [1, 2] {
            bench.apply(step(PoolStep::Removed(number))).unwrap();
        }
        let pool = bench.state.pool(id).unwrap();
        let leftovers = [1, 2].map(|number| bench.state.is_leftover(pool, &pool.member_name(number)));
        assert_eq!(leftovers, [false, true]);
    }
}
