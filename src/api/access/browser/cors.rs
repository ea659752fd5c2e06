//! Cross-origin requests (CORS), which let a dashboard continue at another manager when its own has failed.
//!
//! Only the managers' own origins are allowed, and never with cookies. Other origins get no CORS headers, so browsers withhold
//! the response from them. The proxy routes are left to the agents behind them.

use axum::{
    extract::Request,
    http::{HeaderValue, Method, StatusCode, header},
    response::{IntoResponse, Response},
};

use super::is_own_api;
use crate::App;

const METHODS: &str = "GET, HEAD, POST, PUT, PATCH, DELETE";
const REQUEST_HEADERS: &str =
    "authorization, cache-control, content-type, idempotency-key, if-match, if-none-match, last-event-id";
const EXPOSED_HEADERS: &str = "content-disposition, date, etag, idempotency-replayed, location, quorate-fallback, \
    quorate-revision, quorate-source, retry-after";

/// How long a browser may cache a preflight, in seconds. Chromium allows no more.
const PREFLIGHT_SECONDS: &str = "7200";

/// The `Origin` of a request from a page that one of the managers served.
pub(crate) struct AllowedOrigin(HeaderValue);

impl AllowedOrigin {
    /// Costs one header lookup for a request that does not come from a browser.
    pub fn of(app: &App, request: &Request) -> Option<Self> {
        let origin = request.headers().get(header::ORIGIN)?;
        let is_allowed = is_own_api(request.uri().path())
            && app.manager_origins().iter().any(|own| origin == own.as_str());
        is_allowed.then(|| Self(origin.clone()))
    }

    /// Returns the response to a preflight request, or `None` for any other request.
    pub fn preflight(&self, request: &Request) -> Option<Response> {
        let is_preflight = request.method() == Method::OPTIONS
            && request
                .headers()
                .contains_key(header::ACCESS_CONTROL_REQUEST_METHOD);
        is_preflight.then(|| {
            let headers = [
                (header::ACCESS_CONTROL_ALLOW_METHODS, METHODS),
                (header::ACCESS_CONTROL_ALLOW_HEADERS, REQUEST_HEADERS),
                (header::ACCESS_CONTROL_MAX_AGE, PREFLIGHT_SECONDS),
            ];
            (StatusCode::NO_CONTENT, headers).into_response()
        })
    }

    /// Lets the page read a response, which may be an error.
    pub fn share(self, response: &mut Response) {
        let headers = response.headers_mut();
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, self.0);
        headers.insert(
            header::ACCESS_CONTROL_EXPOSE_HEADERS,
            HeaderValue::from_static(EXPOSED_HEADERS),
        );
        headers.append(header::VARY, HeaderValue::from_static("origin"));
    }
}
