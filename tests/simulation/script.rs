//! The steps of a scripted run: stop and start managers, cut links, and wait for conditions.
//!
//! A script replaces the random faults of a run's first round. The clients, the checks and the recovery are those of
//! any other run. A condition that is not reached in time fails the run, so a script cannot pass without its situation.

use std::{
    cell::{Ref, RefMut},
    time::Duration,
};

use quorate_model::ManagerId;
use turmoil::Sim;

use crate::{
    nemesis, net,
    run::Driver,
    storage::CrashKind,
    world::{ManagerRequest, Shared, Standing, World},
};

/// How long a script waits for a condition, in milliseconds of simulated time.
const PATIENCE: u64 = 10_000;

/// A running simulation under the control of a script.
pub struct Script<'a, 'sim> {
    pub driver: &'a mut Driver,
    pub sim: &'a mut Sim<'sim>,
    pub world: &'a Shared,
}

impl Script<'_, '_> {
    pub fn world(&self) -> Ref<'_, World> {
        self.world.borrow()
    }

    pub fn world_mut(&self) -> RefMut<'_, World> {
        self.world.borrow_mut()
    }

    /// Advances the simulation by `millis`.
    pub fn wait(&mut self, millis: u64) -> Result<(), String> {
        for _ in 0..millis {
            let now = self.world().now;
            self.driver.nemesis.start_managers(self.sim, self.world, now);
            self.driver.tick(self.sim, self.world)?;
        }
        Ok(())
    }

    /// Advances the simulation to the first tick after which `condition` holds.
    pub fn until(&mut self, what: &str, condition: impl Fn(&World) -> bool) -> Result<(), String> {
        let deadline = self.world().now + PATIENCE;
        while self.world().now < deadline && !condition(&self.world()) {
            self.wait(1)?;
        }
        self.require(what, condition)
    }

    /// Fails the run unless `condition` holds now.
    pub fn require(&self, what: &str, condition: impl Fn(&World) -> bool) -> Result<(), String> {
        if !condition(&self.world()) {
            return Err(format!("not reached: {what}"));
        }
        self.world_mut().note(format!("reached: {what}"));
        Ok(())
    }

    /// Waits until every manager has served a write. Returns the leader and the followers.
    pub fn form_cluster(&mut self) -> Result<(ManagerId, Vec<ManagerId>), String> {
        self.until("the cluster serves", |world| {
            let founded = world.truth.newest().is_some_and(|s| s.cluster_id().is_some());
            founded && world.nodes.values().all(|node| node.wrote_at > 0)
        })?;
        let world = self.world();
        let leader = world.leader().ok_or("there is no leader")?;
        let followers = world.nodes.keys().copied().filter(|id| *id != leader);
        Ok((leader, followers.collect()))
    }

    /// Waits until one of `candidates` knows that it is the leader, and returns it.
    pub fn await_leader(&mut self, candidates: &[ManagerId]) -> Result<ManagerId, String> {
        let elected = |world: &World| candidates.iter().copied().find(|id| world.claims_to_lead(*id));
        self.until("a new leader is elected", |world| elected(world).is_some())?;
        Ok(elected(&self.world()).expect("it was just found"))
    }

    /// Allocates an id through manager `via` and starts a manager with it, which cannot reach the managers in `cut_off`.
    pub fn add_manager(&mut self, via: ManagerId, cut_off: &[ManagerId]) -> Result<ManagerId, String> {
        let id = self.world().nodes.len() as u64 + 1;
        self.ask(
            via,
            ManagerRequest::Allocate {
                incarnation: 100 + id,
            },
        );
        self.until("a new manager starts", |world| world.nodes.contains_key(&id))?;
        self.cut(id, cut_off);
        Ok(id)
    }

    pub fn ask(&self, id: ManagerId, request: ManagerRequest) {
        self.world_mut().ask(id, request);
    }

    /// Cuts a manager's power until [`Self::start`] or the end of the script.
    pub fn power_off(&mut self, id: ManagerId) {
        self.world_mut().note(format!("m{id} loses power"));
        self.world_mut().happened.power_cuts += 1;
        let rng = &mut self.driver.rng;
        nemesis::stop(id, CrashKind::Power, u64::MAX, rng, self.sim, self.world);
    }

    /// Starts a stopped manager at the next tick.
    pub fn start(&self, id: ManagerId) {
        self.world_mut().node(id).standing = Standing::Down(0);
    }

    /// Drops all traffic between `id` and `others`, including what is in flight, until [`Self::repair_network`] or the
    /// end of the script.
    pub fn cut(&self, id: ManagerId, others: &[ManagerId]) {
        self.world_mut().note(format!("m{id} is cut off from {others:?}"));
        self.world_mut().happened.partitions += 1;
        for other in others {
            self.sim.partition(net::name(id), net::name(*other));
        }
    }

    /// Gives the links between `id` and `others` a latency of several ticks, so that a script can act while a message
    /// is in flight.
    pub fn slow_down(&self, id: ManagerId, others: &[ManagerId]) {
        for other in others {
            self.sim
                .set_link_latency(net::name(id), net::name(*other), Duration::from_millis(10));
        }
    }

    pub fn repair_network(&self) {
        self.world_mut().note("the network is repaired");
        let last = self.world().nodes.len() as u64;
        for id in 1..=last {
            for other in 1..id {
                self.sim.repair(net::name(id), net::name(other));
            }
        }
    }
}
