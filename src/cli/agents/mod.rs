//! The `quorate agent` commands, which deploy, inspect, change and remove agents, and `quorate apply` and `quorate diff`.

pub(super) mod apply;
mod change;
pub(super) mod checkpoint;
mod data_loss;
pub(super) mod emergency;
#[cfg(test)]
mod file_tests;
mod forward;
pub(super) mod goal;
pub(super) mod history;
pub(super) mod job;
pub(super) mod logs;
pub(super) mod pace;
mod replace;
pub(super) mod rows;
pub(super) mod spec;
pub(super) mod submit;
mod upload;
pub(super) mod wait;

use clap::{Args, Subcommand};

use self::{
    change::{Change, ChangeArgs, Changes},
    spec::SpecArgs,
    submit::permission::{AllowArgs, DataArgs, Permission},
};
use super::{
    CliError, Context,
    args::{
        confirm::ConfirmArgs,
        listing::{Labelled, Listing},
        names::{NamedKind, Names, PrefixPolicy},
    },
    migrations::migration::{self, Migrate},
    streams::exec::ExecArgs,
};
use crate::{
    client::{
        AgentAction, Client, ClientError, ExecTarget, Page,
        types::{AgentView, Danger},
    },
    model::{Generation, Name},
    project::spec::unset::{self, Unset},
};

/// The subcommands of `quorate agent`.
#[derive(Debug, Subcommand)]
pub enum AgentCommand {
    /// Deploy an agent from a file or flags, or deploy an existing one again, which keeps its earlier flags and updates; to
    /// deploy your own code, use `quorate deploy`
    Deploy {
        /// Agent name
        #[arg(long, required_unless_present = "file", conflicts_with = "file")]
        name: Option<Name>,
        #[command(flatten)]
        how: ChangeArgs,
        #[command(flatten)]
        allow: AllowArgs,
        #[command(flatten)]
        spec: Box<SpecArgs>,
        #[command(flatten)]
        unset: Unset,
    },
    /// Run a job, stream its output, and exit with its exit code
    Run(Box<job::Run>),
    /// Change the given fields of an agent's spec, leaving the others unchanged
    Update {
        #[command(flatten)]
        change: Change,
        /// Remove a setting, such as `schedule`, `env.MODE` or `secrets.NAME` (repeatable)
        #[arg(long, value_name = "KEY", value_parser = unset::key)]
        unset: Vec<String>,
        #[command(flatten)]
        allow: AllowArgs,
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
    Explain(AgentArgs),
    /// List an agent's generations (versions of its spec), the fields that each one changed, and its code
    History(AgentArgs),
    /// Show an agent's output
    Logs(logs::LogsArgs),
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
        #[command(flatten)]
        allow: DataArgs,
    },
    /// Move a replica and its checkpoint (saved state) to another container
    Migrate(Migrate),
    /// Manage checkpoints, the saved state of an agent's replicas
    #[command(subcommand, visible_alias = "checkpoints")]
    Checkpoint(checkpoint::CheckpointCommand),
    /// Restart a replica from an earlier save of its files; the files that this replaces are kept, so it can be undone
    Restore(history::Restore),
    /// List or download the files in a save of a replica, which need not be running
    Files(history::Files),
    /// Roll an agent back to an earlier spec; settings that restrict access stay
    Rollback {
        #[command(flatten)]
        change: Change,
        /// Generation (spec version) to restore [default: the last working generation that ran something different]
        #[arg(long, value_name = "GENERATION")]
        to: Option<Generation>,
        /// Also restore each replica's state directory or checkpoint as that generation left it; the replicas restart together
        #[arg(long)]
        restore_data: bool,
        #[command(flatten)]
        allow: AllowArgs,
    },
    /// Restart an agent's replicas a few at a time, and start those that have exited
    Restart {
        #[command(flatten)]
        changes: Changes,
        /// Restart even if that deletes files that a replica has written and does not keep
        #[arg(long)]
        discard_data: bool,
    },
    /// Start a stopped agent, the replicas of an agent that have exited, or a run of a scheduled job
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
        sure: ConfirmArgs,
    },
}

/// The argument that selects one agent.
#[derive(Debug, Args)]
pub struct AgentArgs {
    /// Agent name or ID
    pub(crate) name: String,
}

