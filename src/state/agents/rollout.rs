//! Roll-outs: outdated placements are replaced, a few at a time.
//!
//! ```text
//!  rolling ──all replaced──> done
//!     ├──fails, `revert`──> reverting ──all replaced──> reverted
//!     └──fails, `pause`───> paused <──fails──┘          a newer spec leads from each of them to rolling
//! ```
//!
//! A rollout that is done stays on probation for two minutes, in which repeated crashes still make it fail.
//!
//! The next step is a function of the state and the time. The leader proposes `Advance` when one is due, and apply
//! computes it again. So a proposal that is late, repeated or of an old leader can't stop one replica too many.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use super::prefetch::Progress;
use crate::{
    ReplicaStatus, State,
    cluster::quota::bounded,
    model::{
        Agent, AgentId, AgentKind, AgentState, Desired, FailurePolicy, Migration, MigrationCause, Placement,
        PlacementRole, ReplicaId, Rollout, RolloutState, Timestamp,
    },
};

/// How long after a rollout repeated crashes still make it fail.
const PROBATION: Duration = Duration::from_secs(120);

/// A leader acts on a deadline at once, so one that is overdue by this much has passed while the cluster was down.
const OUTAGE: Duration = Duration::from_secs(60);

/// What a roll-out does next.
enum Step {
    /// Asks the runners of these placements to fetch the new bundles.
    Prefetch(Vec<Arc<Placement>>),
    Replace(Vec<Arc<Placement>>),
    /// The leader begins their migrations: see `state/migrations/eviction.rs`.
    HandOver(Vec<Arc<Placement>>),
    /// Records why the next replica is left running, or that the obstacle is gone.
    NoteObstacle(Option<String>),
    /// Restarts the deadline, which covers neither an outage nor the time of a job that the agent waits for.
    Extend,
    Finish,
    Fail(String),
}

/// Those of the outdated placements that serve nobody which are replaced now. One of a spec that all replicas ran, and which has
/// not crashed, may only have lost its lease. Such ones take turns, or a broken spec would replace them all after one hiccup.
fn paced(
    useless: Vec<Arc<Placement>>,
    turns: usize,
    rollout: &Rollout,
) -> impl Iterator<Item = Arc<Placement>> + use<> {
    let (interrupted, broken): (Vec<_>, Vec<_>) = useless.into_iter().partition(|one| {
        let between = matches!(one.state, AgentState::Starting | AgentState::Stopping);
        between && one.restarts == 0 && one.generation <= rollout.from
    });
    broken.into_iter().chain(interrupted.into_iter().take(turns))
}

/// Whether a replica that is not healthy is so because this roll-out replaces it.
fn is_being_replaced(status: &ReplicaStatus, agent: &Agent, rollout: &Rollout) -> bool {
    match (&status.active, agent.replica(status.id.ordinal)) {
        (Some(placement), _) => placement.leaving || placement.epoch > rollout.began,
        (None, replica) => replica.is_some_and(|replica| replica.waiting_since > rollout.stepped_at),
    }
}

/// Seconds without a step after which a roll-out fails.
fn deadline(agent: &Agent, rollout: &Rollout) -> u64 {
    let grace = agent
        .spec_of(rollout.from)
        .map_or(0, |spec| spec.longest_stop_seconds());
    u64::from(agent.spec.update.unwrap_or_default().deadline_seconds).saturating_add(grace)
}

/// Why a roll-out has missed its deadline.
fn why_late(deadline: u64, unhealthy: Option<&ReplicaStatus>, obstacle: Option<String>) -> Option<String> {
    Some(match unhealthy {
        Some(late) => format!(
            "replica {} is not healthy after {deadline} s: {}",
            late.id.ordinal, late.reason
        ),
        None => format!(
            "the next replica could not be replaced within {deadline} s: {}",
            obstacle?
        ),
    })
}

/// How long a command in the files of a crashed replica delays its next start.
const LONGEST_REPAIR: std::time::Duration = std::time::Duration::from_secs(10 * 60);

