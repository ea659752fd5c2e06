//! The client commands of the CLI: `quorate <noun> <verb>` mirrors the HTTP API.
//!
//! Commands reach the cluster only through [`client`](crate::client). `cluster init`, `setup` and `join` also write the
//! files that a manager or a runner starts from. The long-running processes
//! (`manager`, `runner`, `dev`) are not defined here; `main` adds them alongside these commands.
//!
//! This crate is internal, and any release may change it. The crate `quorate` maps all crates.
//!
//! In this table, `cli` stands for the root and all modules without a row of their own.
//!
//! | module | purpose | may import from this crate |
//! |---|---|---|
//! | `terminal` | errors, progress, input and units | |
//! | `prefix` | adds a namespace's prefix to names | `terminal` |
//! | `project` | turns a project directory, a Compose file or a spec file into specs and bundles | `terminal` `prefix` |
//! | `cli` | the commands: their arguments, requests and output | `terminal` `prefix` `project` |

#![cfg_attr(not(test), warn(unused_crate_dependencies))]

mod access;
mod agents;
mod args;
mod cluster;
mod configs;
mod connection;
mod containers;
mod deploy;
mod engines;
mod gateway;
mod hub;
mod interrupt;
mod liveness;
mod migrations;
mod output;
mod prefix;
mod project;
mod streams;
mod terminal;

use std::{sync::Arc, time::Duration};

use clap::{Args, Subcommand};
use futures::future::LocalBoxFuture;
use quorate_archive::{self as archive, backup_store};
use quorate_client as client;
use quorate_model as model;
use quorate_runtime::{backoff, config, dns};
use quorate_security as security;

use self::output::{Format, Output};
pub use self::{
    args::help::{with_examples, with_overview, with_short_deploy_help},
    cluster::snapshot::Restore,
    connection::connect::Connect,
};
use crate::{
    client::{ChangeGate, Client},
    model::text::escaped,
    terminal::error::CliError,
};

/// What scripts may rely on, for `quorate help`.
pub const EXIT_CODES: &str = "\
Exit codes:
  0  success
  1  failure
  2  invalid command or request
  3  object not found
  4  conflict: the object already exists, is busy, or is not at the expected version
  5  no manager responds, or there is no quorum; nothing was changed
  6  unknown outcome: check whether the change was applied before you try again
  7  the token is missing or invalid, or does not permit the operation
`agent run`, `agent exec` and `container exec` exit with the exit code of the command that they run.";

/// Options of every noun.
#[derive(Debug, Clone, Args)]
pub struct Global {
    /// Which cluster, and as whom.
    #[command(flatten)]
    pub connect: Connect,
    #[command(flatten)]
    namespace: args::prefix::NamespaceArgs,
    /// Timeout for each request to the managers; commands that wait or follow can run for longer
    #[arg(id = "request_timeout", long = "timeout", alias = "request-timeout", global = true, value_name = "TIME", default_value = "5s", value_parser = connection::timeouts::timeout, help_heading = "Cluster")]
    timeout: Duration,
    /// Log each request to standard error, with its manager, duration and result; `deploy` also shows replica states, the
    /// program's output and advice
    #[arg(short, long, global = true, help_heading = "Output")]
    verbose: bool,
    /// Output format: table, wide, json, jsonl (one object per line), yaml, name, or jsonpath=PATH
    #[arg(
        short,
        long,
        global = true,
        value_name = "FORMAT",
        default_value = "table",
        help_heading = "Output"
    )]
    pub output: Format,
    /// Print only names (same as `-o name`)
    #[arg(short, long, global = true, help_heading = "Output")]
    quiet: bool,
    /// Omit the header row of tables
    #[arg(long, global = true, help_heading = "Output")]
    no_headers: bool,
}

