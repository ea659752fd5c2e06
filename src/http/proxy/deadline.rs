//! The time limits for the start of a response.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use axum::body::{Body, Bytes};
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use tokio::time::sleep;

use super::moved::Moved;
use crate::{Code, Problem};

/// The idle limit of every hop behind the gateway. It exceeds the largest `expose.timeout_seconds`, so the gateway's 504 comes first.
pub const GATEWAY_IDLE: Duration = Duration::from_secs(3660);

/// Ends after `wait`, however long the request's body takes.
pub(super) async fn fixed(wait: Duration) -> Problem {
    sleep(wait).await;
    let why = format!(
        "the target did not start responding within {} s: check that the request body is complete and that the target responds",
        wait.as_secs()
    );
    Problem::new(Code::NoReply, why)
}

/// Returns the body to send, and a future that ends when no part of it has been sent for `wait`.
pub(super) fn after_upload(body: Body, wait: Duration) -> (Body, impl Future<Output = Problem>) {
    let moved = Arc::new(Moved::now());
    let upload = Upload {
        body,
        moved: moved.clone(),
    };
    let expired = async move {
        moved.until_silent(wait).await;
        let why = format!(
            "the agent did not start responding within {} s: check that the request body is complete, or raise \
             `expose.timeout_seconds` in the agent's spec",
            wait.as_secs()
        );
        Problem::new(Code::NoReply, why)
    };
    (Body::new(upload), expired)
}

/// A request body that reports its progress.
struct Upload {
    body: Body,
    moved: Arc<Moved>,
}

impl HttpBody for Upload {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        self.moved.record();
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use std::{future::pending, io};

    use axum::extract::Request;
    use futures::{StreamExt, stream};
    use tokio::{
        io::{copy, duplex, sink},
        time::Instant,
    };

    use super::*;
    use crate::{
        model::ProxyPeer,
        proxy::{Forwarded, PublicRequest, Upstream},
    };

    /// The seconds until a call fails whose agent reads the request and never responds.
    async fn fails_after(body: Body, seconds: u64) -> u64 {
        let (near, mut far) = duplex(4096);
        tokio::spawn(async move { copy(&mut far, &mut sink()).await });
        let forwarded = Forwarded {
            client: [127, 0, 0, 1].into(),
            scheme: "http",
            host: "web",
            has_prefix: false,
            adds_prefix: None,
            token: None,
        };
        let peer = ProxyPeer {
            name: "web".parse().unwrap(),
            replica: None,
            port: None,
        };
        let (head, ()) = Request::post("/").body(()).unwrap().into_parts();
        let request = PublicRequest::new(head, body, &forwarded).unwrap();
        let (upstream, began) = (Upstream::over(near, pending()).await.unwrap(), Instant::now());
        let sent = request.send(upstream, &peer, Duration::from_secs(seconds), Box::new(drop));
        let failure = sent.await.unwrap_err();
        assert!(failure.problem.is(Code::NoReply) && failure.retry.is_none());
        assert!(
            failure
                .problem
                .json()
                .to_string()
                .contains("expose.timeout_seconds")
        );
        began.elapsed().as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn the_timeout_counts_from_the_last_part_of_the_upload() {
        assert_eq!(fails_after(Body::empty(), 3600).await, 3600);
        let parts = || {
            stream::iter(0..50).then(|_| async {
                sleep(Duration::from_secs(4)).await;
                io::Result::Ok("part")
            })
        };
        assert_eq!(fails_after(Body::from_stream(parts()), 5).await, 205);
        let stalled = parts().take(2).chain(stream::pending());
        assert_eq!(fails_after(Body::from_stream(stalled), 5).await, 13);
    }
}
