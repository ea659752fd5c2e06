//! Connections: bounds on their number and time, and an end that lets requests finish.

use std::{
    convert::Infallible,
    future::poll_fn,
    io,
    net::IpAddr,
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Poll, ready},
    time::{Duration, Instant},
};

use axum::{
    Router,
    body::Body,
    extract::Request,
    http::{HeaderValue, StatusCode, Version, header},
    response::{IntoResponse, Response},
};
use futures::StreamExt;
use hyper::{
    body::Incoming,
    server::conn::{http1, http2},
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{sleep, timeout},
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};
use tokio_util::{
    sync::CancellationToken,
    task::{AbortOnDropHandle, TaskTracker},
};
use tower::Service;

use super::{
    abort::abort,
    activity::{Activity, HeadTimer, TrackedConnection, UnderWay, Watch},
    close_signal::{CloseMode, CloseSignal, Receiver},
    first_bytes::{begins_with_http2, begins_with_tls, tell_of_tls},
    hosts::Hosts,
    idle_timer::IdleTimer,
    listener::{Accepted, Listener, Transport},
    streams::{self, InlineStreams, StreamTimers},
    unread,
    write_coalescing::{Gather, Unvectored},
};
use crate::{proxy::Relayed, request::semantics};

/// A connection that was let in. Each of its requests has it as an extension.
pub trait ConnectionGuard: Clone + Send + Sync + 'static {
    /// Shakes hands with the client, when it is its turn.
    fn shake_hands(
        &self,
        acceptor: &TlsAcceptor,
        stream: TcpStream,
    ) -> impl Future<Output = io::Result<TlsStream<TcpStream>>> + Send {
        acceptor.accept(stream)
    }

    /// Serves the connection, until it is over or its place is needed for another one.
    fn stay(&self, connection: impl Future<Output = ()> + Send) -> impl Future<Output = ()> + Send {
        connection
    }
}

impl ConnectionGuard for () {}

/// What is served.
pub trait Serve: Send + Sync + 'static {
    /// What is known of a connection.
    type Guard: ConnectionGuard;

    /// Whether HTTP/2 is served without TLS. With TLS, the protocol is negotiated (ALPN).
    const HTTP2: bool = true;

    /// Whether handlers have time limits of their own, and may suspend the idle timer. Each HTTP/2 stream then has its own
    /// task and timer. Otherwise the streams run in their connection's task, so handlers must not block.
    const SLOW_HANDLERS: bool = false;

    /// Lets a connection in, or not.
    fn let_in(&self, from: Option<IpAddr>) -> Option<Self::Guard>;

    /// Answers a request. What is asked for most may be answered here without looking for its route.
    fn answer(&self, request: Request) -> impl Future<Output = Response> + Send;

    /// Hears of each request that was answered: whether it asked for a change, how it ended and how long it took.
    fn answered(&self, _changes: bool, _status: StatusCode, _took: Duration) {}

    /// Like [`Self::answered`], with the response itself, so that its extensions can be inspected.
    fn observe(&self, _response: &Response, _took: Duration) {}
}

impl Serve for Router {
    type Guard = ();

    fn let_in(&self, _from: Option<IpAddr>) -> Option<()> {
        Some(())
    }

    async fn answer(&self, request: Request) -> Response {
        routed(self, request).await
    }
}

/// The answer of a router.
pub async fn routed(router: &Router, request: Request) -> Response {
    match router.clone().call(request).await {
        Ok(response) => response,
        Err(never) => match never {},
    }
}

/// Where a request came from: an extension that each request over TCP has.
#[derive(Debug, Clone, Copy)]
pub struct PeerAddress(pub IpAddr);

