//! `quorate container`.

use std::{collections::BTreeMap, time::Duration};

use clap::Subcommand;

use super::{details::show, stats};
use crate::{
    CliError, Context,
    args::{
        confirm::{agreed, can_ask},
        listing::{Labelled, Listing},
        names::{NamedKind, Names, PrefixPolicy},
        removal::{self, Removal},
    },
    client::{
        Condition, ExecTarget, Page,
        types::{ApproveRequest, ContainerRequest, ContainerView, CordonRequest, LabelRequest},
    },
    migrations::drain,
    model::{DrainState, HealthStatus, Labels, Name, Resources, Revision},
    output::{Row, age, ago, bytes, or_dash, word},
    streams::echo::echoed,
    terminal::units::{cpu, lifetime, size},
};

/// The subcommands of `quorate container`.
#[derive(Debug, Subcommand)]
pub enum ContainerCommand {
    /// List containers
    #[command(visible_aliases = ["list", "ps"])]
    Ls(Listing),
    /// Show containers, with their labels and the host information that their runners detected
    #[command(visible_aliases = ["inspect", "describe", "show"])]
    Get(Names),
    /// Show a container's recent CPU, memory, disk and network usage
    Stats {
        /// Container name or id
        name: String,
        /// Period of recent resource usage to summarize, up to 1h
        #[arg(long, value_name = "TIME", default_value = "10m", value_parser = lifetime)]
        last: u64,
    },
    /// Run a command in a container as the runner's user (requires the admin role)
    Exec(crate::streams::exec::ExecArgs),
    /// Measure latency and throughput to a container by sending data there and back
    Echo {
        /// Container name or id
        name: String,
        /// Amount of test data to send to the container and back, such as `64MiB`; at most 1 GiB
        #[arg(long, value_name = "SIZE", default_value = "1MiB", value_parser = size)]
        bytes: u64,
    },
    /// Register a container before its runner joins
    Register {
        /// Container name; the runner must join under this name, with a token from `cluster join-token create --name`
        name: Name,
        /// Label to set, as `key=value` (repeatable)
        #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
        label: Vec<(String, String)>,
    },
    /// Approve a candidate, an untrusted container that a network scan found. Verify its key fingerprint, because
    /// a candidate chooses its own name
    Approve {
        /// Container name or id
        name: String,
        /// Expected key fingerprint, as shown in the runner's log; if omitted on a terminal, you are prompted to confirm
        /// the candidate's fingerprint
        #[arg(long, value_name = "HEX")]
        fingerprint: Option<String>,
    },
    /// Stop placing new agents in containers; agents that are already there keep running
    Cordon {
        #[command(flatten)]
        names: Names,
        /// Reason for the cordon, shown to other operators
        #[arg(
            long,
            default_value = "",
            hide_default_value = true,
            allow_hyphen_values = true
        )]
        reason: String,
        /// Fail unless the container is at this version
        #[arg(long, value_name = "VERSION")]
        if_version: Option<Revision>,
    },
    /// Allow new agents in cordoned containers again
    Uncordon {
        #[command(flatten)]
        names: Names,
        /// Fail unless the container is at this version
        #[arg(long, value_name = "VERSION")]
        if_version: Option<Revision>,
    },
    /// Move all replicas out of containers, respecting disruption budgets, and stop placing new ones there
    Drain(drain::Drain),
    /// Cancel a drain and allow new agents again; replicas are not moved back
    Undrain(drain::DrainTargets),
    /// Replace all operator-set labels of a container; without --label, remove them
    Label {
        /// Container name or id
        name: String,
        /// Label to set, as `key=value` (repeatable)
        #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
        label: Vec<(String, String)>,
        /// Fail unless the container is at this version
        #[arg(long, value_name = "VERSION")]
        if_version: Option<Revision>,
    },
    /// Cap the CPU and memory available to agents in a container, even if its runner reports more. An omitted value
    /// means no limit
    Limit {
        /// Container name or id
        name: String,
        /// CPU limit, such as `500m` or `2cores`; a whole number without a unit is in thousandths of a core
        #[arg(long, value_name = "CPU", default_value = "0", hide_default_value = true, value_parser = cpu)]
        cpu: u64,
        /// Memory limit, such as `4GiB`
        #[arg(long, value_name = "SIZE", default_value = "0", hide_default_value = true, value_parser = size)]
        memory: u64,
        /// Fail unless the container is at this version
        #[arg(long, value_name = "VERSION")]
        if_version: Option<Revision>,
    },
    /// Unregister containers that have no agents
    #[command(visible_aliases = ["remove", "delete"])]
    Rm(Removal),
}

/// `key=value`.
pub(crate) fn pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err(format!("`{text}` is not of the form key=value")),
    }
}