impl State {
    /// Has the outdated placements of an agent replaced. `before` is the agent without the change that outdated them.
    pub(super) fn begin_rollout(&mut self, before: &Agent, reason: &str) {
        let Some(agent) = self
            .agents
            .get(&before.id)
            .filter(|agent| agent.desired == Desired::Running)
        else {
            return;
        };
        let unfinished = before
            .rollout
            .as_ref()
            .filter(|rollout| !rollout.state.is_complete());
        planted!(NewerSpecWaits => if unfinished.is_some() { return });
        let live: Vec<_> = self
            .placements_of(agent.id)
            .filter(|one| !one.is_terminal())
            .cloned()
            .collect();
        let has_slept = before.replicas.iter().any(|one| one.asleep && one.epoch > 0);
        // A sleeping agent has a spec to go back to, if a replica was woken to try the new one.
        let is_tried = has_slept && self.awake_replicas(agent.id).next().is_some();
        let serves = is_tried || unfinished.is_some() || live.iter().any(|one| one.running_since.is_some());
        if !serves || agent.spec.kind == AgentKind::Job {
            // A job that cannot start again finishes its run with the earlier spec and inputs.
            let keeps_running = before.spec.at_most_once && agent.spec.at_most_once;
            // There is nothing to keep healthy, and nothing to go back to.
            self.change_agent(before.id, |agent| agent.rollout = None);
            return live
                .iter()
                .filter(|_| !keeps_running)
                .for_each(|placement| self.stop_placement(placement, reason));
        }
        let from = unfinished.map_or(before.generation, |rollout| rollout.from);
        self.set_rollout(before.id, self.rollout(RolloutState::Rolling, reason, from));
        self.advance_agent(before.id);
    }

    /// Lets a paused roll-out go on. The replicas that made it fail do not do so again; they count as not healthy.
    pub(super) fn resume_rollout(&mut self, known: &Agent) {
        if known
            .rollout
            .as_ref()
            .is_some_and(|rollout| rollout.state == RolloutState::Paused)
        {
            self.revive(known.id, |state| {
                matches!(state, AgentState::Failed | AgentState::CrashLoop)
            });
            self.begin_rollout(known, "resumed by an operator");
        }
    }

    fn rollout(&self, state: RolloutState, reason: &str, from: u64) -> Rollout {
        Rollout {
            state,
            reason: bounded(reason),
            from,
            began: self.revision,
            stepped_at: self.now,
            obstacle: None,
            probation_until: None,
        }
    }

    fn set_rollout(&mut self, id: AgentId, rollout: Rollout) {
        self.change_agent(id, |agent| agent.rollout = Some(Arc::new(rollout)));
    }

    /// The agents with a rollout in progress, by id.
    pub fn rolling(&self) -> impl Iterator<Item = &Arc<Agent>> {
        self.index.rolling.iter().filter_map(|id| self.agents.get(id))
    }

    /// Whether some agent waits for time to pass.
    pub fn awaits_steps(&self) -> bool {
        !self.index.rolling.is_empty() || !self.index.crashed.is_empty() || !self.index.due_holds.is_empty()
    }

    /// The agents for which `Advance` would do something at this time.
    pub fn steps_due(&self, now: Timestamp) -> BTreeSet<AgentId> {
        let rolling = self.rolling();
        let rolling =
            rolling.filter(|agent| !matches!(self.step(agent, now), None | Some(Step::HandOver(_))));
        let crashed = self.index.crashed.iter().filter(|id| self.move_is_due(**id, now));
        rolling
            .map(|agent| agent.id)
            .chain(crashed.map(|id| id.agent))
            .chain(self.index.due_holds.get_min().copied())
            .collect()
    }

