//! Commits, timers and keys. Each test plays the agent's process, through the local API of a real replica.

mod backup;
mod packs;

use std::time::SystemTime;

use quorate_client::{KeyFilter, Page};
use quorate_model::{Timestamp, hub::StateOwner};
use serde_json::{Value, json};

use crate::{
    processes::local_api::LocalApi,
    stage::{IDLE, Stage},
    support::{Cluster, setup::Setup},
};

struct Process {
    http: reqwest::Client,
    url: String,
    token: String,
}

impl Process {
    async fn call(&self, request: reqwest::RequestBuilder) -> (u16, Value) {
        let response = request.bearer_auth(&self.token).send().await.unwrap();
        (response.status().as_u16(), response.json().await.unwrap())
    }

    async fn post(&self, path: &str, body: Value) -> (u16, Value) {
        self.call(self.http.post(format!("{}/v1/{path}", self.url)).json(&body))
            .await
    }

    async fn ok(&self, path: &str, body: Value) -> Value {
        let (status, answer) = self.post(path, body).await;
        assert_eq!(status, 200, "{path}: {answer}");
        answer
    }

    async fn state(&self, key: &str) -> Value {
        let request = self.http.get(format!("{}/v1/state", self.url));
        let (status, answer) = self.call(request.query(&[("key", key)])).await;
        assert_eq!(status, 200, "{answer}");
        answer
    }

    async fn next(&self) -> Value {
        let mut answer = self.ok("hub/receive", json!({"wait_seconds": 30})).await;
        assert_eq!(answer["messages"].as_array().unwrap().len(), 1);
        answer["messages"][0].take()
    }
}

async fn with_bank(keys: Value) -> (Stage, Process) {
    with_bank_on(Cluster::of(3), keys).await
}

/// The keyed agent `bank`, and its only process. It needs no lease, so a slow election does not restart it.
async fn with_bank_on(managers: Setup, keys: Value) -> (Stage, Process) {
    let mut stage = Stage::without_docker(managers).await;
    stage.add_process("box").await;
    let fields = json!({"keyed": true, "on_disconnect": "at_least_once", "keys": keys, "local_api": "loopback", "mailbox": {"ack_seconds": 600}});
    stage.deploy("bank", IDLE, fields).await;
    stage.running("bank").await;
    let LocalApi { address, token } = LocalApi::of(&stage, "bank").await;
    let http = reqwest::Client::builder().no_proxy().build().unwrap();
    let url = format!("http://{address}");
    (stage, Process { http, url, token })
}

