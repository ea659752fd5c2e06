//! Calls through the proxy: from operators to agents and containers, and from agent to agent.

use std::{fs, io, os::unix::fs::MetadataExt, path::Path};

use axum::body::{Body, to_bytes};
use futures::{SinkExt, StreamExt, channel::mpsc, stream};
use quorate::dev::docker::docker;
use quorate_client::{Page, types::TokenRequest};
use quorate_model::{PROXIED_IN, PROXIED_OUT, Role};
use serde_json::json;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpStream, UnixListener},
    time::timeout,
};

use super::proxy_ends::{Answer, Caller, Target};
use crate::{
    stage::{IDLE, Stage},
    support::PATIENCE,
};

const WEB: &str = "/api/v1/agents/web/proxy";
const TRACE: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

/// What a caller would like its target to believe, and its trace.
const CLAIMS: &[(&str, &str)] = &[
    ("x-forwarded-for", "6.6.6.6"),
    ("quorate-caller", "token:root"),
    ("connection", "quorate-caller"),
    ("traceparent", TRACE),
];

/// The operations in the audit that have these words.
async fn audited(stage: &Stage, words: &str) -> usize {
    let all = stage
        .client
        .audit(&Default::default(), &Page::default())
        .await
        .unwrap();
    all.items
        .iter()
        .filter(|one| one.operation.contains(words))
        .count()
}

/// Each piece comes back before the next one is sent, so nothing on the way waits for a whole body.
async fn streams_both_ways(caller: &Caller, at: &str) {
    let (mut pieces, body) = mpsc::channel::<io::Result<String>>(1);
    let response = caller
        .send("PUT", &format!("{at}/echo"), &[], Body::from_stream(body))
        .await;
    assert_eq!(response.headers()["content-type"], "text/event-stream");
    let mut back = Body::new(response.into_body()).into_data_stream();
    for piece in ["data: 1\n\n".to_owned(), "x".repeat(3 << 20)] {
        pieces.send(Ok(piece.clone())).await.unwrap();
        let mut got = Vec::new();
        while got.len() < piece.len() {
            got.extend(back.next().await.unwrap().unwrap());
        }
        assert!(got == piece.as_bytes());
    }
    drop(pieces);
    assert!(back.next().await.is_none());

    let mut connection = caller.upgrade(&format!("{at}/socket")).await.unwrap();
    connection.write_all(b"frames").await.unwrap();
    connection.shutdown().await.unwrap();
    let mut back = String::new();
    connection.read_to_string(&mut back).await.unwrap();
    assert_eq!(back, "frames");
}