    fn move_is_due(&self, id: ReplicaId, now: Timestamp) -> bool {
        let replica = self
            .agents
            .get(&id.agent)
            .and_then(|agent| agent.replica(id.ordinal));
        // A command of `agent exec` has opened its files again, and a move would lose its changes.
        let is_repaired = || {
            let has_saved = |one: &&Arc<Placement>| one.details.last_save_failure.is_none();
            let container = self.active(id).filter(has_saved).map(|one| one.container);
            self.is_v5() && container.is_some() && self.open_directory_of(id) == container
        };
        self.index.crashed.contains(&id)
            && replica.is_some_and(|replica| {
                replica.move_at <= now && (!is_repaired() || now.since(replica.move_at) >= LONGEST_REPAIR)
            })
    }

    pub(super) fn advance_agent(&mut self, id: AgentId) {
        let Some(agent) = self.agents.get(&id).cloned() else {
            return;
        };
        // Before the moves, which take away the placements that show a failure.
        if let Some((step, rollout)) = self.step(&agent, self.now).zip(agent.rollout.as_deref()) {
            self.take_step(&agent, rollout.clone(), step);
        }
        let due = self
            .placements_of(id)
            .filter(|one| one.role == PlacementRole::Active && self.move_is_due(one.replica, self.now));
        for placement in due.cloned().collect::<Vec<_>>() {
            let reason = self.reasons().rescheduled_after_crashes();
            self.end_placement(&placement, Some(reason.into()));
        }
    }

    fn take_step(&mut self, agent: &Agent, mut rollout: Rollout, step: Step) {
        let rolling = rollout.state == RolloutState::Rolling;
        if !matches!(step, Step::NoteObstacle(_)) {
            (rollout.stepped_at, rollout.obstacle) = (self.now, None);
        }
        match step {
            Step::NoteObstacle(obstacle) => rollout.obstacle = obstacle,
            Step::Prefetch(placements) => self.ask_to_prefetch(agent, &rollout, &placements),
            Step::Replace(placements) => placements.iter().for_each(|one| self.replace_outdated(one)),
            Step::HandOver(_) => return,
            Step::Extend => {}
            Step::Finish if rolling => {
                // A restart has no new generation to try.
                let is_new = agent
                    .spec_of(rollout.from)
                    .is_some_and(|spec| !spec.runs_as(&agent.spec));
                rollout.state = RolloutState::Done;
                rollout.probation_until = (self.is_v3() && is_new).then(|| self.now.after(PROBATION));
            }
            Step::Finish => rollout.state = RolloutState::Reverted,
            Step::Fail(why) => {
                let reverts =
                    rolling && agent.spec.update.unwrap_or_default().on_failure == FailurePolicy::Revert;
                // A restart has nothing to go back to.
                let before = agent
                    .spec_of(rollout.from)
                    .filter(|spec| reverts && !spec.runs_as(&agent.spec) && !self.strands_keys(agent, spec))
                    .filter(|spec| !self.is_v5() || !spec.loses_ports_to(&agent.spec));
                let state = before.map_or(RolloutState::Paused, |spec| {
                    let mut restored = self.without_taken_hosts(self.restored_spec(spec, &agent.spec));
                    if self.is_v5() {
                        restored = self.completed(agent, restored);
                    }
                    // The failed update may be the one that made `sync` possible.
                    if restored.sync_obstacle().is_some() {
                        Arc::make_mut(&mut restored).sync = None;
                    }
                    self.set_spec(agent, restored);
                    self.revive(agent.id, |state| state.is_terminal() || state.is_unplaced());
                    RolloutState::Reverting
                });
                let reason = format!("generation {} failed: {why}", agent.generation);
                rollout = self.rollout(state, &reason, rollout.from);
            }
        }
        self.set_rollout(agent.id, rollout);
    }

