//! What operators change of an agent: its spec, its number of replicas, a rollback, a restart.
//!
//! Each other spec is a new generation. A placement whose process is one of the new spec, too, takes that generation as it
//! runs. All others are outdated, and a roll-out ([`super::rollout`]) replaces them. So scaling restarts nobody, and going
//! back to a spec leaves alone whoever still runs it.

use std::sync::Arc;

use super::{
    agent::{WOKEN_BY_OPERATOR, not_removed},
    rollback,
};
use crate::{
    Decision, State,
    command::{AgentEdit, Outcome, Rejection},
    model::{
        Agent, AgentId, AgentSpec, AgentState, Autoscale, Desired, Generation, Handover, PastSpec, Placement,
    },
};

/// Earlier generations that are kept for rollbacks.
const HISTORY: Generation = 10;

impl State {
    pub(crate) fn edit(&mut self, known: &Agent, edit: &AgentEdit) -> Decision {
        not_removed(known)?;
        if matches!(edit, AgentEdit::Restart) {
            self.not_covered(known)?;
        }
        if matches!(
            edit,
            AgentEdit::Restart | AgentEdit::Resume | AgentEdit::RollbackWithData(_)
        ) {
            self.check_job_start(known)?;
        }
        let runs = known.desired == Desired::Running;
        match edit {
            AgentEdit::Update(spec) => {
                self.update(known, with_record_of(&known.spec, spec), "the spec was updated")?;
                self.restore_added_grants(known.id, &known.spec);
            }
            AgentEdit::Scale(replicas) if *replicas == known.spec.replicas => {}
            AgentEdit::Scale(replicas) => {
                let spec = scaled(&known.spec, *replicas);
                self.admit_spec(known, &spec)?;
                self.set_spec(known, spec);
            }
            AgentEdit::Rollback(to) => self.roll_back(known, rollback::target(known, *to)?)?,
            AgentEdit::RollbackWithData(to) => {
                self.roll_back_with_data(known, rollback::target(known, *to)?)?
            }
            AgentEdit::Restart if self.run_by_hand(known) => {}
            AgentEdit::Restart if runs => {
                self.revive(known.id, AgentState::is_terminal);
                self.repeat_job(known.id);
                self.wake_one(known.id, None, WOKEN_BY_OPERATOR);
                self.restart(known.id, "restarted by an operator");
            }
            AgentEdit::Resume if runs => {
                self.drop_hold(known.id);
                self.resume_rollout(known);
            }
            AgentEdit::Restart | AgentEdit::Resume => return self.set_desired(known, Desired::Running),
        }
        Ok(Outcome::Done)
    }

    /// The spec that an agent has after an edit, if apply accepts that. It is `None` if the edit sets no spec.
    pub fn spec_after(&self, known: &Agent, edit: &AgentEdit) -> Option<Arc<AgentSpec>> {
        let spec = match edit {
            AgentEdit::Update(spec) => spec.clone(),
            AgentEdit::Scale(replicas) => return Some(scaled(&known.spec, *replicas)),
            AgentEdit::Rollback(to) | AgentEdit::RollbackWithData(to) => {
                self.restored_spec(&rollback::target(known, *to).ok()?.spec, &known.spec)
            }
            AgentEdit::Restart | AgentEdit::Resume => return None,
        };
        Some(self.completed(known, spec))
    }

    /// A spec with the settings that it inherits from the agent's current one.
    pub(super) fn completed(&self, known: &Agent, spec: Arc<AgentSpec>) -> Arc<AgentSpec> {
        let mut spec = with_files_of(&known.spec, spec);
        if self.is_v5() {
            Arc::make_mut(&mut spec).inherit_defaults(&known.spec);
        }
        let spec = self.with_kept_image(Some(&known.spec), spec);
        self.with_retention(Some(&known.spec), spec)
    }

    fn roll_back(&mut self, known: &Agent, past: &PastSpec) -> Result<(), Rejection> {
        let reason = format!("rolled back to generation {}", past.generation);
        self.update(known, self.restored_spec(&past.spec, &known.spec), &reason)
    }

    /// Replaces the replicas together, and not in a rollout, whose failure would give the restored data to the newer code.
    fn roll_back_with_data(&mut self, known: &Agent, past: &PastSpec) -> Result<(), Rejection> {
        self.check_not_working(known)?;
        let plan = self.plan_restore(known, past)?;
        self.check_volumes_restorable(known, &plan)?;
        self.roll_back(known, past)?;
        self.set_restores(known.id, plan);
        self.change_agent(known.id, |agent| agent.rollout = None);
        self.revive(known.id, |state| state.is_terminal() || state.is_unplaced());
        let replaced = self.placements_of(known.id).filter(|one| {
            let is_outdated = self
                .agents
                .get(&known.id)
                .is_some_and(|agent| agent.is_outdated(one));
            self.shall_run(one) && (is_outdated || self.pending_restore(one.replica).is_some())
        });
        for placement in replaced.cloned().collect::<Vec<_>>() {
            self.replace_outdated(&placement);
        }
        Ok(())
    }

