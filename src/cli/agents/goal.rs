//! What a command waits for. A wait succeeds only if its own change took effect and is still in effect.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use serde::Deserialize;

use crate::{
    CliError,
    client::{
        AgentAction,
        types::{AgentView, ReplicaView},
    },
    model::{AgentId, AgentKind, AgentSpec, AgentState, Desired, FailurePolicy, Revision, RolloutState},
    output::word,
};

/// A replica that crashes at once is running for a moment, too.
const MIN_SETTLE: Duration = Duration::from_secs(1);

/// A shorter time to settle needs no explanation.
const NOTICEABLE_SETTLE_SECONDS: u32 = 3;

/// The state that a change asked for. A field that the change leaves open is taken from the first view of the agent.
pub(crate) struct Goal {
    /// The revision of the change.
    change: Revision,
    id: Option<AgentId>,
    spec: Option<Arc<AgentSpec>>,
    desired: Option<Desired>,
    /// Set only by `scale`. Another change still succeeds if the agent is scaled meanwhile.
    replicas: Option<u32>,
    /// Whether the change starts a run of a scheduled job. Other changes do not wait for one.
    starts: bool,
    /// Whether a job must finish. Otherwise it is treated as a service, which only has to keep running.
    finishes_job: bool,
    /// Whether the user was told that a replica is settling.
    has_explained: bool,
    /// How long the wait observes a replica that is not new, or that a rollout has already found healthy.
    confirmation: Duration,
    /// How long into the wait each process was first seen running, by its replica, epoch and restart count.
    running_since: BTreeMap<(u32, (Revision, u32)), Duration>,
}

impl Goal {
    pub(crate) fn of(action: AgentAction<'_>, change: Revision) -> Self {
        let (mut spec, mut desired, mut replicas) = (None::<AgentSpec>, None, None);
        match action {
            AgentAction::Update(wanted) => spec = Some(wanted.clone()),
            // This fails for a spec with fields of a newer manager.
            AgentAction::UpdateJson(wanted) => spec = <AgentSpec as Deserialize>::deserialize(wanted).ok(),
            AgentAction::Scale(count) => replicas = Some(count),
            AgentAction::Rollback(_) | AgentAction::RollbackWithData(_) => {}
            AgentAction::Restart | AgentAction::Start | AgentAction::Resume => {
                desired = Some(Desired::Running)
            }
            AgentAction::Stop => desired = Some(Desired::Stopped),
            AgentAction::Pause => desired = Some(Desired::Paused),
            AgentAction::Delete => desired = Some(Desired::Removed),
        }
        // The managers decide these two, unless the image is an upload.
        if let Some(spec) = spec.as_mut().filter(|spec| !spec.names_upload()) {
            (spec.image_digest, spec.image_upload) = (None, None);
        }
        Self {
            change,
            id: None,
            spec: spec.map(Arc::new),
            desired,
            replicas,
            starts: matches!(action, AgentAction::Start | AgentAction::Restart),
            finishes_job: true,
            has_explained: false,
            confirmation: MIN_SETTLE,
            running_since: BTreeMap::new(),
        }
    }

    /// Also requires that the agent runs, as `deploy` and `apply` do.
    pub(crate) fn running(self) -> Self {
        let desired = Some(Desired::Running);
        Self { desired, ..self }
    }

    /// Ends the wait as soon as the rollout is done, and at once if all replicas were already running.
    pub(crate) fn promptly(self) -> Self {
        let confirmation = Duration::ZERO;
        Self { confirmation, ..self }
    }

    /// Ends the wait for a job once it has run for `update.settle_seconds`, if it has not finished by then.
    pub(super) fn until_job_runs(self) -> Self {
        Self {
            finishes_job: false,
            ..self
        }
    }

    fn awaits_end_of(&self, agent: &AgentView) -> bool {
        self.finishes_job && agent.spec.kind == AgentKind::Job
    }

    /// Says once why the wait continues although a new replica is running.
    pub(super) fn settling(&mut self, agent: &AgentView) -> Option<String> {
        let seconds = agent.spec.update.unwrap_or_default().settle_seconds;
        let is_settling = |one: &ReplicaView| one.state == AgentState::Running && one.epoch >= self.change;
        let is_due = seconds >= NOTICEABLE_SETTLE_SECONDS && agent.replicas.iter().any(is_settling);
        if self.has_explained || self.awaits_end_of(agent) || !is_due {
            return None;
        }
        self.has_explained = true;
        // Only a project's default depends on its health check.
        let advice = if agent.spec.health.is_none() && agent.spec.bundles.is_some() {
            "a health check or `update.settle` shortens this"
        } else {
            "`update.settle` sets this time"
        };
        Some(format!(
            "waiting for {} to run for {seconds} s without a crash; {advice}",
            agent.name
        ))
    }

    /// The result of the wait when the agent no longer exists.
    pub(super) fn after_removal(&self, name: &str) -> Result<(), CliError> {
        match self.desired {
            Some(Desired::Running) | None => Err(overtaken(name, "removed")),
            Some(_) => Ok(()),
        }
    }

