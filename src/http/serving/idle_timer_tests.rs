//! Tests of slow handlers, on an in-memory connection with paused time.

use futures::stream;
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

use super::*;

const HOUR: Duration = Duration::from_secs(3600);

/// Starts its response after an hour, and then sends two parts, each after this pause.
struct Slow(Duration);

impl Serve for Slow {
    type Guard = ();
    const SLOW_HANDLERS: bool = true;

    fn let_in(&self, _: Option<IpAddr>) -> Option<()> {
        Some(())
    }

    async fn answer(&self, request: Request) -> Response {
        let parts = stream::iter([self.0; 2]).then(|pause| async move {
            sleep(pause).await;
            io::Result::Ok(vec![b'x'; 1 << 17])
        });
        let response = (axum::Extension(Lasting), Body::from_stream(parts)).into_response();
        let handler = async {
            sleep(HOUR).await;
            io::Result::Ok(response)
        };
        let timer = IdleTimer::of(&request);
        timer.suspend(HOUR, handler).await.unwrap()
    }
}

fn front(service: Slow) -> Arc<Front<Slow>> {
    Arc::new(Front {
        service,
        limits: Limits::default(),
        acceptor: None,
        hosts: None,
        places: Arc::new(Semaphore::new(1)),
        shutdown: CancellationToken::new(),
        cut: CancellationToken::new(),
    })
}

/// Whether a client that starts to read after `delay` gets the whole response.
async fn is_complete(service: Slow, delay: Duration) -> bool {
    let front = front(service);
    let ((mut near, far), mut response) = (duplex(4096), String::new());
    let client = async {
        near.write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n")
            .await
            .unwrap();
        sleep(delay).await;
        near.read_to_string(&mut response).await.unwrap();
    };
    tokio::join!(client, drive(far, None, false, &(), &front));
    assert!(response.starts_with("HTTP/1.1 200"));
    response.ends_with("\r\n0\r\n\r\n")
}

#[tokio::test(start_paused = true)]
async fn a_slow_response_outlasts_the_idle_limit_but_not_its_own() {
    let second = Duration::from_secs(1);
    assert!(is_complete(Slow(HOUR - second), Duration::ZERO).await);
    assert!(!is_complete(Slow(HOUR + second), Duration::ZERO).await);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_does_not_read_a_slow_response_is_cut_off() {
    assert!(!is_complete(Slow(Duration::ZERO), HOUR + 3 * Limits::default().idle).await);
}

#[tokio::test(start_paused = true)]
async fn an_unread_http2_response_is_reset_while_another_stream_waits() {
    let (near, far) = duplex(4096);
    tokio::spawn(async move { drive(far, None, true, &(), &front(Slow(Duration::ZERO))).await });
    let mut builder = hyper::client::conn::http2::Builder::new(hyper_util::rt::TokioExecutor::new());
    builder.initial_stream_window_size(1024);
    let (mut sender, connection) = builder.handshake(TokioIo::new(near)).await.unwrap();
    tokio::spawn(connection);
    let request = || Request::get("https://x/").body(Body::empty()).unwrap();
    let unread = sender.send_request(request()).await.unwrap();
    let read = sender.send_request(request()).await.unwrap();
    let bytes =
        |response: Response<Incoming>| axum::body::to_bytes(Body::new(response.into_body()), usize::MAX);
    assert_eq!(bytes(read).await.unwrap().len(), 1 << 18);
    assert!(bytes(unread).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn an_idle_http2_client_does_not_hold_up_the_shutdown() {
    let ((mut near, far), front) = (duplex(4096), front(Slow(Duration::ZERO)));
    // The preface, and an empty SETTINGS frame.
    let start = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    near.write_all(start).await.unwrap();
    front.shutdown.cancel();
    let served = timeout(Duration::from_secs(10), drive(far, None, true, &(), &front));
    served.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_slow_http2_response_outlasts_the_shutdown() {
    let ((near, far), front) = (duplex(4096), front(Slow(HOUR / 2)));
    let shutdown = front.shutdown.clone();
    tokio::spawn(async move { drive(far, None, true, &(), &front).await });
    let builder = hyper::client::conn::http2::Builder::new(hyper_util::rt::TokioExecutor::new());
    let (mut sender, connection) = builder.handshake(TokioIo::new(near)).await.unwrap();
    tokio::spawn(connection);
    let request = Request::get("https://x/").body(Body::empty()).unwrap();
    let response = sender.send_request(request).await.unwrap();
    shutdown.cancel();
    let body = axum::body::to_bytes(Body::new(response.into_body()), usize::MAX);
    assert_eq!(body.await.unwrap().len(), 1 << 18);
}
