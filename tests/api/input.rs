//! Bad input: a clear 4xx, no panic, no effect.

use quorate_client::Page;

use crate::manager::Manager;

const JSON: &str = "application/json";

/// An agent could run twice with these.
const SHORT_FENCE: &str = r#"{"suspect_millis":3000,"lost_millis":6000,"self_stop_millis":20000,"fence_millis":22000,
    "breaker_share":20,"breaker_least":3,"breaker_within_millis":10000}"#;

#[tokio::test(flavor = "multi_thread")]
async fn bad_input_is_refused_with_a_code_and_without_effect() {
    let manager = Manager::start().await;
    let http = manager.http();
    let before = manager.client().cluster_status().await.unwrap().revision;
    let (long, deep) = ("x".repeat(64), "[".repeat(100_000));
    let long_path = format!("/api/v1/configs/{long}");
    let big_name = format!(r#"{{"name":"{long}","command":"x"}}"#);
    type Case<'a> = (&'a str, &'a str, &'a [(&'a str, &'a str)], &'a str, u16, &'a str);
    #[rustfmt::skip]
    let cases: &[Case] = &[
        ("POST", "/api/v1/agents", &[("content-type", JSON)], "{", 400, "malformed_json"),
        ("POST", "/api/v1/agents", &[("content-type", JSON)], "", 400, "malformed_json"),
        ("POST", "/api/v1/agents", &[("content-type", JSON)], &deep, 400, "invalid_field"),
        ("POST", "/api/v1/agents", &[("content-type", JSON)], "[]", 400, "invalid_field"),
        ("POST", "/api/v1/agents", &[("content-type", JSON)], r#"{"name":"a"}"#, 400, "invalid_field"),
        ("POST", "/api/v1/agents", &[("content-type", JSON)], r#"{"name":"a","comand":"x"}"#, 400, "unknown_field"),
        ("POST", "/api/v1/agents", &[("content-type", JSON)], r#"{"name":"A","command":"x"}"#, 400, "invalid_field"),
        ("POST", "/api/v1/agents", &[("content-type", JSON)], &big_name, 400, "invalid_field"),
        ("POST", "/api/v1/agents", &[("content-type", JSON)], r#"{"name":"a","command":""}"#, 422, "invalid_spec"),
        ("POST", "/api/v1/agents", &[("content-type", JSON)], r#"{"name":"a","command":"x","constraints":"a b"}"#, 422, "invalid_spec"),
        ("POST", "/api/v1/agents", &[("content-type", JSON)], r#"{"name":"a","command":"x","user":"a b"}"#, 422, "invalid_spec"),
        ("POST", "/api/v1/agents", &[("content-type", "text/plain")], r#"{"name":"a","command":"x"}"#, 415, "unsupported_media_type"),
        ("POST", "/api/v1/agents", &[], r#"{"name":"a","command":"x"}"#, 415, "unsupported_media_type"),
        ("PUT", "/api/v1/configs/A", &[], "x", 400, "invalid_name"),
        ("PUT", "/api/v1/configs/%00", &[], "x", 400, "invalid_name"),
        ("PUT", "/api/v1/configs/%ff", &[], "x", 400, "invalid_name"),
        ("PUT", "/api/v1/configs/..%2Fx", &[], "x", 400, "invalid_name"),
        ("PUT", &long_path, &[], "x", 400, "invalid_name"),
        ("PUT", "/api/v1/configs/a", &[("if-match", "7")], "x", 400, "invalid_precondition"),
        ("PUT", "/api/v1/configs/a", &[("if-match", "*"), ("if-none-match", "*")], "x", 400, "invalid_precondition"),
        ("PUT", "/api/v1/configs/a", &[("if-match", "\"7\"")], "x", 412, "precondition_failed"),
        ("PUT", "/api/v1/configs/a", &[("idempotency-key", "a b")], "x", 400, "invalid_idempotency_key"),
        ("PUT", "/api/v1/configs/a", &[("content-type", "text")], "x", 415, "unsupported_media_type"),
        ("PUT", "/api/v1/configs/a", &[("content-encoding", "gzip")], "x", 415, "unsupported_media_type"),
        ("PUT", "/api/v1/configs/a", &[("if-match", "\"7\",")], "x", 412, "precondition_failed"),
        ("PUT", "/api/v1/configs/a?x=1", &[], "x", 400, "invalid_parameter"),
        ("GET", "/api/v1/configs?limit=0", &[], "", 400, "invalid_parameter"),
        ("GET", "/api/v1/configs?selector=a", &[], "", 400, "invalid_parameter"),
        ("GET", "/api/v1/configs?continue=zzz", &[], "", 400, "invalid_parameter"),
        ("GET", "/api/v1/configs?consistency=maybe", &[], "", 400, "invalid_parameter"),
        ("GET", "/api/v1/configs/a?watch=yes", &[], "", 400, "invalid_parameter"),
        ("GET", "/api/v1/configs/a?watch=true", &[("last-event-id", "x")], "", 400, "invalid_request"),
        ("GET", "/api/v1/agents/nobody", &[], "", 404, "not_found"),
        ("GET", "/api/v1/agents/a-aaaaaaaaaaaaa", &[], "", 404, "not_found"),
        ("POST", "/api/v1/agents/nobody/start", &[], "", 404, "not_found"),
        ("DELETE", "/api/v1/containers/nobody", &[], "", 404, "not_found"),
        ("DELETE", "/api/v1/engines/nobody", &[], "", 404, "not_found"),
        ("POST", "/api/v1/containers/nobody/cordon", &[], "", 404, "not_found"),
        ("POST", "/api/v1/containers/nobody/uncordon", &[], "", 404, "not_found"),
        ("POST", "/api/v1/containers/a/cordon", &[], "{}", 415, "unsupported_media_type"),
        ("POST", "/api/v1/containers/a/cordon", &[("content-type", JSON)], r#"{"why":"x"}"#, 400, "unknown_field"),
        ("POST", "/api/v1/containers/a/cordon", &[("content-type", JSON)], r#"{"reason":7}"#, 400, "invalid_field"),
        ("POST", "/api/v1/containers/a/cordon", &[("content-type", JSON)], r#"{"reason":"disk\nfake-row  ready"}"#, 400, "invalid_field"),
        ("POST", "/api/v1/containers/a/cordon", &[("content-type", JSON)], r#"{"reason":"\u001b[31mred"}"#, 400, "invalid_field"),
        ("POST", "/api/v1/containers/a/uncordon", &[("content-type", JSON)], "{}", 413, "too_large"),
        ("PUT", "/api/v1/containers/nobody/capacity", &[("content-type", JSON)], "{}", 404, "not_found"),
        ("PUT", "/api/v1/containers/a/capacity", &[("content-type", JSON)], r#"{"cpu":1}"#, 400, "unknown_field"),
        ("PUT", "/api/v1/containers/a/capacity", &[("content-type", JSON)], r#"{"cpu_millis":-1}"#, 400, "invalid_field"),
        ("PUT", "/api/v1/containers/a/capacity", &[], "", 415, "unsupported_media_type"),
        ("POST", "/api/v1/cluster/breaker/lift", &[], "", 409, "busy"),
        ("POST", "/api/v1/cluster/breaker/lift", &[("if-match", "\"7\"")], "", 412, "precondition_failed"),
        ("POST", "/api/v1/cluster/breaker/lift", &[], "x", 413, "too_large"),
        ("GET", "/api/v1/cluster/breaker?limit=1", &[], "", 400, "invalid_parameter"),
        ("PUT", "/api/v1/cluster/liveness", &[("content-type", JSON)], r#"{"fence_millis":30000}"#, 400, "invalid_field"),
        ("PUT", "/api/v1/cluster/liveness", &[("content-type", JSON)], SHORT_FENCE, 400, "invalid_field"),
        ("DELETE", "/api/v1/tokens/nobody", &[], "", 404, "not_found"),
        ("DELETE", "/api/v1/cluster/join-tokens/nobody", &[], "", 400, "invalid_name"),
        ("DELETE", "/api/v1/cluster/managers/x", &[], "", 400, "invalid_name"),
        ("DELETE", "/api/v1/configs/a", &[("content-type", JSON)], "{}", 413, "too_large"),
        ("POST", "/api/v1/engines", &[("content-type", JSON)], r#"{"name":"e","url":"http://x"}"#, 400, "invalid_field"),
        ("POST", "/api/v1/tokens", &[("content-type", JSON)], r#"{"name":"e","role":"root"}"#, 400, "invalid_field"),
        ("POST", "/api/v1/tokens", &[("content-type", JSON)], r#"{"name":"e","role":"admin","expires_in_seconds":0}"#, 400, "invalid_field"),
        ("POST", "/api/v1/cluster/join-tokens", &[("content-type", JSON)], r#"{"role":"runner","uses":0}"#, 400, "invalid_field"),
        ("POST", "/api/v1/cluster/join-tokens", &[("content-type", JSON)], r#"{"role":"runner","name":"*-*"}"#, 400, "invalid_field"),
        ("POST", "/api/v1/cluster/join-tokens", &[("content-type", JSON)], r#"{"role":"manager","name":"a"}"#, 400, "invalid_field"),
        ("DELETE", "/api/v1/cluster/managers/9", &[("idempotency-key", "k")], "", 400, "invalid_idempotency_key"),
        ("DELETE", "/api/v1/cluster/managers/9", &[], "x", 413, "too_large"),
        ("POST", "/api/v1/cluster/transfer", &[("content-type", JSON), ("idempotency-key", "k")], "{}", 400, "invalid_idempotency_key"),
        ("POST", "/api/v1/cluster/finalize", &[("idempotency-key", "k")], "", 400, "invalid_idempotency_key"),
        ("POST", "/api/v1/cluster/finalize", &[], "x", 413, "too_large"),
        ("GET", "/api/v1/cluster/status?consistency=linearizable", &[], "", 400, "invalid_parameter"),
        ("GET", "/api/v1/cluster/managers?consistency=maybe", &[], "", 400, "invalid_parameter"),
        ("GET", "/api/v1/configs/nobody", &[("if-none-match", "7")], "", 400, "invalid_precondition"),
        ("GET", "/api/v1/agents/nobody", &[("if-none-match", "7")], "", 400, "invalid_precondition"),
        ("GET", "/api/v1/containers/nobody", &[("if-none-match", "\"")], "", 400, "invalid_precondition"),
        ("GET", "/api/v1/engines/nobody", &[("if-match", "7")], "", 400, "invalid_precondition"),
        ("GET", "/api/v1/configs/nobody", &[("if-match", "7")], "", 400, "invalid_precondition"),
        ("GET", "/api/v1/configs/a/b", &[], "", 404, "no_such_path"),
        ("GET", "/api/v1/configs/", &[], "", 404, "no_such_path"),
        ("GET", "/api/v1/nothing", &[], "", 404, "no_such_path"),
        ("PATCH", "/api/v1/configs/a", &[], "", 405, "method_not_allowed"),
    ];
    for (method, path, headers, body, status, code) in cases {
        let answer = http.send(method, path, headers, (*body).to_owned()).await;
        let shown: String = body.chars().take(60).collect();
        let got = (answer.status, answer.code());
        assert_eq!(
            got,
            (*status, (*code).to_owned()),
            "{method} {path} {headers:?} {shown}"
        );
        assert_eq!(answer.header("content-type"), "application/problem+json");
    }
    let configs = manager.client().configs(&Page::default()).await.unwrap();
    assert!(configs.items.is_empty());
    let agents = manager.client().agents(&Page::default()).await.unwrap();
    assert!(agents.items.is_empty());
    // What its condition or the breaker refused went through the log, as nothing else did but what a manager notes of itself
    // when it has started: its key, and the CA.
    assert!(
        configs.revision <= before + 3 + 2,
        "{before} to {}",
        configs.revision
    );
    let near = http
        .send(
            "POST",
            "/api/v1/agents",
            &[("content-type", JSON)],
            "{\n \"comand\": 1}",
        )
        .await
        .json();
    assert!(near["detail"].as_str().unwrap().contains("`command`"), "{near}");
    assert_eq!(near["line"], 2);
    let constraints = http
        .send(
            "POST",
            "/api/v1/agents",
            &[("content-type", JSON)],
            r#"{"name":"a","command":"x","constraints":"zone=a,a b"}"#,
        )
        .await
        .json();
    let detail = constraints["detail"].as_str().unwrap();
    assert!(
        detail.contains("`constraints`") && detail.contains("`a b`"),
        "{detail}"
    );
    manager.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plausible_mistake_gets_an_error_that_shows_the_right_form() {
    let manager = Manager::start().await;
    let http = manager.http();
    let post = async |path: &str, body: String| {
        let answer = http.send("POST", path, &[("content-type", JSON)], body).await;
        (answer.status, answer.json())
    };
    let deploy = async |fields: &str| {
        post(
            "/api/v1/agents?dry_run=true",
            format!("{{\"name\": \"a\",\n {fields}}}"),
        )
        .await
    };
    #[rustfmt::skip]
    let mistakes = [
        (r#""command": "python3 app.py 'a b'""#, 422, r#""command": "python3", "args": ["app.py","a b"]"#),
        (r#""command": "/bin/server --port 80""#, 422, r#""command": "/bin/server", "args": ["--port","80"]"#),
        (r#""command": "make && ./run""#, 422, r#""command": "sh", "args": ["-c","make && ./run"]"#),
        (r#""command": ["sleep", "9"]"#, 400, r#""command": "sleep", "args": ["9"]"#),
        (r#""command": "x", "args": "a b""#, 400, "`args`: …; write a list"),
        (r#""command": "x", "args": ["-p", 8080]"#, 400, "`args`: …; write one string in quotes"),
        (r#""command": "x", "env": ["A=b"]"#, 400, r#"`env`: …; write an object, as in {"KEY": "value"}"#),
        (r#""command": "x", "env": {"A": "b", "PORT": 8080}"#, 400, "`env.PORT`: …; write one string in quotes"),
        (r#""command": "x", "env": {"DEBUG": true}"#, 400, "`env.DEBUG`: …; write one string in quotes"),
        (r#""command": "x", "labels": "a=b""#, 400, "`labels`: …; write an object"),
        (r#""command": "x", "ports": 80"#, 400, "`ports`: …; write a list"),
        (r#""command": "x", "replicas": "3""#, 400, "`replicas`: …; write a number"),
        (r#""command": "x", "resources": {"memory_bytes": "1G"}"#, 400, "`resources.memory_bytes`: …; write a number"),
        (r#""command": "x", "clean_env": "yes""#, 400, "`clean_env`: …; write true or false"),
        (r#""command": "x", "health": "/healthz""#, 400, "`health`: …; write an object"),
        (r#""command": "x", "constraints": {"zone": "a"}"#, 400, r#""constraints": "zone=a,gpu""#),
        (r#""command": "x", "expose": "http""#, 400, r#""expose": {"protocol": "http"}"#),
    ];
    for (fields, expected, shown) in mistakes {
        let (status, problem) = deploy(fields).await;
        let detail = problem["detail"].as_str().unwrap_or_default();
        let is_shown = shown.split('…').all(|part| detail.contains(part));
        assert!(status == expected && is_shown, "{fields}: {problem}");
    }
    for fields in [
        r#""command": "/opt/My App/run""#,
        r#""command": "./App - copy/run""#,
        r#""command": "my program", "args": []"#,
    ] {
        let (status, answer) = deploy(fields).await;
        assert_eq!(status, 200, "{fields}: {answer}");
    }
    let (_, problem) = post("/api/v1/discovery/scan", r#"{"cidrs": ""}"#.into()).await;
    assert!(
        problem["detail"].as_str().unwrap().starts_with("`cidrs`: "),
        "{problem}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn bodies_over_the_bound_are_refused() {
    let manager = Manager::start().await;
    let http = manager.http();
    let most = vec![b'x'; 256 * 1024];
    assert_eq!(
        http.send("PUT", "/api/v1/configs/a", &[], most.clone())
            .await
            .status,
        201
    );
    assert_eq!(http.get("/api/v1/configs/a").await.body.len(), most.len());
    let more = vec![b'x'; 256 * 1024 + 1];
    assert_eq!(
        http.send("PUT", "/api/v1/configs/a", &[], more).await.code(),
        "too_large"
    );
    let chunks = (0..5).map(|_| Ok::<_, std::io::Error>(vec![b'x'; 64 * 1024]));
    let untold = reqwest::Body::wrap_stream(futures::stream::iter(chunks));
    assert_eq!(
        http.send("PUT", "/api/v1/configs/a", &[], untold).await.code(),
        "too_large"
    );
    let json = format!(r#"{{"name":"a","command":"{}"}}"#, "x".repeat(1 << 20));
    let answer = http
        .send("POST", "/api/v1/agents", &[("content-type", JSON)], json)
        .await;
    assert_eq!(answer.code(), "too_large");
    manager.stop().await;
}
