//! `quorate secret`.

use std::path::PathBuf;

use clap::Subcommand;

use crate::{
    CliError, Context,
    args::{
        listing::{Labelled, Listing},
        names::NamedKind,
        removal::Removal,
    },
    client::{Condition, Page, types::SecretView},
    containers::container::condition,
    model::{MAX_SECRET_BYTES, Name, Revision},
    output::{Row, age, or_dash},
    terminal::input,
};

/// The subcommands of `quorate secret`.
#[derive(Debug, Subcommand)]
pub enum SecretCommand {
    /// Create a secret, or replace its value
    Put {
        /// Secret name
        name: Name,
        /// File to read the value from, byte for byte, or `-` for standard input
        #[arg(default_value = "-")]
        file: PathBuf,
        /// Fail unless the secret is at this version
        #[arg(long, value_name = "VERSION", conflicts_with = "create")]
        if_version: Option<Revision>,
        /// Fail if the secret already exists
        #[arg(long)]
        create: bool,
        /// Store the value even if it is empty or only whitespace
        #[arg(long)]
        allow_empty: bool,
    },
    /// List secrets; no command shows their values
    #[command(visible_alias = "list")]
    Ls(Listing),
    /// Delete secrets that no agent references
    #[command(visible_aliases = ["remove", "delete"])]
    Rm(Removal),
    /// Re-encrypt all secrets with a new key; this also rotates the cluster's CA, and restarts no agents
    RotateKey,
}

impl Row for SecretView {
    fn head(_: bool) -> Vec<&'static str> {
        vec!["NAME", "VERSION", "AGE", "KEY", "AGENTS"]
    }

    fn cells(&self, _: bool) -> Vec<String> {
        let agents: Vec<_> = self.agents.iter().map(Name::as_str).collect();
        vec![
            self.name.to_string(),
            self.version.to_string(),
            age(self.updated_at),
            if self.latest_key { "latest" } else { "earlier" }.to_owned(),
            or_dash((!agents.is_empty()).then(|| agents.join(","))),
        ]
    }
}

pub(crate) async fn run(context: &Context, verb: SecretCommand) -> Result<(), CliError> {
    let (client, output) = (&context.client, &context.output);
    match verb {
        SecretCommand::Put {
            name,
            file,
            if_version,
            create,
            allow_empty,
        } => {
            // One byte more, so that what is too large is refused and not cut.
            let value = input::bytes(&file, MAX_SECRET_BYTES as u64 + 1)?;
            if !allow_empty {
                input::require_value(&value, &format!("secret {name}"), input::ALLOW_EMPTY)?;
            }
            let expected = if create {
                Condition::Absent
            } else {
                condition(if_version)
            };
            let changed = client.put_secret(&name, value.into(), expected).await;
            let changed =
                changed.map_err(|error| CliError::of_put(error, create, &format!("secret {name}")))?;
            output.changed(&format!("secret {name} was stored"), &changed)
        }
        SecretCommand::Ls(listing) => {
            listing
                .show(output, Labelled::Not, async |page: &Page| {
                    client.secrets(page).await
                })
                .await
        }
        SecretCommand::Rm(asked) => {
            let warning = async |name: &str| {
                Ok(format!(
                    "Secret {name} will be deleted, and its value cannot be recovered."
                ))
            };
            let remove = async |name: &str, expected| client.delete_secret(name, expected).await;
            asked
                .run(context, NamedKind::Secret, "was deleted", warning, remove)
                .await
        }
        SecretCommand::RotateKey => {
            let sentence =
                "key rotation requested; `quorate secret ls` shows which secrets use the latest key";
            output.changed(sentence, &client.rotate_ca().await?)
        }
    }
}