    /// Fails the agent's last rollout because of this replica, if the rollout is still on probation.
    pub(super) fn fail_probation(&mut self, replica: ReplicaId, why: &str) {
        let Some(agent) = self.agents.get(&replica.agent).cloned() else {
            return;
        };
        let on_probation = |rollout: &&Rollout| rollout.probation_until.is_some_and(|until| self.now < until);
        if let Some(done) = agent.rollout.as_deref().filter(on_probation) {
            // Only a rollout that is rolling can revert. After a release command, the earlier code may not suit the data.
            let state = match agent.spec.is_released() {
                true => RolloutState::Done,
                false => RolloutState::Rolling,
            };
            let reopened = self.rollout(state, &done.reason, done.from);
            let why = format!("replica {}, during probation: {why}", replica.ordinal);
            self.take_step(&agent, reopened, Step::Fail(why));
        }
    }

    /// Stops a placement whose turn it is.
    pub(crate) fn replace_outdated(&mut self, placement: &Arc<Placement>) {
        let generation = self
            .agents
            .get(&placement.replica.agent)
            .map_or(0, |agent| agent.generation);
        self.note_replacement(placement.replica);
        let reason = self.reasons().replaced_by(generation);
        self.stop_placement(placement, &reason);
    }

    /// The roll-out has begun with one more replica.
    pub(crate) fn note_replacement(&mut self, id: ReplicaId) {
        let now = self.now;
        self.change_replica(id, |replica| replica.begin_anew(now));
        self.change_agent(id.agent, |agent| {
            agent
                .rollout
                .iter_mut()
                .for_each(|rollout| Arc::make_mut(rollout).stepped_at = now);
        });
    }

    /// The placements of an agent whose turn it is to be replaced by a migration.
    pub(crate) fn due_for_handover(&self, agent: &Agent) -> Vec<Arc<Placement>> {
        match self.step(agent, self.now) {
            Some(Step::HandOver(placements)) => placements,
            _ => Vec::new(),
        }
    }

    /// Why the successor of a placement is of no use, which this roll-out has had stand by.
    fn failed_handover(&self, placement: &Placement, rollout: &Rollout) -> Option<String> {
        let last = self.last_migration(placement.replica)?;
        let is_own =
            (last.cause, last.source) == (MigrationCause::Update, placement.id) && last.began > rollout.began;
        last.failure.clone().filter(|_| is_own && !last.crowded_out)
    }

