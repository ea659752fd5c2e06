//! The prefix that a namespace adds to names.
//!
//! Adding the prefix is idempotent. The Python package has the same rule in `_namespace.py`.

pub(crate) mod spec;

use std::{fmt::Display, str::FromStr};

use crate::{
    model::{
        AgentId, Name, NamespaceName,
        hub::{Address, CLUSTER_TOKEN},
    },
    terminal::error::CliError,
};

/// Adds a namespace's prefix to names. Without a namespace, which is the default, it changes nothing.
#[derive(Debug, Clone, Default)]
pub(crate) struct Prefix(pub Option<NamespaceName>);

/// One of [`Prefix::name`], [`Prefix::topic`] and their like.
pub(crate) type Rule = fn(&Prefix, &str) -> String;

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
    pub fn name_or_id(&self, text: &str) -> String {
        match text.parse::<AgentId>() {
            Ok(_) => text.to_owned(),
            Err(_) => self.name(text),
        }
    }

    /// A topic or a pattern of topics: `orders.>` becomes `staging.orders.>`. The cluster's own topics stay.
    pub fn topic(&self, topic: &str) -> String {
        match &self.0 {
            Some(namespace) if !namespace.owns(topic) && topic.split('.').next() != Some(CLUSTER_TOKEN) => {
                format!("{namespace}.{topic}")
            }
            _ => topic.to_owned(),
        }
    }

    /// A pattern of addresses, as in `allow.send`.
    pub fn address_pattern(&self, text: &str) -> String {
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

    pub fn add<T>(&self, rule: Rule, value: &mut T) -> Result<(), CliError>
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

    pub fn add_to_address(&self, address: &mut Address) -> Result<(), CliError> {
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