    fn update(&mut self, known: &Agent, spec: Arc<AgentSpec>, reason: &str) -> Result<(), Rejection> {
        let spec = self.completed(known, spec);
        if spec == known.spec {
            return Ok(());
        }
        self.admit_spec(known, &spec)?;
        // A new record alone must not push a working generation out of the history.
        if spec.last_deploy != known.spec.last_deploy && spec.has_settings_of(&known.spec) {
            self.change_agent(known.id, |agent| agent.spec = spec);
            return Ok(());
        }
        if spec.image_key() != known.spec.image_key() {
            self.check_image(&spec)?;
        }
        if spec.expose != known.spec.expose {
            self.check_expose(&spec)?;
        }
        self.check_publish(&spec, known.spec.published())?;
        let same_process = spec.runs_as(&known.spec);
        if !same_process {
            self.check_bundles(&spec)?;
            self.check_state_dir(known, &spec)?;
        }
        let finishes_run = self.finishes_run(known, &spec);
        if !same_process && !finishes_run {
            self.check_not_working(known)?;
        }
        self.set_spec(known, spec);
        if same_process {
            self.revive(known.id, |state| state == AgentState::CrashLoop);
        } else if finishes_run {
            self.replace_stuck_attempts(known.id, reason);
        } else {
            self.repeat_job(known.id);
            self.revive(known.id, |state| state.is_terminal() || state.is_unplaced());
            // A broken update must fail now, and not when the next message arrives.
            self.wake_one(known.id, None, "woken to try the new spec");
            self.begin_rollout(known, reason);
        }
        Ok(())
    }

    /// Gives each agent that publishes a port a generation without it, because the grant was withdrawn.
    ///
    /// The replicas are stopped at once, which also ends their connections. A rollout could stall, and leave a port open.
    pub(crate) fn close_published_ports(&mut self) {
        for known in Vec::from_iter(self.agents.values().cloned()) {
            if known.spec.publishes_ports() && known.desired != Desired::Removed {
                let mut spec = known.spec.clone();
                Arc::make_mut(&mut spec).unpublish();
                self.set_spec(&known, spec);
                // A rollout goes on for the replicas that publish nothing yet. A revert must not publish a port again.
                let from = known.rollout.as_ref().and_then(|one| known.spec_of(one.from));
                if from.is_none_or(|spec| spec.publishes_ports()) {
                    self.change_agent(known.id, |agent| agent.rollout = None);
                }
            }
            // An earlier generation may still run. A replica that has ended has no process, and stopping it would run it again.
            let open = self.placements_of(known.id).filter(|one| {
                !one.is_terminal() && self.spec_of(one).is_some_and(|spec| spec.publishes_ports())
            });
            for placement in open.cloned().collect::<Vec<_>>() {
                self.stop_placement(&placement, "the grant `publish` was withdrawn");
            }
        }
    }

    /// Has all placements of now replaced.
    pub(crate) fn restart(&mut self, id: AgentId, reason: &str) {
        if let Some(known) = self.agents.get(&id).cloned() {
            let revision = self.revision;
            self.change_agent(id, |agent| agent.restarted = revision);
            self.begin_rollout(&known, reason);
        }
    }

    fn admit_spec(&self, known: &Agent, spec: &AgentSpec) -> Result<(), Rejection> {
        if spec.name != known.spec.name {
            return Err(Rejection::Busy(format!(
                "agent `{}` cannot be renamed: deploy `{}` as a separate agent",
                known.spec.name, spec.name
            )));
        }
        if self.strands_keys(known, spec) {
            return Err(Rejection::Busy(format!(
                "agent `{}` has keys, so it must stay keyed: keep `keyed = true`, or delete its keys and their messages first",
                spec.name
            )));
        }
        self.check_at_most_once(known, spec)?;
        spec.sync_obstacle()
            .map_or(Ok(()), |why| Err(Rejection::Busy(why)))?;
        self.check_replica_count(spec)?;
        self.check_volume_change(known, spec)?;
        self.room_for_replicas(known.replicas.len(), spec.replicas)?;
        self.room_for_spec(0, spec.bytes())?;
        self.check_agent_quota(Some(&*known.spec), spec)
    }