/// Labels out of pairs.
pub(crate) fn labels(pairs: Vec<(String, String)>) -> Result<Labels, CliError> {
    let pairs: BTreeMap<_, _> = pairs.into_iter().collect();
    Labels::new(pairs).map_err(|error| CliError::usage(error.to_string(), "write it as --label key=value"))
}

/// What a change expects.
pub(crate) fn condition(version: Option<Revision>) -> Condition {
    version.map_or(Condition::Any, Condition::Version)
}

impl Row for ContainerView {
    fn head(wide: bool) -> Vec<&'static str> {
        let mut head = vec!["NAME", "STATE", "AGENTS", "CPU", "MEMORY", "AGE", "REASON"];
        if wide {
            head.extend([
                "ID", "ADDRESS", "MANAGER", "IMAGE", "NETWORKS", "RUNNER", "MACHINE", "LABELS",
            ]);
        }
        head
    }

    fn cells(&self, wide: bool) -> Vec<String> {
        let mut cells = vec![
            self.name.to_string(),
            standing(self),
            self.agents.to_string(),
            format!("{}/{}m", self.used.cpu_millis, self.resources.cpu_millis),
            format!(
                "{}/{}",
                bytes(self.used.memory_bytes),
                bytes(self.resources.memory_bytes)
            ),
            age(self.registered_at),
            why(self),
        ];
        if wide {
            let labels: Vec<_> = self.labels.iter().map(|(k, v)| format!("{k}={v}")).collect();
            cells.extend([
                self.id.to_string(),
                or_dash(self.address.as_ref()),
                or_dash(self.manager),
                or_dash(self.image.as_ref()),
                self.networks.iter().collect::<Vec<_>>().join(","),
                runner(self),
                or_dash(self.machine.as_ref()),
                labels.join(","),
            ]);
        }
        cells
    }
}

/// Why it is in its state, and what else a person has to know.
fn why(container: &ContainerView) -> String {
    let cordoned = container.cordoned.as_ref().filter(|why| !why.is_empty());
    let cordoned = cordoned.map(|why| format!("cordoned: {why}"));
    let reason = Some(container.reason.clone());
    let cut_off = container.cut_off.as_ref().map(|why| format!("cut off: {why}"));
    let obstacle = container.drain.as_ref().and_then(|drain| drain.obstacle.clone());
    let all: Vec<_> = [reason, cordoned, obstacle, cut_off, container.cloned.clone()]
        .into_iter()
        .flatten()
        .collect();
    all.join("; ")
}

/// The runner's version, and whether it was brought in.
fn runner(container: &ContainerView) -> String {
    let version = &container.capabilities.runner;
    if container.adopted {
        format!("{version}, adopted").trim_start_matches(", ").to_owned()
    } else {
        version.clone()
    }
}

/// The state, and what keeps new agents out.
fn standing(container: &ContainerView) -> String {
    let mut standing = word(&container.state);
    if container.cordoned.is_some() {
        standing += ", cordoned";
    }
    standing += container.drain.as_ref().map_or("", |drain| match drain.state {
        DrainState::Draining => ", draining",
        DrainState::Paused => ", drain paused",
        DrainState::Drained => ", drained",
    });
    if container.health == HealthStatus::Unhealthy {
        standing += ", unhealthy";
    }
    if container
        .assessment
        .as_ref()
        .is_some_and(|host| host.is_disk_full())
    {
        standing += ", disk full";
    }
    standing
}

/// The key that a person has looked at.
async fn looked_at(context: &Context, name: &str) -> Result<String, CliError> {
    const COMPARE: &str = "compare the key in the runner's log with `quorate discovery candidates`, and pass it as \
        --fingerprint KEY";
    if !can_ask() {
        return Err(CliError::usage(
            format!(
                "cannot approve {name}: --fingerprint is required when there is no terminal to prompt on"
            ),
            COMPARE,
        ));
    }
    let known = context.client.container(name).await?;
    let Some(key) = known.fingerprint else {
        return Err(CliError::local(
            format!("container {name} is not a candidate found by a scan, so there is nothing to approve"),
            "see `quorate discovery candidates`",
        ));
    };
    eprintln!(
        "candidate {} at {} has the key\n  {key}",
        known.name,
        or_dash(known.address.as_ref())
    );
    if agreed("Does the runner's log show the same key?") {
        return Ok(key);
    }
    Err(CliError::local(
        format!(
            "container {name} was not approved: you did not confirm that its runner's log shows the same key"
        ),
        COMPARE,
    ))
}

