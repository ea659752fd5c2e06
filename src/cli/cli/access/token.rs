//! `quorate token`.

use clap::{Subcommand, ValueEnum};

use super::namespace::joined;
use crate::{
    cli::{
        CliError, Context,
        args::{
            confirm::ConfirmArgs,
            listing::{Labelled, Listing},
            names::{NamedKind, Names},
        },
        output::{Row, end, or_dash, word},
    },
    client::{
        Page,
        types::{CallerTokenRequest, ScopedTokenRequest, TokenView},
    },
    model::{Name, NamePattern, NamespaceName, Role, hub::AddressPattern},
    terminal::units::lifetime,
};

/// The subcommands of `quorate token`.
#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// Create an API token and print it; it cannot be shown again
    Create {
        /// Token name; must be unique
        name: Name,
        /// Role that determines what the token permits
        #[arg(long, value_enum, required_unless_present = "agents")]
        role: Option<TokenRole>,
        /// Limit an operator or a viewer to these namespaces (repeatable); a default namespace has no effect here
        #[arg(
            id = "namespace",
            long = "namespace",
            value_name = "NAME",
            value_delimiter = ','
        )]
        namespaces: Vec<NamespaceName>,
        /// Let a viewer also read the logs of agents
        #[arg(long, conflicts_with = "agents")]
        logs: bool,
        /// Create a caller token, which may only call these agents through the gateway; `*` matches any characters, and
        /// `chat@eu/*` limits it to some keys (repeatable)
        #[arg(
            long = "agent",
            value_name = "PATTERN",
            value_delimiter = ',',
            value_parser = callable,
            conflicts_with = "role"
        )]
        agents: Vec<AddressPattern>,
        /// Requests per second that a caller token may make through each manager [default: 1000]
        #[arg(long, value_name = "COUNT", conflicts_with = "role")]
        rate: Option<u32>,
        /// Time until the token expires, such as 30m, 12h or 7d [default: no expiry]
        #[arg(long, value_name = "TIME", value_parser = lifetime)]
        expires: Option<u64>,
    },
    /// List API tokens, without their secrets
    #[command(visible_alias = "list")]
    Ls(Listing),
    /// Revoke API tokens
    #[command(visible_aliases = ["rm", "remove", "delete"])]
    Revoke {
        #[command(flatten)]
        names: Names,
        #[command(flatten)]
        sure: ConfirmArgs,
    },
}

/// The role of an API token.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum TokenRole {
    /// Full access, including managers and tokens
    Admin,
    /// Manage containers, agents, configs and secrets
    Operator,
    /// Read-only access, except to data that may be secret
    Viewer,
    /// The permissions of an agent inside its container
    Agent,
}

/// Parses a pattern of agents or of keys.
fn callable(text: &str) -> Result<AddressPattern, String> {
    if text.contains('@') {
        return text.parse();
    }
    let agents = text.parse::<NamePattern>();
    agents
        .map(AddressPattern::Agents)
        .map_err(|error| error.to_string())
}

impl Row for TokenView {
    fn head(_: bool) -> Vec<&'static str> {
        vec![
            "NAME",
            "ID",
            "ROLE",
            "EXPIRES",
            "AGENTS",
            "NAMESPACES",
            "LOGS",
            "IDENTITY",
        ]
    }

    fn cells(&self, _: bool) -> Vec<String> {
        let agents = self.scope.as_ref().map(|scope| {
            let keys = scope
                .keys
                .iter()
                .map(|one| one.to_string().replacen("agent:", "", 1));
            let patterns: Vec<_> = scope.agents.iter().map(ToString::to_string).chain(keys).collect();
            patterns.join(",")
        });
        vec![
            self.name.to_string(),
            self.id.to_string(),
            word(&self.role),
            end(self.expires_at),
            or_dash(agents),
            joined(&self.namespaces),
            or_dash(self.logs.then_some("yes")),
            or_dash(self.identity.as_ref().map(|person| &person.name)),
        ]
    }
}

pub(in crate::cli) async fn run(context: &Context, verb: TokenCommand) -> Result<(), CliError> {
    let (client, output) = (&context.client, &context.output);
    match verb {
        TokenCommand::Create {
            name,
            role: None,
            agents: patterns,
            namespaces,
            rate,
            expires,
            ..
        } => {
            if !namespaces.is_empty() {
                return Err(CliError::usage(
                    "--namespace does not apply to a caller token",
                    "omit it, and give --agent the full names, such as `shop-*`",
                ));
            }
            let (mut agents, mut keys) = (Vec::new(), Vec::new());
            for pattern in patterns {
                match pattern {
                    AddressPattern::Agents(names) => agents.push(names),
                    other => keys.push(other),
                }
            }
            let asked = CallerTokenRequest {
                name,
                agents,
                keys,
                rate,
                expires_in_seconds: expires,
            };
            output.new_token(&client.create_caller_token(&asked).await?)
        }
        TokenCommand::Create {
            name,
            role: Some(role),
            namespaces,
            logs,
            expires,
            ..
        } => {
            let asked = ScopedTokenRequest {
                name,
                role: match role {
                    TokenRole::Admin => Role::Admin,
                    TokenRole::Operator => Role::Operator,
                    TokenRole::Viewer => Role::Viewer,
                    TokenRole::Agent => Role::Agent,
                },
                expires_in_seconds: expires,
                namespaces,
                logs,
            };
            output.new_token(&client.create_scoped_token(&asked).await?)
        }
        TokenCommand::Ls(listing) => {
            listing
                .show(output, Labelled::Not, async |page: &Page| {
                    client.tokens(page).await
                })
                .await
        }
        TokenCommand::Revoke { names, sure } => {
            let act = async |id: &str| {
                sure.warn(&format!(
                    "API token {id} will be revoked. Requests that use it will be rejected."
                ))
                .await?;
                let changed = client.revoke_token(id).await?;
                output.changed(&format!("token {id} was revoked"), &changed)
            };
            NamedKind::Token.each(client, &names.all, sure.into(), act).await
        }
    }
}
