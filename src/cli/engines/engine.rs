//! `quorate engine`.

use clap::Subcommand;

use super::network;
use crate::{
    CliError, Context,
    args::{
        listing::{Labelled, Listing},
        names::{NamedKind, Names, PrefixPolicy},
        removal::Removal,
    },
    client::{
        Page,
        types::{EngineRequest, EngineView},
    },
    model::{EngineUrl, Name},
    output::{Row, age, or_dash, word},
};

/// The subcommands of `quorate engine`.
#[derive(Debug, Subcommand)]
pub enum EngineCommand {
    /// Watch a Docker Engine, and discover its containers that have the label `quorate.enable=true` (requires the
    /// admin role)
    Add {
        /// Name for the Docker Engine
        name: Name,
        /// Address at which the managers reach the engine: `unix:///path/to/docker.sock` (on the machine of the manager
        /// that receives this request), `tls://host:port` or `tcp://host:port`. For TLS, every manager needs ca.pem,
        /// cert.pem and key.pem in a subdirectory of its `engines.certificates` directory, named after the engine
        url: EngineUrl,
    },
    /// List the Docker Engines that the cluster watches
    #[command(visible_alias = "list")]
    Ls(Listing),
    /// Show Docker Engines that the cluster watches
    #[command(visible_aliases = ["inspect", "describe", "show"])]
    Get(Names),
    /// Manage a Docker Engine's networks, and connect or disconnect containers
    #[command(subcommand, visible_alias = "networks")]
    Network(network::NetworkCommand),
    /// Stop watching Docker Engines; their containers stay registered (requires the admin role)
    #[command(visible_aliases = ["remove", "delete"])]
    Rm(Removal),
}

impl Row for EngineView {
    fn head(wide: bool) -> Vec<&'static str> {
        let mut head = vec!["NAME", "STATE", "URL", "AGE", "REASON"];
        if wide {
            head.extend(["MANAGER", "RUNNER", "ID"]);
        }
        head
    }

    fn cells(&self, wide: bool) -> Vec<String> {
        let mut cells = vec![
            self.name.to_string(),
            word(&self.state),
            self.url.to_string(),
            age(self.added_at),
            match &self.warning {
                Some(warning) => format!("{}; {warning}", self.reason),
                None => self.reason.clone(),
            },
        ];
        if wide {
            cells.push(self.manager.map_or("-".into(), |manager| manager.to_string()));
            cells.push(or_dash(self.runner));
            cells.push(self.id.to_string());
        }
        cells
    }
}

pub(crate) async fn run(context: &Context, verb: EngineCommand) -> Result<(), CliError> {
    let (client, output) = (&context.client, &context.output);
    match verb {
        EngineCommand::Add { name, url } => {
            if let Some(warning) = url.warning() {
                eprintln!("warning: {url} is {warning}");
            }
            let created = client.add_engine(&EngineRequest { name, url }).await?;
            output.created("engine", &created)
        }
        EngineCommand::Ls(listing) => {
            listing
                .show(output, Labelled::Not, async |page: &Page| {
                    client.engines(page).await
                })
                .await
        }
        EngineCommand::Get(names) => {
            let act = async |name: &str| output.one(&client.engine(name).await?);
            NamedKind::Engine
                .each(client, &names.all, PrefixPolicy::Tell, act)
                .await
        }
        EngineCommand::Network(verb) => network::run(context, verb).await,
        EngineCommand::Rm(asked) => {
            let warning = async |name: &str| {
                let EngineView { url, runner, .. } = client.engine(name).await?;
                let stays = match runner {
                    Some(_) => {
                        "Its runner will add it again when it restarts, unless you unset `engine.socket`."
                    }
                    None => "Its containers will stay registered.",
                };
                Ok(format!(
                    "Engine {name} at {url} will no longer be watched. {stays}"
                ))
            };
            let remove = async |name: &str, expected| client.remove_engine(name, expected).await;
            asked
                .run(
                    context,
                    NamedKind::Engine,
                    "is no longer watched",
                    warning,
                    remove,
                )
                .await
        }
    }
}
