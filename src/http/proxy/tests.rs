//! Tests what a target and its caller receive from each other through the proxy.

use std::{future::pending, io};

use axum::{body::to_bytes, http::HeaderMap};
use futures::stream;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;

const AT: &str = "/v1/agents/web";

type Headers<'a> = &'a [(&'a str, &'a str)];

fn outbound(method: &str, rest: &str, headers: Headers, body: Body) -> Result<Outbound, Problem> {
    let mut request = Request::builder().method(method).uri(format!("{AT}{rest}"));
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let mut request = request.body(()).unwrap();
    let upgrade = hyper::upgrade::on(&mut request);
    request.extensions_mut().insert(upgrade);
    request.extensions_mut().insert(PeerAddress([10, 0, 0, 7].into()));
    Outbound::of(request.into_parts().0, body, 3, "https")
}

fn get(rest: &str, headers: Headers) -> Result<Outbound, Problem> {
    outbound("GET", rest, headers, Body::empty())
}

fn peer() -> ProxyPeer {
    ProxyPeer {
        name: "web".parse().unwrap(),
        replica: Some((2, 17)),
        port: Some(80),
    }
}

fn lines(headers: &HeaderMap) -> Vec<String> {
    let lines = headers
        .iter()
        .map(|(name, value)| format!("{name}: {}", value.to_str().unwrap()));
    let mut lines: Vec<_> = lines.collect();
    lines.sort();
    lines
}

async fn read_until(from: &mut DuplexStream, end: &str) -> String {
    let mut read = String::new();
    while !read.ends_with(end) {
        read.push(from.read_u8().await.unwrap().into());
    }
    read
}

/// What a request is answered with when its target says this and closes.
async fn answered(request: Outbound, answer: &str) -> Result<Response, Problem> {
    let (near, mut far) = duplex(4096);
    let target = async move {
        read_until(&mut far, "\r\n\r\n").await;
        far.write_all(answer.as_bytes()).await.unwrap();
    };
    let peer = peer();
    tokio::join!(request.send(near, &peer, pending()), target).0
}

#[test]
fn a_path_is_passed_on_as_it_is_unless_it_goes_up() {
    for (rest, seen) in [
        ("", "/"),
        ("/", "/"),
        ("?a=../b", "/?a=../b"),
        ("/a%2Fb/.c/d..?e", "/a%2Fb/.c/d..?e"),
        ("//x/y", "//x/y"),
    ] {
        assert_eq!(get(rest, &[]).unwrap().request.uri().to_string(), seen);
    }
    for up in [
        "/..",
        "/a/../b",
        "/./a",
        "/%2e%2E/a",
        "/a%2f..%2fb",
        "/..%5ca",
        "/a\\..\\b",
        "/%252e%252e/",
        "/..;x/a",
        "/a%00",
    ] {
        assert_eq!(get(up, &[]).unwrap_err().code(), Code::InvalidRequest, "{up}");
    }
}

#[test]
fn nothing_that_a_caller_claims_is_passed_on() {
    let claimed = [
        ("authorization", "Bearer qat_secret"),
        ("proxy-authorization", "x"),
        ("host", "manager"),
        ("x-forwarded-for", "1.1.1.1"),
        ("x_forwarded_for", "1.1.1.1"),
        ("x-real-ip", "1.1.1.1"),
        ("forwarded", "for=1.1.1.1"),
        ("quorate-caller", "token:root"),
        ("quorate_caller", "token:root"),
        ("quorate-hops", "3"),
        ("quorate-replica", "2"),
        (
            "connection",
            "private, quorate-caller, x-forwarded-for, quorate-hops",
        ),
        ("private", "x"),
        ("te", "trailers"),
        ("cookie", "a=1"),
        ("cookie", "b=2"),
        ("traceparent", "00-1-2-01"),
        ("via", "1.1 front"),
    ];
    let sent = get("/", &claimed).unwrap().by("token:ops");
    assert_eq!(
        sent.choice,
        ProxyChoice {
            replica: Some(2),
            port: None
        }
    );
    let seen = [
        "connection: close",
        "cookie: a=1; b=2",
        "host: manager",
        "quorate-caller: token:ops",
        "quorate-hops: 4",
        "traceparent: 00-1-2-01",
        "via: 1.1 front, 1.1 quorate",
        "x-forwarded-for: 10.0.0.7",
        "x-forwarded-host: manager",
        "x-forwarded-prefix: /v1/agents/web",
        "x-forwarded-proto: https",
    ];
    assert_eq!(lines(sent.request.headers()), seen);
    let own = get("/", &[claimed[0], ("quorate-authorization", "Basic eA==")]).unwrap();
    assert_eq!(own.request.headers()["authorization"], "Basic eA==");
}