    /// Makes a spec the next generation.
    pub(super) fn set_spec(&mut self, known: &Agent, spec: Arc<AgentSpec>) {
        let placements: Vec<_> = self.placements_of(known.id).cloned().collect();
        let generation = known.generation + 1;
        let history = self.history_with(known, &placements);
        if self.is_v3() && !spec.runs_as(&known.spec) {
            let is_settled = known
                .rollout
                .as_ref()
                .is_none_or(|rollout| rollout.state.is_complete());
            self.add_restore_point(known, &spec, is_settled && !self.is_unproven(known));
        }
        self.mark_deployed(&spec);
        self.note_volume_change(&known.spec, &spec);
        let mut replicas = Vec::from_iter(known.replicas.iter().cloned());
        let added = (1..=spec.replicas).skip(replicas.len());
        replicas.extend(added.map(|ordinal| self.new_replica(&spec, ordinal)));
        for replica in replicas.iter_mut().filter(|one| one.asleep && !spec.sleeps()) {
            replica.asleep = false;
            replica.begin_anew(self.now);
        }
        let unwanted = replicas.iter_mut().skip(known.spec.replicas as usize);
        unwanted.for_each(|replica| replica.begin_anew(self.now));
        self.change_agent(known.id, |agent| {
            (agent.spec, agent.generation) = (spec.clone(), generation);
            (agent.history, agent.replicas) = (history, replicas.into_iter().collect());
        });
        // Specs may be large, and placements many: each spec is compared once.
        let past = known.history.iter().map(|past| (past.generation, &past.spec));
        let alike = past
            .chain([(known.generation, &known.spec)])
            .filter(|(_, past)| spec.runs_as(past));
        let alike: Vec<_> = alike.map(|(generation, _)| generation).collect();
        for placement in &placements {
            if placement.replica.ordinal > spec.replicas {
                self.stop_placement(placement, "the agent was scaled down");
            } else if alike.contains(&placement.generation) && !planted!(RevertReplacesAll) {
                self.replace_placement(
                    placement,
                    Placement {
                        generation,
                        ..(**placement).clone()
                    },
                );
            }
        }
        self.drop_surplus(known.id);
        self.close_run(known.id);
    }

    /// An agent's history once its spec of now is part of it.
    fn history_with(&self, known: &Agent, placements: &[Arc<Placement>]) -> Box<[PastSpec]> {
        let needed = |past: &&PastSpec| {
            past.generation + HISTORY > known.generation
                || known
                    .rollout
                    .as_ref()
                    .is_some_and(|rollout| rollout.from == past.generation)
                || placements
                    .iter()
                    .any(|placement| placement.generation == past.generation)
        };
        let last = PastSpec {
            generation: known.generation,
            spec: known.spec.clone(),
            until: self.now,
            unproven: self.is_v2() && self.is_unproven(known),
        };
        known
            .history
            .iter()
            .filter(needed)
            .cloned()
            .chain([last])
            .collect()
    }

    /// An earlier spec with the current number of replicas, unless that number is a maximum in only one of the two, or the earlier
    /// spec allows only one.
    pub(super) fn restored_spec(&self, past: &Arc<AgentSpec>, current: &AgentSpec) -> Arc<AgentSpec> {
        let may_scale = self.single_replica_reason(past).is_none();
        let mut spec = match may_scale && past.autoscale.is_some() == current.autoscale.is_some() {
            true => scaled(past, current.replicas),
            false => past.clone(),
        };
        // A rollback replaces the code, and keeps the files that are kept now.
        if current.keeps_files() {
            let spec = Arc::make_mut(&mut spec);
            spec.files = None;
            if let Some(bundles) = spec.bundles.as_mut().filter(|one| {
                one.writable && spec.handover == Handover::Cold && !current.kept_files().is_empty()
            }) {
                bundles.kept_files = current.kept_files().to_vec();
            }
        }
        // Nobody who goes back to earlier code means to undo a restriction of access.
        if self.is_v5() {
            Arc::make_mut(&mut spec).narrow_access_to(current);
        }
        if spec.trust_prefix != current.trust_prefix {
            Arc::make_mut(&mut spec).trust_prefix = current.trust_prefix;
        }
        // It does not change `sync` either.
        if (spec.sync, spec.sync_by_default) != (current.sync, current.sync_by_default) {
            let spec = Arc::make_mut(&mut spec);
            spec.sync = current.sync;
            spec.sync_by_default = current.sync_by_default;
        }
        let mut spec = with_files_of(current, spec);
        // Nor does it end the history, which the next save would delete just when it is needed.
        if current.has_history()
            && spec.has_saves()
            && !spec.has_history()
            && let Some(policy) = &mut Arc::make_mut(&mut spec).checkpoint
        {
            policy.history = Some(true);
        }
        spec
    }
}

/// An update that is not a deployment keeps the record of the last one, from which the next one learns what was updated.
fn with_record_of(current: &AgentSpec, spec: &Arc<AgentSpec>) -> Arc<AgentSpec> {
    let mut spec = spec.clone();
    if spec.last_deploy.is_none() && current.last_deploy.is_some() {
        let record = &mut Arc::make_mut(&mut spec).last_deploy;
        record.clone_from(&current.last_deploy);
    }
    spec
}

fn with_files_of(current: &AgentSpec, mut spec: Arc<AgentSpec>) -> Arc<AgentSpec> {
    if current.files.is_some() || current.sync.is_some() {
        Arc::make_mut(&mut spec).inherit_files(current);
    }
    spec
}

/// The same spec with so many replicas.
fn scaled(spec: &AgentSpec, replicas: u32) -> Arc<AgentSpec> {
    Arc::new(AgentSpec {
        replicas,
        autoscale: spec.autoscale.map(|scale| Autoscale {
            min: scale.min.min(replicas),
            ..scale
        }),
        ..spec.clone()
    })
}