async fn approve(context: &Context, name: &str, given: Option<String>) -> Result<(), CliError> {
    let fingerprint = match given {
        Some(given) => given,
        None => looked_at(context, name).await?,
    };
    let asked = ApproveRequest { fingerprint };
    let approved = context
        .client
        .approve_container(name, &asked, Condition::Any)
        .await?;
    if let Some(trouble) = &approved.trouble {
        return Err(CliError::local(
            format!(
                "container {name} was approved, but its runner did not receive the join instructions: {trouble}"
            ),
            "approve the container again",
        ));
    }
    let sentence = format!(
        "container {} is approved with key {}, and its runner received the join instructions (revision {})",
        approved.name, approved.fingerprint, approved.revision
    );
    context.output.print_result(&sentence, &approved)
}

async fn relabel(
    context: &Context,
    name: &str,
    label: Vec<(String, String)>,
    if_version: Option<Revision>,
) -> Result<(), CliError> {
    let asked = LabelRequest {
        labels: labels(label)?,
    };
    let changed = context
        .client
        .label_container(name, &asked, condition(if_version))
        .await?;
    let sentence = format!("the operator-set labels of container {name} were replaced");
    context.output.changed(&sentence, &changed)
}

impl ContainerCommand {
    /// The name of a verb that is for one container that is there.
    fn one(&mut self) -> Option<(&mut String, PrefixPolicy)> {
        match self {
            Self::Stats { name, .. } | Self::Echo { name, .. } => Some((name, PrefixPolicy::Tell)),
            Self::Approve { name, .. } | Self::Label { name, .. } | Self::Limit { name, .. } => {
                Some((name, PrefixPolicy::Ask))
            }
            Self::Exec(exec) => Some((&mut exec.name, PrefixPolicy::Ask)),
            _ => None,
        }
    }
}

pub(crate) async fn run(context: &Context, mut verb: ContainerCommand) -> Result<(), CliError> {
    let (client, output) = (&context.client, &context.output);
    if let Some((name, begun)) = verb.one() {
        *name = NamedKind::Container.whole(client, name, begun).await?;
    }
    match verb {
        ContainerCommand::Ls(listing) => {
            listing
                .show(output, Labelled::ByApi, async |page: &Page| {
                    client.containers(page).await
                })
                .await
        }
        ContainerCommand::Get(names) => {
            let act = async |name: &str| show(output, &client.container(name).await?);
            NamedKind::Container
                .each(client, &names.all, PrefixPolicy::Tell, act)
                .await
        }
        ContainerCommand::Stats { name, last } => {
            let since = ago(Duration::from_secs(last));
            let stats = client.container_stats(&name, since).await?;
            stats::tell(output, &stats)
        }
        ContainerCommand::Exec(exec) => exec.run(client, ExecTarget::Container(&exec.name)).await,
        ContainerCommand::Echo { name, bytes } => {
            let view = client.echo_container(&name, bytes).await?;
            output.print_result(&echoed(&view), &view)
        }
        ContainerCommand::Register { name, label } => {
            let labels = labels(label)?;
            let created = client
                .register_container(&ContainerRequest { name, labels })
                .await?;
            output.created("container", &created)
        }
        ContainerCommand::Approve { name, fingerprint } => approve(context, &name, fingerprint).await,
        ContainerCommand::Cordon {
            names,
            reason,
            if_version,
        } => {
            let asked = CordonRequest { reason };
            let act = async |name: &str| {
                let changed = client
                    .cordon_container(name, &asked, condition(if_version))
                    .await?;
                output.changed(
                    &format!("container {name} is cordoned: no new agents will be placed there"),
                    &changed,
                )
            };
            NamedKind::Container
                .each(client, &names.all, PrefixPolicy::Ask, act)
                .await
        }
        ContainerCommand::Uncordon { names, if_version } => {
            let act = async |name: &str| {
                let changed = client.uncordon_container(name, condition(if_version)).await?;
                output.changed(&format!("container {name} was uncordoned"), &changed)
            };
            NamedKind::Container
                .each(client, &names.all, PrefixPolicy::Ask, act)
                .await
        }
        ContainerCommand::Drain(asked) => drain::drain(context, asked).await,
        ContainerCommand::Undrain(which) => drain::undrain(context, which).await,
        ContainerCommand::Label {
            name,
            label,
            if_version,
        } => relabel(context, &name, label, if_version).await,
        ContainerCommand::Limit {
            name,
            cpu,
            memory,
            if_version,
        } => {
            let most = Resources {
                cpu_millis: cpu,
                memory_bytes: memory,
                gpus: 0,
            };
            let changed = client.limit_container(&name, most, condition(if_version)).await?;
            output.changed(
                &format!("the resource limits of container {name} were updated"),
                &changed,
            )
        }
        ContainerCommand::Rm(asked) => {
            let warning = async |name: &str| Ok(removal::of_container(&client.container(name).await?));
            let remove = async |name: &str, expected| client.remove_container(name, expected).await;
            asked
                .run(context, NamedKind::Container, "was removed", warning, remove)
                .await
        }
    }
}
