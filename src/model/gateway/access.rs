//! Compares who can reach an agent under two specs.

use std::net::IpAddr;

use super::{ExposeAuth, ExposeProtocol, WebhookSignature};
use crate::{AgentSpec, CheckKind, PublishedPort};

/// A way in which a spec admits callers that its predecessor kept out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WiderAccess {
    /// The gateway asks for no token.
    NoToken,
    /// The gateway no longer verifies the signature of a webhook.
    NoSignature,
    /// Other machines can connect to a port that was closed to them.
    PublishedPort,
    /// The same for a port in `publish`.
    OpenPort,
    /// The gateway accepts raw TCP connections, which have no token.
    Tcp,
}

impl PublishedPort {
    /// Whether other machines can reach it only where they could reach one of `earlier`.
    fn is_covered_by(&self, earlier: &[Self]) -> bool {
        let address = |port: &Self| port.host_ip.as_ref().and_then(|ip| ip.parse::<IpAddr>().ok());
        let covers = |old: &Self| {
            // Either number may change, as long as the other one identifies the port.
            let is_same = old.port == self.port || old.host_port != 0 && old.host_port == self.host_port;
            let listens_there =
                address(old).is_none_or(|ip| ip.is_unspecified() || Some(ip) == address(self));
            is_same && old.udp == self.udp && listens_there
        };
        address(self).is_some_and(|ip| ip.is_loopback()) || earlier.iter().any(covers)
    }
}

impl AgentSpec {
    fn is_public(&self) -> bool {
        self.expose
            .as_ref()
            .is_some_and(|one| one.auth == ExposeAuth::None && one.protocol != ExposeProtocol::Tcp)
    }

    fn signature(&self) -> Option<&WebhookSignature> {
        self.expose.as_ref()?.signature.as_ref()
    }

    fn published_ports(&self) -> &[PublishedPort] {
        self.container.as_ref().map_or(&[], |one| &one.publish)
    }

    /// The ways in which this spec admits more callers than `current`.
    pub fn wider_access(&self, current: &Self) -> Vec<WiderAccess> {
        let is_webhook = self.exposed_as() == Some(ExposeProtocol::Webhook);
        let drops_signature = current.signature().is_some() && self.signature().is_none();
        let is_new = |port: &PublishedPort| !port.is_covered_by(current.published_ports());
        let is_closed = |port: &u16| current.publish.as_ref().is_some_and(|open| !open.contains(port));
        let all = [
            (WiderAccess::OpenPort, self.published().iter().any(is_closed)),
            (WiderAccess::Tcp, self.exposes_tcp() && !current.exposes_tcp()),
            (WiderAccess::NoToken, self.is_public() && !current.is_public()),
            (
                WiderAccess::NoSignature,
                drops_signature && (is_webhook || self.is_public()),
            ),
            (
                WiderAccess::PublishedPort,
                self.published_ports().iter().any(is_new),
            ),
        ];
        all.into_iter()
            .filter_map(|(way, is)| is.then_some(way))
            .collect()
    }

    /// Whether [`Self::narrow_access_to`] would close a port. A revert would then cut off the clients of the healthy replicas.
    pub fn loses_ports_to(&self, current: &Self) -> bool {
        let mut narrowed = self.clone();
        narrowed.narrow_access_to(current);
        narrowed.publish != self.publish || narrowed.exposes_tcp() != self.exposes_tcp()
    }

    /// Whether it publishes a port, on its machine or from its container.
    pub fn publishes_ports(&self) -> bool {
        !self.published().is_empty() || !self.published_ports().is_empty()
    }

    /// Closes all those ports.
    pub fn unpublish(&mut self) {
        self.publish.iter_mut().for_each(Vec::clear);
        self.container.iter_mut().for_each(|one| one.publish.clear());
    }

    /// Replaces each setting that admits more callers than `current` does. Apply uses this, so a change needs a new cluster version.
    pub fn narrow_access_to(&mut self, current: &Self) {
        if let Some(container) = &mut self.container {
            let earlier = current.published_ports();
            container.publish.retain(|port| port.is_covered_by(earlier));
        }
        if let Some(open) = &current.publish {
            // A spec without `publish` has all its ports open.
            let all = || {
                self.ports
                    .iter()
                    .copied()
                    .filter(|_| self.image.is_none())
                    .collect()
            };
            let mut publish: Vec<u16> = self.publish.clone().unwrap_or_else(all);
            publish.retain(|port| open.contains(port));
            self.publish = Some(publish);
        }
        if self.exposes_tcp() && !current.exposes_tcp() {
            self.expose = None;
            // A health check without a port needs `expose`.
            self.health
                .take_if(|check| check.port == 0 && matches!(check.kind, CheckKind::Http | CheckKind::Tcp));
        }
        let Some(expose) = &mut self.expose else { return };
        if expose.protocol == ExposeProtocol::Webhook && expose.signature.is_none() {
            expose.signature = current.signature().cloned();
        }
        // Other protocols have no signature, so a token takes its place.
        if !current.is_public() || current.signature().is_some() && expose.signature.is_none() {
            expose.auth = ExposeAuth::Token;
        }
        if let Some(origins) = current.expose.as_ref().map(|one| &one.origins)
            && !origins.iter().any(|one| one == "*")
            && !expose.origins.iter().all(|one| origins.contains(one))
        {
            expose.origins.clone_from(origins);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::{
        AgentSpec,
        WiderAccess::{NoSignature, NoToken, PublishedPort},
    };

    fn spec(fields: &Value) -> AgentSpec {
        let mut fields = fields.clone();
        fields["name"] = json!("shop");
        serde_json::from_value(fields).unwrap()
    }

    #[test]
    fn only_a_lost_check_or_a_newly_reachable_port_widens_access_and_narrowing_undoes_it() {
        let closed = json!({});
        let token = json!({"expose": {}});
        let public = json!({"expose": {"auth": "none"}});
        let hook = |auth, signature| json!({"expose": {"protocol": "webhook", "auth": auth, "signature": signature}});
        let signed = hook("none", json!({"secret": "key"}));
        let port = |port, host_port, ip: Option<&str>| json!({"container": {"project": "shop", "publish": [{"port": port, "host_port": host_port, "host_ip": ip}]}});
        let local = Some("127.0.0.1");
        for (current, next, expected) in [
            (&closed, &token, vec![]),
            (&public, &token, vec![]),
            (&public, &signed, vec![]),
            (&signed, &token, vec![]),
            (&closed, &public, vec![NoToken]),
            (&token, &public, vec![NoToken]),
            (&token, &signed, vec![NoToken]),
            (&signed, &public, vec![NoSignature]),
            (&signed, &hook("none", json!(null)), vec![NoSignature]),
            (&signed, &hook("token", json!(null)), vec![NoSignature]),
            (&closed, &port(80, 80, local), vec![]),
            (&port(80, 80, None), &port(80, 81, Some("10.0.0.1")), vec![]),
            (&port(80, 80, None), &port(8000, 80, None), vec![]),
            (&closed, &port(80, 0, None), vec![PublishedPort]),
            (&port(80, 0, None), &port(22, 0, None), vec![PublishedPort]),
            (&port(80, 80, local), &port(80, 80, None), vec![PublishedPort]),
        ] {
            let (old, mut new) = (spec(current), spec(next));
            assert_eq!(new.wider_access(&old), expected, "{current} to {next}");
            new.narrow_access_to(&old);
            assert_eq!(new.wider_access(&old), [], "{current} to {next}");
            assert_eq!(new == spec(next), expected.is_empty(), "{current} to {next}");
        }
    }
}
