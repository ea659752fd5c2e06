//! A reverse proxy that forwards a request over a connection that the caller provides, and returns the response.
//!
//! [`Outbound::of`] validates a request before any connection is opened for it, and [`Outbound::send`] sends it. Bodies are streamed
//! with backpressure and never buffered. A connection carries one request, which is framed again as HTTP/1.1, so the target sees
//! exactly one request even if the sender gave two conflicting lengths. The `rules` module decides which headers are
//! forwarded. `docs/reference/proxy.md` lists the guarantees.
//!
//! The gateway uses `PublicRequest` instead, which keeps cookies and redirects, and sends several requests over one connection.
//!
//! This module does not authorize requests, limit their number or forward trailers.

mod deadline;
mod moved;
mod public;
mod rules;
pub(super) mod splice;
mod upstream;

use std::{sync::Mutex, time::Duration};

use axum::{
    body::Body,
    extract::Request,
    http::{HeaderValue, StatusCode, header, request::Parts},
    response::{IntoResponse, Response},
};
use hyper::{body::Incoming, server, service::service_fn, upgrade::OnUpgrade};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, duplex};
use tokio_util::sync::CancellationToken;

use self::rules::text;
pub use self::{
    deadline::GATEWAY_IDLE,
    public::{AmbiguousRedirect, Forwarded, PublicRequest},
    splice::{splice_direct, splice_for_gateway, splice_lasting},
    upstream::{Release, Upstream},
};
pub use super::serving::idle_timer::IdleTimer;
use super::{Code, PeerAddress, Problem, splice};
use crate::model::{ProxyChoice, ProxyError, ProxyPeer};

/// The longest that the head of an answer may take, in seconds. The server cuts a connection off on which nothing is answered for 150.
const LONGEST_WAIT: u64 = 120;

/// The largest head, and the most that is held of a body in each direction, in bytes.
const BUFFER: usize = 64 << 10;

/// The protocol of an upgrade after which the bytes are the target's own.
const RAW: &str = "tcp";

/// A connection to a target.
pub trait Connection: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send + 'static> Connection for T {}

/// Marks an answer that a target gave. Its status and its time say nothing of this server.
#[derive(Debug, Clone, Copy)]
pub struct Relayed;

impl From<ProxyError> for Problem {
    fn from(error: ProxyError) -> Self {
        match error {
            ProxyError::Refused(why) => why.into(),
            ProxyError::NotRunning(why) => Self::new(Code::Busy, why),
            ProxyError::Unreachable(why) => Self::new(Code::TargetUnreachable, why),
            ProxyError::Full(why) => Self::new(Code::Overloaded, why),
            ProxyError::NoSession(why) => Self::new(Code::NoSession, why),
            ProxyError::NoStream(why) => Self::new(Code::StreamFailed, why),
        }
    }
}

/// A request that may be passed on.
#[derive(Debug)]
pub struct Outbound {
    /// The replica and the port that its headers ask for.
    pub choice: ProxyChoice,
    request: Request,
    upgrade: Option<OnUpgrade>,
    /// The part of its path that named the target.
    prefix: String,
    wait: Duration,
}

impl Outbound {
    /// Checks a request whose first `segments` of the path name the target. It came by `scheme`.
    ///
    /// # Errors
    /// `invalid_request`, `method_not_allowed`, `loop_detected`.
    pub fn of(mut head: Parts, body: Body, segments: usize, scheme: &'static str) -> Result<Self, Problem> {
        let (prefix, rest) = rules::divide(&head.uri, segments)?;
        let choice = ProxyChoice {
            replica: rules::number(&head.headers, "Quorate-Replica", 1..=u32::MAX)?,
            port: rules::number(&head.headers, "Quorate-Port", 1..=u16::MAX)?,
        };
        let wait = rules::number(&head.headers, "Quorate-Timeout", 1..=LONGEST_WAIT)?;
        let authority = head.uri.authority().map(|authority| text(authority.as_str()));
        let from = head.extensions.get::<PeerAddress>();
        let ours = [
            (rules::HOPS, Some(rules::next_hop(&head.headers)?.into())),
            (
                "authorization",
                head.headers.get("quorate-authorization").cloned(),
            ),
            (
                "x-forwarded-for",
                from.map(|PeerAddress(from)| text(&from.to_canonical().to_string())),
            ),
            (
                "x-forwarded-host",
                authority.or_else(|| head.headers.get(header::HOST).cloned()),
            ),
            ("x-forwarded-proto", Some(text(scheme))),
            (rules::PREFIX, Some(text(&prefix))),
        ];
        let received = head.version;
        let upgrade = rules::reframe(&mut head, &body)?;
        rules::add_via(&mut head.headers, received);
        head.headers.remove(header::AUTHORIZATION);
        rules::replace_claims(&mut head.headers, ours);
        head.uri = rest;
        Ok(Self {
            choice,
            request: Request::from_parts(head, body),
            upgrade,
            prefix,
            wait: Duration::from_secs(wait.unwrap_or(LONGEST_WAIT)),
        })
    }

    /// Says who calls.
    #[must_use]
    pub fn by(mut self, caller: &str) -> Self {
        self.request.headers_mut().insert(rules::CALLER, text(caller));
        self
    }

