//! What an agent may send to, call and read, and how its mailboxes behave.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{Address, CLUSTER_TOKEN, Key, TopicPattern, as_text, shortened};
use crate::{
    AgentSpec, Name, NamePattern, SpecError,
    agents::spec::validation,
    encoding::{named::named, schema::text_schema},
    name_prefix,
};

/// The subscriptions of one agent or inbox at most, and the entries of each list of [`Allow`].
pub const MAX_SUBSCRIPTIONS: usize = 256;

/// The label that agents share if they are deployed together. Its value is the name of the first one.
pub const DEPLOYMENT_LABEL: &str = "quorate.deployment";

/// The label that has the Compose project of a service's agent.
pub const PROJECT_LABEL: &str = "compose.project";

/// Some addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AddressPattern {
    /// `billing-*`: agents, with their replicas and keys.
    Agents(NamePattern),
    /// `inbox:ops-*`.
    Inboxes(NamePattern),
    /// `container:*`.
    Containers(NamePattern),
    /// `topic:orders.>`.
    Topics(TopicPattern),
    /// `all`: that one address.
    All,
    /// `support@alice` or `support@eu/*`: one key, or with a final `*` all keys with that prefix.
    Keys(NamePattern, Key),
}

impl AddressPattern {
    pub fn matches(&self, address: &Address) -> bool {
        match (self, address) {
            (
                Self::Agents(pattern),
                Address::Agent(name) | Address::Replica(name, _) | Address::Key(name, _),
            )
            | (Self::Inboxes(pattern), Address::Inbox(name))
            | (Self::Containers(pattern), Address::Container(name)) => pattern.matches(name),
            (Self::Topics(pattern), Address::Topic(topic)) => pattern.matches(topic),
            (Self::Keys(agents, keys), Address::Key(name, key)) => {
                let prefix = keys.as_str().strip_suffix('*');
                agents.matches(name) && prefix.map_or(keys == key, |prefix| key.as_str().starts_with(prefix))
            }
            (Self::All, Address::All) => true,
            _ => false,
        }
    }
}

impl FromStr for AddressPattern {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parsed = match text.split_once(':').unwrap_or(("agent", text)) {
            _ if text == "all" => Some(Self::All),
            _ if text.contains('@') => text.split_once('@').and_then(|(names, key)| {
                let names = names.strip_prefix("agent:").unwrap_or(names);
                Some(Self::Keys(names.parse().ok()?, key.parse().ok()?))
            }),
            ("agent", names) => names.parse().ok().map(Self::Agents),
            ("inbox", names) => names.parse().ok().map(Self::Inboxes),
            ("container", names) => names.parse().ok().map(Self::Containers),
            ("topic", topics) => topics.parse().ok().map(Self::Topics),
            _ => None,
        };
        parsed.ok_or_else(|| {
            let text = shortened(text);
            format!(
                "`{text}` is not an address pattern: use billing-*, support@eu-*, topic:orders.>, container:*, inbox:NAME or all"
            )
        })
    }
}

impl fmt::Display for AddressPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Agents(names) => write!(f, "agent:{names}"),
            Self::Keys(names, key) => write!(f, "agent:{names}@{key}"),
            Self::Inboxes(names) => write!(f, "inbox:{names}"),
            Self::Containers(names) => write!(f, "container:{names}"),
            Self::Topics(topics) => write!(f, "topic:{topics}"),
            Self::All => f.write_str("all"),
        }
    }
}

as_text!(AddressPattern);

text_schema!(
    AddressPattern,
    "An address pattern: `billing-*`, `support@eu-*`, `topic:orders.>`, `container:*`, `inbox:NAME` or `all`.",
    r"^((agent:|inbox:|container:)?([a-z0-9._-]{1,31}(\*[a-z0-9._-]{0,31})?|\*[a-z0-9._-]{0,62}|[a-z0-9._-]{1,63})|(agent:)?[a-z0-9._-]{1,63}@[\s\S]{1,256}|(agent:)?[a-z0-9._-]{0,31}\*[a-z0-9._-]{0,31}@[\s\S]{1,256}|topic:(([A-Za-z0-9_-]+|\*)\.){0,7}([A-Za-z0-9_-]+|\*|>))$",
    326
);