async fn bad_requests_reach_nobody(caller: &Caller, at: &str, target: &Target) {
    for up in ["/../secret", "/a/%2e%2e/%2E%2e/secret", "/..%2fsecret"] {
        caller.get(&format!("{at}{up}"), &[]).await.is("invalid_request");
    }
    let hidden = "GET /secret HTTP/1.1\r\nHost: x\r\n\r\n";
    let both = format!(
        "Content-Length: 3\r\nTransfer-Encoding: chunked\r\n\r\n{:x}\r\n{hidden}\r\n0\r\n\r\n",
        hidden.len()
    );
    let answer = caller.raw(at, &both).await;
    assert!(
        answer.contains(r#""body":"GET /secret"#) && !answer.contains(r#""content-length""#),
        "{answer}"
    );
    for lengths in [
        "Content-Length: 0\r\nContent-Length: 33",
        "Transfer-Encoding: xchunked",
        "Transfer-Encoding : chunked",
    ] {
        let answer = caller.raw(at, &format!("{lengths}\r\n\r\n{hidden}")).await;
        assert!(answer.starts_with("HTTP/1.1 400"), "{answer}");
    }
    let h2c = caller
        .get(at, &[("connection", "upgrade"), ("upgrade", "h2c")])
        .await;
    assert!(h2c.seen()["upgrade"].is_null());
    assert!(!target.was_asked("secret"));

    let soon = [("quorate-timeout", "1")];
    caller.get(&format!("{at}/never"), &soon).await.is("no_reply");
    let endless = Body::from_stream(stream::pending::<io::Result<String>>());
    Answer::of(caller.send("POST", at, &soon, endless).await)
        .await
        .is("no_reply");
}

async fn http2_is_framed_anew(caller: &Caller, target: &Target) {
    let hidden = "0\r\n\r\nGET /secret HTTP/1.1\r\nHost: x\r\n\r\n";
    let body = || Body::from_stream(stream::iter([io::Result::Ok(hidden)]));
    let seen = Answer::of(caller.http2(WEB, &[], body()).await.unwrap())
        .await
        .seen();
    assert_eq!(
        (&seen["line"], &seen["body"]),
        (&json!("POST / HTTP/1.1"), &json!(hidden))
    );
    // However this one ends, what is beyond its length is no request.
    let _ = caller.http2(WEB, &[("content-length", "5")], body()).await;
    caller.get(WEB, &[]).await.seen();
    assert!(!target.was_asked("secret"));
}

/// Opens WebSockets that are never read until one is refused. The target writes to the first ones without end.
async fn hoard(caller: &Caller, at: &str, most: u32) -> Vec<impl Sized + use<>> {
    let mut held = Vec::new();
    loop {
        let path = if held.len() < 2 { "flood" } else { "socket" };
        match caller.upgrade(&format!("{at}/{path}")).await {
            Ok(connection) => held.push(connection),
            Err(refused) => {
                assert!(
                    matches!(refused.status, 429 | 503) && refused.text.contains("try again"),
                    "{refused:?}"
                );
                return held;
            }
        }
        assert!(held.len() <= most as usize);
    }
}

async fn a_port_is_forwarded(stage: &Stage, port: u16) {
    let mut forward = stage
        .command(&format!("agent port-forward web :{port}"))
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(forward.stdout.take().unwrap()).lines();
    let said = lines.next_line().await.unwrap().unwrap();
    for _ in 0..2 {
        let mut connection = TcpStream::connect(said.split(' ').next().unwrap()).await.unwrap();
        connection
            .write_all(b"GET /../as-it-is HTTP/1.0\r\n\r\n")
            .await
            .unwrap();
        let mut answer = String::new();
        connection.read_to_string(&mut answer).await.unwrap();
        assert!(answer.contains("GET /../as-it-is HTTP/1.0"), "{answer}");
    }
    assert!(audited(stage, "agents.port_forward").await > 0);
    stage.fails("agent port-forward nobody 80", 3, "nobody").await;
}

async fn a_token_reaches_as_far_as_its_role_and_its_life(stage: &Stage, port: u16) {
    let asked = TokenRequest {
        name: "ops".parse().unwrap(),
        role: Role::Operator,
        expires_in_seconds: None,
    };
    let made = stage.client.create_token(&asked).await.unwrap();
    let mut operator = Caller::of_manager(stage, 1);
    operator.token.clone_from(&made.token);
    operator
        .get(&format!("/api/v1/containers/a/proxy/{port}/"), &[])
        .await
        .is("forbidden");
    assert_eq!(operator.get(WEB, &[]).await.seen()["quorate-caller"], "token:ops");
    let endless = Body::from_stream(stream::pending::<io::Result<String>>());
    let lasting = operator.send("PUT", &format!("{WEB}/echo"), &[], endless).await;
    let mut socket = operator.upgrade(&format!("{WEB}/socket")).await.unwrap();
    stage.client.revoke_token(&made.id).await.unwrap();
    assert!(to_bytes(Body::new(lasting.into_body()), 99).await.is_err());
    assert!(!matches!(socket.read(&mut [0]).await, Ok(1..)));
}

/// What listens at its port outlives the process, so only the proxy can end these calls.
async fn calls_follow_a_migration(stage: &Stage, caller: &Caller, port: u16) {
    const AT: &str = "/api/v1/agents/mover/proxy";
    stage
        .deploy("mover", IDLE, json!({"ports": [port], "any_listener": true}))
        .await;
    let before = stage.running("mover").await.replicas[0].epoch;
    let endless = Body::from_stream(stream::pending::<io::Result<String>>());
    let lasting = caller.send("PUT", &format!("{AT}/echo"), &[], endless).await;
    assert_eq!(lasting.headers()["quorate-target-epoch"], before.to_string());
    let mut socket = caller.upgrade(&format!("{AT}/socket")).await.unwrap();

    stage.ok("agent migrate mover").await;
    assert!(to_bytes(Body::new(lasting.into_body()), 99).await.is_err());
    assert!(!matches!(socket.read(&mut [0]).await, Ok(1..)));
    let after = stage.running("mover").await.replicas[0].epoch;
    assert!(after > before);
    let answer = caller.get(AT, &[]).await;
    answer.seen();
    assert_eq!(answer.headers["quorate-target-epoch"], after.to_string());
}

async fn each_manager_passes_requests_on(stage: &Stage, [first, second]: [u16; 2]) {
    for caller in [0, 1, 2].map(|at| Caller::of_manager(stage, at)) {
        let sent = caller
            .send("PATCH", &format!("{WEB}/a%20b/c?d=e"), CLAIMS, "hello".into())
            .await;
        let seen = Answer::of(sent).await.seen();
        assert_eq!(
            (&seen["line"], &seen["body"]),
            (&json!("PATCH /a%20b/c?d=e HTTP/1.1"), &json!("hello"))
        );
        assert_eq!(
            (&seen["x-forwarded-for"], &seen["traceparent"]),
            (&json!("127.0.0.1"), &json!(TRACE))
        );
        assert_eq!(seen["host"], format!("localhost:{first}"));
        assert!(
            !seen.to_string().contains(&caller.token) && seen["quorate-caller"] != "token:root",
            "{seen}"
        );
        let chosen = caller
            .get(
                WEB,
                &[("quorate-replica", "2"), ("quorate-port", &second.to_string())],
            )
            .await;
        assert_eq!(chosen.seen()["host"], format!("localhost:{second}"));
        assert_eq!(chosen.headers["quorate-target"], "web/2");
        streams_both_ways(&caller, &format!("/api/v1/containers/a/proxy/{second}")).await;
    }
    let caller = Caller::of_manager(stage, 0);
    let page = caller.get(&format!("{WEB}/page"), &[]).await;
    assert_eq!(page.headers["location"], format!("{WEB}/api/v1/agents/web/stop"));
    assert!(
        page.headers["content-security-policy"]
            .as_bytes()
            .starts_with(b"sandbox;")
    );
    assert!(!page.headers.contains_key("set-cookie"));
    caller
        .get(WEB, &[("quorate-port", "1")])
        .await
        .is("invalid_request");
    caller.get(WEB, &[("quorate-replica", "3")]).await.is("not_found");
    caller
        .get("/api/v1/containers/a/proxy/1/", &[])
        .await
        .is("target_unreachable");
    caller
        .get("/api/v1/containers/a/proxy/example.com:80/", &[])
        .await
        .is("invalid_request");
    // One record for each manager, however many requests there were.
    assert_eq!(
        (
            audited(stage, "agents.proxy").await,
            audited(stage, "containers.proxy").await
        ),
        (3, 3)
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker, root"]
async fn operators_reach_agents_and_containers_from_any_manager() {
    let stage = Stage::with(&["a", "b"]).await;
    let (target, caller) = (Target::default(), Caller::of_manager(&stage, 0));
    let ports = [target.listen().await, target.listen().await];
    stage
        .deploy(
            "web",
            IDLE,
            json!({"ports": ports, "replicas": 2, "any_listener": true}),
        )
        .await;
    stage.running("web").await;
    let all = async {
        each_manager_passes_requests_on(&stage, ports).await;
        bad_requests_reach_nobody(&caller, WEB, &target).await;
        http2_is_framed_anew(&caller, &target).await;
        a_port_is_forwarded(&stage, ports[0]).await;
        a_token_reaches_as_far_as_its_role_and_its_life(&stage, ports[0]).await;
        calls_follow_a_migration(&stage, &caller, target.listen().await).await;

        // Whoever fills a container's places leaves it logs and commands, and the other container alone.
        let at = format!("/api/v1/containers/a/proxy/{}", ports[0]);
        let held = hoard(&caller, &at, PROXIED_IN).await;
        assert_eq!(stage.ok("container exec a -- echo well").await, "well\n");
        for _ in 0..8 {
            caller.get(WEB, &[]).await.seen();
        }
        drop(held);
        stage
            .cluster
            .eventually("the places are free", async || {
                caller.get(&at, &[]).await.status == 200
            })
            .await;

        // The state still says that both replicas run.
        docker(&["kill", &stage.on_engine("b")]).unwrap();
        for _ in 0..8 {
            caller.get(WEB, &[]).await.seen();
        }
    };
    timeout(3 * PATIENCE, all).await.unwrap();
}

/// An agent without ports is called at its socket, and at no other one.
async fn a_socket_stands_for_a_port(stage: &Stage, caller: &Caller, target: &Target) {
    const AT: &str = "/v1/agents/shop-front";
    caller.get(AT, &[]).await.is("target_unreachable");
    let link = "ln -s ${QUORATE_LISTEN_SOCKET%/*}/../keeper.sock $QUORATE_LISTEN_SOCKET; test -S $QUORATE_LISTEN_SOCKET";
    stage.ok(&format!("agent exec shop-front -- {link}")).await;
    let linked = caller.get(AT, &[]).await;
    assert!(
        linked.text.contains("not a socket owned by the agent's user"),
        "{linked:?}"
    );

    // Busybox can't listen at a socket. Root can do it in the agent's place.
    let path = stage
        .ok("agent exec shop-front -- rm $QUORATE_LISTEN_SOCKET; echo -n $QUORATE_LISTEN_SOCKET")
        .await;
    let pid = docker(&["inspect", "--format", "{{.State.Pid}}", &stage.on_engine("a")]).unwrap();
    let path = format!("/proc/{}/root{path}", pid.trim());
    let listener = UnixListener::bind(&path).expect("this test must run as root");
    let user = fs::metadata(Path::new(&path).parent().unwrap()).unwrap().uid();
    std::os::unix::fs::chown(&path, Some(user), None).unwrap();
    let accepted = async { target.serve(listener.accept().await.unwrap().0) };
    let answer = tokio::join!(caller.get(AT, &[]), timeout(PATIENCE, accepted)).0;
    assert_eq!(answer.seen()["host"], "localhost:80");
}

async fn the_policy_holds(stage: &Stage, caller: &Caller) {
    let id = stage.running("vault").await.id.to_string();
    for outside in ["vault", "shop-stranger", "nobody", &id] {
        caller
            .get(&format!("/v1/agents/{outside}/"), &[])
            .await
            .is("forbidden");
    }
    caller.get("/v1/agents/shop-nobody/", &[]).await.is("not_found");
    assert!(audited(stage, "hub.refused.outside_policy").await > 0);
    // Every id begins as the names do that this agent may call.
    let allowed = Caller::of_agent(stage, "a-1").await;
    allowed
        .get(&format!("/v1/agents/{id}/"), &[])
        .await
        .is("forbidden");
    allowed.get("/v1/agents/shop-api/", &[]).await.seen();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn agents_call_each_other_by_name_within_their_policy() {
    const API: &str = "/v1/agents/shop-api";
    let stage = Stage::with(&["a"]).await;
    let target = Target::default();
    let shop = json!({"quorate.deployment": "shop"});
    let agents = [
        ("shop-front", json!({"local_api": "loopback", "labels": shop})),
        (
            "shop-api",
            json!({"local_api": "loopback", "ports": [target.listen().await], "any_listener": true, "labels": shop}),
        ),
        (
            "shop-stranger",
            json!({"ports": [target.listen().await], "any_listener": true}),
        ),
        (
            "vault",
            json!({"ports": [target.listen().await], "any_listener": true}),
        ),
        (
            "a-1",
            json!({"local_api": "loopback", "allow": {"call": ["shop-*"]}}),
        ),
    ];
    for (name, fields) in &agents {
        stage.deploy(name, IDLE, fields.clone()).await;
    }
    for (name, _) in &agents {
        stage.running(name).await;
    }
    let all = async {
        let front = Caller::of_agent(&stage, "shop-front").await;
        let epoch = stage.running("shop-front").await.replicas[0].epoch;
        let answer = front.get(&format!("{API}/price?of=tea"), CLAIMS).await;
        let seen = answer.seen();
        assert_eq!(
            seen["quorate-caller"],
            format!("agent:shop-front/1; epoch={epoch}")
        );
        assert_eq!(
            (&seen["line"], &seen["traceparent"]),
            (&json!("GET /price?of=tea HTTP/1.1"), &json!(TRACE))
        );
        assert!(
            seen["authorization"].is_null() && seen["x-forwarded-for"].is_null(),
            "{seen}"
        );
        assert_eq!(answer.headers["quorate-target"], "shop-api/1");
        front.get(API, &[("quorate-replica", "2")]).await.is("not_found");
        streams_both_ways(&front, API).await;
        bad_requests_reach_nobody(&front, API, &target).await;
        the_policy_holds(&stage, &front).await;
        a_socket_stands_for_a_port(&stage, &front, &target).await;

        let api = Caller::of_agent(&stage, "shop-api").await;
        *target.again.lock().unwrap() = Some((api.clone(), format!("{API}/again")));
        let circle = front.get(&format!("{API}/again"), &[]).await;
        assert!(
            circle.status == 508 && circle.text.starts_with("1 2 3 4 5 6 7 8 {"),
            "{circle:?}"
        );

        // An agent that has all its places taken still saves and sends, and others still call.
        let held = hoard(&front, API, PROXIED_OUT / 2).await;
        assert_eq!(
            front
                .send("PUT", "/v1/checkpoint", &[], "state".into())
                .await
                .status(),
            200
        );
        assert_eq!(front.get("/v1/hub/subscriptions", &[]).await.status, 200);
        api.get(API, &[]).await.seen();
        drop(held);
        stage
            .cluster
            .eventually("the places are free", async || {
                front.get(API, &[]).await.status == 200
            })
            .await;

        // What listens at its port is still there, and is not the agent any more.
        stage.ok("agent stop shop-api --wait").await;
        front.get(API, &[]).await.is("busy");
    };
    timeout(3 * PATIENCE, all).await.unwrap();
}
