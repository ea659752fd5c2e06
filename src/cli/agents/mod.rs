//! The `quorate agent` commands, which deploy, inspect, change and remove agents.

pub(super) mod apply;
mod checkpoint;
mod documents;
#[cfg(test)]
mod file_tests;
mod forms;
mod forward;
mod goal;
mod job;
mod logs;
mod rows;
mod spec;
mod wait;

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use self::{goal::Goal, spec::SpecArgs};
use super::{
    Context, Failure,
    access::token::lifetime,
    args::{
        confirm::Sure,
        listing::{Labelled, Listing},
        names::{Begun, NamedKind, Names},
        removal,
    },
    containers::container::condition,
    migrations::migration::{self, Migrate},
    streams::exec::ExecArgs,
};
use crate::{
    client::{AgentAction, Client, ClientError, ExecTarget, Page, types::AgentView},
    model::{
        AgentSpec, Generation, Name, Revision,
        unknown::{StandIns, restore},
    },
};

/// How often an update is made again on an agent that changed between the read and the write.
const ATTEMPTS: usize = 20;

/// What can be done with agents.
#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Deploy an agent from a file or flags, or replace the spec of an existing agent with the same name
    Deploy {
        /// Agent name
        #[arg(long, required_unless_present = "file", conflicts_with = "file")]
        name: Option<Name>,
        #[command(flatten)]
        how: How,
        #[command(flatten)]
        spec: Box<SpecArgs>,
    },
    /// Run a job, stream its output, and exit with its exit code
    Run(Box<job::Run>),
    /// Change the given fields of an agent's spec, leaving the others unchanged
    Update {
        #[command(flatten)]
        change: Change,
        #[command(flatten)]
        spec: Box<SpecArgs>,
    },
    /// List agents
    #[command(visible_aliases = ["list", "ps"])]
    Ls(Listing),
    /// Show agents with their replicas and rollouts
    #[command(visible_aliases = ["inspect", "describe", "show"])]
    Get(Names),
    /// Explain, for each container, why it runs an agent, could run it, or cannot
    Explain(Which),
    /// List an agent's generations and the fields that each one changed
    History(Which),
    /// Show an agent's output
    Logs(logs::Asked),
    /// Run a command in an agent's container, with the agent's user and environment
    Exec {
        /// Number of the replica to run the command in
        #[arg(long, default_value_t = 1)]
        replica: u32,
        #[command(flatten)]
        exec: ExecArgs,
    },
    /// Forward local ports to an agent until interrupted
    PortForward(forward::Forward),
    /// Set the number of replicas of an agent; the remaining replicas are not restarted
    Scale {
        #[command(flatten)]
        change: Change,
        /// New number of replicas, from 1 to 1000
        #[arg(allow_negative_numbers = true)]
        replicas: u32,
    },
    /// Move a replica and its checkpoint to another container
    Migrate(Migrate),
    /// Manage checkpoints, the saved state of an agent's replicas
    #[command(subcommand, visible_alias = "checkpoints")]
    Checkpoint(checkpoint::Verb),
    /// Roll an agent back to an earlier spec
    Rollback {
        #[command(flatten)]
        change: Change,
        /// Generation whose spec to restore [default: the last working generation that ran something different]
        #[arg(long, value_name = "GENERATION")]
        to: Option<Generation>,
    },
    /// Restart an agent's replicas a few at a time, and start those that have exited
    Restart(Changes),
    /// Start a stopped agent, or the replicas of an agent that have exited
    Start(Changes),
    /// Stop an agent without removing it
    Stop(Changes),
    /// Stop an agent until it is resumed; finished replicas do not run again on resume
    Pause(Changes),
    /// Resume a paused agent or a paused rollout
    Resume(Changes),
    /// Stop and remove an agent
    #[command(visible_aliases = ["remove", "delete"])]
    Rm {
        #[command(flatten)]
        changes: Changes,
        #[command(flatten)]
        sure: Sure,
    },
}

/// Which agent.
#[derive(Debug, Args)]
pub struct Which {
    /// Agent name or ID
    name: String,
}