/// Bounds on what clients can hold.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Connections at a time; more wait in the listener's queue.
    pub connections: usize,
    /// Requests a second that one token may make; 0 for any number.
    pub rate: u32,
    /// How long a TLS handshake may take.
    pub handshake: Duration,
    /// How long a request's head may take, from its first byte on; the first one of a connection, from the beginning.
    pub head: Duration,
    /// How long nothing at all may happen on a connection, be it idle, stuck because its client does not
    /// read, or waiting for an answer that hangs, before it is asked to end; after as long again it is cut off.
    /// Clients keep connections to use them again, many for about a minute.
    pub idle: Duration,
    /// The largest body of a request, in bytes, where nothing smaller is said.
    pub body: usize,
    /// How long a request's body may take to arrive.
    pub request: Duration,
    /// How long requests may go on after the shutdown began.
    pub drain: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections: 8192,
            rate: 100_000,
            handshake: Duration::from_secs(5),
            head: Duration::from_secs(10),
            idle: Duration::from_secs(75),
            body: 1 << 20,
            request: Duration::from_secs(10),
            drain: Duration::from_secs(5),
        }
    }
}

/// What every connection needs.
struct Front<S> {
    service: S,
    limits: Limits,
    acceptor: Option<TlsAcceptor>,
    /// Whom requests may mean, where no certificate tells a client whom it speaks to.
    hosts: Option<Hosts>,
    places: Arc<Semaphore>,
    /// No new requests from now on.
    shutdown: CancellationToken,
    /// No more waiting for old ones.
    cut: CancellationToken,
}

/// Serves until `shutdown`, and returns once the requests under way have ended, or were cut off after
/// `limits.drain`.
pub async fn serve<S: Serve>(listener: Listener, limits: Limits, service: S, shutdown: CancellationToken) {
    let places = Arc::new(Semaphore::new(limits.connections));
    let front = Arc::new(Front {
        service,
        limits,
        acceptor: match &listener {
            Listener::Tcp(_, Transport::Tls(config)) => Some(TlsAcceptor::from(Arc::clone(config))),
            Listener::Tcp(_, Transport::Plain(_)) | Listener::Unix(_) => None,
        },
        hosts: match &listener {
            Listener::Tcp(_, Transport::Plain(hosts)) => Some(hosts.clone()),
            Listener::Tcp(_, Transport::Tls(_)) | Listener::Unix(_) => None,
        },
        places: Arc::clone(&places),
        shutdown: shutdown.clone(),
        cut: CancellationToken::new(),
    });
    let connections = TaskTracker::new();
    loop {
        let accepted = tokio::select! {
            () = shutdown.cancelled() => break,
            accepted = accept(&listener, &places) => accepted,
        };
        let Some((stream, from, place)) = accepted else {
            continue;
        };
        let Some(guard) = front.service.let_in(from) else {
            tracing::debug!(?from, "rejected a connection");
            continue;
        };
        let front = Arc::clone(&front);
        connections.spawn(async move {
            let _place = place;
            // Pinned here, because each `async fn` that took it by value would keep room for another copy.
            let connection = pin!(async {
                match stream {
                    Accepted::Tcp(stream) => secure(stream, from, &guard, &front).await,
                    Accepted::Unix(stream) => drive(stream, from, false, &guard, &front).await,
                }
            });
            guard.stay(connection).await;
        });
    }
    drop(listener);
    connections.close();
    if timeout(limits.drain, connections.wait()).await.is_err() {
        tracing::warn!(
            "aborted HTTP requests that did not finish within {:?}",
            limits.drain
        );
        front.cut.cancel();
        connections.wait().await;
    }
}

/// Takes a place first and a connection then, so that what is too much waits in the kernel.
async fn accept(
    listener: &Listener,
    places: &Arc<Semaphore>,
) -> Option<(Accepted, Option<IpAddr>, OwnedSemaphorePermit)> {
    let place = Arc::clone(places).acquire_owned().await.ok()?;
    match listener.accept().await {
        Ok((stream, from)) => Some((stream, from, place)),
        Err(error) => {
            // Out of file descriptors, mostly: it passes when connections end.
            tracing::warn!(%error, "cannot accept an HTTP connection");
            sleep(Duration::from_millis(100)).await;
            None
        }
    }
}

