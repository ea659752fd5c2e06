//! `quorate engine network`.

use clap::Subcommand;

use crate::{
    CliError, Context,
    args::{
        confirm::ConfirmArgs,
        listing::{Labelled, Listing},
        names::{NamedKind, PrefixPolicy},
    },
    client::{
        Page,
        types::{NetworkChanged, NetworkConnect, NetworkDisconnect, NetworkRequest, NetworkView},
    },
    containers::container::{labels, pair},
    model::{Name, NetworkName},
    output::{Row, or_dash},
};

/// The subcommands of `quorate engine network`.
#[derive(Debug, Subcommand)]
pub enum NetworkCommand {
    /// List a Docker Engine's networks and their connected containers
    #[command(visible_alias = "list")]
    Ls {
        /// Docker Engine name or id
        engine: String,
        #[command(flatten)]
        listing: Listing,
    },
    /// Create a network on a Docker Engine
    Create {
        /// Docker Engine name or id
        engine: String,
        /// Network name
        network: NetworkName,
        /// Network driver, such as `bridge` or `overlay` [default: chosen by the engine]
        #[arg(long)]
        driver: Option<String>,
        /// Create an internal network, without external connectivity
        #[arg(long)]
        internal: bool,
        /// Label for the network, as `key=value` (repeatable)
        #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
        label: Vec<(String, String)>,
    },
    /// Remove a Docker network that no running container is connected to
    #[command(visible_aliases = ["remove", "delete"])]
    Rm {
        /// Docker Engine name or id
        engine: String,
        /// Network name or Docker network id
        network: NetworkName,
        #[command(flatten)]
        sure: ConfirmArgs,
    },
    /// Connect a container to a Docker network, where other containers can reach it by name
    Connect {
        /// Docker Engine name or id
        engine: String,
        /// Network name or Docker network id
        network: NetworkName,
        /// Container name or id
        container: Name,
        /// Additional name for the container on this network (repeatable)
        #[arg(long, value_name = "NAME")]
        alias: Vec<String>,
    },
    /// Disconnect a container from a Docker network; its runner is cut off if it has no other route to the managers
    Disconnect {
        /// Docker Engine name or id
        engine: String,
        /// Network name or Docker network id
        network: NetworkName,
        /// Container name or id
        container: Name,
        /// Force the disconnect, even if the engine cannot detach the container cleanly
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        sure: ConfirmArgs,
    },
}

impl Row for NetworkView {
    fn head(wide: bool) -> Vec<&'static str> {
        let mut head = vec!["NAME", "DRIVER", "SCOPE", "INTERNAL", "CONTAINERS"];
        if wide {
            head.extend(["ID", "LABELS"]);
        }
        head
    }

    fn cells(&self, wide: bool) -> Vec<String> {
        let containers: Vec<_> = self.containers.iter().map(|name| name.as_str()).collect();
        let mut cells = vec![
            self.name.clone(),
            self.driver.clone(),
            self.scope.clone(),
            if self.internal { "yes" } else { "no" }.to_owned(),
            or_dash((!containers.is_empty()).then(|| containers.join(",")).as_ref()),
        ];
        if wide {
            let labels: Vec<_> = self.labels.iter().map(|(k, v)| format!("{k}={v}")).collect();
            cells.extend([self.id.chars().take(12).collect(), labels.join(",")]);
        }
        cells
    }
}

pub(crate) async fn run(context: &Context, verb: NetworkCommand) -> Result<(), CliError> {
    let (client, output) = (&context.client, &context.output);
    let said = |done: &NetworkChanged, what: &str| {
        let (network, engine) = (&done.network, &done.engine);
        let sentence = match &done.container {
            Some(container) => {
                format!("container {container} is {what} network {network} of engine {engine}")
            }
            None => format!("network {network} {what} engine {engine}"),
        };
        output.print_result(&sentence, done)
    };
    match verb {
        NetworkCommand::Ls { engine, listing } => {
            let engine = NamedKind::Engine
                .whole(client, &engine, PrefixPolicy::Tell)
                .await?;
            listing
                .show(output, Labelled::Here, async |page: &Page| {
                    client.networks(&engine, page).await
                })
                .await
        }
        NetworkCommand::Create {
            engine,
            network,
            driver,
            internal,
            label,
        } => {
            let asked = NetworkRequest {
                name: network,
                driver,
                internal,
                labels: labels(label)?,
            };
            said(&client.create_network(&engine, &asked).await?, "was created on")
        }
        NetworkCommand::Rm {
            engine,
            network,
            sure,
        } => {
            sure.warn(&format!(
                "Network {network} will be removed from engine {engine}."
            ))
            .await?;
            let done = client.remove_network(&engine, network.as_str()).await?;
            said(&done, "was removed from")
        }
        NetworkCommand::Connect {
            engine,
            network,
            container,
            alias,
        } => {
            let asked = NetworkConnect {
                container,
                aliases: alias,
            };
            let done = client.connect_network(&engine, network.as_str(), &asked).await?;
            said(&done, "connected to")
        }
        NetworkCommand::Disconnect {
            engine,
            network,
            container,
            force,
            sure,
        } => {
            let what = format!(
                "Container {container} will be disconnected from network {network}. \
                 Its runner will be cut off if it has no other route to the managers."
            );
            sure.warn(&what).await?;
            let asked = NetworkDisconnect { container, force };
            let done = client
                .disconnect_network(&engine, network.as_str(), &asked)
                .await?;
            said(&done, "no longer connected to")
        }
    }
}
