//! The ports of an agent that are open to others, and its links to the ports of other agents. See `docs/networking.md`.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::spec::validation::{MAX_LISTED, bounded, rule, within};
use crate::{AgentSpec, Name, SpecError, encoding::named::named};

/// The most connections of links into one container, and the most out of it. One replica may use three quarters of them.
pub const LINK_CONNECTIONS: u32 = 1024;

/// The variable with the namespace's prefix that the command line has added to the names in a spec.
pub const INPUT_PREFIX: &str = "QUORATE_INPUT_PREFIX";

/// A port on a replica's loopback interface that leads to another agent, wherever that runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", deny_unknown_fields)]
pub struct Link {
    /// The agent to connect to. It need not exist yet.
    pub agent: Name,
    /// One of that agent's `ports`. Defaults to the first one, or else to its `$PORT` or socket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 65535)]
    pub port: Option<u16>,
    /// The port on the replica's loopback interface. Defaults to a free one. One below 1024 needs an `image`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 65535)]
    pub local_port: Option<u16>,
    /// The start of the variables `NAME_HOST` and `NAME_PORT`. Defaults to the agent's name in upper case, such as `DB`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(pattern = "^[A-Za-z0-9_]{1,64}$")]
    pub name: Option<String>,
}

named!(Link, omit & ["port", "local_port", "name"]);

impl AgentSpec {
    pub(super) fn mentions_ports_of_v5(&self) -> bool {
        self.publish.is_some() || self.any_listener || !self.links.is_empty() || self.exposes_tcp()
    }

    /// The ports in `publish`.
    pub fn published(&self) -> &[u16] {
        self.publish.as_deref().unwrap_or_default()
    }

    /// Whether its runner must close the ports that it does not publish. The engine does that for a container of its own.
    pub fn closes_ports(&self) -> bool {
        self.publish.is_some() && !self.has_own_containers()
    }

    /// Whether its calls go only to servers that its own processes have started.
    pub fn needs_own_listener(&self) -> bool {
        self.publish.is_some() && !self.any_listener
    }

    /// Whether a runner before version 0.5 would ignore its links, or could not read its `expose`.
    pub fn needs_tcp_streams(&self) -> bool {
        !self.links.is_empty() || self.exposes_tcp()
    }

    /// The start of the names of a link's variables.
    pub fn link_name(&self, link: &Link) -> String {
        link.name.clone().unwrap_or_else(|| {
            let prefix = self.env.get(INPUT_PREFIX).map_or("", String::as_str);
            let short = link.agent.strip_prefix(prefix).unwrap_or(&link.agent);
            short.to_ascii_uppercase().replace(['-', '.'], "_")
        })
    }

    pub(super) fn check_ports(&self) -> Result<(), SpecError> {
        let check_port = |field, port: u16| within(field, port, 1..=u16::MAX.into());
        bounded("ports", self.ports.len(), MAX_LISTED)?;
        self.ports
            .iter()
            .try_for_each(|port| check_port("ports", *port))?;
        bounded("publish", self.published().len(), MAX_LISTED)?;
        rule(
            self.published().iter().all(|port| self.ports.contains(port)),
            "each port in `publish` must also be in `ports`",
        )?;
        rule(
            self.published().is_empty() || self.image.is_none(),
            "an agent with an `image` runs in a container with its own network: use `container.publish` instead of `publish`",
        )?;
        bounded("links", self.links.len(), MAX_LISTED)?;
        let mut names = BTreeSet::new();
        let mut local_ports = BTreeSet::from_iter(self.ports.iter().copied());
        for link in &self.links {
            link.port.map_or(Ok(()), |port| check_port("links.port", port))?;
            if let Some(port) = link.local_port {
                check_port("links.local_port", port)?;
                // The runner is root, and could take the port from a service of the machine.
                rule(
                    port >= 1024 || self.image.is_some(),
                    "the `local_port` of a link must be at least 1024, unless the agent has an `image`",
                )?;
                rule(
                    local_ports.insert(port),
                    "the `local_port` of a link must differ from those of other links, and from the agent's `ports`",
                )?;
            }
            let name = self.link_name(link);
            rule(
                (1..=64).contains(&name.len())
                    && name
                        .bytes()
                        .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_'),
                "the `name` of a link must be 1 to 64 letters, digits and `_`",
            )?;
            rule(
                names.insert(name),
                "two links would set the same variables: give one of them a `name`",
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn spec(mut fields: Value) -> AgentSpec {
        fields["name"] = "shop-web".into();
        fields["command"] = "server".into();
        serde_json::from_value(fields).unwrap()
    }

    #[test]
    fn a_link_is_named_after_its_agent_without_the_namespace() {
        let spec = spec(json!({
            "env": {INPUT_PREFIX: "shop-"},
            "links": [{"agent": "shop-db"}, {"agent": "mail-smtp.eu"}, {"agent": "shop-db", "name": "Admin"}],
        }));
        let names = Vec::from_iter(spec.links.iter().map(|link| spec.link_name(link)));
        assert_eq!(names, ["DB", "MAIL_SMTP_EU", "Admin"]);
        assert_eq!((spec.check(), spec.since()), (Ok(()), 5));
    }

    #[test]
    fn contradictory_ports_are_rejected() {
        for (fields, problem) in [
            (json!({"publish": [80]}), "must also be in `ports`"),
            (
                json!({"ports": [80], "publish": [80], "image": "web"}),
                "`container.publish`",
            ),
            (
                json!({"links": [{"agent": "db"}, {"agent": "db", "port": 1}]}),
                "a `name`",
            ),
            (
                json!({"links": [{"agent": "db", "port": 0}]}),
                "`links.port` is 0",
            ),
            (
                json!({"links": [{"agent": "db", "name": "A=B"}]}),
                "letters, digits",
            ),
            (
                json!({"ports": [8080], "links": [{"agent": "db", "local_port": 8080}]}),
                "must differ",
            ),
            (
                json!({"links": [{"agent": "db", "local_port": 22}]}),
                "at least 1024",
            ),
        ] {
            let error = spec(fields).check().unwrap_err().to_string();
            assert!(error.contains(problem), "{error}");
        }
    }
}
