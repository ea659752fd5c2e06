//! Released clients with this manager. They are played by HTTP clients that are set up as theirs were; `make compat`
//! runs the real ones.

use std::{collections::BTreeSet, sync::Arc};

use quorate_client::{AgentAction, Condition};
use reqwest::{Client, Method, RequestBuilder};
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, pem::PemObject},
};
use serde_json::{Value, json};

use super::{deploy, get, spec, token};
use crate::support::{Cluster, PATIENCE};

/// The fields of a spec in `0d13ebb`.
const FIRST_SPEC: &str = "args command constraints env labels name on_disconnect resources restart stop_grace_seconds strategy working_dir";

/// The TLS of `0d13ebb` offers no ALPN protocol.
const FIRST: &[&str] = &[];
const SECOND: &[&str] = &["http/1.1"];

fn request(cluster: &Cluster, alpn: &[&str], method: Method, path: &str) -> RequestBuilder {
    let mut roots = RootCertStore::empty();
    let ca = CertificateDer::from_pem_file(cluster.bundle().join("ca.pem")).unwrap();
    roots.add(ca).unwrap();
    let mut tls = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    tls.alpn_protocols = alpn.iter().map(|name| name.as_bytes().to_vec()).collect();
    let client = Client::builder()
        .use_preconfigured_tls(tls)
        .no_proxy()
        .timeout(PATIENCE);
    let url = format!("https://127.0.0.1:{}/api/v1/{path}", cluster.api_port(0));
    client
        .build()
        .unwrap()
        .request(method, url)
        .bearer_auth(token(cluster))
}

async fn json_of(request: RequestBuilder) -> Value {
    let response = request.send().await.unwrap();
    let (status, json) = (response.status(), response.json().await.unwrap());
    assert!(status.is_success(), "{status}: {json}");
    json
}

async fn get_as(cluster: &Cluster, alpn: &[&str], path: &str) -> Value {
    json_of(request(cluster, alpn, Method::GET, path)).await
}

fn fields(object: &Value) -> String {
    let names: BTreeSet<_> = object.as_object().unwrap().keys().map(String::as_str).collect();
    Vec::from_iter(names).join(" ")
}

