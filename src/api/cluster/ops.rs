//! The endpoints for supervisors and scrapers. They need no token, and without one they show no names and no version.

use std::time::Duration;

use axum::{
    body::Body,
    extract::{Request, State},
    http::{HeaderValue, StatusCode, header},
    response::Response,
};
use tokio::time::Instant;

use crate::{App, Routes, security::Action};

/// How long a confirmed read may take before this manager calls itself not ready.
const READY_WITHIN: Duration = Duration::from_secs(1);

/// The labels with names or the version, as they appear in a series.
const REVEALING_LABELS: [&str; 2] = ["container=\"", "version=\""];

pub(crate) fn routes(routes: Routes) -> Routes {
    routes!(routes: livez, readyz, metrics, openapi, docs, home)
}

fn text(status: StatusCode, kind: &'static str, body: impl Into<Body>) -> Response {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}

/// Check liveness
///
/// Returns 200 as long as the process is running.
#[utoipa::path(get, path = "/livez", tag = "ops",
    operation_id = "ops.livez", security(()),
    responses((status = 200, description = "The manager is running")))]
pub(super) async fn livez(_: State<App>, _: Request) -> Response {
    text(StatusCode::OK, "text/plain", "alive\n")
}

/// Check readiness
///
/// Returns 200 if a leader is known and a quorum confirms a read within one second.
#[utoipa::path(get, path = "/readyz", tag = "ops",
    operation_id = "ops.readyz", security(()),
    responses(
        (status = 200, description = "The manager is ready"),
        (status = 503, description = "The manager is not ready; the body gives the reason"),
    ))]
pub(super) async fn readyz(State(app): State<App>, _: Request) -> Response {
    let why = if app.consensus().status().leader.is_none() {
        Some("no leader is known".to_owned())
    } else {
        let confirmed = app.probe().lately(app.consensus(), Instant::now() + READY_WITHIN);
        confirmed.await.err().map(|error| error.to_string())
    };
    match why {
        None => text(StatusCode::OK, "text/plain", "ready\n"),
        Some(why) => {
            let mut response = text(
                StatusCode::SERVICE_UNAVAILABLE,
                "text/plain",
                format!("not ready: {why}\n"),
            );
            response
                .headers_mut()
                .insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
            response
        }
    }
}

/// Get metrics in the Prometheus text format
///
/// Needs no token. Without a token for the whole cluster, agents and containers have aliases, and the version and the load of
/// containers and namespaces are omitted.
#[utoipa::path(get, path = "/metrics", tag = "ops",
    operation_id = "ops.metrics", security(()),
    responses((status = 200, description = "The metrics", content_type = "text/plain")))]
pub(crate) async fn metrics(State(app): State<App>, request: Request) -> Response {
    // An expired token must not silence the alerts, so it counts as none.
    let has_token = request.headers().contains_key(header::AUTHORIZATION);
    let sees_names = has_token && app.admit(request, Action::Read).await.is_ok();
    let report = app.monitor().latest();
    let body = if sees_names {
        app.render_metrics() + report.metrics.as_str()
    } else {
        anonymous(&app.render_metrics()) + report.anonymous_metrics.as_str()
    };
    text(StatusCode::OK, "text/plain; version=0.0.4", body)
}

/// Removes the series that have one of the [`REVEALING_LABELS`].
fn anonymous(metrics: &str) -> String {
    let is_revealing = |line: &str| REVEALING_LABELS.iter().any(|label| line.contains(label));
    let lines = metrics.split_inclusive('\n');
    lines.filter(|line| !is_revealing(line)).collect()
}

/// Get this OpenAPI document
///
/// Needs no token. `info.version` is the manager's release if the request has one, and otherwise `v1`.
#[utoipa::path(get, path = "/api/v1/openapi.json", tag = "ops",
    operation_id = "ops.openapi", security(()),
    responses((status = 200, description = "OpenAPI 3.1", content_type = "application/json")))]
pub(crate) async fn openapi(State(app): State<App>, request: Request) -> Response {
    let has_token = request.headers().contains_key(header::AUTHORIZATION);
    if has_token && app.admit_scoped(request, Action::Read).await.is_ok() {
        return text(StatusCode::OK, "application/json", app.openapi());
    }
    let release = concat!(r#""version":""#, env!("CARGO_PKG_VERSION"), '"');
    let document = String::from_utf8_lossy(&app.openapi()).replacen(release, r#""version":"v1""#, 1);
    text(StatusCode::OK, "application/json", document)
}

/// Get the home page
///
/// A short introduction for visitors who open the manager's address in a browser.
#[utoipa::path(get, path = "/", tag = "ops",
    operation_id = "ops.home", security(()),
    responses((status = 200, description = "A page with links", content_type = "text/html")))]
pub(super) async fn home(_: State<App>, _: Request) -> Response {
    page(include_str!("home.html"))
}

/// Get the interactive API documentation
#[utoipa::path(get, path = "/docs", tag = "ops",
    operation_id = "ops.docs", security(()),
    responses((status = 200, description = "A page to try the API", content_type = "text/html")))]
pub(super) async fn docs(_: State<App>, _: Request) -> Response {
    page(include_str!("docs.html"))
}

/// A page is all of one piece: nothing is fetched from elsewhere, and its policy lets it speak to this manager only.
fn page(html: &'static str) -> Response {
    let mut response = text(StatusCode::OK, "text/html; charset=utf-8", html);
    let headers = response.headers_mut();
    headers.insert(
        header::CONTENT_SECURITY_POLICY,
        HeaderValue::from_static(
            "default-src 'none'; script-src 'unsafe-inline'; style-src 'unsafe-inline'; connect-src 'self'; \
             base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
        ),
    );
    headers.insert(header::REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    headers.insert(
        header::X_CONTENT_TYPE_OPTIONS,
        HeaderValue::from_static("nosniff"),
    );
    response
}
