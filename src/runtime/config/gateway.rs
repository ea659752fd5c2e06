//! `[gateway]`: the listener for outside callers.

use std::{path::PathBuf, time::Duration};

use serde::{Deserialize, Serialize};

use super::{
    Address, Problems, advertised,
    values::{duration, is_host},
};
use crate::model::GatewayHosts;
use crate::model::{Cidr, GatewayAddress};

/// The gateway. It is off without `listen`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewayConfig {
    pub listen: Option<Address>,
    /// A plain listener that answers ACME challenges, and redirects other requests to HTTPS.
    pub http_listen: Option<Address>,
    /// The URL at which callers reach it, without a path.
    pub url: Option<String>,
    /// The domain under which each agent has a host name of its own.
    pub domain: Option<String>,
    /// Plain HTTP instead of TLS.
    pub plain: bool,
    /// Whether clients can negotiate HTTP/2 over TLS.
    pub http2: bool,
    /// A certificate chain to use instead of the manager's certificate.
    pub cert_file: Option<PathBuf>,
    pub key_file: Option<PathBuf>,
    /// The load balancers whose `X-Forwarded-For` is believed.
    #[serde(default)]
    pub trusted_proxies: Vec<Cidr>,
    /// The limit on connections, and separately on calls in flight.
    pub max_connections: u32,
    /// The same for one source address or one token.
    pub max_per_client: u32,
    /// Requests per second for a client without a caller token.
    pub max_rate: u32,
    /// How long a call waits for a replica.
    #[serde(with = "duration")]
    pub wait: Duration,
}

impl Default for GatewayConfig {
    fn default() -> Self {
        Self {
            listen: None,
            http_listen: None,
            url: None,
            domain: None,
            plain: false,
            http2: true,
            cert_file: None,
            key_file: None,
            trusted_proxies: Vec::new(),
            max_connections: 4096,
            max_per_client: 256,
            max_rate: 1000,
            wait: Duration::from_secs(30),
        }
    }
}

/// Returns whether a URL uses HTTPS, and its host and port.
fn parse_url(url: &str) -> Option<(bool, Address)> {
    let (scheme, rest) = url.split_once("://")?;
    let is_secure = scheme == "https" || (scheme == "http").then_some(false)?;
    let authority = rest.strip_suffix('/').unwrap_or(rest).to_ascii_lowercase();
    let with_port = || format!("{authority}:{}", default_port(is_secure)).parse();
    Some((is_secure, authority.parse().or_else(|_| with_port()).ok()?))
}

fn default_port(is_secure: bool) -> u16 {
    if is_secure { 443 } else { 80 }
}

impl GatewayConfig {
    pub(super) fn complete() -> Self {
        Self {
            listen: Some(Address::new("0.0.0.0", 7404)),
            http_listen: Some(Address::new("0.0.0.0", 80)),
            url: Some("https://agents.example.org".into()),
            domain: Some("agents.example.org".into()),
            cert_file: Some("gateway.pem".into()),
            key_file: Some("gateway-key.pem".into()),
            trusted_proxies: vec![Cidr::of([10, 1, 0, 0].into())],
            ..Self::default()
        }
    }

    /// Whether callers use HTTPS, and their host and port. `api` is the address at which the API is advertised, if one is set.
    fn reached_at(&self, api: Option<&Address>, bound: u16) -> Option<(bool, Address)> {
        let listen = self.listen.as_ref()?;
        let beside_api = api
            .filter(|_| listen.is_unspecified())
            .map(|api| Address::new(api.host(), bound));
        let configured = self.url.as_deref().and_then(parse_url);
        Some(configured.unwrap_or_else(|| (!self.plain, advertised(listen, beside_api.as_ref(), bound))))
    }

    /// Where callers reach a gateway that listens on the port `bound`.
    pub fn address(&self, api: Option<&Address>, bound: u16) -> Option<GatewayAddress> {
        let (secure, address) = self.reached_at(api, bound)?;
        let (authority, usual) = (address.to_string(), format!(":{}", default_port(secure)));
        Some(GatewayAddress {
            secure,
            authority: authority
                .strip_suffix(&usual)
                .unwrap_or(&authority)
                .to_ascii_lowercase(),
            domain: self.domain.as_deref().map(str::to_ascii_lowercase),
        })
    }

