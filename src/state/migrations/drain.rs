//! Drains: containers whose replicas are to move away.
//!
//! A drain stands beside the state of a container, as a cordon does. The leader plans its migrations. What needs no plan follows
//! here, after each entry: that the container is empty, or that the deadline has passed.

use std::{sync::Arc, time::Duration};

use crate::{
    Decision, State,
    cluster::quota::bounded,
    command::{Outcome, Rejection, Selection},
    model::{Container, ContainerId, Drain, DrainState, OnDeadline, Placement, PlacementRole, Timestamp},
};

impl State {
    pub(crate) fn drain(
        &mut self,
        which: &Selection,
        within: Option<Duration>,
        on_deadline: OnDeadline,
    ) -> Decision {
        let selected = self.select(which)?;
        for known in &selected {
            let drain = Drain {
                discards: self.is_v3() && on_deadline == OnDeadline::Force,
                ..self.new_drain(within, on_deadline)
            };
            self.set_drain(known, Some(drain));
        }
        Ok(Outcome::Selected(selected.iter().map(|one| one.id).collect()))
    }

    pub(super) fn undrain(&mut self, which: &Selection) -> Decision {
        let selected = self.select(which)?;
        selected.iter().for_each(|known| self.set_drain(known, None));
        Ok(Outcome::Selected(selected.iter().map(|one| one.id).collect()))
    }

    pub(super) fn drain_own(&mut self, id: ContainerId, boot: u64) -> Decision {
        let known = self.known_container(id)?;
        if !known.holds(boot) {
            return Err(Rejection::Busy(format!(
                "this process is not the current runner of container {id}"
            )));
        }
        self.drain_for_runner(&known);
        let on_engine = known
            .offered_engine
            .into_iter()
            .flat_map(|engine| self.containers_on(engine));
        for one in on_engine.filter(|one| one.id != id).cloned().collect::<Vec<_>>() {
            self.drain_for_runner(&one);
        }
        Ok(Outcome::Done)
    }

    fn drain_for_runner(&mut self, known: &Arc<Container>) {
        let drain = match known.drain.as_deref() {
            None => Drain {
                by_runner: true,
                ..self.new_drain(None, OnDeadline::Pause)
            },
            Some(paused) if paused.state == DrainState::Paused => Drain {
                by_runner: paused.by_runner,
                ..self.new_drain(None, OnDeadline::Pause)
            },
            // An operator's drain keeps its deadline, and still outlives the runner.
            Some(_) => return,
        };
        self.set_drain(known, Some(drain));
    }

    pub(super) fn note_obstacle(&mut self, id: ContainerId, obstacle: Option<&str>) -> Decision {
        let known = self.known_container(id)?;
        if let Some(drain) = known
            .drain
            .as_deref()
            .filter(|drain| drain.state == DrainState::Draining)
        {
            let obstacle = obstacle.map(bounded);
            self.set_drain(
                &known,
                Some(Drain {
                    obstacle,
                    ..drain.clone()
                }),
            );
        }
        Ok(Outcome::Done)
    }

    pub(crate) fn new_drain(&self, within: Option<Duration>, on_deadline: OnDeadline) -> Drain {
        Drain {
            state: DrainState::Draining,
            obstacle: None,
            deadline: within.map(|within| self.now.after(within)),
            on_deadline,
            by_runner: false,
            discards: false,
            started_at: self.is_v4().then_some(self.now),
        }
    }

    fn select(&self, which: &Selection) -> Result<Vec<Arc<Container>>, Rejection> {
        match which {
            Selection::One(id, condition) => {
                let known = self.known_container(*id)?;
                condition.check(Some(known.version))?;
                Ok(vec![known])
            }
            Selection::Matching { engine, selector } => {
                let matches = |one: &&Arc<Container>| {
                    let theirs = one.engine.as_ref().map(|place| place.engine);
                    (engine.is_none() || theirs == *engine) && selector.failing(|key| one.fact(key)).is_none()
                };
                Ok(self.containers.values().filter(matches).cloned().collect())
            }
        }
    }