async fn secure<S: Serve>(stream: TcpStream, from: Option<IpAddr>, guard: &S::Guard, front: &Arc<Front<S>>) {
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!(?from, %error, "the connection closed during setup");
        return;
    }
    let Some(acceptor) = &front.acceptor else {
        let http2 = tokio::select! {
            () = front.shutdown.cancelled() => return,
            begun = timeout(front.limits.head, begins_with_http2(&stream)) => begun,
        };
        return match http2 {
            Ok(Ok(http2)) => drive(stream, from, http2 && S::HTTP2, guard, front).await,
            Ok(Err(error)) => tracing::debug!(?from, %error, "the connection closed during setup"),
            Err(_) => tracing::debug!(?from, "closed a connection that sent no data"),
        };
    };
    // The handshake and the TLS stream take kilobytes. Boxes keep them out of this future, which lasts as long as the connection.
    let secured = Box::pin(async {
        if begins_with_tls(&stream).await? {
            return Ok(Some(Box::new(guard.shake_hands(acceptor, stream).await?)));
        }
        tell_of_tls(stream).await.map(|()| None)
    });
    match timeout(front.limits.handshake, secured).await {
        Ok(Ok(None)) => tracing::debug!(?from, "rejected a plain HTTP request on the HTTPS port"),
        Ok(Ok(Some(stream))) => {
            let http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
            drive(stream, from, http2, guard, front).await;
        }
        Ok(Err(error)) => tracing::debug!(?from, %error, "a TLS handshake failed"),
        Err(_) => tracing::debug!(?from, "a TLS handshake timed out"),
    }
}

/// Marks an answer that lasts, such as a watch: its connection is not idle while pieces of it are taken.
/// They come more often than [`Limits::idle`], and a client that takes none of them is stuck.
#[derive(Debug, Clone, Copy)]
pub struct Lasting;

async fn drive<S, T>(stream: T, from: Option<IpAddr>, http2: bool, guard: &S::Guard, front: &Arc<Front<S>>)
where
    S: Serve,
    T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let activity = Arc::new(Activity::default());
    let is_http_10 = Arc::new(AtomicBool::new(false));
    let service = {
        let is_http_10 = Arc::clone(&is_http_10);
        let (front, activity, guard) = (Arc::clone(front), Arc::clone(&activity), guard.clone());
        service_fn(move |mut request: Request<Incoming>| {
            is_http_10.store(request.version() == Version::HTTP_10, Ordering::Relaxed);
            request.extensions_mut().insert(guard.clone());
            if let Some(from) = from {
                request.extensions_mut().insert(PeerAddress(from));
            }
            let (front, activity) = (Arc::clone(&front), Arc::clone(&activity));
            // It takes kilobytes, and HTTP/2 moves it several times before it is polled.
            Box::pin(async move {
                let activity = streams::activity().unwrap_or(activity);
                if S::SLOW_HANDLERS {
                    request.extensions_mut().insert(IdleTimer(Arc::clone(&activity)));
                }
                Ok::<_, Infallible>(answer(&front, &activity, request).await)
            })
        })
    };
    let signal = Arc::new(CloseSignal::default());
    let watch = Watch {
        http2,
        limits: front.limits,
        places: Arc::clone(&front.places),
        activity: Arc::clone(&activity),
        signal: Arc::clone(&signal),
    };
    let watched = watch.run(front.cut.clone(), front.shutdown.clone());
    let _watcher = AbortOnDropHandle::new(tokio::spawn(watched));
    // One protocol for a connection, known before its first byte: a client that sends nothing must not hold it open, as
    // it could while the protocol is guessed.
    let ended = if http2 {
        let noted = TrackedConnection::new(TokioIo::new(Unvectored::new(stream)), &activity);
        let timers = S::SLOW_HANDLERS.then(|| StreamTimers {
            connection: Arc::clone(&activity),
            limit: 2 * front.limits.idle,
        });
        let mut inline = InlineStreams::default();
        let connection = pin!(streams::builder(timers, &inline).serve_connection(noted, service));
        let mut served = pin!(until_closed(
            connection,
            &signal,
            http2::Connection::graceful_shutdown
        ));
        let mut gather = Gather::default();
        poll_fn(|context| {
            if S::SLOW_HANDLERS {
                ready!(gather.poll_turn(&activity, context));
                return served.as_mut().poll(context);
            }
            inline.poll_with(served.as_mut(), context)
        })
        .await
    } else {
        let noted = TrackedConnection::new(TokioIo::new(stream), &activity);
        let mut connection = http1::Builder::new()
            .timer(HeadTimer(activity))
            .header_read_timeout(front.limits.head)
            .max_buf_size(64 * 1024)
            .serve_connection(noted, service)
            .with_upgrades();
        let finish = http1::UpgradeableConnection::graceful_shutdown;
        let ended = until_closed(Pin::new(&mut connection), &signal, finish).await;
        if is_http_10.load(Ordering::Relaxed)
            && !matches!(ended, Some(Ok(())))
            && let Some(parts) = connection.into_parts()
        {
            // The client may have closed it already.
            let _ = abort(parts.io.into_inner().into_inner());
        }
        ended
    };
    if let Some(Err(error)) = ended {
        tracing::debug!(?from, %error, "an HTTP connection failed");
    }
}