    /// The next step of an agent's roll-out; `None` while it waits.
    fn step(&self, agent: &Agent, now: Timestamp) -> Option<Step> {
        let rollout = agent
            .rollout
            .as_ref()
            .filter(|rollout| rollout.state.is_under_way())?;
        let policy = agent.spec.update.unwrap_or_default();
        let settle = Duration::from_secs(policy.settle_seconds.into());
        let (mut unhealthy, mut old, mut useless) = (Vec::new(), Vec::new(), Vec::new());
        for status in self
            .replicas(agent)
            .into_iter()
            .take(agent.spec.replicas as usize)
        {
            // It may drain for much longer than the rollout's deadline, and will wake with the new spec.
            if agent.is_asleep(status.id.ordinal) && self.is_draining(status.id) {
                continue;
            }
            let staying = status
                .active
                .as_ref()
                .filter(|one| !one.leaving && one.displaced.is_none());
            let outdated = staying.filter(|one| agent.is_outdated(one));
            let on_trial = status.epoch > rollout.began && staying.is_some() && outdated.is_none();
            // A service that exits with 0 serves nobody either.
            let crashed = on_trial && (status.state.is_terminal() || status.restarts_in_placement() > 0);
            let failed = crashed.then(|| status.reason.to_string());
            if let Some(why) = failed.or_else(|| self.failed_handover(outdated?, rollout)) {
                return Some(Step::Fail(format!("replica {}: {why}", status.id.ordinal)));
            }
            let settled = |one: &Placement| one.running_since.is_some_and(|since| now.since(since) >= settle);
            let is_own = |last: &Arc<Migration>| outdated.is_some() || last.cause == MigrationCause::Update;
            let is_handed_over = self.index.moving.contains_key(&status.id)
                && self.last_migration(status.id).is_some_and(is_own);
            if staying.is_some_and(|one| settled(one) && self.is_healthy(one)) && !is_handed_over {
                old.extend(outdated.cloned());
            } else if status.state != AgentState::Stopped {
                // It serves nobody, so no bound protects it. That is how a newer spec gets past a broken one.
                let broken =
                    |one: &&Arc<Placement>| one.running_since.is_none() || one.restarts > 0 && !settled(one);
                useless.extend(outdated.filter(broken).cloned());
                unhealthy.push(status);
            }
        }
        if unhealthy.is_empty() && old.is_empty() {
            return Some(Step::Finish);
        }
        let waited = now.since(rollout.stepped_at).as_secs();
        if waited > deadline(agent, rollout) / 2 && self.awaits_running_job(agent) {
            return Some(Step::Extend);
        }
        if let Some(step) = self.prefetch_step(agent, rollout) {
            return Some(step);
        }
        let is_fetching =
            |one: &Arc<Placement>| self.prefetch_progress(agent, rollout, one) != Progress::Ready;
        let fetching = old.iter().find(|one| is_fetching(one)).map(|one| {
            let name = self.container_name(one.container);
            format!("container `{name}` has not fetched the new bundles")
        });
        old.retain(|one| !is_fetching(one));
        let awake = (1..=agent.spec.replicas).filter(|ordinal| !agent.is_asleep(*ordinal));
        let spare = (awake.count() as u32).saturating_sub(policy.min_healthy).max(1);
        let at_once = spare.min(policy.max_parallel) as usize;
        let room = at_once.saturating_sub(unhealthy.len());
        old.truncate(if planted!(RolloutIgnoresHealth) { 1 } else { room });
        let replaced = unhealthy
            .iter()
            .filter(|one| is_being_replaced(one, agent, rollout));
        let turns = at_once.saturating_sub(replaced.count() + old.len());
        let obstacle = self.keep_replaceable(agent, &mut old, now);
        old.extend(paced(useless, turns, rollout));
        let (moved, stopped): (Vec<_>, Vec<_>) = old.into_iter().partition(|one| {
            self.is_updated_by_migration(agent, one) && !self.index.moving.contains_key(&one.replica)
        });
        if !stopped.is_empty() {
            return Some(Step::Replace(stopped));
        } else if obstacle != rollout.obstacle && (obstacle.is_none() || !self.is_late(agent, rollout, now)) {
            return Some(Step::NoteObstacle(obstacle));
        } else if !moved.is_empty() {
            return Some(Step::HandOver(moved));
        } else if !self.is_late(agent, rollout, now) {
            return None;
        }
        let why = why_late(deadline(agent, rollout), unhealthy.first(), obstacle.or(fetching))?;
        let was_down = self.is_v4() && self.is_late(agent, rollout, now.before(OUTAGE));
        Some(if was_down { Step::Extend } else { Step::Fail(why) })
    }

    fn is_late(&self, agent: &Agent, rollout: &Rollout, now: Timestamp) -> bool {
        let over = now
            .since(rollout.stepped_at)
            .as_secs()
            .checked_sub(deadline(agent, rollout));
        over.is_some_and(|over| over >= self.drain_allowance(agent, rollout))
    }

    /// Starts the prefetches that are needed, or fails the rollout if one has failed.
    fn prefetch_step(&self, agent: &Agent, rollout: &Rollout) -> Option<Step> {
        agent.spec.bundles.as_ref()?;
        let mut not_asked = Vec::new();
        for placement in self.placements_of(agent.id) {
            match self.prefetch_progress(agent, rollout, placement) {
                Progress::NotAsked => not_asked.push(placement.clone()),
                Progress::Failed(why) => {
                    let name = self.container_name(placement.container);
                    return Some(Step::Fail(format!("container `{name}`: {why}")));
                }
                Progress::Ready | Progress::Fetching => {}
            }
        }
        (!not_asked.is_empty()).then_some(Step::Prefetch(not_asked))
    }
}
