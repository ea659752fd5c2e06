//! The cluster's activity and message traffic, merged over three real managers.

use std::{process::Command, time::SystemTime};

use quorate_client::{
    Client, TrafficFilter,
    types::{ActivityPoint, ClusterActivity},
};
use quorate_model::{
    Timestamp,
    hub::{NackRequest, NewMessage, ReceiveRequest},
};
use serde_json::{Value, json};

use crate::{
    hub::messages::{JSON, inbox, patient, text},
    manager::{Http, Manager},
    support::{Cluster, QUORATE},
};

async fn activity_when(
    cluster: &Cluster,
    at: usize,
    holds: impl Fn(&[ActivityPoint]) -> bool,
) -> ClusterActivity {
    let (client, mut last) = (cluster.patient_client(at), None);
    let shown = async || {
        let activity = last.insert(client.cluster_activity(None).await.unwrap());
        holds(&activity.points)
    };
    cluster.eventually("the activity is recorded", shown).await;
    last.unwrap()
}

fn total(points: &[ActivityPoint], count: impl Fn(&ActivityPoint) -> u64) -> u64 {
    points.iter().map(count).sum()
}

/// Takes three messages from the inbox `ops`, acknowledges two and rejects one.
async fn settle(client: &Client) {
    let name = "ops".parse().unwrap();
    let all = ReceiveRequest {
        max: Some(3),
        ..ReceiveRequest::default()
    };
    let messages = client.inbox_receive(&name, &all).await.unwrap().messages;
    let numbers = Vec::from_iter(messages.iter().map(|message| message.number));
    let rejection: NackRequest =
        serde_json::from_value(json!({"numbers": [numbers[2]], "dead": true})).unwrap();
    client.inbox_ack(&name, &numbers[..2]).await.unwrap();
    client.inbox_nack(&name, &rejection).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn activity_adds_up_requests_and_counts_each_message_once() {
    let mut cluster = Cluster::start(3).await;
    inbox(&cluster.patient_client(0), "ops", &[], patient()).await;
    // After a full step, every manager has taken its first totals.
    activity_when(&cluster, 0, |points| {
        total(points, |point| u64::from(point.managers == 3)) >= 2
    })
    .await;
    for at in 0..3 {
        let client = cluster.patient_client(at);
        client.hub_send(&text("inbox:ops", "hello"), None).await.unwrap();
        let transient = NewMessage {
            transient: true,
            ..text("topic:news", "hello")
        };
        client.hub_send(&transient, None).await.unwrap();
    }
    settle(&cluster.patient_client(1)).await;
    // Far more requests than the polling makes, to a manager that is not polled.
    let http = Http::of(&cluster, 2);
    for _ in 0..2000 {
        assert_eq!(http.get("/api/v1/configs?consistency=stale").await.status, 200);
    }
    let done = Timestamp::from(SystemTime::now());
    let is_complete =
        |points: &[ActivityPoint]| points.iter().any(|point| point.at > done && point.managers == 3);
    let ClusterActivity {
        points, unanswered, ..
    } = activity_when(&cluster, 0, is_complete).await;
    let messages = [
        total(&points, |point| point.messages.sent),
        total(&points, |point| point.messages.transient),
        total(&points, |point| point.messages.acknowledged),
        total(&points, |point| point.messages.dead),
    ];
    assert_eq!((messages, unanswered), ([6, 3, 2, 1], vec![]));
    assert!(total(&points, |point| point.requests) > 2000, "{points:?}");
    let busiest = points.iter().max_by_key(|point| point.requests).unwrap();
    assert!(Some(0) < busiest.p50_micros && busiest.p50_micros <= busiest.p99_micros);
    let later = cluster
        .patient_client(1)
        .cluster_activity(Some(points[0].at))
        .await
        .unwrap();
    assert_eq!(later.points[0].at, points[1].at);

    // Without a quorum the survivor still responds, and its own failures are errors.
    cluster.kill(1);
    cluster.kill(2);
    let errors = total(&points, |point| point.server_errors);
    assert_eq!(Http::of(&cluster, 0).get("/api/v1/agents").await.status, 503);
    let alone = activity_when(&cluster, 0, |points| {
        total(points, |point| point.server_errors) > errors
    })
    .await;
    assert_eq!(alone.unanswered.len(), 2);
    assert_eq!(total(&alone.points, |point| point.messages.acknowledged), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_poll_is_counted_but_is_not_latency_and_a_restart_repeats_no_message() {
    let mut cluster = Cluster::start(1).await;
    let client = cluster.patient_client(0);
    inbox(&client, "ops", &[], patient()).await;
    let idle = inbox(&client, "idle", &[], patient()).await;
    client.hub_send(&text("inbox:ops", "hello"), None).await.unwrap();
    cluster.kill(0);
    cluster.restart(0);
    cluster.serving().await;

    // Each poll is longer than a step, so the first one ends in a step that has no other kind of request.
    let wait = ReceiveRequest {
        wait_seconds: 6,
        ..ReceiveRequest::default()
    };
    assert!(
        client
            .inbox_receive(&idle, &wait)
            .await
            .unwrap()
            .messages
            .is_empty()
    );
    client.inbox_receive(&idle, &wait).await.unwrap();
    let only_polls = |point: &ActivityPoint| point.requests > 0 && point.p99_micros.is_none();
    let points = activity_when(&cluster, 0, |points| points.iter().any(only_polls))
        .await
        .points;
    assert_eq!(total(&points, |point| point.messages.sent), 0);
}

fn pairs(traffic: &Value) -> Vec<String> {
    let end = |end: &Value| format!("{}:{}", end["kind"], end["name"]).replace('"', "");
    let line = |pair: &Value| format!("{} {} {}", end(&pair["from"]), end(&pair["to"]), pair["messages"]);
    traffic["items"].as_array().unwrap().iter().map(line).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn traffic_counts_accepted_messages_once_over_all_managers() {
    let mut cluster = Cluster::start(3).await;
    inbox(
        &cluster.patient_client(0),
        "ops",
        &["cluster.mailbox.>"],
        patient(),
    )
    .await;
    for at in 0..3 {
        let http = Http::of(&cluster, at);
        let post = async |verb: &str, body: Value| {
            let path = format!("/api/v1/hub/{verb}");
            http.send("POST", &path, &[JSON], body.to_string()).await.status
        };
        let to_ops = json!({"to": "inbox:ops", "text": "four"});
        assert_eq!(post("batch", json!({"messages": [to_ops, to_ops]})).await, 200);
        assert_eq!(
            post(
                "send",
                json!({"to": "topic:News", "text": "x", "transient": true})
            )
            .await,
            200
        );
        assert_eq!(
            post("send", json!({"to": "inbox:ops", "text": "four", "id": "same"})).await,
            200
        );
        assert_eq!(post("send", json!({"to": "inbox:none", "text": "x"})).await, 404);
        assert_eq!(post("request?timeout=1", to_ops).await, 504);
    }
    let http = Http::of(&cluster, 0);
    settle(&cluster.patient_client(0)).await;
    let traffic = async |query: &str| http.get(&format!("/api/v1/hub/traffic{query}")).await.json();
    let has_event = async || traffic("").await["pairs"] == 3;
    cluster.eventually("the event is counted", has_event).await;
    let all = traffic("").await;
    assert_eq!(
        pairs(&all)[..2],
        ["operator:admin inbox:ops 10", "operator:admin topic:News 3"]
    );
    assert_eq!(
        pairs(&all)[2],
        "cluster:null topic:cluster.mailbox.dead_letters 1"
    );
    assert_eq!(all["items"][0]["bytes"], 40);
    assert_eq!(
        all["items"][0]["per_second"],
        10.0 / all["seconds"].as_f64().unwrap()
    );
    assert_eq!(
        pairs(&traffic("?name=ops").await),
        ["operator:admin inbox:ops 10"]
    );
    assert_eq!(
        pairs(&traffic("?search=nEW").await),
        ["operator:admin topic:News 3"]
    );
    let top = traffic("?limit=1").await;
    assert_eq!((pairs(&top).len(), &top["other"]["messages"]), (1, &json!(4)));

    cluster.kill(2);
    let filter = TrafficFilter {
        name: Some("ops".into()),
        ..TrafficFilter::default()
    };
    let partial = cluster.patient_client(1).hub_traffic(&filter).await.unwrap();
    assert_eq!((partial.items[0].messages, partial.unanswered.len()), (7, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_parameters_are_rejected_and_the_command_line_shows_both_tables() {
    let manager = Manager::start().await;
    let (http, long) = (manager.http(), format!("hub/traffic?search={}", "a".repeat(256)));
    for (path, code) in [
        ("cluster/activity?since=yesterday", "invalid_parameter"),
        ("cluster/activity?since=18446744073709551615", "ahead"),
        ("cluster/activity?step=1", "invalid_parameter"),
        ("hub/traffic?minutes=0", "invalid_parameter"),
        ("hub/traffic?minutes=16", "invalid_parameter"),
        ("hub/traffic?limit=1001", "invalid_parameter"),
        (long.as_str(), "invalid_parameter"),
    ] {
        assert_eq!(http.get(&format!("/api/v1/{path}")).await.code(), code, "{path}");
    }
    manager
        .client()
        .hub_send(&text("topic:news", "hello"), None)
        .await
        .unwrap();
    let ca = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&ca, &manager.ca).unwrap();
    for (args, shown) in [
        (["hub", "traffic"], "topic:news"),
        (["cluster", "activity"], "P99"),
    ] {
        let mut command = Command::new(QUORATE);
        command
            .args(["--endpoint", &manager.endpoint, "--ca"])
            .arg(ca.path());
        command.args(args).env("QUORATE_TOKEN", &manager.token);
        let output = command.output().unwrap();
        assert!(
            String::from_utf8_lossy(&output.stdout).contains(shown),
            "{output:?}"
        );
    }
}
