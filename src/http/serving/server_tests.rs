//! Connections against bare sockets.

use std::{
    net::SocketAddr,
    os::unix::fs::PermissionsExt,
    sync::atomic::{AtomicUsize, Ordering},
};

use axum::routing::{get, post};
use futures::{future::try_join_all, stream};
use hyper::client::conn::http2::handshake;
use hyper_util::rt::TokioExecutor;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, UnixStream},
    sync::Barrier,
};
use tokio_util::io::InspectWriter;

use super::*;
use crate::UnixSocket;

struct Running {
    address: SocketAddr,
    shutdown: CancellationToken,
    ended: tokio::task::JoinHandle<()>,
}

async fn start(limits: Limits) -> Running {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let lasts = |stream| {
        let mut response = Response::new(stream);
        response.extensions_mut().insert(Lasting);
        response
    };
    let lasting = move || async move {
        // A piece now and then, as the comments of a watch.
        let pieces = stream::unfold((), |()| async {
            sleep(Duration::from_millis(100)).await;
            Some((Ok::<_, Infallible>("piece\n"), ()))
        });
        lasts(Body::from_stream(pieces))
    };
    let flood = move || async move {
        let pieces = stream::repeat_with(|| Ok::<_, Infallible>(vec![b'x'; 1 << 16]));
        lasts(Body::from_stream(pieces))
    };
    let broken = async || {
        let failure = stream::once(async {
            sleep(Duration::from_millis(50)).await;
            Err(io::Error::other("withheld"))
        });
        Body::from_stream(stream::iter([Ok("first")]).chain(failure))
    };
    let hanging = async || stream::pending::<()>().collect::<Vec<_>>().await;
    // The proxy may release the body before or after the response is sent.
    let early = async |request: Request| {
        if request.uri().query() == Some("held") {
            tokio::spawn(async move {
                sleep(Duration::from_millis(100)).await;
                drop(request);
            });
        }
        (StatusCode::PAYLOAD_TOO_LARGE, axum::Extension(Relayed))
    };
    let router = Router::new()
        .route("/", get(async || "hello"))
        .route("/body", post(async |body: String| body))
        .route("/unchanged", get(async || StatusCode::NOT_MODIFIED))
        .route("/early", post(early))
        .route("/lasting", get(lasting))
        .route("/broken", get(broken))
        .route("/flood", get(flood))
        .route("/hanging", get(async move || drop(hanging().await)));
    let shutdown = CancellationToken::new();
    let ended = tokio::spawn(serve(
        Listener::Tcp(listener, Transport::Plain(Hosts::new(["x"]))),
        limits,
        router,
        shutdown.clone(),
    ));
    Running {
        address,
        shutdown,
        ended,
    }
}

/// Sends `bytes` and returns everything that comes until the manager closes.
async fn exchange(running: &Running, bytes: &str) -> String {
    let mut stream = TcpStream::connect(running.address).await.unwrap();
    stream.write_all(bytes.as_bytes()).await.unwrap();
    let mut answer = Vec::new();
    let all = timeout(Duration::from_secs(20), stream.read_to_end(&mut answer)).await;
    all.expect("the connection is closed in the end").ok();
    String::from_utf8_lossy(&answer).into_owned()
}

fn short() -> Limits {
    Limits {
        head: Duration::from_millis(100),
        idle: Duration::from_millis(300),
        drain: Duration::from_millis(300),
        ..Limits::default()
    }
}

