//! `quorate cluster join-token`.

use clap::{Subcommand, ValueEnum};

use super::{
    Context, Failure,
    container::{labels, pair},
    echo::size,
    output::{Row, all_pages, end, or_dash, word},
    token::lifetime,
};
use crate::{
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
        /// When it ends, such as 30m, 12h or 7d; never when left out
        #[arg(long, value_name = "TIME", value_parser = lifetime)]
        expires: Option<u64>,
        /// How often it may be used; without limit when left out
        #[arg(long)]
        uses: Option<u32>,
        /// A label of the containers that join with it, `key=value`; repeat it for more
        #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
        label: Vec<(String, String)>,
        /// The names that runners may join under, such as `web-*`. Only such a token gives a name that was registered, or
        /// left by another runner
        #[arg(long, value_name = "PATTERN")]
        name: Option<NamePattern>,
        /// What each of those containers hosts at most, in thousandths of a core; 0 is no bound
        #[arg(long, value_name = "MILLIS", default_value_t = 0)]
        cpu: u64,
        /// And of memory, such as `4GiB`
        #[arg(long, value_name = "SIZE", default_value = "0", value_parser = size)]
        memory: u64,
    },
    /// Lists join tokens, without their secrets
    #[command(visible_alias = "list")]
    Ls,
    /// Revokes a join token; what has joined with it stays
    Revoke {
        /// Its id, `j-…`
        id: String,
    },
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

pub(super) async fn run(context: &Context, verb: Verb) -> Result<(), Failure> {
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
                expires_in_seconds: expires,
                uses,
                labels: labels(label)?,
                name,
                capacity: Resources {
                    cpu_millis: cpu,
                    memory_bytes: memory,
                    gpus: 0,
                },
            };
            output.new_token(&client.create_join_token(&asked).await?)
        }
        Verb::Ls => {
            let fetch = async |page: &Page| client.join_tokens(page).await;
            output.list(&all_pages(Page::default(), fetch).await?)
        }
        Verb::Revoke { id } => {
            let changed = client.revoke_join_token(&id).await?;
            output.changed(&format!("join token {id} was revoked"), &changed)
        }
    }
}
