//! `quorate secret`.

use std::path::PathBuf;

use clap::Subcommand;

use crate::{
    cli::{
        Context, Failure,
        args::{
            input,
            listing::{Labelled, Listing},
            names::NamedKind,
            removal::Removal,
        },
        containers::container::condition,
        output::{Row, age, or_dash},
    },
    client::{Condition, Page, types::SecretView},
    model::{MAX_SECRET_BYTES, Name, Revision},
};

/// What can be done with secrets.
#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Makes a secret, or gives it another value
    Put {
        /// Its name
        name: Name,
        /// The file with the value, taken byte for byte; `-` is standard input
        #[arg(default_value = "-")]
        file: PathBuf,
        /// Only if it is at this version
        #[arg(long, value_name = "VERSION", conflicts_with = "create")]
        if_version: Option<Revision>,
        /// Only if it does not exist
        #[arg(long)]
        create: bool,
    },
    /// Lists secrets; no command shows their values
    #[command(visible_alias = "list")]
    Ls(Listing),
    /// Deletes a secret that no agent names
    #[command(visible_aliases = ["remove", "delete"])]
    Rm(Removal),
    /// Seals all secrets with a new key; the cluster's CA is replaced with it, and no agent is restarted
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

pub(in crate::cli) async fn run(context: &Context, verb: Verb) -> Result<(), Failure> {
    let (client, output) = (&context.client, &context.output);
    match verb {
        Verb::Put {
            name,
            file,
            if_version,
            create,
        } => {
            // One byte more, so that what is too large is refused and not cut.
            let value = input::bytes(&file, MAX_SECRET_BYTES as u64 + 1)?;
            let expected = if create {
                Condition::Absent
            } else {
                condition(if_version)
            };
            let changed = client.put_secret(&name, value.into(), expected).await;
            let changed =
                changed.map_err(|error| Failure::of_put(error, create, &format!("secret {name}")))?;
            output.changed(&format!("secret {name} is put"), &changed)
        }
        Verb::Ls(listing) => {
            listing
                .show(output, Labelled::Not, async |page: &Page| {
                    client.secrets(page).await
                })
                .await
        }
        Verb::Rm(asked) => {
            let warning = async |name: &str| {
                Ok(format!(
                    "Secret {name} will be deleted, and its value can't be brought back."
                ))
            };
            let remove = async |name: &str, expected| client.delete_secret(name, expected).await;
            asked
                .run(context, NamedKind::Secret, "is deleted", warning, remove)
                .await
        }
        Verb::RotateKey => {
            let sentence =
                "the keys will be replaced; `quorate secret ls` shows which secrets have the latest";
            output.changed(sentence, &client.rotate_ca().await?)
        }
    }
}