/// An agent's permissions in addition to the defaults. By default, an agent may send to and call the agents that have its name prefix
/// (the name up to its first `-` or `.`) and are in its namespace or its deployment. It may send to and read topics that start with
/// that prefix or that its spec subscribes to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", default, deny_unknown_fields)]
pub struct Allow {
    /// The addresses that the agent may send to.
    #[schema(max_items = 256)]
    pub send: Vec<AddressPattern>,
    /// The agents that the agent may call through the proxy.
    #[schema(max_items = 256)]
    pub call: Vec<NamePattern>,
    /// The topics that the agent may subscribe to at run time.
    #[schema(max_items = 256)]
    pub read: Vec<TopicPattern>,
}

named!(Allow, omit & ["send", "call", "read"]);

/// The limits and retry settings of a mailbox.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", default, deny_unknown_fields)]
pub struct MailboxPolicy {
    /// The time that a receiver has to acknowledge a message, in seconds. After that, the attempt counts as failed.
    #[schema(minimum = 1, maximum = 86400, default = 30)]
    pub ack_seconds: u32,
    /// The number of failed attempts after which a message becomes a dead letter, once its time in `retry` has passed too.
    /// A value below the default turns off the default `retry`.
    #[schema(minimum = 1, maximum = 1000, default = 5)]
    pub max_attempts: u32,
    /// The maximum number of messages in the mailbox, including dead letters.
    #[schema(minimum = 1, maximum = 1000000, default = 100000)]
    pub max_messages: u32,
    /// The maximum total size of those messages, in bytes.
    #[schema(minimum = 1024, maximum = 268435456, default = 67108864)]
    pub max_bytes: u32,
}

named!(MailboxPolicy, omit & []);

impl Default for MailboxPolicy {
    fn default() -> Self {
        Self {
            ack_seconds: 30,
            max_attempts: 5,
            max_messages: 100_000,
            max_bytes: 64 << 20,
        }
    }
}

impl MailboxPolicy {
    /// Checks its numbers.
    ///
    /// # Errors
    /// [`SpecError::Range`].
    pub fn check(&self) -> Result<(), SpecError> {
        validation::within("mailbox.ack_seconds", self.ack_seconds, 1..=86_400)?;
        validation::within("mailbox.max_attempts", self.max_attempts, 1..=1000)?;
        validation::within("mailbox.max_messages", self.max_messages, 1..=1_000_000)?;
        validation::within("mailbox.max_bytes", self.max_bytes, 1024..=256 << 20)
    }
}

impl AgentSpec {
    /// Whether it and another agent with its name prefix may reach each other without `allow`, outside a namespace.
    pub fn trusts(&self, other: &Self) -> bool {
        let share = |label| {
            self.labels
                .get(label)
                .is_some_and(|own| other.labels.get(label) == Some(own))
        };
        self.name == other.name
            || self.trust_prefix != Some(false) && other.trust_prefix != Some(false)
            || share(DEPLOYMENT_LABEL)
            || share(PROJECT_LABEL)
    }

    /// Whether `allow.send` matches an address.
    pub fn allows_send(&self, to: &Address) -> bool {
        let mut patterns = self.allow.iter().flat_map(|allow| &allow.send);
        patterns.any(|pattern| pattern.matches(to))
    }

    /// Whether `allow.call` matches an agent.
    pub fn allows_call(&self, agent: &Name) -> bool {
        let mut patterns = self.allow.iter().flat_map(|allow| &allow.call);
        patterns.any(|pattern| pattern.matches(agent))
    }