/// A cluster with an agent that was scaled and is paused.
async fn with_paused_agent(mut spec: Value) -> Cluster {
    let cluster = Cluster::start(1).await;
    spec["labels"] = (0..70).map(|number| (format!("key-{number}"), "x")).collect();
    deploy(&cluster, spec).await;
    for action in [AgentAction::Scale(3), AgentAction::Pause] {
        let client = cluster.client_of_all();
        client.change_agent("web", action, Condition::Any).await.unwrap();
    }
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_release_gets_agents_that_it_can_parse() {
    let cluster = with_paused_agent(spec("web")).await;
    let listed = get_as(&cluster, FIRST, "agents").await["items"][0].take();
    for agent in [listed, get_as(&cluster, FIRST, "agents/web").await] {
        let spec = &agent["spec"];
        assert_eq!(fields(spec), FIRST_SPEC);
        assert_eq!(fields(&spec["resources"]), "cpu_millis memory_bytes");
        assert_eq!(spec["labels"].as_object().unwrap().len(), 64);
        let words = [&agent["state"], &agent["desired"], &spec["strategy"]];
        assert_eq!(words, ["stopped", "stopped", "least_loaded"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_release_gets_events_that_it_can_parse() {
    let cluster = with_paused_agent(spec("web")).await;
    let words = |list: &Value| -> Vec<String> {
        let events = list["items"].as_array().unwrap().iter();
        events
            .map(|event| event["event"].as_str().unwrap().to_owned())
            .collect()
    };
    let mut expected = words(&get(&cluster, "events").await);
    assert!(
        expected.contains(&"updated".into()) && expected.contains(&"paused".into()),
        "{expected:?}"
    );
    expected.retain(|word| word != "updated" && !word.starts_with("rollout"));
    let expected: Vec<_> = expected
        .iter()
        .map(|word| word.replace("paused", "stopped"))
        .collect();
    assert_eq!(words(&get_as(&cluster, FIRST, "events").await), expected);

    let watch = request(&cluster, FIRST, Method::GET, "events?watch=true&after=0");
    let (mut stream, mut streamed) = (watch.send().await.unwrap(), Vec::new());
    let mut text = String::new();
    while streamed.len() < expected.len() {
        text += str::from_utf8(&stream.chunk().await.unwrap().unwrap()).unwrap();
        let data = text
            .lines()
            .filter_map(|line| serde_json::from_str::<Value>(line.strip_prefix("data: ")?).ok());
        streamed = data
            .filter_map(|event| event["event"].as_str().map(str::to_owned))
            .collect();
    }
    assert_eq!(streamed, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn other_clients_get_full_answers() {
    let cluster = with_paused_agent(spec("web")).await;
    let full = get(&cluster, "agents/web").await;
    assert_eq!(
        (&full["state"], &full["spec"]["kind"]),
        (&json!("paused"), &json!("job"))
    );
    // As the client of 2d45dbd3, curl, Python's `http.client` and generated clients.
    for (name, value) in [
        ("user-agent", "quorate/0.2.0"),
        ("user-agent", "curl/8"),
        ("accept-encoding", "identity"),
        ("accept", "application/json"),
    ] {
        let request = request(&cluster, FIRST, Method::GET, "agents/web").header(name, value);
        assert_eq!(json_of(request).await, full, "{name}");
    }
    let second = get_as(&cluster, SECOND, "agents/web").await;
    for field in [
        "/state",
        "/desired",
        "/spec/kind",
        "/spec/strategy",
        "/spec/labels",
        "/spec/resources/gpus",
    ] {
        assert_eq!(second.pointer(field), full.pointer(field), "{field}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_header_marks_reduced_responses() {
    let cluster = Cluster::start(1).await;
    for path in ["agents", "events?watch=true"] {
        let get = |alpn| request(&cluster, alpn, Method::GET, path);
        for (request, expected) in [
            (get(FIRST), Some("0d13ebb")),
            (get(SECOND), Some("ccbb41c")),
            (get(SECOND).header("user-agent", "curl/8"), None),
        ] {
            let response = request.send().await.unwrap();
            let marked = response.headers().get("quorate-reduced-for");
            assert_eq!(marked.map(|value| value.to_str().unwrap()), expected, "{path}");
        }
    }
}

/// Through a proxy, as over plain HTTP, the two releases look the same.
#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_may_be_of_either_release_keeps_the_fields_of_the_second() {
    let cluster = Cluster::start(1).await;
    deploy(&cluster, json!({"name": "plain", "command": "true"})).await;
    let proxied = request(&cluster, FIRST, Method::GET, "agents/plain").header("via", "1.1 proxy");
    let spec = json_of(proxied).await["spec"].take();
    assert_eq!(spec["replicas"], 1);
    assert_eq!(spec, get_as(&cluster, SECOND, "agents/plain").await["spec"]);
}

/// The rules name schemas. After one was renamed they would no longer apply to it.
#[tokio::test(flavor = "multi_thread")]
async fn the_rules_of_each_release_fit_the_description() {
    let cluster = Cluster::start(1).await;
    let schemas = get(&cluster, "openapi.json").await["components"]["schemas"].take();
    let rules = [
        include_str!("../../../src/api/released/0d13ebb.txt"),
        include_str!("../../../src/api/released/ccbb41c.txt"),
    ];
    for line in rules.iter().flat_map(|text| text.lines()) {
        let words: Vec<_> = line.split([' ', '.']).collect();
        let fits = match words.as_slice() {
            ["object", name, known @ ..] => known
                .iter()
                .all(|field| schemas[name]["properties"][field].is_object()),
            ["enum", name, known @ ..] => schemas[name]["enum"]
                .as_array()
                .is_some_and(|now| known.iter().all(|value| now.contains(&json!(value)))),
            ["limit", name, field, _] => schemas[name]["properties"][field].is_object(),
            other => matches!(other, ["#", ..] | [""]),
        };
        assert!(fits, "{line}");
    }
}

#[cfg(feature = "planted")]
#[tokio::test(flavor = "multi_thread")]
async fn a_field_of_the_next_release_is_hidden_from_older_clients_and_survives_their_updates() {
    let cluster = Cluster::of(1)
        .env(quorate_model::injected_bugs::PLAYS, "next")
        .start()
        .await;
    cluster.client_of_all().finalize().await.unwrap();
    let send = |method, path, spec: &Value| request(&cluster, SECOND, method, path).json(spec);
    let mut newer = spec("web");
    newer["motto"] = json!("onwards");
    json_of(send(Method::POST, "agents", &newer).header("user-agent", "curl/8")).await;

    let mut shown = get_as(&cluster, SECOND, "agents/web").await["spec"].take();
    assert_eq!((shown.get("motto"), &shown["kind"]), (None, &json!("job")));
    let history = get_as(&cluster, SECOND, "agents/web/history").await;
    assert_eq!(history["items"][0]["spec"], shown);

    (shown["replicas"], shown["env"]) = (json!(5), json!({}));
    let tried = json_of(send(Method::PUT, "agents/web?dry_run=true", &shown)).await;
    assert_eq!(tried["agent"]["spec"], shown);
    json_of(send(Method::PUT, "agents/web", &shown)).await;
    let mut expected = shown.clone();
    expected["motto"] = json!("onwards");
    assert_eq!(get(&cluster, "agents/web").await["spec"], expected);

    // This command line does not know the field either.
    super::cli(
        &cluster,
        &cluster.client(0).endpoints()[0],
        "agent update web --replicas 6",
    )
    .await;
    expected["replicas"] = json!(6);
    assert_eq!(get(&cluster, "agents/web").await["spec"], expected);

    // Requests stay strict, and a client that sees the field can remove it.
    expected["later"] = json!(1);
    let refused = send(Method::PUT, "agents/web", &expected).send().await.unwrap();
    assert_eq!(refused.json::<Value>().await.unwrap()["code"], "unknown_field");
    json_of(send(Method::PUT, "agents/web", &shown).header("user-agent", "curl/8")).await;
    assert_eq!(get(&cluster, "agents/web").await["spec"], shown);
}
