//! Which host a request means, where no certificate tells the client whom it speaks to.
//!
//! A page that somebody visits may have a name that its owner lets point to 127.0.0.1 a moment later (DNS rebinding). The
//! browser then sends the page's requests to whatever listens on this machine, and lets the page read the answers. They
//! still name the page's host, which is how they are told.

use std::{net::IpAddr, sync::Arc};

use axum::http::{header, request::Parts, uri::Authority};

use crate::{Code, Problem};

/// Names that a server is called by, beside those of this machine itself.
#[derive(Debug, Clone, Default)]
pub struct Hosts(Arc<[String]>);

impl Hosts {
    /// These, and whatever always means this machine: `localhost` and loopback addresses.
    pub fn new<'a>(names: impl IntoIterator<Item = &'a str>) -> Self {
        Self(names.into_iter().map(str::to_owned).collect())
    }

    /// Every host, for a server that validates the host itself.
    pub fn any() -> Self {
        Self::new(["*"])
    }

    fn has(&self, host: &str) -> bool {
        let address = host
            .trim_start_matches('[')
            .trim_end_matches(']')
            .parse::<IpAddr>();
        host.eq_ignore_ascii_case("localhost")
            || address.is_ok_and(|address| address.is_loopback())
            || self
                .0
                .iter()
                .any(|name| name == "*" || name.eq_ignore_ascii_case(host))
    }

    /// Why a request is not for this server. One that names no host at all comes from no browser.
    pub(super) fn refuse(&self, request: &Parts) -> Option<Problem> {
        let of_header = request.headers.get_all(header::HOST).iter();
        let of_header = of_header.map(|host| host.to_str().ok()?.parse::<Authority>().ok());
        let mut named = request
            .uri
            .authority()
            .cloned()
            .map(Some)
            .into_iter()
            .chain(of_header);
        let fine = named.all(|host| host.is_some_and(|host| self.has(host.host())));
        (!fine).then(|| {
            Problem::new(
                Code::Misdirected,
                "without TLS, this manager only serves `localhost`, loopback addresses and the host of `api.advertise`: \
                 use one of them in the URL",
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use axum::http::Request;

    use super::*;

    fn takes(uri: &str, hosts: &[&str]) -> bool {
        let request = hosts.iter().fold(Request::builder().uri(uri), |request, host| {
            request.header(header::HOST, *host)
        });
        let (parts, ()) = request.body(()).unwrap().into_parts();
        Hosts::new(["m1.example"]).refuse(&parts).is_none()
    }

    #[test]
    fn only_requests_for_this_machine_are_taken() {
        for host in [
            "localhost:7400",
            "LOCALHOST",
            "127.0.0.1:7400",
            "127.8.8.8",
            "[::1]:7400",
            "M1.example:1",
        ] {
            assert!(takes("/", &[host]), "{host}");
            assert!(takes(&format!("http://{host}/"), &[]), "{host}");
        }
        for host in [
            "evil.example",
            "evil.example:7400",
            "localhost.evil.example",
            "127.0.0.1.evil.example",
            "10.0.0.1:7400",
            "",
            "a b",
        ] {
            assert!(!takes("/", &[host]), "{host}");
        }
        assert!(!takes("/", &["localhost", "evil.example"]));
        assert!(!takes("http://evil.example/", &["localhost"]));
        assert!(takes("/", &[]));
    }
}
