//! `quorate machine`: acts on all containers of a machine. A machine is not a stored object, but a name that its containers share.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use serde::Serialize;
use serde_json::json;

use crate::{
    CliError, Context,
    client::{Client, Condition, types::CordonRequest},
    migrations::drain::{self, DrainOptions, DrainTargets},
    model::{ContainerState, MACHINE_KEY, Name},
    output::{Row, or_dash},
    project::python::Inventory,
};

/// The most containers that a row of the table names.
const NAMED: usize = 5;

/// The arguments of `quorate machine`.
#[derive(Debug, Args)]
pub struct MachineArgs {
    #[command(subcommand)]
    verb: MachineCommand,
}

#[derive(Debug, Subcommand)]
enum MachineCommand {
    /// List machines, with their containers and replicas
    #[command(visible_alias = "list")]
    Ls,
    /// Move all replicas off a machine, respecting disruption budgets, and stop placing new ones in its containers
    Drain {
        /// Machine name
        name: String,
        #[command(flatten)]
        options: DrainOptions,
    },
    /// Cancel the drain of a machine's containers; replicas are not moved back
    Undrain {
        /// Machine name
        name: String,
    },
    /// Stop placing new agents in a machine's containers; agents that are already there keep running
    Cordon {
        /// Machine name
        name: String,
        /// Reason for the cordon, shown to other operators
        #[arg(
            long,
            default_value = "",
            hide_default_value = true,
            allow_hyphen_values = true
        )]
        reason: String,
    },
    /// Allow new agents in a machine's containers again
    Uncordon {
        /// Machine name
        name: String,
    },
}

#[derive(Debug, Default, Serialize)]
struct Machine {
    /// `None` for the containers whose machine is unknown.
    name: Option<String>,
    containers: Vec<Name>,
    ready: usize,
    /// The containers that are cordoned or drained.
    closed: usize,
    replicas: usize,
}

impl Row for Machine {
    fn head(_: bool) -> Vec<&'static str> {
        vec!["NAME", "READY", "CLOSED", "REPLICAS", "CONTAINERS"]
    }

    fn cells(&self, wide: bool) -> Vec<String> {
        let count = self.containers.len();
        let shown = if wide { count } else { count.min(NAMED) };
        let mut names: Vec<_> = self.containers[..shown].iter().map(Name::to_string).collect();
        names.extend((shown < count).then(|| format!("and {} more", count - shown)));
        vec![
            or_dash(self.name.as_ref()),
            format!("{}/{count}", self.ready),
            self.closed.to_string(),
            self.replicas.to_string(),
            names.join(", "),
        ]
    }
}

async fn machines(client: &Client) -> Result<Vec<Machine>, CliError> {
    // A runner that has just started reports its machine with its first inspection.
    let containers = client.inspected_containers().await?;
    let mut machines = BTreeMap::<_, Machine>::new();
    for container in containers {
        let machine = machines.entry(container.machine.clone()).or_default();
        machine.name = container.machine;
        machine.containers.push(container.name);
        machine.ready += usize::from(container.state == ContainerState::Ready);
        machine.closed += usize::from(container.cordoned.is_some() || container.drain.is_some());
        machine.replicas += container.agents;
    }
    Ok(machines.into_values().collect())
}

async fn find(client: &Client, name: &str) -> Result<Machine, CliError> {
    let found = machines(client)
        .await?
        .into_iter()
        .find(|one| one.name.as_deref() == Some(name));
    found.ok_or_else(|| CliError::missing(format!("there is no machine `{name}`")))
}

async fn targets(client: &Client, name: &str) -> Result<DrainTargets, CliError> {
    find(client, name).await?;
    let selector = format!("{MACHINE_KEY}={name}").parse().map_err(|why| {
        CliError::usage(
            format!("cannot select machine `{name}`: {why}"),
            "use `quorate container drain` for each container",
        )
    })?;
    Ok(DrainTargets::matching(selector))
}

/// Cordons a machine's containers, or uncordons them if there is no request.
async fn cordon(context: &Context, name: &str, request: Option<CordonRequest>) -> Result<(), CliError> {
    let (client, containers) = (&context.client, find(&context.client, name).await?.containers);
    for container in containers.iter().map(Name::as_str) {
        match &request {
            Some(request) => {
                client
                    .cordon_container(container, request, Condition::Any)
                    .await?
            }
            None => client.uncordon_container(container, Condition::Any).await?,
        };
    }
    let outcome = if request.is_some() {
        "cordoned"
    } else {
        "uncordoned"
    };
    let sentence = format!(
        "the {} container(s) of machine {name} were {outcome}",
        containers.len()
    );
    context
        .output
        .print_result(&sentence, &json!({"name": name, "containers": containers}))
}

pub(crate) async fn run(context: &Context, args: MachineArgs) -> Result<(), CliError> {
    let client = &context.client;
    match args.verb {
        MachineCommand::Ls => {
            let items = machines(client).await?;
            context.output.rows(&items, &json!({"items": items}))
        }
        MachineCommand::Drain { name, options } => {
            drain::drain(context, options.of(targets(client, &name).await?)).await
        }
        MachineCommand::Undrain { name } => drain::undrain(context, targets(client, &name).await?).await,
        MachineCommand::Cordon { name, reason } => {
            cordon(context, &name, Some(CordonRequest { reason })).await
        }
        MachineCommand::Uncordon { name } => cordon(context, &name, None).await,
    }
}