impl Global {
    /// A client for a cluster, as the options want it.
    fn client(&self, target: &connection::connect::Target) -> Result<Client, CliError> {
        let mut builder = target.builder()?.timeout(self.timeout);
        if self.verbose {
            builder = builder.trace(|line| eprintln!("> {}", escaped(line)));
        }
        Ok(builder.build()?)
    }
}

/// The top-level client commands.
#[derive(Debug, Subcommand)]
pub enum CliCommand {
    /// Deploy a project: upload its code and dependencies, run it as an agent, and wait until it is healthy
    Deploy(Box<deploy::DeployArgs>),
    /// Write a commented quorate.toml for `quorate deploy`
    Init(deploy::init::InitArgs),
    /// Manage the cluster: status, health, managers, backups, join tokens and bootstrap
    #[command(subcommand, visible_alias = "clusters")]
    Cluster(cluster::commands::ClusterCommand),
    /// Show and start scheduled backups, and send them to S3; `cluster snapshot restore` restores one
    #[command(subcommand, visible_alias = "backups")]
    Backup(cluster::backup::BackupCommand),
    /// Manage configs: named, versioned values that agents read and watch
    #[command(subcommand, visible_alias = "configs")]
    Config(configs::config::ConfigCommand),
    /// Manage the containers that host agents
    #[command(subcommand, visible_alias = "containers")]
    Container(containers::container::ContainerCommand),
    /// List, drain and cordon the machines that host containers
    #[command(visible_alias = "machines")]
    Machine(containers::machine::MachineArgs),
    /// Scan networks for unregistered containers, and list those awaiting approval
    #[command(subcommand)]
    Discovery(engines::discovery::DiscoveryCommand),
    /// Manage agents (long-running programs and jobs): deploy, run, update, scale and read logs
    #[command(subcommand, visible_alias = "agents")]
    Agent(agents::AgentCommand),
    /// List, show and cancel migrations (moves of replicas between containers)
    #[command(subcommand, visible_alias = "migrations")]
    Migration(migrations::migration::MigrationCommand),
    /// Manage container pools, which create containers from an image when agents need capacity
    #[command(subcommand, visible_alias = "pools")]
    Pool(engines::pool::PoolCommand),
    /// Use the message broker: send and receive messages, and manage mailboxes and dead letters (undeliverable messages)
    #[command(subcommand)]
    Hub(hub::HubCommand),
    /// Inspect and change the keys of keyed agents: their state, timers and waiting messages
    #[command(subcommand, visible_alias = "keys")]
    Key(hub::keys::KeyCommand),
    /// Show the URLs and calls of exposed agents, and choose which of them may be called without a token
    #[command(subcommand)]
    Gateway(gateway::GatewayCommand),
    /// Create or update agents and configs from spec files or a Compose file
    Apply(agents::apply::Apply),
    /// Show what `apply` would change, field by field; exits with 1 if anything differs
    Diff(agents::apply::Files),
    /// Manage secrets: values that are given only to the agents that reference them
    #[command(subcommand, visible_alias = "secrets")]
    Secret(configs::secret::SecretCommand),
    /// Print the reference for the local API that agents call on their container's runner
    AgentApi,
    /// Manage the Docker Engines whose containers the cluster watches
    #[command(subcommand, visible_alias = "engines")]
    Engine(engines::engine::EngineCommand),
    /// Show or follow events of containers, agents, Docker Engines, container pools, mailboxes and the circuit breaker that
    /// slows down failover
    #[command(visible_alias = "event")]
    Events(cluster::events::EventsArgs),
    /// Manage API tokens
    #[command(subcommand, visible_alias = "tokens")]
    Token(access::token::TokenCommand),
    /// Log in to a cluster: save its endpoints, its CA certificate and your API token as the current context
    Login(access::login::LoginArgs),
    /// Manage contexts: the clusters that you have logged in to
    #[command(subcommand, visible_alias = "contexts")]
    Context(access::context::ContextCommand),
    /// Print a shell script that completes commands, flags and object names
    Completion(args::completion::CompletionArgs),
    /// Write a man page for each command
    Man(args::help::Manual),
    /// Show the version of this program and of each manager
    Version(cluster::version::VersionArgs),
    /// Pause many agents at once in an emergency, and later resume exactly those agents
    #[command(subcommand)]
    Emergency(agents::emergency::EmergencyCommand),
    /// Open the dashboard in a browser, signed in
    #[command(visible_alias = "ui")]
    Dashboard(access::dashboard::DashboardArgs),
    /// Create a cluster on this machine, and print the commands that add managers, workers and admins
    Setup(Box<cluster::setup::found::SetupArgs>),
    /// Add this machine to a cluster, as a worker or as a manager
    Join(Box<cluster::setup::join::JoinArgs>),
    /// Print a `quorate join` or `quorate login` command with a new token
    Invite(cluster::setup::invite::InviteArgs),
    /// Drain a machine and take it out of the cluster; its data is kept
    Leave(cluster::setup::leave::LeaveArgs),
    /// Manage namespaces: name prefixes with their own tokens and quotas
    #[command(subcommand, visible_alias = "namespaces")]
    Namespace(access::namespace::NamespaceCommand),
    /// Manage the rules for single sign-on with OpenID Connect: people, CI jobs and callers of the gateway
    #[command(subcommand)]
    Sso(access::sso::SsoCommand),
    /// List agents (short for `agent ls`)
    Ls(args::listing::Listing),
    /// Show an agent's output (short for `agent logs`)
    Logs(agents::logs::LogsArgs),
    /// Show the cluster status as one manager sees it (short for `cluster status`)
    Status,
}