#[test]
fn what_the_proxy_cannot_pass_on_is_refused() {
    for bad in [
        ("quorate-hops", "-1"),
        ("quorate-replica", "0"),
        ("quorate-port", "65536"),
        ("quorate-timeout", "121"),
        ("transfer-encoding", "gzip, chunked"),
    ] {
        assert_eq!(
            get("/", &[bad]).unwrap_err().code(),
            Code::InvalidRequest,
            "{bad:?}"
        );
    }
    assert!(get("/", &[("quorate-hops", "7")]).is_ok());
    assert!(get("/", &[("quorate-hops", "0"), ("quorate-hops", "8")]).is_err());
    assert_eq!(
        get("/", &[("quorate-hops", "8")]).unwrap_err().code(),
        Code::LoopDetected
    );
    assert_eq!(
        outbound("CONNECT", "/", &[], Body::empty()).unwrap_err().code(),
        Code::MethodNotAllowed
    );
}

#[test]
fn a_body_has_the_one_length_that_is_true() {
    let framing = |method, body| {
        let lies = [
            ("content-length", "1"),
            ("transfer-encoding", "chunked"),
            ("transfer_encoding", "x"),
        ];
        let mut lines = lines(outbound(method, "/", &lies, body).unwrap().request.headers());
        lines.retain(|line| line.starts_with("content") || line.starts_with("transfer"));
        lines
    };
    assert_eq!(framing("POST", Body::from("four")), ["content-length: 4"]);
    assert_eq!(framing("POST", Body::empty()), ["content-length: 0"]);
    let unknown = Body::from_stream(stream::iter([io::Result::Ok("four")]));
    assert_eq!(framing("GET", unknown), ["transfer-encoding: chunked"]);
}

#[tokio::test]
async fn no_upgrade_leads_to_requests_that_nobody_looks_at() {
    let asking = |protocol| get("/", &[("connection", "Upgrade"), ("upgrade", protocol)]).unwrap();
    assert_eq!(asking("websocket").request.headers()["upgrade"], "websocket");
    for protocol in ["h2c", "websocket, H2C", "HTTP/2.0", "TLS/1.3"] {
        let sent = asking(protocol);
        assert!(
            sent.upgrade.is_none() && !sent.request.headers().contains_key("upgrade"),
            "{protocol}"
        );
    }
    for request in [asking("h2c"), asking("websocket")] {
        let switched = answered(
            request,
            "HTTP/1.1 101 \r\nConnection: upgrade\r\nUpgrade: h2c\r\n\r\n",
        )
        .await;
        assert_eq!(switched.unwrap_err().code(), Code::OutcomeUnknown);
    }
}

#[tokio::test]
async fn an_answer_cannot_act_as_the_server() {
    let answer = "HTTP/1.1 418 \r\nContent-Type: text/html\r\nSet-Cookie: a=1\r\nContent-Security-Policy: script-src *\r\n\
        Access-Control-Allow-Origin: *\r\nQuorate-Target: other/1\r\nQuorate-Revision: 9\r\nContent-Length: 1\r\n\
        Transfer-Encoding: chunked\r\n\r\n4\r\nfour\r\n0\r\n\r\n";
    let response = answered(get("/", &[]).unwrap(), answer).await.unwrap();
    let seen = [
        "content-security-policy: sandbox; default-src 'none'; frame-ancestors 'none'",
        "content-type: text/html",
        "quorate-target-epoch: 17",
        "quorate-target: web/2",
        "x-content-type-options: nosniff",
    ];
    assert_eq!(response.status(), 418);
    assert_eq!(lines(response.headers()), seen);
    assert_eq!(to_bytes(response.into_body(), 99).await.unwrap(), "four");
}

#[test]
fn a_redirection_stays_with_its_target() {
    let followed = |to: &str| {
        let mut headers = HeaderMap::from_iter([(header::LOCATION, text(to))]);
        rules::confine(&mut headers, AT, "/a/b", &["localhost:80"]);
        assert_ne!(
            headers.contains_key("location"),
            headers.contains_key("quorate-location")
        );
        let location = headers.get("location")?.to_str().unwrap();
        Some(location.strip_prefix(AT).unwrap().to_owned())
    };
    for (to, below) in [
        ("/v1/checkpoint", "/v1/checkpoint"),
        ("c?d=:", "/a/c?d=:"),
        ("../c", "/c"),
        (".", "/a/"),
        ("/.. ", "/..%20"),
        ("/v1/agents/web?d", "?d"),
        ("?d", "/a/b?d"),
        ("http://localhost:80/c", "/c"),
        ("https://localhost:80/c", "/c"),
        ("http://localhost/c", "/c"),
        ("/v1/agents/web/c", "/c"),
        ("/v1/agents/web-2/c", "/v1/agents/web-2/c"),
    ] {
        assert_eq!(followed(to).as_deref(), Some(below));
    }
    for out in [
        "../../stop",
        "/%2e%2e/stop",
        ".\t./stop",
        "//manager/api",
        "https://manager/api",
        "http://localhost:80.evil/",
        "http://localhost:81/",
        "https://localhost//manager/api",
        "/v1/agents/web/../x",
    ] {
        assert_eq!(followed(out), None, "{out}");
    }
}

