//! `quorate token`.

use clap::{Subcommand, ValueEnum};

use super::namespace::joined;
use crate::{
    CliError, Context,
    args::{
        confirm::ConfirmArgs,
        listing::{Labelled, Listing},
        names::{NamedKind, Names},
    },
    client::{
        Client, Page,
        types::{CallerTokenRequest, ScopedTokenRequest, TokenView},
    },
    model::{Name, NamePattern, NamespaceName, Role, TokenId, hub::AddressPattern},
    output::{Row, all_pages, end, or_dash, word},
    prefix::Prefix,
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
        /// Limit an operator or a viewer to these namespaces (repeatable) [default: the default namespace, if there is one]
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
    /// Revoke API tokens; the name of a person, such as ada@example.org, revokes all tokens from their sign-ins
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

impl TokenCommand {
    /// Limits a new token to the namespace. It also adds the prefix to the names in a scoped token's command, while an admin's
    /// command takes full names.
    pub(crate) async fn enter(&mut self, prefix: &Prefix, client: &Client) -> Result<(), CliError> {
        let Some(namespace) = prefix.namespace() else {
            return Ok(());
        };
        let takes_prefix = matches!(self, Self::Create { role: None, .. } | Self::Revoke { .. })
            && !client.identity().await?.namespaces.is_empty();
        match self {
            Self::Create {
                name,
                agents,
                namespaces,
                ..
            } if takes_prefix => {
                namespaces.retain(|one| one != namespace);
                prefix.add(Prefix::name, name)?;
                for pattern in agents {
                    prefix.add(Prefix::address_pattern, pattern)?;
                }
            }
            Self::Create {
                role,
                agents,
                namespaces,
                ..
            } if namespaces.is_empty() => match role {
                Some(TokenRole::Operator | TokenRole::Viewer) => limit_to(namespace, namespaces),
                Some(TokenRole::Admin | TokenRole::Agent) => return Err(beyond(namespace, "this role")),
                None => require_within(prefix, agents)?,
            },
            Self::Revoke { names, .. } if takes_prefix => {
                for name in names.all.iter_mut().filter(|one| one.parse::<TokenId>().is_err()) {
                    *name = prefix.name(name);
                }
            }
            Self::Create { .. } | Self::Ls(_) | Self::Revoke { .. } => {}
        }
        Ok(())
    }
}

/// Gives a new token or rule the default namespace.
pub(super) fn limit_to(namespace: &NamespaceName, namespaces: &mut Vec<NamespaceName>) {
    eprintln!("limited to the default namespace, {namespace}; for the whole cluster, pass --no-namespace");
    namespaces.push(namespace.clone());
}

/// The error for access that the default namespace cannot limit.
pub(super) fn beyond(namespace: &NamespaceName, what: &str) -> CliError {
    CliError::usage(
        format!("{what} is not limited to the default namespace, {namespace}"),
        "pass --no-namespace to grant access beyond it",
    )
}

/// Fails for a pattern of agents that reaches outside the default namespace.
pub(super) fn require_within(prefix: &Prefix, patterns: &[impl ToString]) -> Result<(), CliError> {
    for pattern in patterns.iter().map(ToString::to_string) {
        let pattern = pattern.trim_start_matches("agent:");
        let full = prefix.address_pattern(pattern);
        if let Some(namespace) = prefix.namespace().filter(|_| full != pattern) {
            let next = format!("write `{full}`, or pass --no-namespace to grant access beyond it");
            return Err(beyond(namespace, &format!("`--agent {pattern}`")).advised(Some(next)));
        }
    }
    Ok(())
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

pub(crate) async fn run(context: &Context, verb: TokenCommand) -> Result<(), CliError> {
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
        TokenCommand::Revoke { names, sure } => revoke(context, &names.all, sure).await,
    }
}

/// The tokens from the sign-ins of the person or job with this name or subject.
fn sign_ins(tokens: &[TokenView], person: &str) -> Vec<TokenId> {
    let own = tokens.iter().filter(|token| {
        let identity = token.identity.as_ref();
        identity.is_some_and(|one| one.name.eq_ignore_ascii_case(person) || one.subject == person)
    });
    own.map(|token| token.id).collect()
}

/// Revokes tokens by their names or ids. An argument that is neither may be a person.
async fn revoke(context: &Context, names: &[String], sure: ConfirmArgs) -> Result<(), CliError> {
    let Context { client, output } = context;
    let listed = all_pages(Page::default(), async |page: &Page| client.tokens(page).await);
    let tokens = listed.await?.items;
    let is_token = |given: &str| {
        let mut all = tokens.iter();
        all.any(|one| one.name.as_str() == given || one.id.to_string() == given)
    };
    let act = async |given: &str| {
        let of_person = sign_ins(&tokens, given);
        if !is_token(given) && (!of_person.is_empty() || given.contains('@')) {
            return revoke_sign_ins(context, given, of_person, sure).await;
        }
        sure.warn(&format!(
            "API token {given} will be revoked. Requests that use it will be rejected."
        ))
        .await?;
        let changed = client.revoke_token(given).await?;
        if !of_person.is_empty() {
            eprintln!("warning: `{given}` has also signed in; repeat the command to revoke those tokens");
        }
        output.changed(&format!("token {given} was revoked"), &changed)
    };
    let mut failed = None;
    for given in names {
        // The names of a person's tokens start with that person's name, so it must not be taken for a prefix.
        let done = match sign_ins(&tokens, given).is_empty() {
            true => {
                NamedKind::Token
                    .each(client, std::slice::from_ref(given), sure.into(), &act)
                    .await
            }
            false => act(given).await,
        };
        let Err(failure) = done else { continue };
        let ends = failure.is_of_all();
        failed = Some(failure.after(failed));
        if ends {
            break;
        }
    }
    failed.map_or(Ok(()), Err)
}

async fn revoke_sign_ins(
    context: &Context,
    person: &str,
    mut ids: Vec<TokenId>,
    sure: ConfirmArgs,
) -> Result<(), CliError> {
    let Context { client, output } = context;
    let (count, mut last) = (ids.len(), None);
    if count > 0 {
        sure.warn(&format!(
            "{count} token(s) from the sign-ins of {person} will be revoked."
        ))
        .await?;
    }
    // The command's own token may be among them, and has to work until the end.
    let own = client.identity().await?.token_id;
    ids.sort_by_key(|id| *id == own);
    for id in ids {
        match client.revoke_token(&id.to_string()).await {
            // It has expired since it was listed.
            Err(error) if error.status() == Some(404) => {}
            done => last = Some(done?),
        }
    }
    let changed = last.ok_or_else(|| CliError::missing(format!("`{person}` has no tokens")))?;
    output.changed(&format!("{count} token(s) of {person} were revoked"), &changed)?;
    eprintln!("note: {person} can sign in again until the account is disabled at the issuer");
    Ok(())
}
