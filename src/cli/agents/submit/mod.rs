//! Creates or updates an agent. Every spec that the command line stores goes through this module.
//!
//! There are three steps, so that a command with several agents can review all of them before it changes one:
//!
//! 1. [`Submission::prepare`] reads the agent, and derives the spec to send from a [`Source`].
//! 2. [`Submission::review`] fails if the change is dangerous, and the command line does not allow that.
//! 3. [`Approved::submit`] writes the spec. Only a review returns an [`Approved`], so no command can skip it.

mod digest;
pub(crate) mod permission;
mod project;
mod record;
mod secret_env;
#[cfg(test)]
mod tests;

use serde::Deserialize;
use serde_json::{Value, json};

use self::permission::Permission;
use super::{
    data_loss::{self, Replacement},
    goal::Goal,
};
use crate::{
    CliError,
    client::{
        AgentAction, Client, ClientError, Condition,
        types::{AgentView, Created, Danger, DryRun},
    },
    containers::container::condition,
    model::{
        AgentSpec, Generation, LastDeploy, Revision,
        unknown::{StandIns, restore},
    },
    prefix::spec::keep_job_unchanged,
    project::{
        credentials::env::SecretEnv,
        drafts::Draft,
        spec::{Fields, overrides::Inputs, without_record},
    },
};

/// How often an update is attempted on an agent that changes between the read and the write.
const ATTEMPTS: usize = 20;

/// Completes the second spec with parts of the first, which is the agent's current one.
pub(crate) type Complete = fn(&Value, &mut Value);

/// Where a spec comes from, which decides what it inherits from the agent's current spec.
pub(crate) enum Source {
    /// `agent deploy`: a whole spec. It inherits the agent's overrides, and the settings that protect data.
    Whole(AgentSpec, Inputs),
    /// `apply`: like `Whole`, but the caller completes the spec.
    Applied(AgentSpec, Inputs, Complete),
    /// `deploy`: like `Whole`, but a new commit with the same code is no change.
    Project(AgentSpec, Inputs),
    /// `agent update`: some fields, on top of the current spec of the agent with this name or id.
    Fields(String, Fields),
    /// `agent run` and release commands: a job that replaces a finished one.
    Job(AgentSpec, SecretEnv),
}

impl Source {
    pub(crate) fn of_draft(draft: &Draft) -> Self {
        Self::Project(draft.spec.clone(), draft.inputs.clone())
    }

    /// What a deployment was given. The other sources leave the agent's record alone.
    fn inputs(&self) -> Option<&Inputs> {
        match self {
            Self::Whole(_, inputs) | Self::Applied(_, inputs, _) | Self::Project(_, inputs) => Some(inputs),
            Self::Fields(..) | Self::Job(..) => None,
        }
    }

    fn name(&self) -> &str {
        match self {
            Self::Fields(name, _) => name,
            Self::Whole(spec, _) | Self::Applied(spec, ..) | Self::Project(spec, _) | Self::Job(spec, _) => {
                spec.name.as_str()
            }
        }
    }

    /// The spec of a new agent. It is `None` if the agent must exist.
    fn initial(&self) -> Option<&AgentSpec> {
        match self {
            Self::Fields(..) => None,
            Self::Whole(spec, _) | Self::Applied(spec, ..) | Self::Project(spec, _) | Self::Job(spec, _) => {
                Some(spec)
            }
        }
    }

    /// The spec that replaces that of an existing agent, both parsed and as JSON. `sent` is the current spec as the manager sent it.
    fn successor(&self, current: &AgentSpec, sent: &Value) -> Result<(AgentSpec, Value), CliError> {
        let inherit = |mut spec: AgentSpec| {
            spec.inherit_defaults(current);
            keep_job_unchanged(&mut spec, current);
            spec
        };
        let spec = match self {
            Self::Fields(_, fields) => {
                let wanted = fields.over(current, sent)?;
                let spec =
                    <AgentSpec as Deserialize>::deserialize(&wanted).unwrap_or_else(|_| current.clone());
                return Ok((spec, wanted));
            }
            Self::Whole(spec, inputs) | Self::Applied(spec, inputs, _) => {
                inherit(inputs.over(spec, current)?)
            }
            Self::Project(spec, inputs) => project::successor(inherit(inputs.over(spec, current)?), current),
            Self::Job(spec, _) => spec.clone(),
        };
        // No file can set the fields of a newer manager, so they are kept.
        let mut wanted = json!(spec);
        restore(
            &without_record(json!(current)),
            sent,
            &mut wanted,
            StandIns::Literal,
        );
        Ok((spec, wanted))
    }

    /// Whether the result depends so much on the current spec that a concurrent change must not be overwritten.
    fn needs_same_version(&self) -> bool {
        !matches!(self, Self::Job(..))
    }
}

/// An existing agent.
struct Current {
    agent: AgentView,
    /// Its spec as the manager sent it, with the fields that this program does not know, and without its record.
    sent: Value,
}