/// The verbs that work on a manager's data, and so are not for [`run`].
#[derive(Debug)]
pub enum OnData<'a> {
    /// `cluster recover`.
    Recover(&'a cluster::commands::Recover),
    /// `cluster snapshot restore`.
    Restore(&'a Restore),
    /// `cluster upgrade-data`.
    Upgrade(&'a cluster::commands::UpgradeData),
}

impl CliCommand {
    /// The arguments of a verb that works on a manager's data.
    pub fn on_data(&self) -> Option<OnData<'_>> {
        match self {
            Self::Cluster(cluster::commands::ClusterCommand::Recover(asked)) => Some(OnData::Recover(asked)),
            Self::Cluster(cluster::commands::ClusterCommand::UpgradeData(asked)) => {
                Some(OnData::Upgrade(asked))
            }
            Self::Cluster(cluster::commands::ClusterCommand::Snapshot(
                cluster::snapshot::SnapshotCommand::Restore(asked),
            )) => Some(OnData::Restore(asked)),
            _ => None,
        }
    }

    /// Replaces a top-level shortcut with the command that it stands for.
    fn expanded(self) -> Self {
        match self {
            Self::Ls(listing) => Self::Agent(agents::AgentCommand::Ls(listing)),
            Self::Logs(asked) => Self::Agent(agents::AgentCommand::Logs(asked)),
            Self::Status => Self::Cluster(cluster::commands::ClusterCommand::Status),
            other => other,
        }
    }

    /// The command that lists its objects.
    fn list(&self) -> Option<String> {
        let command = match self {
            Self::Cluster(cluster::commands::ClusterCommand::JoinToken(_)) => "cluster join-token ls",
            Self::Cluster(_) => "cluster managers",
            Self::Config(_) => "config ls",
            Self::Container(_) => "container ls",
            Self::Machine(_) => "machine ls",
            Self::Discovery(_) => "discovery status",
            Self::Agent(
                agents::AgentCommand::Restore(agents::history::Restore { name, .. })
                | agents::AgentCommand::Files(agents::history::Files { name, .. }),
            ) => return Some(format!("agent checkpoint ls {}", escaped(name))),
            Self::Agent(agents::AgentCommand::Checkpoint(_)) => "agent checkpoint ls AGENT",
            Self::Agent(_) => "agent ls",
            Self::Emergency(_) => "emergency ls",
            Self::Gateway(_) => "gateway ls",
            Self::Key(_) => "key ls AGENT",
            Self::Migration(_) => "migration ls",
            Self::Pool(_) => "pool ls",
            Self::Hub(hub::HubCommand::DeadLetters(_)) => "hub dead-letters ls",
            Self::Hub(hub::HubCommand::Inbox(_) | hub::HubCommand::Subscribe(_)) => "hub mailbox",
            Self::Secret(_) => "secret ls",
            Self::Engine(engines::engine::EngineCommand::Network(_)) => "engine network ls ENGINE",
            Self::Engine(_) => "engine ls",
            Self::Token(_) => "token ls",
            Self::Namespace(_) => "namespace ls",
            Self::Sso(_) => "sso ls",
            _ => return None,
        };
        Some(command.to_owned())
    }
}

/// What a verb needs.
#[derive(Debug)]
struct Context {
    client: Client,
    output: Output,
}

/// Does what a noun says, and returns the process's exit code (see [`EXIT_CODES`]). `command` is the
/// whole command line, for completion.
pub async fn run(global: Global, noun: CliCommand, command: &mut clap::Command) -> u8 {
    match dispatch(global, noun, command).await {
        Ok(()) => 0,
        Err(failure) => {
            failure.print();
            failure.exit_code()
        }
    }
}

/// Like [`run`], but compiled as part of this library. An `async fn` is compiled in the crate that awaits it, so the binary would
/// otherwise get a second copy of the generic code that the commands use.
#[inline(never)]
pub fn run_boxed(global: Global, noun: CliCommand, command: &mut clap::Command) -> LocalBoxFuture<'_, u8> {
    Box::pin(run(global, noun, command))
}