    /// Whether the change is done. `now` is the time since the wait began.
    ///
    /// # Errors
    /// When the change has failed, or another change has undone it.
    pub(super) fn is_reached(&mut self, agent: &AgentView, now: Duration) -> Result<bool, CliError> {
        let name = &agent.name;
        if *self.id.get_or_insert(agent.id) != agent.id {
            return self.after_removal(name).map(|()| true);
        }
        match (*self.desired.get_or_insert(agent.desired), agent.desired) {
            (Desired::Running, Desired::Running) => {}
            (Desired::Running, Desired::Removed) => return Err(overtaken(name, "removed")),
            (Desired::Running, Desired::Paused) => {
                let what = format!("agent {name} is paused, so it will not run: {}", agent.reason);
                return Err(CliError::local(
                    what,
                    "the change was stored, and takes effect when the agent is resumed",
                ));
            }
            (Desired::Running, desired) => {
                let what = format!("agent {name} is {}, so it will not run", word(&desired));
                return Err(CliError::local(what, format!("run `quorate agent start {name}`")));
            }
            // A removed agent cannot be started again, so this is a new one with the same name.
            (Desired::Removed, desired) => return Ok(desired != Desired::Removed),
            (_, Desired::Running) => return Err(overtaken(name, "started")),
            _ => return Ok(agent.replicas.iter().all(|replica| replica.placement.is_none())),
        }
        self.check_rollout(agent)?;
        let spec = self.spec.get_or_insert_with(|| Arc::clone(&agent.spec));
        if spec.image_digest.is_none() && agent.spec.image_digest.is_some() {
            let spec = Arc::make_mut(spec);
            spec.image_digest.clone_from(&agent.spec.image_digest);
            spec.image_upload.clone_from(&agent.spec.image_upload);
        }
        // The managers complete a spec with defaults, which depend on their version.
        if !spec.runs_as(&agent.spec) {
            Arc::make_mut(spec).inherit_defaults(&agent.spec);
        }
        if !spec.runs_as(&agent.spec) {
            return Err(overtaken(name, "updated again"));
        }
        if self.replicas.is_some_and(|count| count != agent.spec.replicas) {
            return Err(overtaken(name, "scaled again"));
        }
        if agent.schedule.is_some() && !self.starts {
            return Ok(true);
        }
        match &agent.rollout {
            Some(rollout) if rollout.state.is_under_way() => Ok(false),
            _ => self.are_replicas_ready(agent, now),
        }
    }

    /// The notice that the rollout is still on probation after the wait, if it is.
    pub(super) fn probation(&self, agent: &AgentView) -> Option<String> {
        let rollout = agent
            .rollout
            .as_ref()
            .filter(|rollout| rollout.began >= self.change)?;
        let seconds = rollout.probation_until?.since(rollout.stepped_at).as_secs();
        let outcome = match agent.spec.update.unwrap_or_default().on_failure {
            FailurePolicy::Revert if !agent.spec.is_released() => "the previous spec is restored",
            _ => "the rollout is marked as failed",
        };
        Some(format!(
            "generation {} is on probation: if a replica crashes repeatedly within {seconds} s, {outcome}",
            agent.generation
        ))
    }

    fn check_rollout(&self, agent: &AgentView) -> Result<(), CliError> {
        let (name, Some(rollout)) = (&agent.name, &agent.rollout) else {
            return Ok(());
        };
        let next = match rollout.state {
            RolloutState::Paused => format!(
                "update the agent again, or run `quorate agent rollback {name}` or `quorate agent resume {name}`"
            ),
            RolloutState::Reverting | RolloutState::Reverted if rollout.began > self.change => {
                format!(
                    "the agent reverts to its previous spec; `quorate agent logs {name} --previous` shows the output"
                )
            }
            _ => return Ok(()),
        };
        Err(CliError::local(&rollout.reason, next))
    }

    /// A job is done when it has ended. A new replica of a service must run for `update.settle_seconds`, as in a roll-out.
    fn are_replicas_ready(&mut self, agent: &AgentView, now: Duration) -> Result<bool, CliError> {
        let name = &agent.name;
        let failed = |reason: &str| {
            let next = format!("`quorate agent logs {name}` shows its output");
            Err(CliError::local(
                format!("agent {name} has failed: {reason}"),
                next,
            ))
        };
        if matches!(agent.state, AgentState::Failed | AgentState::CrashLoop) {
            return failed(&agent.reason);
        }
        if self.awaits_end_of(agent) {
            return Ok(agent.replicas.iter().all(|one| one.state == AgentState::Stopped));
        }
        let change = self.change;
        let rolled_out = agent
            .rollout
            .as_ref()
            .is_some_and(|one| one.began >= change && one.state == RolloutState::Done);
        let is_new = |replica: &ReplicaView| !rolled_out && replica.epoch >= change;
        let settle =
            Duration::from_secs(agent.spec.update.unwrap_or_default().settle_seconds.into()).max(MIN_SETTLE);
        let mut ready = true;
        for replica in &agent.replicas {
            // While its files are saved after an exit, its reason does not have the cause yet.
            if is_new(replica) && replica.restarts > 0 && replica.state != AgentState::Stopping {
                let reason = format!("replica {} was restarted: {}", replica.ordinal, replica.reason);
                return failed(&reason);
            }
            // One that an earlier change started may be between two crashes.
            let needed = if is_new(replica) || replica.restarts > 0 {
                settle
            } else {
                self.confirmation
            };
            ready &= match replica.state {
                AgentState::Running => {
                    let process = (replica.epoch, replica.restarts);
                    now.saturating_sub(
                        *self
                            .running_since
                            .entry((replica.ordinal, process))
                            .or_insert(now),
                    ) >= needed
                }
                state => state == AgentState::Stopped,
            };
        }
        Ok(ready)
    }
}

fn overtaken(name: &str, how: &str) -> CliError {
    CliError::local(
        format!("agent {name} was {how} before this change completed"),
        "`quorate events` shows what happened",
    )
}