/// Serves a connection until it ends, or returns `None` if it is cut off. `finish` lets it end after the requests under way.
async fn until_closed<C>(
    mut connection: Pin<&mut C>,
    signal: &CloseSignal,
    finish: fn(Pin<&mut C>),
) -> Option<hyper::Result<()>>
where
    C: Future<Output = hyper::Result<()>>,
{
    let mut receiver = Receiver::default();
    // This is polled with every step of every request, so it looks at one word and the connection.
    let ended = poll_fn(|context| {
        match receiver.receive(signal, context) {
            Some(CloseMode::Cut) => return Poll::Ready(None),
            Some(CloseMode::Finish) => finish(connection.as_mut()),
            None => {}
        }
        connection.as_mut().poll(context).map(Some)
    });
    ended.await
}

async fn answer<S: Serve>(
    front: &Front<S>,
    activity: &Arc<Activity>,
    request: Request<Incoming>,
) -> Response {
    let started = Instant::now();
    let changes = !request.method().is_safe();
    let under_way = UnderWay::begin(activity);
    let (parts, body) = request.into_parts();
    let (body, rest) = unread::lend(parts.version, &parts.headers, body);
    let foreign = front.hosts.as_ref().and_then(|hosts| hosts.refuse(&parts));
    let mut response = match foreign {
        Some(problem) => problem.into_response(),
        None => front.service.answer(Request::from_parts(parts, body)).await,
    };
    let took = started.elapsed();
    let relayed = response.extensions().get::<Relayed>().is_some();
    match relayed {
        true => rest.linger(),
        false => rest.throw_away().await,
    }
    semantics::finish(&mut response);
    if activity.is_closing() && response.status() != StatusCode::SWITCHING_PROTOCOLS {
        let close = HeaderValue::from_static("close");
        response.headers_mut().insert(header::CONNECTION, close);
    }
    if !relayed {
        front.service.observe(&response, took);
        front.service.answered(changes, response.status(), took);
    }
    if response.extensions_mut().remove::<Lasting>().is_some() {
        response = response.map(|body| {
            let data = body.into_data_stream().map(move |data| {
                // Moved in here, so that the request ends with the body.
                under_way.activity().tell();
                data
            });
            Body::from_stream(data)
        });
    }
    response
}

#[cfg(test)]
#[path = "idle_timer_tests.rs"]
mod idle_timer_tests;
#[cfg(test)]
#[path = "server_tests.rs"]
mod tests;