#[test]
fn links_are_rewritten_or_renamed_as_redirections_are() {
    let confined = |link: &str| {
        let mut headers = HeaderMap::from_iter([(header::LINK, text(link))]);
        rules::confine(&mut headers, AT, "/a/b", &["localhost:80"]);
        let mut kept = lines(&headers);
        kept.retain(|line| line.contains("link"));
        kept.join("\n")
    };
    assert_eq!(
        confined(r#"</items?page=2>; rel="next", <http://localhost/items>; rel=first"#),
        format!(r#"link: <{AT}/items?page=2>; rel="next", <{AT}/items>; rel=first"#)
    );
    for out in [
        "</a>, <https://other/>; rel=preload",
        "<../../stop>",
        r#"</a>;title="<",</api>"#,
        "</a",
    ] {
        assert_eq!(confined(out), format!("quorate-link: {out}"));
    }
}

#[tokio::test]
async fn a_call_that_is_cut_off_has_an_unknown_outcome() {
    let ((near, mut far), end, peer) = (duplex(4096), CancellationToken::new(), peer());
    let target = async {
        read_until(&mut far, "\r\n\r\n").await;
        end.cancel();
    };
    let call = get("/", &[])
        .unwrap()
        .send(near, &peer, end.clone().cancelled_owned());
    assert_eq!(
        tokio::join!(call, target).0.unwrap_err().code(),
        Code::OutcomeUnknown
    );

    let broken = Body::from_stream(stream::iter([Err::<&str, _>(io::Error::other("gone"))]));
    let (near, _far) = duplex(4096);
    let call = outbound("POST", "/", &[], broken)
        .unwrap()
        .send(near, &peer, pending());
    assert_eq!(call.await.unwrap_err().code(), Code::InvalidRequest);
}

#[tokio::test(start_paused = true)]
async fn a_request_that_never_ends_gives_its_place_back() {
    let endless = Body::from_stream(stream::pending::<io::Result<&str>>());
    let ((near, mut far), place) = (duplex(4096), CancellationToken::new());
    let held = place.clone().drop_guard();
    let until = async move {
        let _held = held;
        pending().await
    };
    let sent = outbound("POST", "/", &[], endless)
        .unwrap()
        .send(near, &peer(), until)
        .await;
    assert_eq!(sent.unwrap_err().code(), Code::NoReply);
    place.cancelled().await;
    far.read_to_end(&mut Vec::new()).await.unwrap();
}

#[tokio::test]
async fn part_of_an_answer_is_not_taken_for_the_whole() {
    let broken = answered(
        get("/", &[]).unwrap(),
        "HTTP/1.1 200 \r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n",
    )
    .await;
    assert!(to_bytes(broken.unwrap().into_body(), 99).await.is_err());

    let ((near, mut far), end, peer) = (duplex(4096), CancellationToken::new(), peer());
    let target = async {
        read_until(&mut far, "\r\n\r\n").await;
        far.write_all(b"HTTP/1.1 200 \r\n\r\nuntil it closes")
            .await
            .unwrap();
    };
    let (response, ()) = tokio::join!(
        get("/", &[])
            .unwrap()
            .send(near, &peer, end.clone().cancelled_owned()),
        target
    );
    end.cancel();
    assert!(to_bytes(response.unwrap().into_body(), 99).await.is_err());
}

#[tokio::test]
async fn a_runner_that_lies_cannot_name_another_caller() {
    let (near, mut target) = duplex(4096);
    let mut runner = vouched(near, "agent:a/1", CancellationToken::new());
    let lie =
        "GET / HTTP/1.1\r\nQuorate-Caller: token:root\r\nX-Forwarded-For: 1.1.1.1\r\nQuorate-Hops: 2\r\n\r\n";
    runner.write_all(lie.repeat(2).as_bytes()).await.unwrap();
    let head = read_until(&mut target, "\r\n\r\n").await;
    let mut seen: Vec<_> = head.trim().lines().collect();
    seen.sort_unstable();
    assert_eq!(
        seen,
        [
            "GET / HTTP/1.1",
            "connection: close",
            "quorate-caller: agent:a/1",
            "quorate-hops: 2"
        ]
    );
    target.write_all(b"HTTP/1.1 204 \r\n\r\n").await.unwrap();
    assert!(
        read_until(&mut runner, "\r\n\r\n")
            .await
            .starts_with("HTTP/1.1 204")
    );
    assert_eq!(target.read(&mut [0]).await.unwrap(), 0);
}