#[tokio::test]
async fn an_incomplete_response_to_http_1_0_ends_with_a_reset() {
    let running = start(Limits::default()).await;
    for (path, end) in [("/", Ok(())), ("/broken", Err(io::ErrorKind::ConnectionReset))] {
        let mut stream = TcpStream::connect(running.address).await.unwrap();
        let request = format!("GET {path} HTTP/1.0\r\nHost: x\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let read = stream.read_to_end(&mut Vec::new()).await;
        assert_eq!(read.map(drop).map_err(|error| error.kind()), end);
    }
}

#[tokio::test]
async fn silence_half_a_head_and_garbage_are_closed() {
    let running = start(short()).await;
    assert_eq!(exchange(&running, "").await, "");
    let half = exchange(&running, "GET / HTTP/1.1\r\nHost: x\r\n").await;
    assert!(!half.contains("hello"), "{half}");
    let garbage = exchange(&running, "\x16\x03\x01 garbage\r\n\r\n").await;
    assert!(garbage.is_empty() || garbage.contains("400"), "{garbage}");
    let whole = exchange(&running, "GET / HTTP/1.1\r\nHost: x\r\n\r\n").await;
    assert!(whole.ends_with("hello"), "{whole}");
}

#[tokio::test]
async fn an_early_response_reaches_a_client_that_sends_its_whole_body_first() {
    let running = start(Limits::default()).await;
    let body = "x".repeat(32 << 20);
    for path in ["/early", "/early?held"] {
        let head = format!(
            "POST {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: {}",
            body.len()
        );
        let answer = exchange(&running, &format!("{head}\r\n\r\n{body}")).await;
        assert!(answer.starts_with("HTTP/1.1 413"), "{answer}");
    }
}

#[tokio::test]
async fn a_304_over_http2_has_no_length_and_is_not_stored() {
    let running = start(Limits::default()).await;
    let stream = TokioIo::new(TcpStream::connect(running.address).await.unwrap());
    let (mut sender, connection) = handshake(TokioExecutor::new(), stream).await.unwrap();
    tokio::spawn(connection);
    let request = Request::get("http://x/unchanged").body(Body::empty()).unwrap();
    let response = sender.send_request(request).await.unwrap();
    assert_eq!(response.status(), StatusCode::NOT_MODIFIED);
    assert_eq!(response.headers().get(header::CONTENT_LENGTH), None);
    assert_eq!(response.headers()[header::CACHE_CONTROL], "no-store");
}

#[tokio::test]
async fn a_connection_too_many_waits_for_a_place() {
    let running = start(Limits {
        connections: 1,
        ..Limits::default()
    })
    .await;
    let first = TcpStream::connect(running.address).await.unwrap();
    let mut second = TcpStream::connect(running.address).await.unwrap();
    second
        .write_all(b"GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
        .await
        .unwrap();
    let mut answer = String::new();
    let early = timeout(Duration::from_millis(200), second.read_to_string(&mut answer)).await;
    assert!(early.is_err(), "the one place is taken: {answer}");
    drop(first);
    second.read_to_string(&mut answer).await.unwrap();
    assert!(answer.ends_with("hello"), "{answer}");
}

#[tokio::test]
async fn a_lasting_answer_outlives_the_idle_bound_and_ends_with_the_server() {
    let running = start(short()).await;
    let mut stream = TcpStream::connect(running.address).await.unwrap();
    stream
        .write_all(b"GET /lasting HTTP/1.1\r\nHost: x\r\n\r\n")
        .await
        .unwrap();
    let mut answer = Vec::new();
    while !String::from_utf8_lossy(&answer).contains("piece") {
        let read = timeout(Duration::from_secs(60), stream.read_buf(&mut answer)).await;
        assert!(read.expect("no answer").unwrap() > 0, "the connection closed");
    }
    let ends = timeout(Duration::from_millis(1500), stream.read_to_end(&mut answer)).await;
    assert!(ends.is_err(), "it was cut off after five times the idle bound");
    running.shutdown.cancel();
    timeout(Duration::from_secs(20), running.ended)
        .await
        .unwrap()
        .unwrap();
    stream.read_to_end(&mut answer).await.ok();
}

/// The one place of a manager comes back from a client that stays connected and takes no answer.
async fn place_comes_back_from(path: &str) {
    let running = start(Limits {
        connections: 1,
        ..short()
    })
    .await;
    let mut stuck = TcpStream::connect(running.address).await.unwrap();
    let head = format!("GET {path} HTTP/1.1\r\nHost: x\r\n\r\n");
    stuck.write_all(head.as_bytes()).await.unwrap();
    let whole = exchange(&running, "GET / HTTP/1.1\r\nHost: x\r\n\r\n").await;
    assert!(whole.ends_with("hello"), "{whole}");
    drop(stuck);
}

#[tokio::test]
async fn a_client_that_does_not_read_a_lasting_answer_loses_its_place() {
    place_comes_back_from("/flood").await;
}

#[tokio::test]
async fn a_handler_that_hangs_does_not_hold_a_place_for_ever() {
    place_comes_back_from("/hanging").await;
}

#[tokio::test]
async fn a_stop_lets_a_request_finish() {
    let running = start(Limits::default()).await;
    let mut stream = TcpStream::connect(running.address).await.unwrap();
    let head = b"POST /body HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\nContent-Length: 4\r\n\r\n";
    stream.write_all(head).await.unwrap();
    // Told once the handler asks for the body.
    let mut go_on = [0; b"HTTP/1.1 100 Continue\r\n\r\n".len()];
    stream.read_exact(&mut go_on).await.unwrap();
    running.shutdown.cancel();
    stream.write_all(b"abcd").await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    assert!(answer.ends_with("abcd"), "{answer}");
    timeout(Duration::from_secs(20), running.ended)
        .await
        .unwrap()
        .unwrap();
    assert!(TcpStream::connect(running.address).await.is_err());
}

#[tokio::test]
async fn a_unix_socket_serves_its_user_and_leaves_no_file() {
    let place = tempfile::tempdir().unwrap();
    let path = place.path().join("http.sock");
    // A process that was killed leaves its socket's file behind.
    drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
    assert!(path.exists());
    let socket = UnixSocket::bind(&path).unwrap();
    let mode = std::fs::metadata(&path).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    let taken = UnixSocket::bind(&path).unwrap_err();
    assert_eq!(taken.kind(), std::io::ErrorKind::AddrInUse);

    let from = async |request: Request| format!("{:?}", request.extensions().get::<PeerAddress>());
    let router = Router::new().route("/", get(from));
    let shutdown = CancellationToken::new();
    let served = serve(
        Listener::Unix(socket),
        Limits::default(),
        router,
        shutdown.clone(),
    );
    let served = tokio::spawn(served);
    let mut stream = UnixStream::connect(&path).await.unwrap();
    let head = b"GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
    stream.write_all(head).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    assert!(answer.ends_with("None"), "{answer}");
    shutdown.cancel();
    served.await.unwrap();
    assert!(!path.exists());

    std::fs::write(&path, "a file of somebody").unwrap();
    assert!(UnixSocket::bind(&path).is_err());
    assert_eq!(std::fs::read_to_string(&path).unwrap(), "a file of somebody");
}

/// A connection of HTTP/2, frame by frame.
struct Http2(TcpStream);

impl Http2 {
    const SETTINGS: u8 = 4;
    const PING: u8 = 6;

    async fn connect(running: &Running) -> Self {
        let mut stream = TcpStream::connect(running.address).await.unwrap();
        stream
            .write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
            .await
            .unwrap();
        let mut http2 = Self(stream);
        http2.send(Self::SETTINGS, 0, 0, &[]).await;
        http2
    }

    async fn send(&mut self, kind: u8, flags: u8, id: u8, payload: &[u8]) {
        let size = u8::try_from(payload.len()).unwrap();
        let frame = [&[0, 0, size, kind, flags, 0, 0, 0, id], payload].concat();
        self.0.write_all(&frame).await.unwrap();
    }

    /// The kind of the next frame and its stream.
    async fn next(&mut self) -> (u8, u8) {
        let (kind, id, _) = self.whole().await;
        (kind, id)
    }

    /// The next frame, with what it carries.
    async fn whole(&mut self) -> (u8, u8, Vec<u8>) {
        let mut head = [0; 9];
        let read = timeout(Duration::from_secs(20), self.0.read_exact(&mut head)).await;
        read.expect("it answers").unwrap();
        let size = u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize;
        let mut payload = vec![0; size];
        self.0.read_exact(&mut payload).await.unwrap();
        (head[3], head[8], payload)
    }
}

#[tokio::test]
async fn http2_begins_by_prior_knowledge() {
    let running = start(Limits::default()).await;
    let first = Http2::connect(&running).await.next().await;
    assert_eq!(first, (Http2::SETTINGS, 0), "the first frame holds its settings");
}

/// Whoever had a token could have a manager hold a megabyte for each request that waits.
#[tokio::test]
async fn nobody_may_send_much_that_is_not_wanted_yet() {
    const WINDOW_UPDATE: u8 = 8;
    const INITIAL_WINDOW_SIZE: u16 = 4;
    let running = start(Limits::default()).await;
    let mut http2 = Http2::connect(&running).await;
    http2.send(Http2::PING, 0, 0, &[7; 8]).await;
    // As RFC 9113 has it where nothing is said.
    let (mut of_one, mut of_all) = (65_535, 65_535);
    let number = |bytes: &[u8]| {
        bytes
            .iter()
            .fold(0, |number: u32, byte| number << 8 | u32::from(*byte))
    };
    loop {
        match http2.whole().await {
            (Http2::PING, ..) => break,
            (Http2::SETTINGS, _, settings) => {
                let mut settings = settings.as_chunks::<6>().0.iter().map(|one| one.split_at(2));
                let found = settings.find(|(key, _)| number(key) == u32::from(INITIAL_WINDOW_SIZE));
                of_one = found.map_or(of_one, |(_, value)| number(value));
            }
            (WINDOW_UPDATE, 0, more) => of_all += number(&more),
            _ => {}
        }
    }
    assert!(of_one.max(of_all) <= 64 << 10, "{of_one} and {of_all} bytes");
}

/// The stream was reset then, and curl showed nothing at all for a wrong token.
#[tokio::test]
async fn a_refusal_over_http2_waits_for_the_body_that_nobody_reads() {
    const DATA: u8 = 0;
    const HEADERS: u8 = 1;
    const RESET: u8 = 3;
    const END_STREAM: u8 = 1;
    const END_HEADERS: u8 = 4;
    let running = start(Limits::default()).await;
    let mut http2 = Http2::connect(&running).await;
    // `POST /`, which only has a `GET`; numbers stand for what HPACK has in its table.
    http2
        .send(HEADERS, END_HEADERS, 1, b"\x83\x84\x86\x01\x01x")
        .await;
    http2.send(Http2::PING, 0, 0, &[7; 8]).await;
    let mut seen = Vec::new();
    let mut until = async |wanted: u8, http2: &mut Http2| {
        while seen.last().is_none_or(|(kind, _)| *kind != wanted) {
            seen.push(http2.next().await);
        }
    };
    until(Http2::PING, &mut http2).await;
    http2.send(DATA, END_STREAM, 1, b"x").await;
    until(HEADERS, &mut http2).await;
    http2.send(Http2::PING, 0, 0, &[8; 8]).await;
    until(Http2::PING, &mut http2).await;
    assert!(!seen.contains(&(RESET, 1)), "{seen:?}");
}

/// Serves each HTTP/2 stream in a task of its own.
struct Slow(Router);

impl Serve for Slow {
    type Guard = ();
    const SLOW_HANDLERS: bool = true;

    fn let_in(&self, _: Option<IpAddr>) -> Option<()> {
        Some(())
    }

    async fn answer(&self, request: Request) -> Response {
        routed(&self.0, request).await
    }
}

#[tokio::test]
async fn a_handler_that_panics_resets_only_its_own_stream() {
    async fn panics() {
        panic!("a bug in a handler");
    }
    let router = Router::new().route("/", get(async || "ok"));
    let router = router.route("/panics", get(panics));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let listener = Listener::Tcp(listener, Transport::Plain(Hosts::new(None)));
    tokio::spawn(serve(
        listener,
        Limits::default(),
        router,
        CancellationToken::new(),
    ));

    let stream = TokioIo::new(TcpStream::connect(address).await.unwrap());
    let (mut sender, connection) = handshake(TokioExecutor::new(), stream).await.unwrap();
    tokio::spawn(connection);
    let request = |path| Request::get(format!("http://{address}{path}")).body(Body::empty());
    assert!(sender.send_request(request("/panics").unwrap()).await.is_err());
    let response = sender.send_request(request("/").unwrap()).await.unwrap();
    assert_eq!(response.status(), StatusCode::OK);
}

/// One worker, so that the order is the same each time. A runtime of one thread has another order.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn answers_that_are_ready_together_are_written_together() {
    check_coalescing(|router| router).await;
    check_coalescing(Slow).await;
}

async fn check_coalescing<S: Serve<Guard = ()>>(service: fn(Router) -> S) {
    const REQUESTS: usize = 32;
    let writes = Arc::new(AtomicUsize::new(0));
    let together = Arc::new(Barrier::new(REQUESTS));
    let counted = Arc::clone(&writes);
    let answer = move || async move {
        if together.wait().await.is_leader() {
            counted.store(0, Ordering::Relaxed);
        }
        "x".repeat(300)
    };
    let front = Arc::new(Front {
        service: service(Router::new().route("/", get(answer))),
        limits: Limits::default(),
        acceptor: None,
        hosts: None,
        places: Arc::new(Semaphore::new(1)),
        shutdown: CancellationToken::new(),
        cut: CancellationToken::new(),
    });
    let (client, server) = tokio::io::duplex(1 << 16);
    let (from_client, to_client) = tokio::io::split(server);
    let counted = Arc::clone(&writes);
    let to_client = InspectWriter::new(to_client, move |_| {
        counted.fetch_add(1, Ordering::Relaxed);
    });
    let server = tokio::io::join(from_client, to_client);
    tokio::spawn(async move { drive(server, None, true, &(), &front).await });

    let client = handshake(TokioExecutor::new(), TokioIo::new(client));
    let (mut sender, connection) = client.await.unwrap();
    tokio::spawn(connection);
    let request = || Request::get("http://x/").body(Body::empty()).unwrap();
    let answers = try_join_all((0..REQUESTS).map(|_| sender.send_request(request())));
    for answer in answers.await.unwrap() {
        let body = axum::body::to_bytes(Body::new(answer.into_body()), 300).await;
        assert_eq!(body.unwrap().len(), 300);
    }
    let writes = writes.load(Ordering::Relaxed);
    assert!(writes <= REQUESTS / 8, "{writes} writes");
}

/// Idle connections were closed after the time that a head may take, while clients used them again.
#[tokio::test]
async fn a_connection_is_used_again_after_more_than_the_time_for_a_head() {
    let running = start(Limits {
        head: Duration::from_millis(100),
        ..Limits::default()
    })
    .await;
    let mut stream = TcpStream::connect(running.address).await.unwrap();
    for _ in 0..2 {
        stream
            .write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n")
            .await
            .unwrap();
        let mut answer = Vec::new();
        while !answer.ends_with(b"hello") {
            let read = timeout(Duration::from_secs(20), stream.read_buf(&mut answer)).await;
            let read = read.expect("it answers").unwrap();
            assert!(read > 0, "{}", String::from_utf8_lossy(&answer));
        }
        // Idle for longer than a head may take.
        let closed = timeout(Duration::from_millis(300), stream.read_u8()).await;
        assert!(closed.is_err(), "{closed:?}");
    }
    // A head that has begun has its bound there, too.
    stream.write_all(b"GET / HTTP/1.1\r\n").await.unwrap();
    let mut answer = Vec::new();
    let closed = timeout(Duration::from_secs(20), stream.read_to_end(&mut answer)).await;
    let answer = String::from_utf8_lossy(&answer);
    assert!(closed.is_ok() && !answer.contains("hello"), "{answer}");
}
