//! `quorate sso`, which manages the rules for single sign-on, and the part of `quorate login` that uses them.

mod browser;
mod issuer;
pub(crate) mod sign_in;

use std::{collections::BTreeMap, path::PathBuf};

use clap::{Args, Subcommand, ValueEnum, ValueHint};

use super::namespace::joined;
use super::token;
use crate::{
    CliError, Context,
    args::{
        confirm::ConfirmArgs,
        listing::{Labelled, Listing},
    },
    client::{Condition, Page, types::SsoRuleView},
    model::{Name, NamePattern, NamespaceName, Role, SsoRuleSpec},
    output::{Row, or_dash, word},
    prefix::Prefix,
    terminal::{input, units::lifetime},
};

/// The subcommands of `quorate sso`.
#[derive(Debug, Subcommand)]
pub enum SsoCommand {
    /// Add a rule that gives a role to people or CI jobs, or lets an issuer's users call agents through the gateway
    #[command(visible_alias = "create")]
    Add(Box<AddArgs>),
    /// List the rules
    #[command(visible_alias = "list")]
    Ls(Listing),
    /// Show a rule; `-o yaml` shows all its fields
    #[command(visible_aliases = ["show", "inspect", "describe"])]
    Get {
        /// Rule name
        name: Name,
    },
    /// Delete rules, and revoke the tokens that came from them
    #[command(visible_aliases = ["remove", "delete"])]
    Rm {
        /// Rule names
        #[arg(id = "name", value_name = "NAME", required = true)]
        names: Vec<Name>,
        #[command(flatten)]
        sure: ConfirmArgs,
    },
}

/// The arguments of `quorate sso add`.
#[derive(Debug, Args)]
pub struct AddArgs {
    /// Rule name
    name: Name,
    /// URL of the OpenID Connect issuer, exactly as in the claim `iss`
    #[arg(long, value_name = "URL")]
    issuer: String,
    /// For people who run `quorate login --sso`, or with --agent open its pages: the id of the client that you registered at the issuer
    #[arg(
        long,
        value_name = "ID",
        required_unless_present = "audience",
        conflicts_with = "audience"
    )]
    client_id: Option<String>,
    /// For CI jobs and callers: a value that the claim `aud` must have
    #[arg(long)]
    audience: Option<String>,
    /// Condition on a claim, in which `*` matches any characters; each named claim must have one of its values (repeatable)
    #[arg(long = "claim", value_name = "NAME=VALUE", value_parser = condition)]
    claims: Vec<(String, String)>,
    /// Role of the token that a sign-in returns
    #[arg(long, value_enum, required_unless_present = "agents")]
    role: Option<SsoRole>,
    /// Limit the token to these namespaces (repeatable) [default: the default namespace, if there is one]
    #[arg(
        id = "namespace",
        long = "namespace",
        value_name = "NAME",
        value_delimiter = ',',
        conflicts_with = "agents"
    )]
    namespaces: Vec<NamespaceName>,
    /// Let a viewer also read the logs of agents
    #[arg(long, conflicts_with = "agents")]
    logs: bool,
    /// Lifetime of the token or of a browser's session, such as 30m or 7d [default: 12h with --client-id, otherwise 1h]
    #[arg(long, value_name = "TIME", value_parser = lifetime)]
    expires: Option<u64>,
    /// Scope to request from the issuer, such as `groups` (repeatable)
    #[arg(long = "scope", value_name = "SCOPE", value_delimiter = ',')]
    scopes: Vec<String>,
    /// Client secret, if the issuer requires one; without --agent, anyone who can reach the API can read it
    #[arg(long, value_name = "SECRET", conflicts_with = "audience")]
    public_client_secret: Option<String>,
    /// Give access through the gateway instead, to these agents; `*` matches any characters (repeatable)
    #[arg(
        long = "agent",
        value_name = "PATTERN",
        value_delimiter = ',',
        conflicts_with = "role"
    )]
    agents: Vec<NamePattern>,
    /// Limit each caller to the key that this claim names, such as `sub`
    #[arg(long, value_name = "CLAIM", conflicts_with = "role")]
    key_claim: Option<String>,
    /// Requests per second that each caller may make through each manager [default: 1000]
    #[arg(long, value_name = "COUNT", conflicts_with = "role")]
    rate: Option<u32>,
    /// PEM file with the root certificate of a private issuer
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    issuer_ca: Option<PathBuf>,
    /// Replace the rule if it exists; a change revokes the tokens that came from it
    #[arg(long)]
    replace: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum SsoRole {
    /// Full access, including managers and tokens
    Admin,
    /// Manage containers, agents, configs and secrets
    Operator,
    /// Read-only access, except to data that may be secret
    Viewer,
}

fn condition(text: &str) -> Result<(String, String), String> {
    let (name, value) = text
        .split_once('=')
        .ok_or("use NAME=VALUE, such as groups=shop")?;
    Ok((name.to_owned(), value.to_owned()))
}

