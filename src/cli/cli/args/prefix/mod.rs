//! The namespace of a command, and the prefix that it adds to names.
//!
//! `arguments` rewrites the parsed command line before it runs, and `spec` rewrites the fields of specs as they are read. The
//! commands themselves therefore see only full names. Adding the prefix is idempotent. The Python package has the same rule in
//! `_namespace.py`.

mod arguments;
mod ids;
mod spec;
#[cfg(test)]
mod tests;

use std::{fmt::Display, str::FromStr};

use clap::Args;

use crate::{
    cli::{
        CliError,
        access::{login::saved_context, namespace::joined},
        output::error::{NOT_FOUND, UNAUTHORIZED},
    },
    client::Client,
    model::{
        AgentId, Name, NamespaceName,
        hub::{Address, CLUSTER_TOKEN},
    },
};

const VARIABLE: &str = "QUORATE_NAMESPACE";

/// The options that choose a namespace.
// `token create` and `sso add` define their own argument with the id `namespace`, which replaces this one and shares its values.
// The variable is read by hand, so that it never reaches those.
#[derive(Debug, Clone, Default, Args)]
pub(in crate::cli) struct NamespaceArgs {
    /// Add this namespace's prefix to names, and list only its objects [env: QUORATE_NAMESPACE] [default: that of the context]
    #[arg(long, global = true, value_name = "NAME", help_heading = "Cluster")]
    namespace: Option<NamespaceName>,
    /// Use names as they are, whatever the default namespace is
    #[arg(long, global = true, help_heading = "Cluster")]
    no_namespace: bool,
}

impl NamespaceArgs {
    /// The choice on the command line, if there is one.
    pub fn given(&self) -> Result<Option<Prefix>, CliError> {
        match (&self.namespace, self.no_namespace) {
            (Some(_), true) => Err(CliError::usage(
                "--namespace and --no-namespace cannot be used together",
                "use only one of them",
            )),
            (None, false) => Ok(None),
            (namespace, _) => Ok(Some(Prefix(namespace.clone()))),
        }
    }

    /// The choice on the command line, or else in the environment, or else in the context that is in use.
    pub fn resolve(&self, context: Option<&Name>) -> Result<Prefix, CliError> {
        if let Some(given) = self.given()? {
            return Ok(given);
        }
        let variable = std::env::var_os(VARIABLE).unwrap_or_default();
        match variable.to_string_lossy().trim() {
            "" => Ok(Prefix(
                context.and_then(saved_context).and_then(|login| login.namespace),
            )),
            text => match text.parse::<NamespaceName>() {
                Ok(name) => Ok(Prefix(Some(name))),
                Err(why) => Err(CliError::usage(
                    format!("{VARIABLE}: {why}"),
                    "correct or unset it",
                )),
            },
        }
    }
}

/// The error for a namespace that a token's `scope` does not include, or `None` if the token covers it.
pub(in crate::cli) fn uncovered(namespace: &NamespaceName, scope: &[NamespaceName]) -> Option<CliError> {
    (!scope.is_empty() && !scope.contains(namespace)).then(|| {
        CliError::usage(
            format!("the token has no access to namespace {namespace}"),
            format!("pass --namespace with one of its own: {}", joined(scope)),
        )
    })
}

/// Replaces the error of a command whose namespace the token does not cover, because the managers know only the prefixed names.
pub(in crate::cli) async fn explain(failure: CliError, client: &Client) -> CliError {
    if matches!(failure.exit_code(), NOT_FOUND | UNAUTHORIZED)
        && let Some(namespace) = client.listed_namespace()
        && let Ok(identity) = client.identity().await
        && let Some(error) = uncovered(namespace, &identity.namespaces)
    {
        return error.unauthorized();
    }
    failure
}

/// Adds a namespace's prefix to names. Without a namespace, which is the default, it changes nothing.
#[derive(Debug, Clone, Default)]
pub(in crate::cli) struct Prefix(Option<NamespaceName>);

/// One of [`Prefix::name`], [`Prefix::topic`] and their like.
type Rule = fn(&Prefix, &str) -> String;

impl Prefix {
    pub fn namespace(&self) -> Option<&NamespaceName> {
        self.0.as_ref()
    }

    /// A name or a pattern of names: `web` becomes `staging-web`.
    pub fn name(&self, name: &str) -> String {
        match &self.0 {
            Some(namespace) if !name.is_empty() && !namespace.owns(name) => format!("{namespace}-{name}"),
            _ => name.to_owned(),
        }
    }

    /// As [`Self::name`], where an agent's id is accepted too.
    fn name_or_id(&self, text: &str) -> String {
        match text.parse::<AgentId>() {
            Ok(_) => text.to_owned(),
            Err(_) => self.name(text),
        }
    }

    /// A topic or a pattern of topics: `orders.>` becomes `staging.orders.>`. The cluster's own topics stay.
    fn topic(&self, topic: &str) -> String {
        match &self.0 {
            Some(namespace) if !namespace.owns(topic) && topic.split('.').next() != Some(CLUSTER_TOKEN) => {
                format!("{namespace}.{topic}")
            }
            _ => topic.to_owned(),
        }
    }

    /// A pattern of addresses, as in `allow.send`.
    fn address_pattern(&self, text: &str) -> String {
        // A key may contain any character.
        let (head, key) = text.split_at(text.find('@').unwrap_or(text.len()));
        match head.split_once(':') {
            None if text != "all" => format!("{}{key}", self.name(head)),
            Some((kind @ ("agent" | "inbox"), name)) => format!("{kind}:{}{key}", self.name(name)),
            Some(("topic", topic)) => format!("topic:{}{key}", self.topic(topic)),
            _ => text.to_owned(),
        }
    }

    /// Returns a name with the prefix.
    pub fn full_name(&self, name: &Name) -> Result<Name, CliError> {
        let mut full = name.clone();
        self.add(Self::name, &mut full).map(|()| full)
    }

    fn add<T>(&self, rule: Rule, value: &mut T) -> Result<(), CliError>
    where
        T: FromStr + Display,
        T::Err: Display,
    {
        let short = value.to_string();
        let full = rule(self, &short);
        if full != short {
            *value = full.parse::<T>().map_err(|why| {
                CliError::usage(
                    format!("`{short}` is not valid with the namespace's prefix: {why}"),
                    "use a shorter name",
                )
            })?;
        }
        Ok(())
    }

    fn add_to_address(&self, address: &mut Address) -> Result<(), CliError> {
        match address {
            Address::Agent(name)
            | Address::Replica(name, _)
            | Address::Key(name, _)
            | Address::Inbox(name) => self.add(Self::name, name),
            Address::Topic(topic) => self.add(Self::topic, topic),
            Address::Container(_) | Address::All | Address::Reply(_) => Ok(()),
        }
    }

    /// The word that completes `begun` to an object's name, if the object is in the namespace.
    pub fn completion<'a>(&self, name: &'a str, begun: &str) -> Option<&'a str> {
        let Some(namespace) = &self.0 else {
            return Some(name).filter(|name| name.starts_with(begun));
        };
        let short = name
            .strip_prefix(&format!("{namespace}-"))
            .filter(|short| self.name(short) == name);
        let mut words = short.into_iter().chain([name]);
        words.find(|word| namespace.owns(name) && word.starts_with(begun))
    }
}
