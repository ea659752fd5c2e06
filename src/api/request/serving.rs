//! The API as `http` serves it.

use std::{net::IpAddr, time::Duration};

use axum::{
    Router,
    extract::Request,
    handler::Handler,
    http::{Method, StatusCode, Uri},
    response::{IntoResponse, Response},
};
use futures::future::BoxFuture;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use super::{hints, metrics::RequestMetrics, quotas::Visitor};
use crate::{
    App, Deps, GatewayStatus,
    access::{
        audit,
        browser::{cors::AllowedOrigin, subprotocol},
    },
    configs::values,
    http::{
        self, Code, Limits, Listener, Problem, Serve, Transport, body, proxy::Relayed, semantics,
        workers::Workers,
    },
    oidc::Verifier,
    openapi, routes,
};

/// Serves the API until `shutdown`, and returns once the requests under way have ended, or were cut
/// off after `limits.drain`.
pub async fn serve(
    listener: TcpListener,
    transport: Transport,
    limits: Limits,
    deps: Deps,
    shutdown: CancellationToken,
) {
    let verifier = Verifier::start_standalone(deps.consensus.clone(), shutdown.clone());
    serve_with_gateway(
        listener,
        transport,
        limits,
        deps,
        GatewayStatus::default(),
        verifier,
        shutdown,
    )
    .await;
}

/// Like [`serve`], for a manager that may have a gateway to report on, and shares its verifier of JWTs with it.
pub async fn serve_with_gateway(
    listener: TcpListener,
    transport: Transport,
    limits: Limits,
    deps: Deps,
    gateway: GatewayStatus,
    verifier: Verifier,
    shutdown: CancellationToken,
) {
    let (router, description) = routes().split_for_parts();
    let app = App::new(
        deps,
        gateway,
        verifier,
        limits,
        matches!(transport, Transport::Tls(_)),
        openapi::document(description).into(),
        shutdown.clone(),
    );
    let api = Api {
        router: with_refusals(router).with_state(app.clone()),
        app,
        metrics: RequestMetrics::new(),
        refusals: audit::DenialLog::default(),
    };
    http::serve(Listener::Tcp(listener, transport), limits, api, shutdown).await;
}

struct Api {
    app: App,
    router: Router,
    metrics: RequestMetrics,
    refusals: audit::DenialLog,
}

/// Runs the handlers, apart from Raft and the runners' sessions.
static WORKERS: Workers = Workers::new("api");

/// Whether a request needs so little processor time that it is not worth moving to [`WORKERS`]. Probes must not queue there.
fn is_light(request: &Request) -> bool {
    match request.uri().path() {
        "/livez" | "/readyz" => true,
        "/api/v1/hub/send" | "/api/v1/hub/batch" | "/api/v1/hub/request" => {
            request.method() == Method::POST && body::is_small(request.body())
        }
        _ => false,
    }
}

impl Api {
    async fn dispatch(&self, request: Request) -> Response {
        let is_light = is_light(&request);
        let handler: BoxFuture<'static, Response> = Box::pin(Self::routed(self.router.clone(), request));
        if is_light {
            handler.await
        } else {
            WORKERS.run(handler).await
        }
    }

    async fn routed(router: Router, request: Request) -> Response {
        let span = tracing::debug_span!("request", method = %request.method(), path = request.uri().path());
        let response = http::routed(&router, request).instrument(span.clone()).await;
        tracing::debug!(parent: &span, status = response.status().as_u16(), "answered a request");
        response
    }
}

impl Serve for Api {
    type Guard = Visitor;

    fn let_in(&self, from: Option<IpAddr>) -> Option<Visitor> {
        self.app.quotas().let_in(from)
    }

    async fn answer(&self, mut request: Request) -> Response {
        subprotocol::take_token(&mut request);
        let origin = AllowedOrigin::of(&self.app, &request);
        let preflight = origin.as_ref().and_then(|origin| origin.preflight(&request));
        let asked = audit::AuditedRequest::of(&request);
        let nobody = Visitor::nobody(&request);
        let mut response = match (semantics::check_head(&request), preflight) {
            (Err(problem), _) => problem.into_response(),
            (Ok(()), Some(preflight)) => preflight,
            (Ok(()), None) => match values::at_once(&self.app, request).await {
                Ok(response) => response,
                Err(request) => Box::pin(self.dispatch(request)).await,
            },
        };
        if response.extensions().get::<Relayed>().is_none() {
            self.refusals.note(&self.app, &asked, response.status());
            if hints::is_problem(&response) && asked.is_scoped(&self.app) {
                response = Box::pin(hints::for_scoped_token(response)).await;
            }
        }
        if let Some(nobody) = nobody {
            match response.extensions().get::<semantics::StaticFile>() {
                Some(_) => self.app.quotas().served_file(&nobody),
                None => self.app.quotas().answered(&nobody),
            }
        }
        if let Some(origin) = origin {
            origin.share(&mut response);
        }
        response
    }

    fn answered(&self, changes: bool, status: StatusCode, took: Duration) {
        self.metrics.note(changes, status, took);
    }

    fn observe(&self, response: &Response, took: Duration) {
        self.app.activity().record(response, took);
    }
}

/// One type for all handlers, so that the router's layers are compiled once and not for each of a hundred routes.
#[derive(Clone, Copy)]
pub(crate) struct ErasedHandler(pub fn(Request, App) -> BoxFuture<'static, Response>);

impl Handler<(), App> for ErasedHandler {
    type Future = BoxFuture<'static, Response>;

    fn call(self, request: Request, app: App) -> Self::Future {
        self.0(request, app)
    }
}

/// Adds what is said where there is no route.
fn with_refusals(router: Router<App>) -> Router<App> {
    router
        .fallback(async |uri: Uri| {
            let path: String = uri.path().chars().take(120).collect();
            Problem::new(
                Code::NoSuchPath,
                format!("there is no endpoint `{path}`: see /docs or /api/v1/openapi.json"),
            )
        })
        .method_not_allowed_fallback(async || {
            Problem::new(
                Code::MethodNotAllowed,
                "this path does not support this method: see the `Allow` header",
            )
        })
}
