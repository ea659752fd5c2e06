//! Access from browsers: signing in, cross-origin requests between managers, and tokens in WebSocket handshakes.
//!
//! No cookie carries authority, because agents' responses come from the same origin through the proxy. A page sends a
//! short-lived browser token in a header instead.

pub(crate) mod codes;
pub(crate) mod cors;
pub(crate) mod sign_in;
pub(crate) mod subprotocol;

use crate::App;

impl App {
    /// Returns the origin of each manager's API, spelled as browsers spell it.
    pub(crate) fn manager_origins(&self) -> Vec<String> {
        let managers = self.consensus().status().managers.into_values();
        managers
            .map(|manager| origin(self.0.is_secure, &manager.info.api))
            .collect()
    }
}

/// An origin has a lowercase host and omits the default port (RFC 6454, section 6.2).
fn origin(is_secure: bool, address: &str) -> String {
    let (scheme, default_port) = if is_secure {
        ("https", ":443")
    } else {
        ("http", ":80")
    };
    let address = address.strip_suffix(default_port).unwrap_or(address);
    format!("{scheme}://{}", address.to_ascii_lowercase())
}

/// Whether a path belongs to the API itself, and not to a server behind the proxy.
fn is_own_api(path: &str) -> bool {
    path.strip_prefix("/api/v1/").is_some_and(|rest| {
        let mut segments = rest.split('/');
        let (kind, action) = (segments.next(), segments.nth(1));
        !matches!((kind, action), (Some("agents" | "containers"), Some("proxy")))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origins_are_spelled_as_browsers_send_them() {
        assert_eq!(origin(true, "M1.example:443"), "https://m1.example");
        assert_eq!(origin(true, "[::1]:8443"), "https://[::1]:8443");
        assert_eq!(origin(false, "localhost:443"), "http://localhost:443");
    }

    #[test]
    fn only_proxied_paths_are_excluded_from_the_api() {
        for own in ["agents", "agents/proxy", "agents/proxy/exec", "hub/inboxes/proxy"] {
            assert!(is_own_api(&format!("/api/v1/{own}")), "{own}");
        }
        for other in [
            "/api/v1/agents/a/proxy",
            "/api/v1/containers/a/proxy/80/exec",
            "/metrics",
        ] {
            assert!(!is_own_api(other), "{other}");
        }
    }
}