fn key(text: &str) -> StateOwner {
    StateOwner::Key(text.parse().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_and_its_timer_survive_the_leader() {
    let (mut stage, process) = with_bank(json!({})).await;
    let name = "a@b/../c d ü\u{1b}";
    process
        .ok("hub/send", json!({"to": format!("bank@{name}"), "json": 5}))
        .await;
    let message = process.next().await;
    assert_eq!(
        (&message["key"], &message["version"], &message["state"]),
        (&json!(name), &json!(0), &Value::Null)
    );

    let timers = json!({"set": [{"name": "nudge", "after_seconds": 4, "json": "late"}, {"name": "daily", "cron": "0 9 29 2 *", "timezone": "Asia/Tokyo"}]});
    let commit = json!({"id": "c", "key": name, "if_version": 0, "state": {"balance": 5}, "ack": [message["number"]],
        "send": [{"to": "bank@other", "text": "hello"}], "timers": timers});
    let began = Timestamp::from(SystemTime::now());
    let committed = process.ok("commit", commit.clone()).await;
    let leader = stage.cluster.leader().await;
    stage.cluster.kill(leader);
    stage.cluster.restart(leader);
    stage.cluster.serving().await;
    let again = process.ok("commit", commit).await;
    assert_eq!(
        (&again["repeated"], &again["version"]),
        (&json!(true), &committed["version"])
    );

    let sent = process.next().await;
    assert_eq!(
        (&sent["from"], &sent["text"]),
        (&json!(format!("bank@{name}")), &json!("hello"))
    );
    let fired = process.next().await;
    assert_eq!(
        (&fired["kind"], &fired["timer"]["name"], &fired["json"]),
        (&json!("timer"), &json!("nudge"), &json!("late"))
    );
    assert_eq!(
        (&fired["state"], &fired["version"]),
        (&json!({"balance": 5}), &committed["version"])
    );
    assert!(fired["at"].as_u64().unwrap() >= began.0 + 4000, "{fired}");
    let timers = process.state(name).await["timers"].take();
    assert_eq!(
        (timers.as_array().unwrap().len(), &timers[0]["name"]),
        (1, &json!("daily"))
    );
    assert_eq!(
        timers[0]["due"].as_u64().unwrap() % 86_400_000,
        0,
        "9:00 in Tokyo is midnight in UTC"
    );

    for (body, status, words) in [
        (json!({"key": name, "if_version": 0}), 412, "precondition_failed"),
        (json!({"key": name, "ack": [message["number"]]}), 409, "not_held"),
        (json!({"key": ""}), 400, "1 to 256 bytes"),
        (json!({"stat": 1}), 400, "state"),
        (json!({"state": "x".repeat(1 << 20)}), 413, "too_large"),
        (
            json!({"timers": {"set": [{"name": "t", "cron": "often"}]}}),
            400,
            "cron expression",
        ),
        (
            json!({"timers": {"set": [{"name": "t", "after_seconds": -1}]}}),
            400,
            "after_seconds",
        ),
        (
            json!({"send": [{"to": "bank@x", "transient": true}]}),
            400,
            "transient",
        ),
    ] {
        let (got, problem) = process.post("commit", body).await;
        assert!(
            got == status && problem.to_string().contains(words),
            "{words}: {got} {problem}"
        );
    }
    assert!(!stage.ok("key ls bank").await.contains('\u{1b}'));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_lists_reads_replaces_and_deletes_keys() {
    let (stage, process) = with_bank(json!({"max_keys": 3})).await;
    for name in ["eu/b", "us/a", "eu/a"] {
        stage
            .ok(&format!("key put bank@{name} --create --value [1]"))
            .await;
    }
    stage
        .fails("key put bank@fourth --value 1", 4, "keys.max_keys")
        .await;
    stage
        .fails("key put bank@eu/a --value nonsense", 2, "not valid JSON")
        .await;
    assert_eq!(stage.ok("key ls bank --prefix eu/ -o name").await, "eu/a\neu/b\n");
    let page = Page {
        limit: Some(2),
        ..Page::default()
    };
    let first = stage
        .client
        .keys("bank", &KeyFilter::default(), &page)
        .await
        .unwrap();
    let page = Page {
        after: first.next,
        ..page
    };
    let rest = stage
        .client
        .keys("bank", &KeyFilter::default(), &page)
        .await
        .unwrap();
    assert_eq!(
        (first.items.len(), rest.items[0].key.as_str(), rest.next),
        (2, "us/a", None)
    );

    process
        .ok(
            "commit",
            json!({"key": "eu/a", "timers": {"set": [{"name": "audit", "every_seconds": 3600}]}}),
        )
        .await;
    stage.ok("hub send bank@eu/a deposit").await;
    let shown = stage.ok("key get bank@eu/a").await;
    assert!(
        ["every 3600s", "deposit", "[1]"]
            .iter()
            .all(|part| shown.contains(part)),
        "{shown}"
    );
    let version = stage.client.state("bank", &key("eu/a")).await.unwrap().version;
    let stale = stage
        .fed(&format!("key put bank@eu/a --if-version {}", version + 1), b"2")
        .await;
    assert!(!stale.status.success());
    let large = format!("\"{}\"", "x".repeat((1 << 20) - 2));
    let put = stage
        .fed(
            &format!("key put bank@eu/a --if-version {version}"),
            large.as_bytes(),
        )
        .await;
    assert!(put.status.success(), "{put:?}");
    assert!(stage.ok("key get bank@eu/a --state").await.trim_end() == large);
    assert_eq!(
        process.next().await["state"].as_str().unwrap().len(),
        large.len() - 2
    );

    stage.ok("key rm bank@eu/a --yes").await;
    assert_eq!(
        process.state("eu/a").await,
        json!({"version": 0, "state": null, "timers": []})
    );
    let missing = stage
        .client
        .delete_state("bank", &key("eu/a"), quorate_client::Condition::Any)
        .await;
    assert_eq!(missing.unwrap_err().code(), Some("not_found"));
    assert!(
        stage
            .ok("cluster audit --operation keys.delete")
            .await
            .contains("bank")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_key_expires() {
    let (stage, process) = with_bank(json!({"expire": "1s"})).await;
    process.ok("commit", json!({"key": "idle", "state": 1})).await;
    let is_gone = async || process.state("idle").await["version"] == 0;
    stage.cluster.eventually("the key expires", is_gone).await;
}
