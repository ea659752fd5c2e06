//! The way to an engine: one connection for each request, over a Unix socket, TCP, or TCP with TLS.
//!
//! It is here, and not left to bollard, for four reasons: what was never sent is told apart from what
//! may have had an effect; only the CA of an engine's own files is trusted; nothing is dialled that no engine may
//! be at ([`Destinations`]); and an engine that sends without end fills no memory ([`Meter`]) and takes no processor
//! ([`ReceivedBytes`]).

use std::{
    io,
    path::PathBuf,
    pin::Pin,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use bollard::{BollardRequest, errors::Error};
use hyper::{
    Response,
    body::Incoming,
    client::conn::http1,
    header::{HOST, HeaderValue},
};
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::UnixStream,
};
use tokio_rustls::TlsConnector;

use super::{
    access::SocketElsewhere,
    error::{NotSent, ResponseTooLarge},
};
use crate::{
    Endpoint,
    destinations::{Destinations, DialError},
    model::EngineUrl,
    rate_limit::{RateLimit, TokenBucket},
    security::engine_client,
    task::{run_blocking, spawn_boxed},
    wire,
};

/// The longest answer that is no list, in bytes. An inspected container takes some ten thousand. Whoever reads it may make
/// some ten times as much of it, all at once.
pub(super) const ANSWER: u64 = 1 << 20;

/// What of an answer waits to be read, in bytes; its head is not longer either.
const UNREAD: usize = 64 << 10;

/// For how long an engine may take nothing of what is sent to it.
const UNDELIVERED: Duration = Duration::from_secs(30);

/// What may come from an engine that is watched. With four thousand containers that all end and start again it takes some
/// hundred MiB to hear of it, and a list each half minute takes a tenth of what comes.
const HEARD: RateLimit = RateLimit {
    per_second: 4 << 20,
    saved: 256 << 20,
};

/// What a request costs beside the bytes of its answer, and what it costs to read some of them.
const REQUEST: u64 = 4 << 10;
const READ: u64 = 256;

/// The rate limit on the bytes received from one engine, shared by all its connections.
#[derive(Debug, Clone)]
pub(crate) struct ReceivedBytes(Arc<Mutex<TokenBucket>>);

impl ReceivedBytes {
    pub(crate) fn nothing() -> Self {
        Self(Arc::new(Mutex::new(TokenBucket::full(HEARD))))
    }

    fn count(&self, bytes: u64) -> io::Result<()> {
        // Nothing panics while it is held.
        let mut budget = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if budget.spend(bytes).is_zero() {
            Ok(())
        } else {
            Err(io::Error::other(ResponseTooLarge::Pace))
        }
    }
}

/// The route to an engine, and the rate limit on its responses.
#[derive(Clone)]
pub(crate) struct Destination {
    route: Route,
    heard: Option<ReceivedBytes>,
}

#[derive(Clone)]
enum Route {
    Unix(PathBuf),
    /// A Unix socket on the machine of another manager or of a runner, through that process.
    Elsewhere(SocketElsewhere),
    Tcp(Destinations, String),
    Tls(Destinations, String, ServerName<'static>, TlsConnector),
}

impl Destination {
    /// Makes out the way to an engine, and reads its keys if it needs some.
    pub(crate) async fn to(endpoint: &Endpoint) -> Result<Self, NotSent> {
        Ok(Self {
            route: Route::to(endpoint).await?,
            heard: endpoint.heard.clone(),
        })
    }

    /// The way through the manager or runner on whose machine the socket is.
    pub(super) fn elsewhere(endpoint: &Endpoint, socket: &SocketElsewhere) -> Self {
        Self {
            route: Route::Elsewhere(socket.clone()),
            heard: endpoint.heard.clone(),
        }
    }