/// Which agent to change, and how.
#[derive(Debug, Args)]
pub struct Change {
    /// Agent name or ID
    name: String,
    #[command(flatten)]
    how: How,
}

/// Which agents to change, and how.
#[derive(Debug, Args)]
pub struct Changes {
    #[command(flatten)]
    names: Names,
    #[command(flatten)]
    how: How,
}

/// Options of every change.
#[derive(Debug, Clone, Copy, Args)]
pub struct How {
    /// Apply the change only if the agent is at this version
    #[arg(long, value_name = "VERSION")]
    if_version: Option<Revision>,
    /// Show the effect of the change without applying it
    #[arg(long, conflicts_with = "wait")]
    dry_run: bool,
    /// Show each replica's progress until the change completes or fails, for up to 15m; `--wait=90s` sets another timeout
    #[arg(long, value_name = "SPAN", value_parser = lifetime, num_args = 0..=1, require_equals = true, default_missing_value = "15m")]
    wait: Option<u64>,
}

pub(super) async fn run(context: &Context, mut verb: Verb) -> Result<(), Failure> {
    let (client, output) = (&context.client, &context.output);
    if let Some((name, begun)) = verb.one() {
        *name = NamedKind::Agent.whole(client, name, begun).await?;
    }
    match verb {
        Verb::Deploy { name, how, spec } => deploy(context, name, how, &spec).await,
        Verb::Update { change, spec } => update(context, change, &spec).await,
        Verb::Run(asked) => job::run(context, *asked).await,
        Verb::Ls(listing) => {
            listing
                .show(output, Labelled::ByApi, async |page: &Page| {
                    client.agents(page).await
                })
                .await
        }
        Verb::Get(names) => {
            let act = async |name: &str| rows::agent(output, &client.agent(name).await?);
            NamedKind::Agent.each(client, &names.all, Begun::Tell, act).await
        }
        Verb::Explain(Which { name }) => {
            let page = Page {
                limit: Some(1000),
                ..Page::default()
            };
            output.list(&client.explain_agent(&name, &page).await?)
        }
        Verb::History(Which { name }) => rows::history(output, &client.agent_history(&name).await?),
        Verb::Migrate(asked) => migration::migrate(context, asked).await,
        Verb::Checkpoint(verb) => checkpoint::run(context, verb).await,
        Verb::Logs(asked) => logs::run(context, asked).await,
        Verb::Exec { replica, exec } => exec.run(client, ExecTarget::Replica(&exec.name, replica)).await,
        Verb::PortForward(forward) => forward.run(client).await,
        Verb::Scale { change, replicas } => {
            change
                .make(context, AgentAction::Scale(replicas), "scaled")
                .await?
        }
        Verb::Rollback { change, to } => {
            change
                .make(context, AgentAction::Rollback(to), "rolled back")
                .await?
        }
        Verb::Restart(changes) => {
            changes
                .make(context, AgentAction::Restart, "restarted", None)
                .await
        }
        Verb::Start(changes) => changes.make(context, AgentAction::Start, "started", None).await,
        Verb::Stop(changes) => changes.make(context, AgentAction::Stop, "stopped", None).await,
        Verb::Pause(changes) => changes.make(context, AgentAction::Pause, "paused", None).await,
        Verb::Resume(changes) => changes.make(context, AgentAction::Resume, "resumed", None).await,
        Verb::Rm { changes, sure } => {
            let sure = Some(sure).filter(|_| !changes.how.dry_run);
            changes
                .make(context, AgentAction::Delete, "stopped and removed", sure)
                .await
        }
    }
}

impl Verb {
    /// The name of a verb that is for one agent that is there.
    fn one(&mut self) -> Option<(&mut String, Begun)> {
        match self {
            Self::Explain(which) | Self::History(which) => Some((&mut which.name, Begun::Tell)),
            Self::Logs(asked) => Some((&mut asked.name, Begun::Tell)),
            Self::Migrate(asked) => Some((&mut asked.name, Begun::Ask)),
            Self::PortForward(forward) => Some((&mut forward.name, Begun::Ask)),
            Self::Exec { exec, .. } => Some((&mut exec.name, Begun::Ask)),
            Self::Update { change, .. } | Self::Scale { change, .. } | Self::Rollback { change, .. } => {
                Some((&mut change.name, Begun::Ask))
            }
            _ => None,
        }
    }
}