    pub(crate) fn set_drain(&mut self, known: &Arc<Container>, mut drain: Option<Drain>) {
        // A repeated request does not give jobs more time.
        if let Some((new, old)) = drain.as_mut().zip(known.drain.as_deref()) {
            new.started_at = old.started_at.or(new.started_at);
        }
        if known.drain.as_deref() != drain.as_ref() {
            let drain = drain.map(Arc::new);
            self.replace_container(
                known,
                Container {
                    drain,
                    ..(**known).clone()
                },
            );
        }
    }

    /// Does what is due for all drains.
    pub(crate) fn advance_drains(&mut self) {
        for id in self.index.draining.due(self.now) {
            let Some(known) = self.containers.get(&id).cloned() else {
                continue;
            };
            let Some(drain) = known.drain.as_deref() else {
                continue;
            };
            // Of a replica that has ended there is nothing to move.
            let stopped = self
                .staying_in(known.id)
                .filter(|one| self.is_forced_out(one, &known, self.now) || one.is_terminal());
            for placement in stopped.cloned().collect::<Vec<_>>() {
                self.stop_placement(&placement, "its container was not drained by the deadline");
            }
            let (state, obstacle) = match drain.on_deadline {
                _ if self.placed(known.id).is_none() && !self.has_tied_replica(id) => {
                    (DrainState::Drained, None)
                }
                OnDeadline::Pause if is_late(drain, self.now) => (DrainState::Paused, drain.obstacle.clone()),
                OnDeadline::Abort if is_late(drain, self.now) => {
                    self.set_drain(&known, None);
                    continue;
                }
                _ => continue,
            };
            self.set_drain(
                &known,
                Some(Drain {
                    state,
                    obstacle,
                    ..drain.clone()
                }),
            );
        }
    }

    /// Whether an entry at this time would do something for a drain.
    pub(crate) fn drains_are_due(&self, now: Timestamp) -> bool {
        self.draining().any(|one| {
            let acts = |drain: &Drain| match drain.on_deadline {
                OnDeadline::Force => {
                    let ends_a_tie = self.has_tied_replica(one.id) && self.discards_unsaved(one, now);
                    ends_a_tie
                        || self
                            .staying_in(one.id)
                            .any(|placement| self.is_forced_out(placement, one, now))
                }
                OnDeadline::Pause | OnDeadline::Abort => drain.state == DrainState::Draining,
            };
            one.drain
                .as_deref()
                .is_some_and(|drain| is_late(drain, now) && acts(drain))
        })
    }

    fn is_forced_out(&self, placement: &Placement, container: &Container, now: Timestamp) -> bool {
        self.discards_unsaved(container, now)
            || self.is_forced(container, now)
                && !self.is_unsaved(placement)
                && !self.awaits_job(placement, now)
    }

    /// Whether the replicas in a container are stopped without regard to their budgets.
    pub(crate) fn is_forced(&self, container: &Container, now: Timestamp) -> bool {
        let drain = container.drain.as_deref();
        drain.is_some_and(|drain| drain.on_deadline == OnDeadline::Force && is_late(drain, now))
    }

    /// The placements in a container that nobody has told to leave it.
    pub fn staying_in(&self, id: ContainerId) -> impl Iterator<Item = &Arc<Placement>> {
        let stays = |one: &&Arc<Placement>| one.role == PlacementRole::Active && self.shall_run(one);
        self.placements_in(id).filter(stays)
    }

    /// The containers with a drain that have not become empty.
    pub fn draining(&self) -> impl Iterator<Item = &Arc<Container>> {
        self.index
            .draining
            .containers()
            .filter_map(|id| self.containers.get(id))
    }
}

fn is_late(drain: &Drain, now: Timestamp) -> bool {
    drain.deadline.is_some_and(|deadline| deadline <= now)
}
