//! `quorate cluster join-token`.

use clap::{Subcommand, ValueEnum};

use crate::{
    CliError, Context,
    args::{
        confirm::ConfirmArgs,
        listing::{Labelled, Listing},
        names::NamedKind,
    },
    client::{
        Page,
        types::{JoinTokenRequest, JoinTokenView},
    },
    containers::container::{labels, pair},
    model::{JoinRole, NamePattern, Resources},
    output::{Row, end, or_dash, word},
    terminal::units::{cpu, lifetime, size},
};

/// The subcommands of `quorate cluster join-token`.
#[derive(Debug, Subcommand)]
pub enum JoinTokenCommand {
    /// Create and print a token with which a runner or manager joins the cluster; it cannot be shown again
    Create {
        /// Kind of process that may join with the token
        #[arg(long, value_enum, default_value_t)]
        role: Joiner,
        /// Time until the token expires, such as 30m, 12h or 7d, or `never`
        #[arg(long, value_name = "TIME", default_value = "24h", value_parser = life)]
        expires: Bound<u64>,
        /// Number of times that the token can be used, or `unlimited`
        #[arg(long, value_name = "COUNT", default_value = "1", value_parser = uses)]
        uses: Bound<u32>,
        /// Label for the containers that join with the token, as `key=value` (repeatable)
        #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
        label: Vec<(String, String)>,
        /// Names that runners may join under, such as `web-*`. Required to claim a name that was registered in advance
        /// or used by an earlier runner
        #[arg(long, value_name = "PATTERN")]
        name: Option<NamePattern>,
        /// Total CPU limit for all agents in each container that joins, such as `500m` or `4cores`; 0 means no limit
        #[arg(long, value_name = "CPU", default_value = "0", value_parser = cpu)]
        cpu: u64,
        /// Total memory limit for all agents in each container that joins, such as `4GiB`; 0 means no limit
        #[arg(long, value_name = "SIZE", default_value = "0", value_parser = size)]
        memory: u64,
        /// Let the runners add their machine's Docker Engine, which they name in `engine.socket`
        #[arg(long)]
        engine: bool,
    },
    /// List join tokens, without their secrets
    #[command(visible_alias = "list")]
    Ls(Listing),
    /// Revoke join tokens; runners and managers that have already joined are not affected
    #[command(visible_aliases = ["rm", "remove", "delete"])]
    Revoke {
        /// Join token ids, `j-…`
        #[arg(value_name = "ID", required = true)]
        ids: Vec<String>,
        #[command(flatten)]
        sure: ConfirmArgs,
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
        _ => Err("expected a positive number, or `unlimited`".into()),
    }
}

/// What may join.
#[derive(Debug, Clone, Copy, Default, ValueEnum)]
pub enum Joiner {
    /// A container's runner
    #[default]
    Runner,
    /// An additional manager
    Manager,
}

impl Row for JoinTokenView {
    fn head(_: bool) -> Vec<&'static str> {
        vec!["ID", "ROLE", "NAMES", "USES LEFT", "EXPIRES", "ENGINE"]
    }

    fn cells(&self, _: bool) -> Vec<String> {
        vec![
            self.id.to_string(),
            word(&self.role),
            or_dash(self.name.as_ref()),
            or_dash(self.uses_left),
            end(self.expires_at),
            or_dash(self.engine.then_some("allowed")),
        ]
    }
}

pub(crate) async fn run(context: &Context, verb: JoinTokenCommand) -> Result<(), CliError> {
    let (client, output) = (&context.client, &context.output);
    match verb {
        JoinTokenCommand::Create {
            role,
            expires,
            uses,
            label,
            name,
            cpu,
            memory,
            engine,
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
                engine,
            };
            let token = client.create_join_token(&asked).await?;
            if output.is_table() && asked.uses == Some(1) {
                eprintln!("this token can be used once; pass --uses to create one for more joins");
            }
            output.new_token(&token)
        }
        JoinTokenCommand::Ls(listing) => {
            listing
                .show(output, Labelled::Here, async |page: &Page| {
                    client.join_tokens(page).await
                })
                .await
        }
        JoinTokenCommand::Revoke { ids, sure } => {
            let act = async |id: &str| {
                sure.warn(&format!(
                    "Join token {id} will be revoked. Runners and managers that already joined stay."
                ))
                .await?;
                let changed = client.revoke_join_token(id).await?;
                output.changed(&format!("join token {id} was revoked"), &changed)
            };
            NamedKind::JoinToken.each(client, &ids, sure.into(), act).await
        }
    }
}
