//! `quorate agent`.

mod job;
mod logs;
mod rows;
mod spec;
mod wait;

use clap::{Args, Subcommand};

use self::spec::SpecArgs;
use super::{
    Context, Failure,
    container::{Selection, condition},
    exec::ExecArgs,
    output::all_pages,
    token::lifetime,
};
use crate::{
    client::{AgentAction, Client, ClientError, ExecTarget, Page, types::AgentView},
    model::{Generation, Name, Revision},
};

/// How often an update is made again on an agent that changed between the read and the write.
const ATTEMPTS: usize = 20;

/// What can be done with agents.
#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Deploys an agent from a file or from options, or replaces the spec of the one with that name
    #[command(
        after_help = "Examples:\n  quorate agent deploy -f agent.toml --wait\n  quorate agent deploy --name web --replicas 3 --spread zone -- python3 app.py"
    )]
    Deploy {
        /// Its name
        #[arg(long, required_unless_present = "file", conflicts_with = "file")]
        name: Option<Name>,
        #[command(flatten)]
        how: How,
        #[command(flatten)]
        spec: Box<SpecArgs>,
    },
    /// Runs a job, shows its output, and ends with its exit code
    #[command(
        after_help = "Examples:\n  quorate agent run --rm -- python3 -V\n  quorate agent run --name backup --timeout 10m -- ./backup.sh"
    )]
    Run(Box<job::Run>),
    /// Changes some fields of an agent's spec, and keeps the others
    #[command(
        after_help = "Examples:\n  quorate agent update web --env MODE=fast --wait\n  quorate agent update web --set update.max_parallel=2 -- python3 new.py"
    )]
    Update {
        #[command(flatten)]
        change: Change,
        #[command(flatten)]
        spec: Box<SpecArgs>,
    },
    /// Lists agents
    #[command(visible_alias = "list")]
    Ls(Selection),
    /// Shows one agent, with its replicas and its roll-out
    Get(Which),
    /// Says of each container why it has the agent, could take it, or not
    Explain(Which),
    /// Lists an agent's generations, and what each of them changed
    History(Which),
    /// Shows what an agent has printed
    #[command(
        after_help = "Examples:\n  quorate agent logs web -f --tail 20\n  quorate agent logs web --replica 2 --previous"
    )]
    Logs(logs::Asked),
    /// Runs a command beside an agent, as its user and in its environment
    #[command(
        after_help = "Examples:\n  quorate agent exec web -- env\n  quorate agent exec -it web --replica 2 -- sh"
    )]
    Exec {
        /// Which replica
        #[arg(long, default_value_t = 1)]
        replica: u32,
        #[command(flatten)]
        exec: ExecArgs,
    },
    /// Gives an agent another number of replicas; those that stay are not restarted
    Scale {
        #[command(flatten)]
        change: Change,
        /// How many, from 1 to 1000
        #[arg(allow_negative_numbers = true)]
        replicas: u32,
    },
    /// Goes back to an earlier spec
    Rollback {
        #[command(flatten)]
        change: Change,
        /// Whose spec; that of the last generation that ran something else if left out
        #[arg(long, value_name = "GENERATION")]
        to: Option<Generation>,
    },
    /// Replaces an agent's replicas, a few at a time, and starts those that have ended
    Restart(Change),
    /// Starts a stopped agent, or those of its replicas that have ended
    Start(Change),
    /// Stops an agent; it stays known
    Stop(Change),
    /// Stops an agent for now; replicas that have finished stay finished
    Pause(Change),
    /// Lets a paused agent go on, or its paused roll-out
    Resume(Change),
    /// Stops an agent and forgets it
    #[command(visible_alias = "remove")]
    Rm(Change),
}

/// Which agent.
#[derive(Debug, Args)]
pub struct Which {
    /// Its name or id
    name: String,
}

/// Which agent to change, and how.
#[derive(Debug, Args)]
pub struct Change {
    /// Its name or id
    name: String,
    #[command(flatten)]
    how: How,
}