    /// The names that the manager's certificate needs for the gateway.
    pub(super) fn hosts(&self, api: Option<&Address>) -> Vec<String> {
        let uses_it = !self.plain && self.cert_file.is_none();
        let Some((_, address)) = self.reached_at(api, 0).filter(|_| uses_it) else {
            return Vec::new();
        };
        let below = self
            .domain
            .iter()
            .flat_map(|domain| [domain.clone(), format!("*.{domain}")]);
        below.chain([address.host().to_owned()]).collect()
    }

    pub(super) fn check(&self, problems: &mut Problems) {
        problems.require(
            self.url.as_deref().is_none_or(|url| parse_url(url).is_some()),
            "gateway.url",
            "must be a URL without a path, such as `https://agents.example.org`",
        );
        problems.require(
            self.http_listen
                .as_ref()
                .is_none_or(|one| one.port() == 0 || self.listen.as_ref() != Some(one)),
            "gateway.http_listen",
            "must differ from `gateway.listen`",
        );
        let is_name = |domain: &str| is_host(domain) && domain.parse::<std::net::IpAddr>().is_err();
        problems.require(
            self.domain.as_deref().is_none_or(is_name),
            "gateway.domain",
            "must be a DNS name, such as `agents.example.org`",
        );
        problems.require(
            self.cert_file.is_some() == self.key_file.is_some(),
            "gateway.cert_file",
            "must be set together with `gateway.key_file`",
        );
        problems.require(
            !self.plain || self.cert_file.is_none(),
            "gateway.plain",
            "cannot be combined with `gateway.cert_file`",
        );
        problems.require(
            self.max_connections >= 4,
            "gateway.max_connections",
            "must be at least 4",
        );
        problems.require(
            self.max_per_client >= 1,
            "gateway.max_per_client",
            "must be at least 1",
        );
        problems.require(self.max_rate >= 1, "gateway.max_rate", "must be at least 1");
        problems.require(
            self.wait <= Duration::from_secs(60),
            "gateway.wait",
            "must be at most 60s",
        );
    }
}

impl super::ManagerConfig {
    /// The gateway's own names, if it gets its certificates from an ACME server.
    pub fn acme_hosts(&self) -> Option<GatewayHosts> {
        let gateway = &self.gateway;
        let is_used = self.acme.directory.is_some() && gateway.listen.is_some() && !gateway.plain;
        let url = gateway.url.as_deref().and_then(parse_url);
        is_used.then(|| GatewayHosts {
            url: url.and_then(|(_, address)| address.host().parse().ok()),
            domain: gateway
                .domain
                .as_ref()
                .and_then(|domain| domain.to_ascii_lowercase().parse().ok()),
        })
    }

    /// Where callers reach this manager's gateway, which listens on the port `bound`.
    pub fn gateway_address(&self, bound: u16) -> Option<GatewayAddress> {
        let mut gateway = self.gateway.clone();
        // The machine's own name gets no certificate.
        if let Some(domain) = self.acme_hosts().and_then(|hosts| hosts.domain) {
            gateway
                .url
                .get_or_insert_with(|| format!("https://{domain}:{bound}"));
        }
        let [api, ..] = self.ports();
        gateway.address(api.told(), bound)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_url_is_the_configured_one_or_is_beside_the_api() {
        let api = Address::new("m1.example", 7400);
        let url = |listen: &str, url: Option<&str>| {
            let config = GatewayConfig {
                listen: listen.parse().ok(),
                url: url.map(Into::into),
                ..GatewayConfig::default()
            };
            config.address(Some(&api), 7404).map(|address| address.url())
        };
        assert_eq!(url("", Some("https://gw.example")), None);
        assert_eq!(url("0.0.0.0:7404", None).unwrap(), "https://m1.example:7404");
        assert_eq!(url("[::1]:0", None).unwrap(), "https://[::1]:7404");
        assert_eq!(
            url("0.0.0.0:7404", Some("https://GW.example/")).unwrap(),
            "https://gw.example"
        );
        assert_eq!(
            url("0.0.0.0:7404", Some("http://gw.example:443")).unwrap(),
            "http://gw.example:443"
        );
        for invalid in [
            "gw.example",
            "ftp://gw.example",
            "https://gw.example/agents",
            "https://",
        ] {
            assert_eq!(parse_url(invalid), None, "{invalid}");
        }
    }
}
