//! Browser tokens and sign-in codes.

use quorate_client::{
    AuditFilter, Client, ClientError, Page,
    types::{BrowserTokenRequest, NewBrowserToken, TokenRequest},
};
use quorate_model::Role;
use serde_json::json;

use crate::{
    manager::{Http, Manager},
    support::Cluster,
};

const JSON: (&str, &str) = ("content-type", "application/json");

async fn api_token(admin: &Client, name: &str, role: Role, expires_in_seconds: Option<u64>) -> String {
    let asked = TokenRequest {
        name: name.parse().unwrap(),
        role,
        expires_in_seconds,
    };
    admin.create_token(&asked).await.unwrap().token
}

async fn sign_in(client: &Client, expires_in_seconds: Option<u64>) -> NewBrowserToken {
    let asked = BrowserTokenRequest { expires_in_seconds };
    client.create_browser_token(&asked).await.unwrap()
}

fn code<T>(result: Result<T, ClientError>) -> String {
    let error = result.err();
    error.map_or("ok".into(), |error| error.code().unwrap_or("none").into())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_browser_token_acts_as_its_parent_on_every_manager_until_that_is_revoked() {
    let cluster = Cluster::start(3).await;
    let admin = cluster.client_of_all();
    let parent = api_token(&admin, "ana", Role::Operator, None).await;
    let first = sign_in(&cluster.client_as(0, &parent), None).await;
    assert_eq!(first.identity.expires_in_seconds, Some(3600));
    assert!(!first.token.contains(parent.rsplit('_').next().unwrap()));
    let renewed = sign_in(&cluster.client_as(1, &first.token), None).await;
    assert_eq!(renewed.identity.renewable_until, first.identity.renewable_until);

    let urls = admin.endpoints();
    let bearer = format!("Bearer {}", renewed.token);
    for at in 0..3 {
        let browser = cluster.client_as(at, &renewed.token);
        let identity = browser.identity().await.unwrap();
        assert_eq!((identity.name.as_str(), identity.role), ("ana", Role::Operator));
        assert_eq!(identity.expires_at, renewed.identity.expires_at);
        assert_eq!(identity.manager_urls, urls);
        assert_eq!(code(browser.tokens(&Page::default()).await), "forbidden");
        assert_eq!(code(browser.create_sign_in_code().await), "forbidden");
        let (http, path) = (Http::of(&cluster, at), format!("/api/v1/configs/c{at}"));
        let put = http.send("PUT", &path, &[("authorization", &bearer)], "x").await;
        assert!(put.status < 300, "{}", put.json());
    }
    let audit = admin
        .audit(&AuditFilter::default(), &Page::default())
        .await
        .unwrap();
    let by_parent = audit
        .items
        .iter()
        .filter(|record| record.token == Some(first.identity.token_id));
    assert_eq!(by_parent.count(), 3);

    let unused = cluster.client_as(0, &parent).create_sign_in_code().await.unwrap();
    admin.revoke_token("ana").await.unwrap();
    for at in 0..3 {
        let browser = cluster.client_as(at, &renewed.token);
        let is_rejected = async || code(browser.identity().await) == "unauthenticated";
        cluster.eventually("the revocation applies", is_rejected).await;
    }
    assert_eq!(
        code(admin.redeem_sign_in_code(&unused.code).await),
        "unauthenticated"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_after_a_renewal_is_the_same_request() {
    let manager = Manager::start().await;
    let http = manager.http();
    let first = sign_in(&manager.client(), None).await.token;
    let renewed = sign_in(&manager.client_with(&first), None).await.token;
    for (method, path, body) in [
        ("POST", "/api/v1/tokens", r#"{"name": "new", "role": "viewer"}"#),
        ("PUT", "/api/v1/secrets/key", "value"),
    ] {
        let send = async |token: &str| {
            let bearer = format!("Bearer {token}");
            let headers = [JSON, ("authorization", &bearer), ("idempotency-key", path)];
            http.send(method, path, &headers, body).await
        };
        let (original, retry) = (send(&first).await, send(&renewed).await);
        assert_eq!(retry.header("idempotency-replayed"), "true", "{}", retry.json());
        assert_eq!(retry.json(), original.json());
    }
    manager.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_browser_token_is_told_apart_and_its_streams_end() {
    let manager = Manager::start().await;
    let token = sign_in(&manager.client(), Some(10)).await.token;
    let (http, bearer) = (manager.http(), format!("Bearer {token}"));
    let headers = [("authorization", bearer.as_str())];
    // The response is complete only when the stream has ended.
    let stream = http.send("GET", "/api/v1/events?watch=true", &headers, "").await;
    assert_eq!(stream.header("content-type"), "text/event-stream");
    let expired = manager.client_with(&token);
    assert_eq!(code(expired.identity().await), "token_expired");
    let renewal = expired
        .create_browser_token(&BrowserTokenRequest::default())
        .await;
    assert_eq!(code(renewal), "token_expired");

    let parent = api_token(&manager.client(), "brief", Role::Viewer, Some(600)).await;
    let parent = manager.client_with(&parent);
    let (own, child) = (
        parent.identity().await.unwrap(),
        sign_in(&parent, None).await.identity,
    );
    assert_eq!(own.renewable_until, None);
    assert_eq!(
        (child.expires_at, child.renewable_until),
        (own.expires_at, own.expires_at)
    );
    manager.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_code_is_redeemed_once_through_any_manager_even_without_a_quorum() {
    let mut cluster = Cluster::start(3).await;
    let anonymous: Vec<_> = (0..3).map(|at| cluster.client_as(at, "")).collect();
    let link = cluster.client(0).create_sign_in_code().await.unwrap();
    let attempts = anonymous.iter().cycle().take(9);
    let attempts = futures::future::join_all(attempts.map(|at| at.redeem_sign_in_code(&link.code))).await;
    let mut outcomes: Vec<_> = attempts.into_iter().map(code).collect();
    outcomes.retain(|outcome| outcome != "unauthenticated");
    assert_eq!(outcomes, ["ok"]);

    let link = cluster.client(0).create_sign_in_code().await.unwrap();
    let signed_in = anonymous[1].redeem_sign_in_code(&link.code).await.unwrap();
    assert_eq!(signed_in.identity.expires_in_seconds, Some(3600));
    let identity = cluster.client_as(2, &signed_in.token).identity().await.unwrap();
    assert_eq!(identity.role, Role::Admin);

    let orphan = json!({"code": cluster.client(0).create_sign_in_code().await.unwrap().code});
    cluster.kill(0);
    cluster.kill(1);
    let http = Http::of(&cluster, 2);
    let answer = http
        .send("POST", "/api/v1/sign-in/redeem", &[JSON], orphan.to_string())
        .await;
    assert!([503, 504].contains(&answer.status), "{}", answer.json());
    let link = cluster.client(2).create_sign_in_code().await.unwrap();
    anonymous[2].redeem_sign_in_code(&link.code).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn altered_tokens_and_bad_requests_are_rejected() {
    let manager = Manager::start().await;
    let viewer = api_token(&manager.client(), "eye", Role::Viewer, None).await;
    let token = sign_in(&manager.client_with(&viewer), None).await.token;
    let link = manager.client().create_sign_in_code().await.unwrap();
    let with_admin_id = format!("qbt_{}{}", &manager.token[4..17], &token[17..]);
    for bad in [&with_admin_id, &token[..token.len() - 1], "qbt_", &link.code] {
        assert_eq!(code(manager.client_with(bad).identity().await), "unauthenticated");
    }
    let http = manager.http();
    let post = async |to: &str, body: String| {
        let path = format!("/api/v1/sign-in/{to}");
        http.send("POST", &path, &[JSON], body).await.code()
    };
    let guessed = format!("{}{}", &link.code[..18], "a".repeat(52));
    for (to, body, expected) in [
        ("tokens", json!({"expires_in_seconds": 0}), "invalid_field"),
        ("tokens", json!({"expires_in_seconds": 3601}), "invalid_field"),
        ("tokens", json!({"role": "admin"}), "unknown_field"),
        ("redeem", json!({}), "invalid_field"),
        ("redeem", json!({"code": "x".repeat(2000)}), "too_large"),
        ("redeem", json!({"code": token}), "unauthenticated"),
        ("redeem", json!({"code": guessed}), "unauthenticated"),
    ] {
        assert_eq!(post(to, body.to_string()).await, expected, "{to} {body}");
    }
    // Wrong guesses do not use the code up.
    manager.client().redeem_sign_in_code(&link.code).await.unwrap();
    // The guesses are concurrent, so that they exceed the rate on a slow machine too.
    let guess = json!({"code": guessed}).to_string();
    for round in 0.. {
        assert!(round < 30, "guessing is not limited");
        let guesses = (0..30).map(|_| post("redeem", guess.clone()));
        let codes = futures::future::join_all(guesses).await;
        if codes.iter().any(|code| code == "rate_limited") {
            break;
        }
    }
    manager.stop().await;
}
