//! Finds the agent that a request names, and the address at which its sender sees the gateway.

use std::net::IpAddr;

use axum::{
    extract::Request,
    http::{header, uri::Authority},
};

use crate::{
    http::{Code, Problem},
    model::{Cidr, GatewayAddress},
    state::State,
};

/// How a request addresses the gateway.
#[derive(Debug, Clone)]
pub(super) struct Site {
    pub scheme: &'static str,
    /// The host and port in the request.
    pub authority: String,
    /// The unvalidated name of the agent. There is none in a request for the gateway itself.
    pub agent: Option<String>,
    /// Whether the name is the first segment of the path, and not part of the host.
    pub has_prefix: bool,
}

impl Site {
    /// Reads a request that came over a connection with or without TLS.
    pub fn of(
        request: &Request,
        address: &GatewayAddress,
        is_secure: bool,
        state: &State,
    ) -> Result<Self, Problem> {
        let authority = authority_of(request, address)?;
        let host = authority.host().to_ascii_lowercase();
        let owner = state.agent_below(&host, address.domain.as_deref());
        let owner = owner.or_else(|| state.agent_of_host(&host));
        let owner = owner.map(|agent| agent.spec.name.as_str());
        let below_domain = || host.strip_suffix(address.domain.as_deref()?)?.strip_suffix('.');
        let by_host = owner.or_else(below_domain).filter(|_| host != address.host());
        let is_configured =
            by_host.is_some() || host == address.host() || address.domain.as_ref() == Some(&host);
        let is_literal = host == "localhost" || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
        // Without a certificate, only the host reveals a page whose own name was pointed at this machine (DNS rebinding).
        // A former custom host still has a certificate, and must not offer all other agents in its origin.
        if !is_configured && !is_literal && (!is_secure || state.knows_host(&host)) {
            let detail = "the gateway does not serve this host: use its address, or add the host to `gateway.url`, `gateway.domain` or an agent's `expose.hosts`";
            return Err(Problem::new(Code::Misdirected, detail));
        }
        let Some(path) = request.uri().path().strip_prefix('/') else {
            return Err(Problem::new(Code::InvalidRequest, "the path must start with `/`"));
        };
        let by_path = path
            .split('/')
            .next()
            .filter(|_| !matches!(path, "" | "_healthz"));
        Ok(Self {
            // A load balancer may have terminated TLS.
            scheme: if is_secure || is_configured && address.secure {
                "https"
            } else {
                "http"
            },
            authority: authority.as_str().to_owned(),
            agent: by_host.or(by_path).map(str::to_owned),
            has_prefix: by_host.is_none(),
        })
    }

    /// The origin of the gateway's pages, as a browser writes it.
    pub fn origin(&self) -> String {
        format!("{}://{}", self.scheme, self.authority)
    }

    /// The host in the request, in lower case and without the port.
    pub fn host(&self) -> String {
        let authority = Authority::try_from(self.authority.as_str());
        authority
            .map(|authority| authority.host().to_ascii_lowercase())
            .unwrap_or_default()
    }

    /// Whether a request's path is the root of its agent.
    pub fn is_root(&self, path: &str) -> bool {
        let before = 1 + usize::from(self.has_prefix);
        path.splitn(before + 1, '/').nth(before).is_none_or(str::is_empty)
    }

    /// The URL of the agent's root, without a trailing slash.
    pub fn base_url(&self) -> String {
        match self.agent.as_ref().filter(|_| self.has_prefix) {
            Some(agent) => format!("{}/{agent}", self.origin()),
            None => self.origin(),
        }
    }
}

pub(super) fn authority_of(request: &Request, address: &GatewayAddress) -> Result<Authority, Problem> {
    let named = match (request.uri().authority(), request.headers().get(header::HOST)) {
        (Some(authority), _) => Ok(authority.clone()),
        (None, Some(host)) => Authority::try_from(host.as_bytes()),
        (None, None) => address.authority.parse(),
    };
    let named = named.ok().filter(|authority| !authority.as_str().contains('@'));
    named.ok_or_else(|| Problem::new(Code::InvalidRequest, "`Host` is not a valid host"))
}

/// The address of the client: the connection's source, or what the trusted proxies before it report in `X-Forwarded-For`.
pub(super) fn client_address(request: &Request, source: IpAddr, proxies: &[Cidr]) -> IpAddr {
    let lines = request.headers().get_all("x-forwarded-for").iter().rev();
    let mut reported = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
    let mut client = source;
    while proxies.iter().any(|proxy| proxy.contains(client)) {
        let next = reported
            .next()
            .and_then(|entry| str::from_utf8(entry).ok()?.trim().parse::<IpAddr>().ok());
        let Some(next) = next else { break };
        client = next.to_canonical();
    }
    client
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    fn request(path: &str, name: &str, value: &str) -> Request {
        Request::get(path)
            .header(name, value)
            .body(Body::empty())
            .unwrap()
    }

    #[test]
    fn the_host_names_the_agent_or_else_the_path() {
        let address = GatewayAddress {
            secure: true,
            authority: "gw.apps.example".into(),
            domain: Some("apps.example".into()),
        };
        let base = |host, path| {
            let site = Site::of(&request(path, "host", host), &address, false, &State::default());
            site.map(|site| site.base_url()).map_err(|problem| problem.code())
        };
        assert_eq!(
            base("gw.apps.example", "/web/x").unwrap(),
            "https://gw.apps.example/web"
        );
        assert_eq!(base("apps.example", "/web").unwrap(), "https://apps.example/web");
        assert_eq!(
            base("web.apps.example:8", "/db/x").unwrap(),
            "https://web.apps.example:8"
        );
        assert_eq!(base("[::1]:7404", "/web/").unwrap(), "http://[::1]:7404/web");
        assert_eq!(base("webapps.example", "/web/"), Err(Code::Misdirected));
        assert_eq!(base("x@localhost", "/web/"), Err(Code::InvalidRequest));
    }

    #[test]
    fn only_trusted_proxies_can_name_the_client() {
        let proxies = ["10.0.0.0/8".parse().unwrap()];
        let client = |source: &str, reported| {
            let request = request("/", "x-forwarded-for", reported);
            client_address(&request, source.parse().unwrap(), &proxies).to_string()
        };
        assert_eq!(client("192.0.2.1", "192.0.2.9"), "192.0.2.1");
        assert_eq!(client("10.0.0.1", "192.0.2.9, 192.0.2.1, 10.0.0.2"), "192.0.2.1");
        assert_eq!(client("10.0.0.1", "192.0.2.9, unknown"), "10.0.0.1");
    }
}