    /// Sends one request on a connection of its own, which ends with the answer's body.
    pub(crate) async fn send(
        self,
        meter: Meter,
        mut request: BollardRequest,
    ) -> Result<Response<Incoming>, Error> {
        let unsent = |error: NotSent| Error::IOError {
            err: io::Error::other(error),
        };
        let Self { route, heard } = self;
        if let Some(heard) = &heard {
            heard.count(REQUEST)?;
        }
        let stream = route.dial(heard).await.map_err(unsent)?;
        let count = Box::new(move |bytes| meter.count(bytes));
        let io = TokioIo::new(Counted { stream, count });
        let (mut sender, connection) = http1::Builder::new()
            .max_buf_size(UNREAD)
            .handshake(io)
            .await
            .map_err(|error| unsent(NotSent::Broken(error.into())))?;
        // Ends once the answer was read, or whoever reads it is gone.
        spawn_boxed(connection.with_upgrades());
        let path = request.uri().path_and_query().cloned();
        *request.uri_mut() = path.map_or_else(Default::default, Into::into);
        let host = match &route {
            Route::Unix(_) | Route::Elsewhere(_) => HeaderValue::from_static("localhost"),
            Route::Tcp(_, address) | Route::Tls(_, address, ..) => {
                HeaderValue::from_str(address).map_err(|error| unsent(NotSent::Broken(error.into())))?
            }
        };
        request.headers_mut().insert(HOST, host);
        // bollard encodes the login as Base64. Docker expects Base64url, and pulls without a login that it cannot decode.
        if let Some(login) = request.headers_mut().get_mut("x-registry-auth") {
            let url_safe = login
                .to_str()
                .unwrap_or_default()
                .replace('+', "-")
                .replace('/', "_");
            *login =
                HeaderValue::from_str(&url_safe).map_err(|error| unsent(NotSent::Broken(error.into())))?;
        }
        Ok(sender.send_request(request).await?)
    }
}

impl Route {
    async fn to(endpoint: &Endpoint) -> Result<Self, NotSent> {
        let destinations = endpoint.destinations.clone();
        match &endpoint.url {
            EngineUrl::Unix(path) => Ok(Self::Unix(path.clone())),
            EngineUrl::Tcp(address) => Ok(Self::Tcp(destinations, address.clone())),
            EngineUrl::Tls(address) => {
                let host = address.rsplit_once(':').map_or("", |(host, _)| host);
                let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
                let name = ServerName::try_from(host).map_err(|error| {
                    NotSent::Keys(format!(
                        "the engine's host is not a valid TLS server name: {error}"
                    ))
                })?;
                let dir = endpoint.certificates.clone();
                let config = run_blocking(move || engine_client(&dir))
                    .await
                    .map_err(|error| NotSent::Broken(error.into()))?
                    .map_err(|error| NotSent::Keys(error.to_string()))?;
                let connector = TlsConnector::from(config);
                Ok(Self::Tls(destinations, address.clone(), name, connector))
            }
        }
    }

    async fn dial(&self, heard: Option<ReceivedBytes>) -> Result<Box<dyn Stream>, NotSent> {
        // All that comes over the wire: TLS may carry a single byte in each of its records.
        let counted = |stream: Box<dyn Stream>| -> Box<dyn Stream> {
            let Some(heard) = heard else { return stream };
            let count = Box::new(move |bytes| heard.count(READ + bytes as u64));
            Box::new(Counted { stream, count })
        };
        let tcp = async |destinations: &Destinations, address: &str| {
            let stream = destinations.connect(address).await?;
            stream.set_nodelay(true).map_err(DialError::Io)?;
            wire::give_up_after(&stream, UNDELIVERED).map_err(DialError::Io)?;
            Ok::<_, NotSent>(stream)
        };
        Ok(match self {
            Self::Unix(path) => {
                let stream = UnixStream::connect(path).await.map_err(NotSent::Socket)?;
                counted(Box::new(stream))
            }
            Self::Elsewhere(socket) => counted(socket.open().await?),
            Self::Tcp(destinations, address) => counted(Box::new(tcp(destinations, address).await?)),
            Self::Tls(destinations, address, name, connector) => {
                let stream = counted(Box::new(tcp(destinations, address).await?));
                Box::new(connector.connect(name.clone(), stream).await.map_err(of_tls)?)
            }
        })
    }
}

fn of_tls(error: io::Error) -> NotSent {
    let refused = error.get_ref().and_then(|error| error.downcast_ref());
    match refused {
        Some(rustls::Error::InvalidCertificate(_)) => NotSent::Certificate(error),
        _ => NotSent::Tls(error),
    }
}

/// A two-way flow of bytes.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// How many bytes may still be read before something has to come of them.
#[derive(Debug, Clone)]
pub(crate) struct Meter {
    left: Arc<AtomicU64>,
    full: u64,
}

impl Meter {
    pub(crate) fn new(full: u64) -> Self {
        Self {
            left: Arc::new(AtomicU64::new(full)),
            full,
        }
    }

    /// Something came of what was read: there may be as much again.
    pub(super) fn refill(&self) {
        self.left.store(self.full, Ordering::Relaxed);
    }

    fn count(&self, bytes: usize) -> io::Result<()> {
        let less = |left: u64| left.checked_sub(bytes as u64);
        match self.left.try_update(Ordering::Relaxed, Ordering::Relaxed, less) {
            Ok(_) => Ok(()),
            Err(_) => Err(io::Error::other(ResponseTooLarge::Bytes(self.full))),
        }
    }
}

/// A stream whose bytes are counted as they are read.
struct Counted {
    stream: Box<dyn Stream>,
    count: Box<dyn Fn(usize) -> io::Result<()> + Send>,
}

impl AsyncRead for Counted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;
        Poll::Ready((self.count)(buf.filled().len() - before))
    }
}

impl AsyncWrite for Counted {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::error::CallError;

    /// Each answer was within its bound, and there was always another one: it had a processor for itself.
    #[tokio::test(start_paused = true)]
    async fn an_engine_that_never_stops_sending_is_heard_to_the_end_of_its_budget() {
        let heard = ReceivedBytes::nothing();
        for _ in 0..HEARD.saved / ANSWER {
            heard.count(ANSWER).unwrap();
        }
        let error = CallError::from(Error::from(heard.count(1).unwrap_err()));
        assert!(
            matches!(error, CallError::Excess(ResponseTooLarge::Pace)),
            "{error:?}"
        );
        tokio::time::advance(Duration::from_secs(2)).await;
        heard.count(HEARD.per_second).unwrap();
    }
}