impl AddArgs {
    /// Limits the rule to the default namespace, or fails.
    pub(crate) fn enter(&mut self, prefix: &Prefix) -> Result<(), CliError> {
        let Some(namespace) = prefix.namespace().filter(|_| self.namespaces.is_empty()) else {
            return Ok(());
        };
        match self.role {
            Some(SsoRole::Operator | SsoRole::Viewer) => token::limit_to(namespace, &mut self.namespaces),
            Some(SsoRole::Admin) => return Err(token::beyond(namespace, "this role")),
            None => token::require_within(prefix, &self.agents)?,
        }
        Ok(())
    }

    fn spec(self) -> Result<SsoRuleSpec, CliError> {
        let mut claims = BTreeMap::<String, Vec<String>>::new();
        for (name, value) in self.claims {
            claims.entry(name).or_default().push(value);
        }
        let ca = self
            .issuer_ca
            .map(|path| input::text(&path, "the issuer's root certificate"));
        Ok(SsoRuleSpec {
            issuer: self.issuer,
            browser: self.client_id.is_some(),
            audience: self.client_id.or(self.audience).unwrap_or_default(),
            claims,
            role: match self.role {
                Some(SsoRole::Admin) => Role::Admin,
                Some(SsoRole::Operator) => Role::Operator,
                Some(SsoRole::Viewer) => Role::Viewer,
                None => Role::Caller,
            },
            namespaces: self.namespaces,
            logs: self.logs,
            token_seconds: self.expires,
            scopes: self.scopes,
            public_client_secret: self.public_client_secret,
            agents: self.agents,
            key_claim: self.key_claim,
            rate: self.rate,
            ca: ca.transpose()?,
        })
    }
}

impl Row for SsoRuleView {
    fn head(wide: bool) -> Vec<&'static str> {
        let mut head = vec![
            "NAME",
            "ISSUER",
            "AUDIENCE",
            "CLAIMS",
            "ROLE",
            "NAMESPACES",
            "AGENTS",
        ];
        if wide {
            head.extend(["KEY CLAIM", "BROWSER", "LOGS", "VERSION"]);
        }
        head
    }

    fn cells(&self, wide: bool) -> Vec<String> {
        let spec = &self.spec;
        let claims = spec
            .claims
            .iter()
            .map(|(name, values)| format!("{name}={}", values.join("|")));
        let mut cells = vec![
            self.name.to_string(),
            spec.issuer.clone(),
            spec.audience.clone(),
            joined(&claims.collect::<Vec<_>>()),
            word(&spec.role),
            joined(&spec.namespaces),
            joined(&spec.agents),
        ];
        if wide {
            let flag = |is_set: bool| or_dash(is_set.then_some("yes"));
            cells.extend([
                or_dash(spec.key_claim.as_ref()),
                flag(spec.browser),
                flag(spec.logs),
                self.version.to_string(),
            ]);
        }
        cells
    }
}

pub(crate) async fn run(context: &Context, verb: SsoCommand) -> Result<(), CliError> {
    let (client, output) = (&context.client, &context.output);
    match verb {
        SsoCommand::Add(args) => {
            let (name, replace) = (args.name.clone(), args.replace);
            let condition = if replace {
                Condition::Any
            } else {
                Condition::Absent
            };
            let spec = args.spec()?;
            let changed = client
                .put_sso_rule(&name, &spec, condition)
                .await
                .map_err(|error| {
                    let next =
                        (error.status() == Some(412)).then(|| "pass --replace to replace it".to_owned());
                    CliError::of_put(error, !replace, &format!("rule {name}")).advised(next)
                })?;
            output.changed(&format!("rule {name} was saved"), &changed)
        }
        SsoCommand::Ls(listing) => {
            listing
                .show(output, Labelled::Not, async |page: &Page| {
                    client.sso_rules(page).await
                })
                .await
        }
        SsoCommand::Get { name } => output.one(&client.sso_rule(&name).await?),
        SsoCommand::Rm { names, sure } => {
            let mut failed: Option<CliError> = None;
            for name in names {
                if let Err(error) = remove(context, &name, sure).await {
                    let error = error.after(failed.take());
                    if error.is_of_all() {
                        return Err(error);
                    }
                    failed = Some(error);
                }
            }
            failed.map_or(Ok(()), Err)
        }
    }
}

async fn remove(context: &Context, name: &Name, sure: ConfirmArgs) -> Result<(), CliError> {
    sure.warn(&format!(
        "Rule {name} will be deleted, and the tokens that came from it will be revoked."
    ))
    .await?;
    let changed = context.client.delete_sso_rule(name, Condition::Any).await?;
    context
        .output
        .changed(&format!("rule {name} was deleted"), &changed)
}