async fn dispatch(global: Global, noun: CliCommand, command: &mut clap::Command) -> Result<(), CliError> {
    let format = if global.quiet {
        Format::Name
    } else {
        global.output.clone()
    };
    let output = Output::new(format).headers(!global.no_headers);
    let mut noun = match noun.expanded() {
        CliCommand::Completion(asked) => return Box::pin(args::completion::run(&asked, command)).await,
        CliCommand::Cluster(cluster::commands::ClusterCommand::Init(asked)) => {
            return cluster::commands::init(&asked, &output);
        }
        CliCommand::Cluster(cluster::commands::ClusterCommand::Snapshot(
            cluster::snapshot::SnapshotCommand::Inspect(asked),
        )) => {
            return Box::pin(cluster::snapshot::inspect(&asked, &output)).await;
        }
        CliCommand::Init(asked) => return deploy::init::run(asked, &output),
        CliCommand::AgentApi => return output::print(include_bytes!("../../docs/reference/local-api.md")),
        CliCommand::Login(asked) => return Box::pin(access::login::login(&global, asked, &output)).await,
        CliCommand::Context(verb) => return Box::pin(access::context::run(&global, verb, &output)).await,
        CliCommand::Man(asked) => return args::help::manual(&asked, command, &output),
        CliCommand::Version(asked) => return Box::pin(cluster::version::run(&global, &asked, &output)).await,
        CliCommand::Setup(asked) => {
            return Box::pin(cluster::setup::found::run(&global, &asked, &output)).await;
        }
        CliCommand::Join(asked) => {
            return Box::pin(cluster::setup::join::run(&global, &asked, &output)).await;
        }
        CliCommand::Leave(asked) => {
            return Box::pin(cluster::setup::leave::run(&global, &asked, &output)).await;
        }
        CliCommand::Deploy(mut asked) => {
            asked.verbose = global.verbose;
            CliCommand::Deploy(asked)
        }
        noun => noun,
    };
    let target = global.connect.target()?;
    let prefix = global.namespace.resolve(target.context.as_ref())?;
    let choice = Arc::new(global.connect.choice());
    // A deployment builds for a long time before its first change.
    if matches!(&noun, CliCommand::Deploy(asked) if !asked.dry_run) {
        choice.pass()?;
    }
    let client = global.client(&target)?.gated(choice);
    let context = Context {
        client: Box::pin(prefix.enter(&mut noun, client)).await?,
        output,
    };
    let list = noun.list();
    let may_change_managers = matches!(noun, CliCommand::Cluster(_));
    let done = ask(&context, noun).await;
    if let (Ok(()), Some(name)) = (&done, &target.context) {
        Box::pin(connection::membership::follow(
            &context.client,
            name,
            may_change_managers,
        ))
        .await;
    }
    let Err(failure) = done else { return Ok(()) };
    let failure = Box::pin(args::prefix::explain(failure, &context.client)).await;
    let failure = Box::pin(access::sso::sign_in::explain(failure, &context.client, &target)).await;
    Err(failure.listed_by(list.as_deref()).of_cluster(target.found))
}

