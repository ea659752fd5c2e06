//! An HTTP/1.1 connection to a target, and the relaying of its responses.

use std::{
    future::poll_fn,
    io, mem,
    pin::Pin,
    task::{Context, Poll, ready},
};

use axum::{
    body::{Body, Bytes},
    extract::Request,
    http::{Method, StatusCode, header},
    response::{IntoResponse, Response},
};
use futures::{Stream, StreamExt, stream};
use hyper::{
    body::{Body as _, Frame, Incoming},
    client::conn::http1,
    ext::ReasonPhrase,
    upgrade::OnUpgrade,
};
use hyper_util::rt::TokioIo;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{
    BUFFER, Connection, join,
    rules::{self, text},
};
use crate::{Code, Lasting, Problem, model::error_chain};

/// The largest body that is likely to arrive with its head, in bytes.
const SMALL: u64 = 8 << 10;

/// Receives the connection after a complete response. It is dropped without a call if the connection cannot be used again, and
/// in either case only when the call is over.
pub type Release = Box<dyn FnOnce(Upstream) + Send>;

/// A connection to a target. Dropping it closes the connection.
#[derive(Debug)]
pub struct Upstream {
    sender: http1::SendRequest<Body>,
    over: CancellationToken,
    _guard: DropGuard,
}

/// Why a request got no response.
pub(super) struct Failure {
    pub problem: Problem,
    /// Whether the connection failed, as opposed to a timeout or a response that cannot be relayed.
    pub is_disconnect: bool,
    /// The request, if none of it was sent.
    pub unsent: Option<Box<Request>>,
}

impl From<Problem> for Failure {
    fn from(problem: Problem) -> Self {
        Self {
            problem,
            is_disconnect: false,
            unsent: None,
        }
    }
}

impl Upstream {
    /// Starts to speak HTTP over a connection. It is cut off when `until` ends, and `until` is dropped when it closes.
    pub async fn over(
        connection: impl Connection,
        until: impl Future<Output = ()> + Send + 'static,
    ) -> Result<Self, Problem> {
        let mut builder = http1::Builder::new();
        let shaken = builder.max_buf_size(BUFFER).handshake(TokioIo::new(connection));
        let (sender, driven) = shaken.await.map_err(broken)?;
        let over = CancellationToken::new();
        let ended = over.clone();
        tokio::spawn(async move {
            let driven = async {
                // Its errors come with the response or its body, which may be read for longer than this lasts.
                let _ = driven.with_upgrades().await;
                ended.cancelled().await;
            };
            tokio::select! {
                () = driven => {}
                () = ended.cancelled() => {}
                // Cancelled before the connection is dropped, so that the body is known to be truncated.
                () = async { until.await; ended.cancel() } => {}
            }
        });
        Ok(Self {
            sender,
            _guard: over.clone().drop_guard(),
            over,
        })
    }

    /// Whether it can take another request now.
    pub fn is_ready(&self) -> bool {
        self.sender.is_ready() && !self.over.is_cancelled()
    }

    /// Sends a request, and waits for the response to start until `expired` ends.
    pub(super) async fn send(
        mut self,
        request: Request,
        upgrade: Option<OnUpgrade>,
        expired: impl Future<Output = Problem>,
        release: Release,
    ) -> Result<Response, Failure> {
        let offered: Vec<_> = rules::tokens(request.headers(), header::UPGRADE).collect();
        let is_head = request.method() == Method::HEAD;
        let answered = tokio::select! {
            biased;
            answered = self.sender.try_send_request(request) => answered,
            problem = expired => return Err(problem.into()),
        };
        let response = answered.map_err(|mut error| Failure {
            unsent: error.take_message().map(Box::new),
            is_disconnect: !error.error().is_parse(),
            problem: broken(error.into_error()),
        })?;
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            return Ok(self.switch(response, upgrade, &offered, release)?);
        }
        let (head, mut body) = response.into_parts();
        let headers =
            rules::answer_headers(head.headers, body.size_hint().exact(), is_head).ok_or_else(|| {
                let why = "the target's response uses a transfer coding other than `chunked`";
                Problem::new(Code::OutcomeUnknown, why)
            })?;
        let mut response = Response::default();
        // A small body usually arrives with its head, and then needs none of the timers and wrappers of a stream.
        let is_small = body
            .size_hint()
            .exact()
            .is_some_and(|size| (1..=SMALL).contains(&size));
        let first = if is_small {
            poll_fn(|context| Poll::Ready(Pin::new(&mut body).poll_frame(context))).await
        } else {
            Poll::Pending
        };
        if body.is_end_stream() {
            release(self);
            if let Poll::Ready(Some(Ok(frame))) = first {
                *response.body_mut() = frame.into_data().unwrap_or_default().into();
            } else if is_head {
                // axum would report the length of an empty body as that of the resource.
                *response.body_mut() = Body::from_stream(stream::empty::<io::Result<Bytes>>());
            }
        } else {
            let lease = Some((self, release));
            let relayed = RelayedBody { first, body, lease };
            *response.body_mut() = Body::from_stream(relayed.then(flush_before_error));
            response.extensions_mut().insert(Lasting);
        }
        if let Some(reason) = head.extensions.get::<ReasonPhrase>() {
            response.extensions_mut().insert(reason.clone());
        }
        (*response.status_mut(), *response.headers_mut()) = (head.status, headers);
        Ok(response)
    }

    /// Passes a 101 on, and joins both connections once it is sent.
    fn switch(
        self,
        mut response: Response<Incoming>,
        caller: Option<OnUpgrade>,
        offered: &[String],
        release: Release,
    ) -> Result<Response, Problem> {
        let chosen = response.headers().get(header::UPGRADE).cloned();
        let was_offered =
            rules::tokens(response.headers(), header::UPGRADE).all(|one| offered.contains(&one));
        let Some((caller, chosen)) = caller.zip(chosen).filter(|_| was_offered) else {
            let why = "the target switched to a protocol that the request did not offer";
            return Err(Problem::new(Code::OutcomeUnknown, why));
        };
        let target = hyper::upgrade::on(&mut response);
        tokio::spawn(self.over.clone().run_until_cancelled_owned(async move {
            let _lease = (self, release);
            if let Ok(target) = target.await {
                join(caller, TokioIo::new(target)).await;
            }
        }));
        let mut headers =
            rules::answer_headers(response.into_parts().0.headers, None, false).unwrap_or_default();
        headers.insert(header::CONNECTION, text("upgrade"));
        headers.insert(header::UPGRADE, chosen);
        Ok((StatusCode::SWITCHING_PROTOCOLS, headers).into_response())
    }
}

