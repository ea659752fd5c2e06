//! `agent deploy` and `agent update`, which replace the spec of an agent.

use std::sync::Arc;

use serde_json::{Value, json};

use super::{
    Change, ChangeArgs,
    data_loss::{DiscardArgs, Invocation},
    digest,
    goal::Goal,
    rows,
    spec::SpecArgs,
    wait,
};
use crate::{
    CliError, Context,
    client::{AgentAction, Client, ClientError},
    model::{
        AgentSpec, Name, Revision,
        unknown::{StandIns, restore},
    },
    prefix::spec::keep_job_unchanged,
};

/// How often an update is retried on an agent that changed between the read and the write.
const ATTEMPTS: usize = 20;

/// A whole spec that is to replace that of an existing agent.
pub(super) struct Replacement {
    /// The agent's spec, as the manager sent it.
    pub current: Value,
    /// The new spec, with the fields of the current one that this program does not know, and so no file can set.
    pub wanted: Value,
    pub version: Revision,
    /// The parsed form of `current`, if it is an agent's spec.
    pub agent: Option<Arc<AgentSpec>>,
}

impl Replacement {
    /// `None` if there is no such agent.
    pub(super) async fn of(client: &Client, spec: &AgentSpec) -> Result<Option<Self>, ClientError> {
        let (agent, mut sent) = match client.agent_with_json(&spec.name).await {
            Err(error) if error.code() == Some("not_found") => return Ok(None),
            found => found?,
        };
        let mut spec = spec.clone();
        spec.inherit_files(&agent.spec);
        keep_job_unchanged(&mut spec, &agent.spec);
        let (current, mut wanted) = (sent["spec"].take(), json!(spec));
        restore(&json!(agent.spec), &current, &mut wanted, StandIns::Literal);
        digest::resolve(client, &spec.name, &current, &mut wanted).await?;
        Ok(Some(Self {
            current,
            wanted,
            version: agent.version,
            agent: Some(agent.spec),
        }))
    }

    /// Asks, warns or fails if it would delete an agent's data.
    pub(super) async fn check_data(
        &self,
        client: &Client,
        discard: DiscardArgs,
        invocation: Invocation<'_>,
    ) -> Result<(), CliError> {
        match self.agent.as_ref().filter(|_| self.current != self.wanted) {
            Some(current) => {
                discard
                    .check_json(client, current, &self.wanted, invocation)
                    .await
            }
            None => Ok(()),
        }
    }
}

pub(super) async fn deploy(
    context: &Context,
    name: Option<Name>,
    how: ChangeArgs,
    discard: DiscardArgs,
    spec: &SpecArgs,
) -> Result<(), CliError> {
    let (client, spec) = (&context.client, spec.read()?.named(name)?);
    let name = spec.name.to_string();
    let replacement = Replacement::of(client, &spec).await?;
    if let Some(replacement) = replacement.as_ref().filter(|_| !how.dry_run) {
        replacement
            .check_data(client, discard, Invocation::default())
            .await?;
    }
    if how.if_version.is_some() || replacement.is_some() {
        let wanted = replacement.map_or_else(|| json!(spec), |replacement| replacement.wanted);
        return Change { name, how }
            .make_with(
                context,
                AgentAction::UpdateJson(&wanted),
                "updated",
                Goal::running,
            )
            .await?;
    }
    if how.dry_run {
        return rows::dry_run(&context.output, &client.try_deploy_agent(&spec).await?);
    }
    let created = client.deploy_agent(&spec).await?;
    context.output.created("agent", &created)?;
    let goal = Goal::of(AgentAction::Update(&spec), created.version).running();
    wait::until_done(client, &created.id, goal, how.wait).await
}

/// Changes the spec that it has read and no other, so that two updates at once both take effect.
pub(super) async fn update(
    context: &Context,
    mut change: Change,
    discard: DiscardArgs,
    spec: &SpecArgs,
) -> Result<(), CliError> {
    let (fields, expected, mut attempts) = (spec.read()?, change.how.if_version, 1..ATTEMPTS);
    // Once only: a retry must not ask again.
    let mut discard = Some(discard).filter(|_| !change.how.dry_run);
    loop {
        let (agent, sent) = context.client.agent_with_json(&change.name).await?;
        let spec = fields.over(&agent.spec, &sent["spec"])?;
        if let Some(discard) = discard.take() {
            discard
                .check_json(&context.client, &agent.spec, &spec, Invocation::default())
                .await?;
        }
        change.how.if_version = expected.or(Some(agent.version));
        match change
            .make(context, AgentAction::UpdateJson(&spec), "updated")
            .await
        {
            Err(error) if error.status() == Some(412) && expected.is_none() && attempts.next().is_some() => {}
            done => return done?,
        }
    }
}
