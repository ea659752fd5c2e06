//! Streams and large requests take only what they need.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
    task::JoinSet,
    time::timeout,
};

use super::{create_inbox, mailbox, message};
use crate::{
    processes::local_api::LocalApi,
    stage::{IDLE, Stage},
    support::{Cluster, PATIENCE},
};

/// Four payloads of this size exceed the 32 MiB of one runner, and those of one token.
const LARGEST: usize = 8 << 20;

async fn deploy(stage: &Stage, name: &str) -> LocalApi {
    let fields = json!({
        "local_api": "loopback",
        "on_disconnect": "at_least_once",
        "allow": {"send": ["inbox:ops"]},
        "mailbox": {"ack_seconds": 3600},
    });
    stage.deploy(name, IDLE, fields).await;
    stage.running(name).await;
    LocalApi::of(stage, name).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_takes_one_message_for_each_that_is_settled() {
    let stage = Stage::with_processes(&["a"]).await;
    let api = deploy(&stage, "worker").await;
    let request = json!({"to": "worker", "ttl_seconds": 3600});
    let (_, silence) = api.hub("request?timeout=1", request).await;
    assert_eq!(silence["code"], "no_reply");
    let jobs: Vec<_> = (0..20)
        .map(|n| json!({"to": "worker", "key": n.to_string()}))
        .collect();
    api.ok("batch", json!({"messages": jobs})).await;

    let mut stream = TcpStream::connect(&api.address).await.unwrap();
    let head = format!(
        "GET /v1/hub/stream?max=2 HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {}\r\n\r\n",
        api.token
    );
    stream.write_all(head.as_bytes()).await.unwrap();
    let mut lines = BufReader::new(stream).lines();
    let mut next = async || loop {
        if let Some(json) = lines.next_line().await.unwrap().unwrap().strip_prefix("data: ") {
            break serde_json::from_str::<Value>(json).unwrap()["number"].clone();
        }
    };
    let mut number = next().await;
    next().await;
    for verb in ["send", "ack", "nack", "ack"] {
        let body = match verb {
            "send" => json!({"to": format!("reply:{number}")}),
            _ => json!({"numbers": [number]}),
        };
        api.ok(verb, body).await;
        number = timeout(PATIENCE, next()).await.expect(verb);
        assert_eq!(
            mailbox(&stage.client, "worker").await.in_flight,
            2,
            "after {verb}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_requests_do_not_block_their_container() {
    let stage = Stage::with_processes(&["a"]).await;
    create_inbox(&stage.client, 3600).await;
    let (mut requests, neighbour) = (JoinSet::new(), deploy(&stage, "neighbour").await);
    for name in ["one", "two"] {
        let api = deploy(&stage, name).await;
        for api in [api.clone(), api] {
            let request = json!({"to": "inbox:ops", "text": "x".repeat(LARGEST), "ttl_seconds": 3600});
            requests.spawn(async move { api.hub("request?timeout=60", request).await });
            wait_for_backlog(&stage.cluster, requests.len()).await;
        }
    }
    neighbour.ok("send", json!({"to": "inbox:ops"})).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_requests_do_not_use_the_body_quota_of_their_token() {
    let cluster = Cluster::start(1).await;
    let (client, mut requests) = (cluster.patient_client(0), JoinSet::new());
    create_inbox(&client, 3600).await;
    for id in ["a", "b", "c"] {
        let (client, request) = (client.clone(), message(id, id, LARGEST));
        requests.spawn(async move { client.hub_request(&request, Duration::from_secs(60)).await });
        wait_for_backlog(&cluster, requests.len()).await;
    }
    client.hub_send(&message("d", "d", LARGEST), None).await.unwrap();
}

async fn wait_for_backlog(cluster: &Cluster, count: usize) {
    let client = cluster.client_of_all();
    let is_accepted = async || mailbox(&client, "ops").await.counts.accepted == count as u64;
    cluster.eventually("the request is accepted", is_accepted).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn refusals_name_the_field_that_helps() {
    let stage = Stage::with_processes(&["a"]).await;
    let api = deploy(&stage, "worker").await;
    let (_, oversized) = api
        .call(
            "POST /v1/hub/send",
            "Content-Length: 22000000\r\nExpect: 100-continue\r\n",
            b"",
        )
        .await;
    let (_, silence) = api.hub("request?timeout=1", json!({"to": "worker"})).await;
    let advice = [
        oversized.contains("`base64`"),
        silence.to_string().contains("`ttl_seconds`"),
    ];
    assert_eq!(advice, [true, true], "{oversized} {silence}");
}
