//! The values in a spec that depend on the settings of its namespace.

use serde::{Deserialize, Serialize};

use crate::{
    Agent, AgentSpec, HostName, Namespace,
    hub::{AddressPattern, TopicPattern},
    name_prefix,
};

/// Something that a spec uses, and that a namespace's settings can allow.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum NamespaceGrant {
    /// A name prefix in `subscribe`, `allow`, `links` or `depends_on`.
    Reach(String),
    /// An entry of `expose.hosts`.
    Host(HostName),
    /// The `user`.
    User(String),
    /// The `priority`.
    Priority(u16),
}

impl NamespaceGrant {
    /// The grant for a name, a topic or a pattern of them.
    pub fn reach(name: &str) -> Self {
        Self::Reach(name_prefix(name).to_owned())
    }

    fn to_send(pattern: &AddressPattern) -> Self {
        Self::reach(match pattern {
            AddressPattern::Agents(names)
            | AddressPattern::Inboxes(names)
            | AddressPattern::Keys(names, _) => names.as_str(),
            AddressPattern::Topics(topics) => topics.as_str(),
            // These span all namespaces, so no setting allows them.
            AddressPattern::Containers(_) | AddressPattern::All => "*",
        })
    }

    /// The field of the namespace's settings that allows it, and its value.
    pub fn setting(&self) -> (&'static str, String) {
        match self {
            Self::Reach(prefix) => ("reach", prefix.clone()),
            Self::Host(host) => ("hosts", host.to_string()),
            Self::User(user) => ("users", user.clone()),
            Self::Priority(priority) => ("max_priority", priority.to_string()),
        }
    }
}

impl Namespace {
    /// Whether its settings allow a grant.
    pub fn allows(&self, grant: &NamespaceGrant) -> bool {
        match grant {
            NamespaceGrant::Reach(prefix) => self.reaches(prefix),
            NamespaceGrant::Host(host) => self.spec.hosts.iter().any(|pattern| pattern.matches(host)),
            NamespaceGrant::User(user) => self.spec.users.iter().any(|one| one.as_str() == user),
            NamespaceGrant::Priority(priority) => *priority <= self.spec.max_priority,
        }
    }
}

impl AgentSpec {
    /// The grants that it uses, with repeats.
    pub fn namespace_grants(&self) -> Vec<NamespaceGrant> {
        let mut names: Vec<&str> = self.subscribe.iter().map(TopicPattern::as_str).collect();
        names.extend(self.depends_on.iter().map(|one| one.agent.as_str()));
        names.extend(self.links.iter().map(|one| one.agent.as_str()));
        let mut grants = vec![NamespaceGrant::Priority(self.priority)];
        if let Some(allow) = &self.allow {
            names.extend(allow.call.iter().map(|one| one.as_str()));
            names.extend(allow.read.iter().map(TopicPattern::as_str));
            grants.extend(allow.send.iter().map(NamespaceGrant::to_send));
        }
        grants.extend(names.into_iter().map(NamespaceGrant::reach));
        grants.extend(self.hosts().iter().cloned().map(NamespaceGrant::Host));
        grants.extend(
            self.user
                .iter()
                .map(|user| NamespaceGrant::User(user.to_string())),
        );
        grants
    }
}

impl Agent {
    /// Whether its reach to the prefix of a name has been withdrawn.
    pub fn has_lost_reach(&self, name: &str) -> bool {
        !self.withdrawn.is_empty() && self.withdrawn.contains(&NamespaceGrant::reach(name))
    }

    /// Whether a user has been withdrawn from it.
    pub fn has_lost_user(&self, user: &str) -> bool {
        let mut all = self.withdrawn.iter();
        all.any(|one| matches!(one, NamespaceGrant::User(lost) if lost == user))
    }

    /// The hosts of its spec that have not been withdrawn.
    pub fn granted_hosts(&self) -> impl Iterator<Item = &HostName> {
        self.spec.hosts().iter().filter(|host| {
            let mut all = self.withdrawn.iter();
            !all.any(|one| matches!(one, NamespaceGrant::Host(lost) if lost == *host))
        })
    }

    /// A copy of its spec without the withdrawn reach and hosts.
    pub fn spec_without_withdrawn(&self) -> AgentSpec {
        let mut spec = (*self.spec).clone();
        spec.subscribe.retain(|one| !self.has_lost_reach(one.as_str()));
        spec.depends_on.retain(|one| !self.has_lost_reach(&one.agent));
        spec.links.retain(|one| !self.has_lost_reach(&one.agent));
        if let Some(allow) = &mut spec.allow {
            allow.call.retain(|one| !self.has_lost_reach(one.as_str()));
            allow.read.retain(|one| !self.has_lost_reach(one.as_str()));
            allow
                .send
                .retain(|one| !self.withdrawn.contains(&NamespaceGrant::to_send(one)));
        }
        if let Some(expose) = &mut spec.expose {
            expose.hosts = self.granted_hosts().cloned().collect();
        }
        spec
    }
}