/// Options of every change.
#[derive(Debug, Clone, Copy, Args)]
pub struct How {
    /// Only if it is at this version
    #[arg(long, value_name = "VERSION")]
    if_version: Option<Revision>,
    /// Show what it would lead to, and change nothing
    #[arg(long, conflicts_with = "wait")]
    dry_run: bool,
    /// Show each replica's progress until it is done or can't be; `--wait=90s` gives up sooner than after 15m
    #[arg(long, value_name = "SPAN", value_parser = lifetime, num_args = 0..=1, require_equals = true, default_missing_value = "15m")]
    wait: Option<u64>,
}

pub(super) async fn run(context: &Context, verb: Verb) -> Result<(), Failure> {
    let (client, output) = (&context.client, &context.output);
    let (change, action, sentence) = match verb {
        Verb::Deploy { name, how, spec } => return deploy(context, name, how, &spec).await,
        Verb::Update { change, spec } => return update(context, change, &spec).await,
        Verb::Run(asked) => return job::run(context, *asked).await,
        Verb::Ls(selection) => {
            let fetch = async |page: &Page| client.agents(page).await;
            return output.list(&all_pages(selection.page(), fetch).await?);
        }
        Verb::Get(Which { name }) => return rows::agent(output, &client.agent(&name).await?),
        Verb::Explain(Which { name }) => {
            let page = Page {
                limit: Some(1000),
                ..Page::default()
            };
            return output.list(&client.explain_agent(&name, &page).await?);
        }
        Verb::History(Which { name }) => return rows::history(output, &client.agent_history(&name).await?),
        Verb::Logs(asked) => return logs::run(context, asked).await,
        Verb::Exec { replica, exec } => {
            return exec.run(client, ExecTarget::Replica(&exec.name, replica)).await;
        }
        Verb::Scale { change, replicas } => (change, AgentAction::Scale(replicas), "scaled"),
        Verb::Rollback { change, to } => (change, AgentAction::Rollback(to), "rolled back"),
        Verb::Restart(change) => (change, AgentAction::Restart, "restarted"),
        Verb::Start(change) => (change, AgentAction::Start, "started"),
        Verb::Stop(change) => (change, AgentAction::Stop, "stopped"),
        Verb::Pause(change) => (change, AgentAction::Pause, "paused"),
        Verb::Resume(change) => (change, AgentAction::Resume, "resumed"),
        Verb::Rm(change) => (change, AgentAction::Delete, "stopped and forgotten"),
    };
    change.make(context, action, sentence).await?
}

impl Change {
    /// The outer error is the API's refusal of the change.
    async fn make(
        &self,
        context: &Context,
        action: AgentAction<'_>,
        sentence: &str,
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
        Ok(shown.and(wait::until_done(client, name, changed.revision, how.wait).await))
    }
}

/// The agent of this name, if there is one.
async fn find(client: &Client, name: &str) -> Result<Option<AgentView>, ClientError> {
    match client.agent(name).await {
        Err(error) if error.code() == Some("not_found") => Ok(None),
        found => found.map(Some),
    }
}

async fn deploy(context: &Context, name: Option<Name>, how: How, spec: &SpecArgs) -> Result<(), Failure> {
    let (client, spec) = (&context.client, spec.read()?.named(name)?);
    let name = spec.name.to_string();
    if how.if_version.is_some() || find(client, &name).await?.is_some() {
        return Change { name, how }
            .make(context, AgentAction::Update(&spec), "updated")
            .await?;
    }
    if how.dry_run {
        return rows::dry_run(&context.output, &client.try_deploy_agent(&spec).await?);
    }
    let created = client.deploy_agent(&spec).await?;
    context.output.created("agent", &created)?;
    wait::until_done(client, &created.id, created.version, how.wait).await
}

/// Changes the spec that it has read and no other, so that two updates at once both take effect.
async fn update(context: &Context, mut change: Change, spec: &SpecArgs) -> Result<(), Failure> {
    let (fields, expected, mut attempts) = (spec.read()?, change.how.if_version, 1..ATTEMPTS);
    loop {
        let agent = context.client.agent(&change.name).await?;
        change.how.if_version = expected.or(Some(agent.version));
        match change
            .make(
                context,
                AgentAction::Update(&fields.over(&agent.spec)?),
                "updated",
            )
            .await
        {
            Err(error) if error.status() == Some(412) && expected.is_none() && attempts.next().is_some() => {}
            done => return done?,
        }
    }
}
