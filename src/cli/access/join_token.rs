//! `quorate cluster join-token`.

use clap::{Subcommand, ValueEnum};

use super::token::lifetime;
use crate::{
    cli::{
        Context, Failure,
        args::{
            confirm::Sure,
            listing::{Labelled, Listing},
            names::NamedKind,
            units::{cpu, size},
        },
        containers::container::{labels, pair},
        output::{Row, end, or_dash, word},
    },
    client::{
        Page,
        types::{JoinTokenRequest, JoinTokenView},
    },
    model::{JoinRole, NamePattern, Resources},
};

/// What can be done with join tokens.
#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Makes a join token and prints it, this once
    Create {
        /// What may join with it
        #[arg(long, value_enum, default_value_t)]
        role: Joiner,
        /// When it ends, such as 30m, 12h or 7d, or `never`
        #[arg(long, value_name = "TIME", default_value = "24h", value_parser = life)]
        expires: Bound<u64>,
        /// How many may join with it, or `unlimited`
        #[arg(long, value_name = "COUNT", default_value = "1", value_parser = uses)]
        uses: Bound<u32>,
        /// A label of the containers that join with it, `key=value`; repeat it for more
        #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
        label: Vec<(String, String)>,
        /// The names that runners may join under, such as `web-*`. Only such a token gives a name that was registered, or
        /// left by another runner
        #[arg(long, value_name = "PATTERN")]
        name: Option<NamePattern>,
        /// What each of those containers hosts at most, such as `500m` or `4cores`; 0 is no bound
        #[arg(long, value_name = "CPU", default_value = "0", value_parser = cpu)]
        cpu: u64,
        /// And of memory, such as `4GiB`
        #[arg(long, value_name = "SIZE", default_value = "0", value_parser = size)]
        memory: u64,
    },
    /// Lists join tokens, without their secrets
    #[command(visible_alias = "list")]
    Ls(Listing),
    /// Revokes join tokens; what has joined with them stays
    #[command(visible_aliases = ["rm", "remove", "delete"])]
    Revoke {
        /// Their ids, `j-…`
        #[arg(value_name = "ID", required = true)]
        ids: Vec<String>,
        #[command(flatten)]
        sure: Sure,
    },
}

/// A bound, or none. `clap` takes a bare `Option` for an option that may be left out.
#[derive(Debug, Clone, Copy)]
pub struct Bound<T>(Option<T>);

fn life(text: &str) -> Result<Bound<u64>, String> {
    let seconds = (text != "never").then(|| lifetime(text)).transpose();
    seconds.map(Bound).map_err(|why| format!("{why}, or `never`"))
}

fn uses(text: &str) -> Result<Bound<u32>, String> {
    match text.parse() {
        Ok(count @ 1..) => Ok(Bound(Some(count))),
        _ if text == "unlimited" => Ok(Bound(None)),
        _ => Err("write a number from 1 on, or `unlimited`".into()),
    }
}

/// What may join.
#[derive(Debug, Clone, Copy, Default, ValueEnum)]
pub enum Joiner {
    /// A container's runner
    #[default]
    Runner,
    /// A further manager
    Manager,
}

impl Row for JoinTokenView {
    fn head(_: bool) -> Vec<&'static str> {
        vec!["ID", "ROLE", "NAMES", "USES LEFT", "EXPIRES"]
    }

    fn cells(&self, _: bool) -> Vec<String> {
        vec![
            self.id.to_string(),
            word(&self.role),
            or_dash(self.name.as_ref()),
            or_dash(self.uses_left),
            end(self.expires_at),
        ]
    }
}

pub(in crate::cli) async fn run(context: &Context, verb: Verb) -> Result<(), Failure> {
    let (client, output) = (&context.client, &context.output);
    match verb {
        Verb::Create {
            role,
            expires,
            uses,
            label,
            name,
            cpu,
            memory,
        } => {
            let asked = JoinTokenRequest {
                role: match role {
                    Joiner::Runner => JoinRole::Runner,
                    Joiner::Manager => JoinRole::Manager,
                },
                expires_in_seconds: expires.0,
                uses: uses.0,
                labels: labels(label)?,
                name,
                capacity: Resources {
                    cpu_millis: cpu,
                    memory_bytes: memory,
                    gpus: 0,
                },
            };
            let token = client.create_join_token(&asked).await?;
            if output.is_table() && asked.uses == Some(1) {
                eprintln!("it can be used once: --uses makes a token for more");
            }
            output.new_token(&token)
        }
        Verb::Ls(listing) => {
            listing
                .show(output, Labelled::Here, async |page: &Page| {
                    client.join_tokens(page).await
                })
                .await
        }
        Verb::Revoke { ids, sure } => {
            let act = async |id: &str| {
                sure.warn(&format!("Join token {id} will be revoked. Nobody can join with it any more, and what has joined will stay.")).await?;
                let changed = client.revoke_join_token(id).await?;
                output.changed(&format!("join token {id} was revoked"), &changed)
            };
            NamedKind::JoinToken.each(client, &ids, sure.into(), act).await
        }
    }
}