    /// Sends it to `peer`. The call is cut off when `until` ends, and `until` is dropped when the call is over: it may hold a place.
    ///
    /// # Errors
    /// `no_reply` and `outcome_unknown`, after which the target may have acted; `invalid_request` for a body that broke off.
    pub async fn send(
        mut self,
        connection: impl Connection,
        peer: &ProxyPeer,
        until: impl Future<Output = ()> + Send + 'static,
    ) -> Result<Response, Problem> {
        // A Unix socket has no port, but servers such as the MCP SDK for Python accept `localhost` only with one.
        let port = peer.port.unwrap_or(80);
        let (host, address) = (format!("localhost:{port}"), format!("127.0.0.1:{port}"));
        let forwarded = self.request.headers().get("x-forwarded-host").cloned();
        let forwarded = forwarded.as_ref().and_then(|host| host.to_str().ok());
        let hosts = [host.as_str(), address.as_str(), forwarded.unwrap_or(&host)];
        self.request.headers_mut().insert(header::HOST, text(&host));
        let path = self.request.uri().path().to_owned();
        let mut response = exchange(self.request, self.upgrade, connection, self.wait, until).await?;
        rules::confine(response.headers_mut(), &self.prefix, &path, &hosts);
        rules::name_target(response.headers_mut(), peer);
        response.extensions_mut().insert(Relayed);
        Ok(response)
    }
}

/// A request for a connection on which the bytes are the target's own.
#[derive(Debug)]
pub struct Tunnel(OnUpgrade);

impl Tunnel {
    /// Of a request with `Upgrade: tcp`.
    ///
    /// # Errors
    /// `upgrade_required` for any other.
    pub fn of(head: &Parts) -> Result<Self, Problem> {
        let asks = rules::tokens(&head.headers, header::UPGRADE).any(|protocol| protocol == RAW);
        let upgrade = head.extensions.get::<OnUpgrade>().filter(|_| asks);
        upgrade.cloned().map(Self).ok_or_else(|| {
            let why = "this endpoint requires `Upgrade: tcp` over HTTP/1.1: use `quorate agent port-forward`";
            Problem::new(Code::UpgradeRequired, why)
        })
    }

    /// The answer that opens it. `until` is as for [`Outbound::send`].
    pub fn open(
        self,
        connection: impl Connection,
        peer: &ProxyPeer,
        until: impl Future<Output = ()> + Send + 'static,
    ) -> Response {
        tokio::spawn(async move {
            tokio::select! {
                () = until => {}
                () = join(self.0, connection) => {}
            }
        });
        let headers = [(header::CONNECTION, "upgrade"), (header::UPGRADE, RAW)];
        let mut response = (StatusCode::SWITCHING_PROTOCOLS, headers).into_response();
        rules::name_target(response.headers_mut(), peer);
        response
    }
}

/// Stands before a target whose request comes from a runner, which may lie. What is written to the result is read as one request,
/// and reaches the target as that of `caller`. All of it ends with `over`.
pub fn vouched(target: impl Connection, caller: &str, over: CancellationToken) -> DuplexStream {
    let (near, far) = duplex(BUFFER / 4);
    let once = Mutex::new(Some((target, text(caller), over.clone())));
    let service = service_fn(move |request| {
        let first = once.lock().ok().and_then(|mut once| once.take());
        async move {
            let (target, caller, over) = first.ok_or("unexpected second request")?;
            // An answer of ours would be taken for the target's, so the connection is ended instead.
            vouch(request, target, caller, over)
                .await
                .map_err(|_| "no response")
        }
    });
    let served = server::conn::http1::Builder::new()
        .max_buf_size(2 * BUFFER)
        .max_headers(2 * rules::HEADERS)
        .auto_date_header(false)
        .serve_connection(TokioIo::new(far), service)
        .with_upgrades();
    tokio::spawn(over.run_until_cancelled_owned(served));
    near
}

async fn vouch(
    request: Request<Incoming>,
    target: impl Connection,
    caller: HeaderValue,
    over: CancellationToken,
) -> Result<Response, Problem> {
    let (mut head, body) = request.map(Body::new).into_parts();
    let kept = |name| (name, head.headers.get(name).cloned());
    let ours = [
        kept(rules::HOPS),
        kept(rules::PREFIX),
        (rules::CALLER, Some(caller)),
    ];
    let upgrade = rules::reframe(&mut head, &body)?;
    rules::replace_claims(&mut head.headers, ours);
    // Longer than the caller's runner waits, which says why it ends.
    let wait = Duration::from_secs(2 * LONGEST_WAIT);
    exchange(
        Request::from_parts(head, body),
        upgrade,
        target,
        wait,
        over.cancelled_owned(),
    )
    .await
}

/// Sends the only request of a connection.
async fn exchange(
    request: Request,
    upgrade: Option<OnUpgrade>,
    connection: impl Connection,
    wait: Duration,
    until: impl Future<Output = ()> + Send + 'static,
) -> Result<Response, Problem> {
    let upstream = Upstream::over(connection, until).await?;
    let sent = upstream
        .send(request, upgrade, deadline::fixed(wait), Box::new(drop))
        .await;
    sent.map_err(|failure| failure.problem)
}

async fn join(caller: OnUpgrade, target: impl Connection) {
    if let Ok(caller) = caller.await
        && let Err(error) = splice(TokioIo::new(caller), target).await
    {
        tracing::debug!(%error, "an upgraded connection through the proxy failed");
    }
}

#[cfg(test)]
mod tests;