    /// Whether it may send to an address, as far as the names decide that. The managers also check [`Self::trusts`].
    ///
    /// A reply needs no permission, because only the receiver of the request can send one.
    pub fn may_send(&self, to: &Address) -> bool {
        let is_its_own = match to {
            Address::Agent(name) | Address::Replica(name, _) | Address::Key(name, _) => {
                name_prefix(name) == name_prefix(&self.name)
            }
            Address::Topic(topic) => {
                topic.root() == name_prefix(&self.name) || self.subscribe.iter().any(|one| one.matches(topic))
            }
            Address::Reply(_) => true,
            Address::Inbox(_) | Address::Container(_) | Address::All => false,
        };
        is_its_own || self.allows_send(to)
    }

    /// Whether it may call an agent through the proxy, as far as the names decide that.
    pub fn may_call(&self, agent: &Name) -> bool {
        name_prefix(agent) == name_prefix(&self.name) || self.allows_call(agent)
    }

    /// Whether `allow.read` or `subscribe` covers these topics.
    pub fn allows_read(&self, topics: &TopicPattern) -> bool {
        let opened = self.allow.iter().flat_map(|allow| &allow.read);
        opened.chain(&self.subscribe).any(|one| one.covers(topics))
    }

    /// Whether it may subscribe to these topics, as far as the names decide that.
    pub fn may_read(&self, topics: &TopicPattern) -> bool {
        topics.root() == name_prefix(&self.name) && topics.root() != CLUSTER_TOKEN || self.allows_read(topics)
    }

    /// Whether it uses a field or an address pattern that came with keys.
    pub(crate) fn mentions_keys(&self) -> bool {
        let mut allowed = self.allow.iter().flat_map(|allow| &allow.send);
        self.keyed || self.keys.is_some() || allowed.any(|one| matches!(one, AddressPattern::Keys(..)))
    }

    /// About how many bytes of memory its subscriptions and its `allow` take.
    pub(crate) fn hub_bytes(&self) -> u64 {
        let lists = self
            .allow
            .iter()
            .map(|allow| allow.send.len() + allow.call.len() + allow.read.len());
        (lists.sum::<usize>() + self.subscribe.len()) as u64 * 320
    }

    pub(crate) fn check_hub(&self) -> Result<(), SpecError> {
        validation::bounded("subscribe", self.subscribe.len(), MAX_SUBSCRIPTIONS)?;
        if let Some(allow) = &self.allow {
            validation::bounded("allow.send", allow.send.len(), MAX_SUBSCRIPTIONS)?;
            validation::bounded("allow.call", allow.call.len(), MAX_SUBSCRIPTIONS)?;
            validation::bounded("allow.read", allow.read.len(), MAX_SUBSCRIPTIONS)?;
        }
        self.mailbox.as_deref().map_or(Ok(()), MailboxPolicy::check)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_agent_reaches_its_prefix_its_subscriptions_and_what_was_opened() {
        let allow = json!({"send": ["bill-*", "topic:log.*", "crm@eu/*", "crm@root"], "call": ["db"], "read": ["news.>"]});
        let spec = json!({"name": "shop-web", "command": "x", "subscribe": ["market.*"], "allow": allow});
        let spec: AgentSpec = serde_json::from_value(spec).unwrap();
        for (to, may) in [
            ("shop", true),
            ("shop.db/2", true),
            ("shopper", false),
            ("bill-eu", true),
            ("bill-eu@x", true),
            ("shop-cart@x", true),
            ("crm@eu/a", true),
            ("crm@root", true),
            ("crm@rooted", false),
            ("crm", false),
            ("db", false),
            ("topic:shop.sold", true),
            ("topic:market.eur", true),
            ("topic:log.a", true),
            ("topic:news.a", false),
            ("inbox:shop", false),
            ("container:shop", false),
            ("all", false),
        ] {
            assert_eq!(spec.may_send(&to.parse().unwrap()), may, "{to}");
        }
        for (topics, may) in [
            ("shop.>", true),
            ("news.*", true),
            ("market.>", false),
            (">", false),
        ] {
            assert_eq!(spec.may_read(&topics.parse().unwrap()), may, "{topics}");
        }
        let calls = ["shop-db", "db", "bill-eu"].map(|name| spec.may_call(&name.parse().unwrap()));
        assert_eq!(calls, [true, true, false]);
    }
}