pub(super) async fn run(context: &Context, mut verb: AgentCommand) -> Result<(), CliError> {
    let (client, output) = (&context.client, &context.output);
    if let Some((name, begun)) = verb.one() {
        *name = NamedKind::Agent.whole(client, name, begun).await?;
    }
    match verb {
        AgentCommand::Deploy {
            name,
            how,
            allow,
            spec,
            unset,
        } => replace::deploy(context, name, how, allow, &spec, unset).await,
        AgentCommand::Update {
            change,
            allow,
            spec,
            unset,
        } => replace::update(context, change, allow, &spec, unset).await,
        AgentCommand::Run(asked) => job::run(context, *asked).await,
        AgentCommand::Ls(listing) => {
            listing
                .show(output, Labelled::ByApi, async |page: &Page| {
                    client.agents(page).await
                })
                .await
        }
        AgentCommand::Get(names) => {
            let act = async |name: &str| rows::show(context, name).await;
            NamedKind::Agent
                .each(client, &names.all, PrefixPolicy::Tell, act)
                .await
        }
        AgentCommand::Explain(AgentArgs { name }) => {
            let page = Page {
                limit: Some(1000),
                ..Page::default()
            };
            output.list(&client.explain_agent(&name, &page).await?)
        }
        AgentCommand::History(AgentArgs { name }) => {
            rows::history(output, &client.agent_history(&name).await?)
        }
        AgentCommand::Migrate(asked) => migration::migrate(context, asked).await,
        AgentCommand::Checkpoint(verb) => checkpoint::run(context, verb).await,
        AgentCommand::Restore(asked) => Box::pin(history::restore(context, asked)).await,
        AgentCommand::Files(asked) => Box::pin(history::files(context, asked)).await,
        AgentCommand::Logs(asked) => logs::run(context, asked).await,
        AgentCommand::Exec { replica, exec } => {
            exec.run(client, ExecTarget::Replica(&exec.name, replica)).await
        }
        AgentCommand::PortForward(forward) => forward.run(client).await,
        AgentCommand::Scale {
            change,
            replicas,
            allow,
        } => {
            let action = AgentAction::Scale(replicas);
            change.make(context, action, "scaled", &allow.permission()).await
        }
        AgentCommand::Rollback {
            change,
            to,
            restore_data,
            allow,
        } => {
            let action = if restore_data {
                AgentAction::RollbackWithData
            } else {
                AgentAction::Rollback
            };
            change
                .make(context, action(to), "rolled back", &allow.permission())
                .await
        }
        AgentCommand::Restart {
            changes,
            discard_data,
        } => {
            let permission = Permission::default().with(Danger::DiscardData, discard_data);
            changes
                .make_with(context, AgentAction::Restart, "restarted", &permission, None)
                .await
        }
        AgentCommand::Start(changes) => changes.make(context, AgentAction::Start, "started").await,
        AgentCommand::Stop(changes) => changes.make(context, AgentAction::Stop, "stopped").await,
        AgentCommand::Pause(changes) => changes.make(context, AgentAction::Pause, "paused").await,
        AgentCommand::Resume(changes) => changes.make(context, AgentAction::Resume, "resumed").await,
        AgentCommand::Rm { changes, sure } => {
            let sure = (!changes.how.dry_run).then_some(sure);
            let (sentence, permission) = ("stopped and removed", Permission::default());
            changes
                .make_with(context, AgentAction::Delete, sentence, &permission, sure)
                .await
        }
    }
}

impl AgentCommand {
    /// The name of a verb that is for one agent that is there.
    fn one(&mut self) -> Option<(&mut String, PrefixPolicy)> {
        match self {
            Self::Explain(which) | Self::History(which) => Some((&mut which.name, PrefixPolicy::Tell)),
            Self::Logs(asked) => Some((asked.name.as_mut()?, PrefixPolicy::Tell)),
            Self::Migrate(asked) => Some((&mut asked.name, PrefixPolicy::Ask)),
            Self::Restore(asked) => Some((&mut asked.name, PrefixPolicy::Ask)),
            Self::Files(asked) => Some((&mut asked.name, PrefixPolicy::Tell)),
            Self::PortForward(forward) => Some((&mut forward.name, PrefixPolicy::Ask)),
            Self::Exec { exec, .. } => Some((&mut exec.name, PrefixPolicy::Ask)),
            Self::Update { change, .. } | Self::Scale { change, .. } | Self::Rollback { change, .. } => {
                Some((&mut change.name, PrefixPolicy::Ask))
            }
            _ => None,
        }
    }
}

/// The agent of this name, if there is one.
pub(super) async fn find(client: &Client, name: &str) -> Result<Option<AgentView>, ClientError> {
    match client.agent(name).await {
        Err(error) if error.code() == Some("not_found") => Ok(None),
        found => found.map(Some),
    }
}
