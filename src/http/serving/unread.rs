//! What a client still sends when its answer is ready.
//!
//! A request may be refused before its body is read: for its token, its path, its type. Were it answered at once, a
//! client that is still sending would see a broken connection and not the answer; over HTTP/2 some do even when all of
//! the body is under way already. So the rest is read first, and thrown away: within bounds, for whoever sends on and
//! on is not worth waiting for.
//!
//! An agent behind the proxy may respond before it has read a body of any size. That response is sent at once, and the rest
//! of the body is read afterwards (RFC 9112, section 9.6).

use std::{
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use axum::{
    BoxError,
    body::Body,
    http::{HeaderMap, Version},
};
use bytes::Bytes;
use futures::channel::oneshot;
use hyper::{
    body::{Body as HttpBody, Frame, SizeHint},
    header,
};
use tokio::time::timeout;

/// So much is read and thrown away at most.
const THROW_AWAY_BYTES: usize = 4 << 20;

/// How long that may take.
const THROW_AWAY: Duration = Duration::from_secs(1);

/// How long the rest is read after an early response of an agent. Only callers with a token get that far.
const LINGER: Duration = Duration::from_secs(30);

/// Receives the unread part of a request's body.
pub(crate) struct BodyRemainder<B>(Option<oneshot::Receiver<B>>);

/// A body that is returned to its [`BodyRemainder`] if it is dropped before its end.
struct ReclaimableBody<B> {
    body: Option<B>,
    back: Option<oneshot::Sender<B>>,
    /// Whether the client is sending the body. A client that sent `Expect` waits until the body is first read.
    is_wanted: bool,
    is_http2: bool,
}

/// Gives a request's body away, but for what is left of it in the end.
pub(super) fn lend<B>(version: Version, headers: &HeaderMap, body: B) -> (Body, BodyRemainder<B>)
where
    B: HttpBody<Data = Bytes> + Unpin + Send + 'static,
    B::Error: Into<BoxError>,
{
    if body.is_end_stream() {
        return (Body::empty(), BodyRemainder(None));
    }
    let (back, rest) = oneshot::channel();
    let lent = ReclaimableBody {
        body: Some(body),
        back: Some(back),
        is_wanted: !headers.contains_key(header::EXPECT),
        is_http2: version == Version::HTTP_2,
    };
    (Body::new(lent), BodyRemainder(Some(rest)))
}

impl<B: HttpBody<Data = Bytes> + Unpin + Send + 'static> BodyRemainder<B> {
    /// Discards the unread part of the body. Does nothing while a handler still holds it.
    pub async fn throw_away(self) {
        if let Some(Ok(Some(body))) = self.0.map(|mut rest| rest.try_recv()) {
            discard(body, THROW_AWAY_BYTES, THROW_AWAY).await;
        }
    }

    /// Discards the unread part of the body in the background, once the proxy has released it.
    pub fn linger(self) {
        let Some(rest) = self.0 else { return };
        tokio::spawn(async move {
            if let Ok(body) = rest.await {
                discard(body, usize::MAX, LINGER).await;
            }
        });
    }
}

async fn discard<B: HttpBody<Data = Bytes> + Unpin>(mut body: B, mut left: usize, within: Duration) {
    let all = async {
        while let Some(Ok(frame)) = std::future::poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
            match left.checked_sub(frame.data_ref().map_or(0, Bytes::len)) {
                Some(rest) => left = rest,
                None => return,
            }
        }
    };
    // Late or broken, the answer is the same.
    let _ = timeout(within, all).await;
}

impl<B> Drop for ReclaimableBody<B> {
    fn drop(&mut self) {
        if let (Some(body), Some(back), true) = (self.body.take(), self.back.take(), self.is_wanted) {
            // Nobody waits for it once the connection has ended.
            let _ = back.send(body);
        }
    }
}

impl<B: HttpBody + Unpin> HttpBody for ReclaimableBody<B>
where
    B::Error: Into<BoxError>,
{
    type Data = B::Data;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, BoxError>>> {
        self.is_wanted = true;
        let is_http2 = self.is_http2;
        let Some(body) = &mut self.body else {
            return Poll::Ready(None);
        };
        let frame = match std::task::ready!(Pin::new(&mut *body).poll_frame(context)) {
            Some(frame) => Some(frame.map_err(Into::<BoxError>::into)),
            // hyper reports a stream or a connection that was closed with `NO_ERROR` as the end of the body.
            None if is_http2 && !body.is_end_stream() => Some(Err("the client aborted the request".into())),
            None => None,
        };
        if !matches!(frame, Some(Ok(_))) {
            // There is nothing more to come back.
            self.body = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(HttpBody::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body
            .as_ref()
            .map_or_else(|| SizeHint::with_exact(0), HttpBody::size_hint)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    };

    use futures::StreamExt;

    use super::*;

    /// A body of so many kilobytes, and how many were taken of it.
    fn counted(kilobytes: usize) -> (Body, Arc<AtomicUsize>) {
        let taken = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&taken);
        let pieces = futures::stream::repeat_with(move || {
            counter.fetch_add(1, Ordering::Relaxed);
            Ok::<_, std::io::Error>(Bytes::from_static(&[0; 1024]))
        });
        (Body::from_stream(pieces.take(kilobytes)), taken)
    }

    #[tokio::test]
    async fn what_nobody_reads_is_thrown_away_within_bounds() {
        let none = HeaderMap::new();
        let (body, taken) = counted(7);
        let (lent, rest) = lend(Version::HTTP_11, &none, body);
        drop(lent);
        rest.throw_away().await;
        assert_eq!(taken.load(Ordering::Relaxed), 7);

        let (body, taken) = counted(usize::MAX);
        let (lent, rest) = lend(Version::HTTP_11, &none, body);
        // Part of it was read before it was refused.
        let mut pieces = lent.into_data_stream();
        assert!(pieces.next().await.is_some());
        drop(pieces);
        rest.throw_away().await;
        assert_eq!(taken.load(Ordering::Relaxed), 1 + THROW_AWAY_BYTES / 1024 + 1);
    }

    #[tokio::test]
    async fn who_asks_first_is_not_told_to_go_on() {
        let mut asks = HeaderMap::new();
        asks.insert(header::EXPECT, header::HeaderValue::from_static("100-continue"));
        let (body, taken) = counted(7);
        let (lent, rest) = lend(Version::HTTP_11, &asks, body);
        drop(lent);
        rest.throw_away().await;
        assert_eq!(taken.load(Ordering::Relaxed), 0);
    }

    #[tokio::test]
    async fn a_body_that_somebody_still_has_is_his() {
        let (body, taken) = counted(7);
        let (lent, rest) = lend(Version::HTTP_11, &HeaderMap::new(), body);
        rest.throw_away().await;
        assert_eq!(taken.load(Ordering::Relaxed), 0);
        assert_eq!(lent.into_data_stream().count().await, 7);
    }
}