/// A spec that is ready for its review.
pub(crate) struct Submission {
    source: Source,
    /// The version that the user requires.
    if_version: Option<Revision>,
    current: Option<Current>,
    /// The JSON to send.
    wanted: Value,
    /// `wanted` without unknown fields, the image's digest, and the additions of a [`Complete`].
    spec: AgentSpec,
}

impl Submission {
    /// Reads the agent, and derives its next spec. With `if_version`, the agent must exist.
    pub(crate) async fn prepare(
        client: &Client,
        source: Source,
        if_version: Option<Revision>,
    ) -> Result<Self, CliError> {
        let mut submission = Self::read(client, source, if_version).await?;
        submission.complete(client).await?;
        Ok(submission)
    }

    /// Like [`Self::prepare`], for a draft whose bundles may not be uploaded yet. The managers would reject the lookup of its image's
    /// tag, so that is left to [`Approved::finish`].
    pub(crate) async fn of_draft(client: &Client, draft: &Draft) -> Result<Self, CliError> {
        Self::read(client, Source::of_draft(draft), None).await
    }

    async fn read(
        client: &Client,
        mut source: Source,
        if_version: Option<Revision>,
    ) -> Result<Self, CliError> {
        let found = client.agent_with_json(source.name()).await;
        if found
            .as_ref()
            .err()
            .is_none_or(|error| error.code() == Some("not_found"))
        {
            let current = found.as_ref().ok().map(|(agent, _)| &*agent.spec);
            Box::pin(source.hide_values(client, current)).await?;
        }
        let initial = source.initial().filter(|_| if_version.is_none());
        let (current, spec, wanted) = match (found, initial) {
            (Err(error), Some(spec)) if error.code() == Some("not_found") => {
                (None, spec.clone(), json!(spec))
            }
            (found, _) => {
                let (agent, mut json) = found?;
                let sent = without_record(json["spec"].take());
                let (spec, wanted) = source.successor(&agent.spec, &sent)?;
                (Some(Current { agent, sent }), spec, wanted)
            }
        };
        Ok(Self {
            source,
            if_version,
            current,
            wanted,
            spec,
        })
    }

    /// Adds what is needed to tell whether a whole spec changes anything.
    async fn complete(&mut self, client: &Client) -> Result<(), ClientError> {
        let Some(Current { sent, .. }) = &self.current else {
            return Ok(());
        };
        if !matches!(self.source, Source::Fields(..) | Source::Job(..)) {
            digest::resolve(client, self.source.name(), sent, &mut self.wanted).await?;
        }
        if let Source::Applied(_, _, complete) = &self.source {
            complete(sent, &mut self.wanted);
        }
        Ok(())
    }

    /// The agent, if it exists.
    pub(crate) fn agent(&self) -> Option<&AgentView> {
        self.current.as_ref().map(|current| &current.agent)
    }

    /// The agent's current spec, if it exists.
    pub(crate) fn current_json(&self) -> Option<&Value> {
        self.current.as_ref().map(|current| &current.sent)
    }

    pub(crate) fn wanted_json(&self) -> &Value {
        &self.wanted
    }

    /// The spec to send, as far as this program can parse it.
    pub(crate) fn spec(&self) -> AgentSpec {
        self.parsed().unwrap_or_else(|| self.spec.clone())
    }

    /// It is `None` if the spec has fields of a newer manager.
    fn parsed(&self) -> Option<AgentSpec> {
        <AgentSpec as Deserialize>::deserialize(&self.wanted).ok()
    }

    /// The spec to review. It is `None` if a field of a newer manager may have changed.
    fn known_spec(&self) -> Option<AgentSpec> {
        match self.source {
            // A project sets only fields that this program knows, and the others are carried over unchanged.
            Source::Project(..) => Some(self.spec()),
            _ => self.parsed(),
        }
    }

    fn is_change(&self) -> bool {
        self.current_json() != Some(&self.wanted)
    }

    /// Asks the managers what the change would lead to. It changes nothing, and so needs no review.
    pub(crate) async fn dry_run(
        &self,
        client: &Client,
        permission: &Permission,
    ) -> Result<DryRun, ClientError> {
        if self.current.is_none() {
            return client.try_deploy_agent(&self.spec).await;
        }
        let update = AgentAction::UpdateJson(&self.wanted);
        let (name, condition) = (self.source.name(), condition(self.if_version));
        let request = async |client: &Client| client.try_change_agent(name, update, condition).await;
        permission.send(client, request).await
    }

    /// Fails if the managers would refuse the change as dangerous.
    pub(crate) async fn judge(&self, client: &Client, permission: &Permission) -> Result<(), ClientError> {
        if self.current.is_none() || !self.is_change() {
            return Ok(());
        }
        match Box::pin(self.dry_run(client, permission)).await {
            Err(error) if error.code() == Some("dangerous_change") || error.is_passing() => Err(error),
            // The managers judge first, so another rejection hides no danger. It may be about a bundle that is not uploaded yet.
            _ => Ok(()),
        }
    }