impl Changes {
    /// Changes one agent after the other. With `sure` it is a removal, which asks first.
    async fn make(
        &self,
        context: &Context,
        action: AgentAction<'_>,
        sentence: &str,
        sure: Option<Sure>,
    ) -> Result<(), Failure> {
        let client = &context.client;
        let act = async |name: &str| {
            if let Some(sure) = sure {
                sure.ask(async || Ok(removal::of_agent(&client.agent(name).await?)))
                    .await?;
            }
            let change = Change {
                name: name.to_owned(),
                how: self.how,
            };
            change.make(context, action, sentence).await?
        };
        NamedKind::Agent
            .each(client, &self.names.all, sure.map_or(Begun::Ask, Begun::from), act)
            .await
    }
}

impl Change {
    /// The outer error is the API's refusal of the change.
    async fn make(
        &self,
        context: &Context,
        action: AgentAction<'_>,
        sentence: &str,
    ) -> Result<Result<(), Failure>, ClientError> {
        self.make_with(context, action, sentence, |goal| goal).await
    }

    /// As [`Self::make`]. `demand` adds to what `--wait` waits for.
    async fn make_with(
        &self,
        context: &Context,
        action: AgentAction<'_>,
        sentence: &str,
        demand: fn(Goal) -> Goal,
    ) -> Result<Result<(), Failure>, ClientError> {
        let (Self { name, how }, Context { client, output }) = (self, context);
        let condition = condition(how.if_version);
        if how.dry_run {
            return Ok(rows::dry_run(
                output,
                &client.try_change_agent(name, action, condition).await?,
            ));
        }
        let changed = client.change_agent(name, action, condition).await?;
        let shown = output.changed(&format!("agent {name} will be {sentence}"), &changed);
        let goal = demand(Goal::of(action, changed.revision));
        Ok(shown.and(wait::until_done(client, name, goal, how.wait).await))
    }
}

/// The agent of this name, if there is one.
async fn find(client: &Client, name: &str) -> Result<Option<AgentView>, ClientError> {
    match client.agent(name).await {
        Err(error) if error.code() == Some("not_found") => Ok(None),
        found => found.map(Some),
    }
}

/// A whole spec that is to replace that of an existing agent.
struct Replacement {
    /// The agent's spec, as the manager sent it.
    current: Value,
    /// The new spec, with the fields of the current one that this program does not know, and so no file can set.
    wanted: Value,
    version: Revision,
}

impl Replacement {
    /// `None` if there is no such agent.
    async fn of(client: &Client, spec: &AgentSpec) -> Result<Option<Self>, ClientError> {
        let (agent, mut sent) = match client.agent_with_json(&spec.name).await {
            Err(error) if error.code() == Some("not_found") => return Ok(None),
            found => found?,
        };
        let (current, mut wanted) = (sent["spec"].take(), json!(spec));
        restore(&json!(agent.spec), &current, &mut wanted, StandIns::Literal);
        Ok(Some(Self {
            current,
            wanted,
            version: agent.version,
        }))
    }
}

async fn deploy(context: &Context, name: Option<Name>, how: How, spec: &SpecArgs) -> Result<(), Failure> {
    let (client, spec) = (&context.client, spec.read()?.named(name)?);
    let name = spec.name.to_string();
    let replacement = Replacement::of(client, &spec).await?;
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
async fn update(context: &Context, mut change: Change, spec: &SpecArgs) -> Result<(), Failure> {
    let (fields, expected, mut attempts) = (spec.read()?, change.how.if_version, 1..ATTEMPTS);
    loop {
        let (agent, sent) = context.client.agent_with_json(&change.name).await?;
        let spec = fields.over(&agent.spec, &sent["spec"])?;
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
