//! The dashboard's files, cross-origin requests and tokens in WebSocket handshakes.

use std::{fs, path::Path};

use futures::{StreamExt, stream};

use crate::{
    manager::{Http, Manager},
    support::Cluster,
};

const NO_TOKEN: (&str, &str) = ("authorization", "");
const ALLOW_ORIGIN: &str = "access-control-allow-origin";

/// The paths of all files in a folder of `src/dashboard/`.
fn files_in(folder: &str) -> Vec<String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/dashboard");
    let entries = fs::read_dir(root.join(folder)).unwrap().map(Result::unwrap);
    let paths = entries.flat_map(|entry| {
        let path = format!("{folder}/{}", entry.file_name().display());
        if entry.path().is_dir() {
            files_in(&path)
        } else {
            vec![path]
        }
    });
    paths.collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_dashboard_is_served_without_a_token_under_a_strict_policy() {
    let manager = Manager::start().await;
    let http = manager.http();
    let get = async |path: &str| http.send("GET", path, &[NO_TOKEN], "").await;
    let page = get("/ui/").await;
    assert_eq!(
        (page.status, page.header("content-type")),
        (200, "text/html; charset=utf-8")
    );
    let policy = page.header("content-security-policy");
    let (own, socket) = (&manager.endpoint, manager.endpoint.replace("https", "wss"));
    assert!(
        policy.ends_with(&format!("connect-src 'self' {own} {socket}")),
        "{policy}"
    );
    assert!(
        policy.contains("trusted-types 'none'") && !policy.contains("unsafe"),
        "{policy}"
    );
    assert_eq!(page.header("x-content-type-options"), "nosniff");
    assert_eq!(page.header("cache-control"), "no-cache");
    for view in ["/ui", "/ui/agents/web.js", "/ui/agents/web/output?replica=1"] {
        assert_eq!(get(view).await.body, page.body, "{view}");
    }
    let cached = http
        .send("GET", "/ui/", &[("if-none-match", page.header("etag"))], "")
        .await;
    assert_eq!(
        (cached.status, cached.header("content-security-policy")),
        (304, policy)
    );
    let stale = http.send("GET", "/ui/", &[("if-none-match", "\"0\"")], "").await;
    assert_eq!(stale.status, 200);

    for (folder, content_type) in [("js", "text/javascript"), ("css", "text/css")] {
        let files = files_in(folder);
        assert!(!files.is_empty());
        for file in files.iter().filter(|file| file.ends_with(folder)) {
            let answer = get(&format!("/ui/{file}")).await;
            assert!(answer.header("content-type").starts_with(content_type), "{file}");
        }
    }
    for missing in [
        "js/no-such.js",
        "tsconfig.json",
        "..%2fCargo.toml",
        "js/..%2f..%2fsrc/lib.rs",
    ] {
        assert_eq!(get(&format!("/ui/{missing}")).await.status, 404, "{missing}");
    }
    manager.stop().await;
}

/// Other requests without a token close the connection after a burst of 1,000.
#[tokio::test(flavor = "multi_thread")]
async fn a_browser_may_reload_many_times() {
    let manager = Manager::start().await;
    let http = manager.http();
    for _reload in 0..40 {
        let modules = (0..100).map(|_| http.send("GET", "/ui/", &[NO_TOKEN], ""));
        let answers = stream::iter(modules).buffer_unordered(6);
        assert!(answers.all(|answer| async move { answer.status == 200 }).await);
    }
    manager.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_managers_origins_may_call_the_api_from_a_page() {
    let cluster = Cluster::start(2).await;
    let http = Http::of(&cluster, 0);
    let other = format!("https://127.0.0.1:{}", cluster.api_port(1));
    let preflight = async |origin: &str, path: &str| {
        let headers = [
            NO_TOKEN,
            ("origin", origin),
            ("access-control-request-method", "PUT"),
        ];
        http.send("OPTIONS", path, &headers, "").await
    };
    let allowed = preflight(&other, "/api/v1/configs/a").await;
    assert_eq!(
        (allowed.status, allowed.header(ALLOW_ORIGIN)),
        (204, other.as_str())
    );
    assert!(
        allowed
            .header("access-control-allow-headers")
            .contains("authorization")
    );
    assert_eq!(allowed.header("access-control-allow-credentials"), "");
    for (path, status) in [("agents", 200), ("configs/missing", 404), ("no-such-path", 404)] {
        let answer = http
            .send("GET", &format!("/api/v1/{path}"), &[("origin", &other)], "")
            .await;
        assert_eq!(
            (answer.status, answer.header(ALLOW_ORIGIN)),
            (status, other.as_str())
        );
        assert!(answer.header("access-control-expose-headers").contains("etag"));
    }
    let rejected = http
        .send("GET", "/api/v1/agents", &[NO_TOKEN, ("origin", &other)], "")
        .await;
    assert_eq!(
        (rejected.status, rejected.header(ALLOW_ORIGIN)),
        (401, other.as_str())
    );

    let (plain, longer) = (other.replace("https", "http"), format!("{other}0"));
    for (origin, path) in [
        ("https://example.org", "/api/v1/agents"),
        // The origin of a sandboxed page, such as an agent's through the proxy.
        ("null", "/api/v1/agents"),
        (&plain, "/api/v1/agents"),
        (&longer, "/api/v1/agents"),
        (&other, "/api/v1/agents/web/proxy/"),
        (&other, "/metrics"),
    ] {
        assert_eq!(
            preflight(origin, path).await.header(ALLOW_ORIGIN),
            "",
            "{origin} {path}"
        );
        let answer = http.send("GET", path, &[("origin", origin)], "").await;
        assert_eq!(answer.header(ALLOW_ORIGIN), "", "{origin} {path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subprotocol_carries_a_token_only_to_exec() {
    let manager = Manager::start().await;
    let roots = reqwest::Certificate::from_pem(manager.ca.as_bytes()).unwrap();
    let http = reqwest::Client::builder().add_root_certificate(roots).no_proxy();
    let http = http.build().unwrap();
    // There is no such agent, which only an authenticated caller learns.
    for (path, token, status) in [
        ("exec", manager.token.as_str(), 404),
        ("exec", "qbt_wrong", 401),
        ("proxy/exec", &manager.token, 401),
        ("logs", &manager.token, 401),
    ] {
        let request = http.get(format!("{}/api/v1/agents/web/{path}", manager.endpoint));
        let request = request.header(
            "sec-websocket-protocol",
            format!("quorate, quorate.bearer.{token}"),
        );
        assert_eq!(request.send().await.unwrap().status(), status, "{path}");
    }
    manager.stop().await;
}
