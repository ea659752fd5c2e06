//! Keeps a browser with one replica, by a cookie.
//!
//! The cookie holds the replica's ordinal. The response to an upgrade adds the process's epoch, so that the requests of a page follow
//! its WebSocket while that process drains. A forged cookie can only select another replica of the same agent.

use axum::{
    http::{HeaderMap, HeaderValue, StatusCode, header},
    response::Response,
};

use super::{access::wants_page, balancer::Pin, forward::AnsweredBy, site::Site};
use crate::model::Revision;

const NAME: &str = "quorate-replica";

/// The replica that a request's cookie names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Cookie {
    ordinal: u32,
    epoch: Option<Revision>,
}

impl Cookie {
    pub fn of(request: &HeaderMap) -> Option<Self> {
        let mut pairs = request
            .get(header::COOKIE)?
            .as_bytes()
            .split(|byte| *byte == b';');
        let value = pairs.find_map(|pair| {
            pair.trim_ascii()
                .strip_prefix(NAME.as_bytes())?
                .strip_prefix(b"=")
        })?;
        let mut numbers = str::from_utf8(value).ok()?.split('.');
        Some(Self {
            ordinal: numbers.next()?.parse().ok()?,
            epoch: numbers.next().and_then(|epoch| epoch.parse().ok()),
        })
    }

    /// A new page or a new WebSocket does not go to a process that drains.
    pub fn pin(self, request: &HeaderMap) -> Pin {
        match self.epoch {
            Some(epoch) if !request.contains_key(header::UPGRADE) && !wants_page(request) => {
                Pin::Follow(self.ordinal, epoch)
            }
            _ => Pin::Prefer(self.ordinal),
        }
    }
}

/// Sets the cookie, unless the one that was `sent` names the replica that answered.
pub(super) fn remember(response: &mut Response, sent: Option<Cookie>, site: &Site) {
    let Some(&AnsweredBy(ordinal, epoch)) = response.extensions().get() else {
        return;
    };
    let value = if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        format!("{ordinal}.{epoch}")
    } else if sent.is_some_and(|sent| sent.ordinal == ordinal && sent.epoch.is_none_or(|one| one == epoch)) {
        return;
    } else {
        ordinal.to_string()
    };
    let path = site
        .agent
        .as_deref()
        .filter(|_| site.has_prefix)
        .unwrap_or_default();
    // The cookie grants nothing, so a page in another site's frame may send it. Browsers allow that only with TLS.
    let sites = if site.scheme == "https" {
        "None; Secure"
    } else {
        "Lax"
    };
    if let Ok(cookie) = HeaderValue::try_from(format!(
        "{NAME}={value}; Path=/{path}; HttpOnly; SameSite={sites}"
    )) {
        response.headers_mut().append(header::SET_COOKIE, cookie);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_requests_of_an_open_page_follow_its_process() {
        let pin = |cookie: &str, accept: &str| {
            let headers = [(header::COOKIE, cookie), (header::ACCEPT, accept)];
            let headers = HeaderMap::from_iter(
                headers.map(|(name, value)| (name, value.as_bytes().try_into().unwrap())),
            );
            Cookie::of(&headers).map(|cookie| cookie.pin(&headers))
        };
        assert_eq!(pin("a=ü; quorate-replica=2", "*/*"), Some(Pin::Prefer(2)));
        assert_eq!(pin("quorate-replica=2.17; a=1", "*/*"), Some(Pin::Follow(2, 17)));
        assert_eq!(pin("quorate-replica=2.17", "text/html"), Some(Pin::Prefer(2)));
        for other in [
            "quorate-replica=",
            "quorate-replica=-1",
            "quorate-replicas=1",
            "a=quorate-replica=1",
        ] {
            assert_eq!(pin(other, "*/*"), None, "{other}");
        }
    }
}