    /// Fails if the change is dangerous, or deletes files that are not kept. `copied_files` are those of [`Replacement::Update`].
    pub(crate) async fn review(
        self,
        client: &Client,
        permission: &Permission,
        copied_files: &[String],
    ) -> Result<Approved, CliError> {
        self.check_overrides()?;
        self.judge(client, permission).await?;
        if let Some(agent) = self
            .agent()
            .filter(|_| self.is_change() && !permission.allows(Danger::DiscardData))
        {
            let next = self.known_spec();
            let next = next.as_ref();
            Box::pin(data_loss::check(
                client,
                agent,
                Replacement::Update { next, copied_files },
            ))
            .await?;
        }
        Ok(Approved(self, permission.clone()))
    }
}

/// A submission that has passed its review, with the dangers that it may have.
pub(crate) struct Approved(Submission, Permission);

impl Approved {
    /// Prepares a draft again once its bundles are uploaded. The release command may have changed its arguments since the review.
    pub(crate) async fn finish(self, client: &Client, draft: &Draft) -> Result<Self, CliError> {
        let finished = Submission::prepare(client, Source::of_draft(draft), self.0.if_version);
        Ok(Self(finished.await?, self.1))
    }

    /// Creates or updates the agent. If a concurrent change intervenes, the spec is derived again, and the managers judge it again.
    pub(crate) async fn submit(self, client: &Client) -> Result<Submitted, CliError> {
        let Self(mut submission, permission) = self;
        let mut retries = 1..ATTEMPTS;
        loop {
            let written = permission
                .send(client, async |client: &Client| write(client, &submission).await)
                .await;
            match written {
                Ok((outcome, revision)) => return Ok(Submitted::of(submission, outcome, revision)),
                Err(error)
                    if error.status() == Some(412)
                        && submission.if_version.is_none()
                        && retries.next().is_some() =>
                {
                    submission = Submission::prepare(client, submission.source, None).await?;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }
}

async fn write(client: &Client, submission: &Submission) -> Result<(Outcome, Revision), ClientError> {
    submission.store_values(client).await?;
    let record = submission.record();
    match write_with(client, submission, record.as_ref()).await {
        Err(error) if record.is_some() && record::is_too_new(&error) => {
            write_with(client, submission, None).await
        }
        written => written,
    }
}

async fn write_with(
    client: &Client,
    submission: &Submission,
    record: Option<&LastDeploy>,
) -> Result<(Outcome, Revision), ClientError> {
    let source = &submission.source;
    let Some(agent) = submission.agent() else {
        let spec = AgentSpec {
            last_deploy: record.cloned().map(Box::new),
            ..submission.spec.clone()
        };
        let created = client.deploy_agent(&spec).await?;
        let revision = created.version;
        return Ok((Outcome::Created(created), revision));
    };
    // The other commands print the revision of their write, so they write even an unchanged spec.
    let is_unchanged = matches!(source, Source::Applied(..) | Source::Project(..)) && !submission.is_change();
    if is_unchanged && record.is_none() {
        return Ok((Outcome::Unchanged, agent.version));
    }
    let condition = match submission.if_version {
        Some(version) => Condition::Version(version),
        None if source.needs_same_version() => Condition::Version(agent.version),
        None => Condition::Any,
    };
    let wanted = submission.wanted_with(record);
    let changed = client
        .change_agent(source.name(), AgentAction::UpdateJson(&wanted), condition)
        .await?;
    // A new record alone makes no generation.
    let outcome = if is_unchanged {
        Outcome::Unchanged
    } else {
        Outcome::Updated
    };
    Ok((outcome, changed.revision))
}

/// What [`Approved::submit`] did.
pub(crate) enum Outcome {
    Created(Created),
    Updated,
    Unchanged,
}

/// A spec that the cluster has accepted.
pub(crate) struct Submitted {
    pub spec: AgentSpec,
    pub outcome: Outcome,
    pub generation: Generation,
    /// The revision of the change, or the agent's version if nothing changed.
    pub revision: Revision,
    sent: Value,
}

impl Submitted {
    fn of(submission: Submission, outcome: Outcome, revision: Revision) -> Self {
        let before = submission.agent().map_or(0, |agent| agent.generation);
        Self {
            generation: before + Generation::from(submission.is_change()),
            spec: submission.spec,
            outcome,
            revision,
            sent: submission.wanted,
        }
    }

    pub(crate) fn changed(&self) -> bool {
        !matches!(self.outcome, Outcome::Unchanged)
    }

    /// What `--wait` waits for.
    pub(crate) fn goal(&self) -> Goal {
        Goal::of(AgentAction::UpdateJson(&self.sent), self.revision)
    }
}