/// The data of a response. It releases its connection at its end, and fails if the connection was cut off.
struct RelayedBody {
    /// The result of an earlier poll of the body.
    first: Poll<Option<hyper::Result<Frame<Bytes>>>>,
    body: Incoming,
    lease: Option<(Upstream, Release)>,
}

impl Stream for RelayedBody {
    type Item = Result<Bytes, axum::Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        while self.lease.is_some() {
            let frame = match mem::replace(&mut self.first, Poll::Pending) {
                Poll::Ready(frame) => frame,
                Poll::Pending => ready!(Pin::new(&mut self.body).poll_frame(context)),
            };
            let data = match frame {
                Some(Ok(frame)) => frame.into_data(),
                Some(Err(error)) => {
                    self.lease = None;
                    return Poll::Ready(Some(Err(axum::Error::new(error))));
                }
                None => break,
            };
            // Trailers are dropped.
            let Ok(data) = data else { continue };
            // With a known length, the server does not poll for the end.
            if self.body.is_end_stream()
                && let Some((upstream, release)) = self.lease.take()
            {
                release(upstream);
            }
            return Poll::Ready(Some(Ok(data)));
        }
        Poll::Ready(self.lease.take().and_then(|(upstream, release)| {
            if upstream.over.is_cancelled() {
                return Some(Err(axum::Error::new(io::Error::other(
                    "the proxied request was aborted",
                ))));
            }
            release(upstream);
            None
        }))
    }
}

/// hyper discards its buffer when a body fails, and flushes it when a body is pending. Without the pause a caller could get no
/// response at all, and repeat a request that was handled.
async fn flush_before_error(data: Result<Bytes, axum::Error>) -> Result<Bytes, axum::Error> {
    if data.is_err() {
        tokio::task::yield_now().await;
    }
    data
}

fn broken(error: hyper::Error) -> Problem {
    let cause = error_chain(&error);
    // hyper also counts a connection task that was dropped, which is how a call is cut off, among the errors of its user.
    if std::error::Error::source(&error).is_some_and(|source| source.is::<axum::Error>()) {
        return Problem::new(
            Code::InvalidRequest,
            format!("the request body is incomplete: {cause}"),
        );
    }
    let why = format!("the target sent no valid HTTP/1 response, but may have handled the request: {cause}");
    Problem::new(Code::OutcomeUnknown, why)
}

#[cfg(test)]
mod tests {
    use std::{future::pending, sync::mpsc};

    use axum::body::to_bytes;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

    use super::*;

    /// Returns the response that begins with these bytes of a body of five, its target, and where its connection is released.
    async fn begun(start: &str) -> (Response, DuplexStream, mpsc::Receiver<Upstream>) {
        let ((near, mut target), (release, released)) = (duplex(1024), mpsc::channel());
        let upstream = Upstream::over(near, pending()).await.unwrap();
        let release = Box::new(move |upstream| release.send(upstream).unwrap());
        let respond = async {
            target.read_u8().await.unwrap();
            let bytes = format!("HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n{start}");
            target.write_all(bytes.as_bytes()).await.unwrap();
        };
        let (response, ()) = tokio::join!(
            upstream.send(Request::default(), None, pending(), release),
            respond
        );
        (response.ok().unwrap(), target, released)
    }

    #[tokio::test]
    async fn a_small_body_that_comes_with_its_head_releases_the_connection_at_once() {
        let (response, _target, released) = begun("hello").await;
        assert!(released.try_recv().is_ok());
        assert_eq!(to_bytes(response.into_body(), 5).await.unwrap(), "hello");
    }

    #[tokio::test]
    async fn a_small_body_that_comes_in_parts_is_complete_or_fails() {
        let (response, mut target, released) = begun("he").await;
        assert!(released.try_recv().is_err());
        target.write_all(b"llo").await.unwrap();
        assert_eq!(to_bytes(response.into_body(), 5).await.unwrap(), "hello");
        assert!(released.try_recv().is_ok());

        let (response, target, released) = begun("he").await;
        drop(target);
        assert!(to_bytes(response.into_body(), 5).await.is_err());
        assert!(released.try_recv().is_err());
    }
}
