//! The HTTPS client with which `instant-acme` reaches the ACME server.
//!
//! That crate's errors do not have the response's `Retry-After`, so the client notes it for the order that made the request.

use std::{
    cell::Cell,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use bytes::{Bytes, BytesMut};
use futures::{FutureExt, future::BoxFuture};
use hyper::{HeaderMap, Request, Response, body::Body};
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient, Problem};

use super::now;
use crate::{
    backoff,
    dns::Resolver,
    model::{Timestamp, error_chain},
    security::public_client,
    task::run_blocking,
};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The largest response. It also bounds a certificate chain, which is stored in the state.
const MAX_RESPONSE_BYTES: usize = 64 << 10;

/// The longest `Retry-After` that is followed. A wrong one must not hold up a renewal until the certificate expires.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(24 * 3600);

tokio::task_local! {
    static NOT_BEFORE: Cell<Timestamp>;
}

/// Runs an order, during which [`not_before`] is available.
pub(super) async fn with_retry_after<T>(order: impl Future<Output = T>) -> T {
    NOT_BEFORE.scope(Cell::default(), order).await
}

/// The latest time until which the server has asked the current order to wait.
pub(super) fn not_before() -> Timestamp {
    NOT_BEFORE.try_with(Cell::get).unwrap_or_default()
}

fn retry_after(headers: &HeaderMap, now: Timestamp) -> Option<Timestamp> {
    let pause = backoff::retry_after(headers, UNIX_EPOCH + Duration::from_millis(now.0))?;
    Some(now.after(pause.min(MAX_RETRY_AFTER)))
}

#[derive(Debug, Clone)]
pub(super) struct Transport(reqwest::Client);

impl Transport {
    /// Trusts the system's root certificates, and those in `ca`.
    pub async fn new(ca: Option<String>) -> Result<Self, String> {
        let tls = run_blocking(move || public_client(ca.as_deref())).await;
        let tls = tls.map_err(|error| error.to_string())?;
        let tls = tls.map_err(|error| {
            format!(
                "cannot load the root certificates (`acme.ca`): {}",
                error_chain(&error)
            )
        })?;
        let client = reqwest::Client::builder()
            .use_preconfigured_tls(Arc::unwrap_or_clone(tls))
            .https_only(true)
            .no_proxy()
            .dns_resolver(Arc::new(Resolver))
            .redirect(reqwest::redirect::Policy::none())
            .timeout(REQUEST_TIMEOUT)
            .build();
        client.map(Self).map_err(|error| error_chain(&error))
    }

    async fn send(self, request: Request<BodyWrapper<Bytes>>) -> Result<BytesResponse, Error> {
        let failed = |error: reqwest::Error| Error::Other(error_chain(&error).into());
        let (head, mut body) = request.into_parts();
        // The body is a single frame.
        let frame = std::future::poll_fn(|context| std::pin::Pin::new(&mut body).poll_frame(context)).await;
        let mut request = self
            .0
            .request(head.method, head.uri.to_string())
            .headers(head.headers);
        if let Some(data) = frame.and_then(|frame| frame.ok()?.into_data().ok()) {
            request = request.body(data);
        }
        let mut response = request.send().await.map_err(failed)?;
        if let Some(until) = retry_after(response.headers(), now()) {
            // Only a request outside an order has nowhere to note it.
            let _ = NOT_BEFORE.try_with(|latest| latest.set(latest.get().max(until)));
        }
        let mut body = BytesMut::new();
        while let Some(chunk) = response.chunk().await.map_err(failed)? {
            body.extend_from_slice(&chunk);
            if body.len() > MAX_RESPONSE_BYTES {
                return Err(Error::Other("the response is larger than 64 KiB".into()));
            }
        }
        let status = response.status();
        if status.is_server_error() {
            // The status is optional in a problem document, and a load balancer sends no such document at all.
            return Err(match serde_json::from_slice::<Problem>(&body) {
                Ok(mut problem) => {
                    problem.status = Some(status.as_u16());
                    Error::Api(problem)
                }
                Err(_) => Error::Other(format!("it responded with {status}").into()),
            });
        }
        let (mut parts, ()) = Response::new(()).into_parts();
        (parts.status, parts.headers) = (status, response.headers().clone());
        let body = Box::new(body.freeze());
        Ok(BytesResponse { parts, body })
    }
}

impl HttpClient for Transport {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, Error>> {
        self.clone().send(request).boxed()
    }
}

#[cfg(test)]
mod tests {
    use hyper::header::{HeaderValue, RETRY_AFTER};
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
    };

    use super::*;

    #[test]
    fn retry_after_is_seconds_or_a_date_within_a_day() {
        for (text, seconds) in [
            ("120", Some(180)),
            ("Thu, 01 Jan 1970 03:00:00 GMT", Some(3 * 3600)),
            ("Thu, 01 Jan 1970 00:00:01 GMT", Some(60)),
            ("18446744073709551615", Some(60 + 24 * 3600)),
            ("soon", None),
        ] {
            let headers = HeaderMap::from_iter([(RETRY_AFTER, HeaderValue::from_static(text))]);
            let until = retry_after(&headers, Timestamp(60_000));
            assert_eq!(until.map(|until| until.0 / 1000), seconds, "{text}");
        }
    }

    #[tokio::test]
    async fn an_order_learns_the_retry_after_of_its_own_requests() {
        crate::security::install_crypto();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let request = Request::get(format!("http://{}/", listener.local_addr().unwrap()));
        let request = request.body(BodyWrapper::<Bytes>::default()).unwrap();
        let serve = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            assert!(stream.read(&mut [0; 4096]).await.unwrap() > 0);
            let response = b"HTTP/1.1 429 X\r\nretry-after: 9000\r\ncontent-length: 0\r\n\r\n";
            stream.write_all(response).await.unwrap();
        };
        let transport = Transport(reqwest::Client::builder().no_proxy().build().unwrap());
        let earliest = now().after(Duration::from_secs(9000));
        let order = with_retry_after(async {
            assert!(transport.request(request).await.is_ok());
            not_before()
        });
        let (until, ()) = tokio::join!(order, serve);
        assert!(until >= earliest);
        assert_eq!(with_retry_after(async { not_before() }).await, Timestamp(0));
    }
}