/// Does what is done by asking the managers. Each command is boxed, so that no future contains those of all commands.
fn ask(context: &Context, noun: CliCommand) -> LocalBoxFuture<'_, Result<(), CliError>> {
    match noun {
        CliCommand::Cluster(verb) => Box::pin(cluster::commands::run(context, verb)),
        CliCommand::Backup(verb) => Box::pin(cluster::backup::run(context, verb)),
        CliCommand::Config(verb) => Box::pin(configs::config::run(context, verb)),
        CliCommand::Machine(args) => Box::pin(containers::machine::run(context, args)),
        CliCommand::Container(verb) => Box::pin(containers::container::run(context, verb)),
        CliCommand::Discovery(verb) => Box::pin(engines::discovery::run(context, verb)),
        CliCommand::Agent(verb) => Box::pin(agents::run(context, verb)),
        CliCommand::Emergency(verb) => Box::pin(agents::emergency::run(context, verb)),
        CliCommand::Migration(verb) => Box::pin(migrations::migration::run(context, verb)),
        CliCommand::Pool(verb) => Box::pin(engines::pool::run(context, verb)),
        CliCommand::Hub(verb) => Box::pin(hub::run(context, verb)),
        CliCommand::Key(verb) => Box::pin(hub::keys::run(context, verb)),
        CliCommand::Gateway(verb) => Box::pin(gateway::run(context, verb)),
        CliCommand::Deploy(asked) => Box::pin(async move { deploy::run(context, &asked).await }),
        CliCommand::Apply(asked) => Box::pin(agents::apply::apply(context, asked)),
        CliCommand::Diff(files) => Box::pin(agents::apply::diff(context, files)),
        CliCommand::Secret(verb) => Box::pin(configs::secret::run(context, verb)),
        CliCommand::Engine(verb) => Box::pin(engines::engine::run(context, verb)),
        CliCommand::Events(asked) => Box::pin(cluster::events::run(context, asked)),
        CliCommand::Token(verb) => Box::pin(access::token::run(context, verb)),
        CliCommand::Namespace(verb) => Box::pin(access::namespace::run(context, verb)),
        CliCommand::Sso(verb) => Box::pin(access::sso::run(context, verb)),
        CliCommand::Dashboard(asked) => {
            Box::pin(async move { access::dashboard::run(context, &asked).await })
        }
        CliCommand::Invite(asked) => Box::pin(cluster::setup::invite::run(context, asked)),
        CliCommand::Ls(_) | CliCommand::Logs(_) | CliCommand::Status => ask(context, noun.expanded()),
        // They are done before a client is made.
        CliCommand::AgentApi
        | CliCommand::Setup(_)
        | CliCommand::Join(_)
        | CliCommand::Leave(_)
        | CliCommand::Init(_)
        | CliCommand::Login(_)
        | CliCommand::Context(_)
        | CliCommand::Completion(_)
        | CliCommand::Man(_)
        | CliCommand::Version(_) => Box::pin(async { Ok(()) }),
    }
}

#[cfg(test)]
#[path = "args/parse_tests.rs"]
mod tests;
