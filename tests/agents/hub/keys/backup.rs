//! Keys in a backup.

use std::{collections::BTreeMap, time::SystemTime};

use quorate_model::{Timestamp, hub::MAX_LOGGED_STATE_BYTES};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::{Process, key, with_bank};
use crate::{checkpoints::restores, processes::local_api::LocalApi, stage::Stage, support::PATIENCE};

/// This many of the largest states that the log carries exceed 8 MiB. The leader then packs all but the last.
const MEDIUM_STATES: usize = 65;

/// Commits a state for each kind of storage, and returns those to compare: inline, packed, not yet packed, and in a blob of its own.
async fn commit_states(stage: &Stage, process: &Process) -> BTreeMap<String, Value> {
    let mut states = BTreeMap::new();
    for n in 0..MEDIUM_STATES {
        // The quotes take two bytes.
        let state = json!(format!("{n:02}").repeat(MAX_LOGGED_STATE_BYTES / 2 - 1));
        let name = format!("medium-{n}");
        process.ok("commit", json!({"key": name, "state": state})).await;
        if n == 0 || n >= MEDIUM_STATES - 2 {
            states.insert(name, state);
        }
    }
    let is_packed = async || {
        let status: Value = serde_json::from_str(&stage.ok("cluster status -o json").await).unwrap();
        status["blobs"]["bytes"].as_u64().unwrap() >= 8 << 20
    };
    stage.cluster.eventually("the pack is stored", is_packed).await;
    let large = json!("x".repeat(MAX_LOGGED_STATE_BYTES));
    for (name, state) in [("small @/ü", json!({"balance": 5})), ("large", large)] {
        process.ok("commit", json!({"key": name, "state": state})).await;
        states.insert(name.into(), state);
    }
    states
}

/// Handles messages until it has `count` of them and a firing from after `since`. Returns each one's text and state, by key.
async fn handle(process: &Process, count: usize, since: Timestamp) -> BTreeMap<String, Value> {
    let (mut handled, mut has_fired) = (BTreeMap::new(), false);
    while handled.len() < count || !has_fired {
        let message = process.next().await;
        let (name, version) = (message["key"].as_str().unwrap(), &message["version"]);
        let commit = json!({"key": name, "if_version": version, "ack": [message["number"]]});
        process.ok("commit", commit).await;
        if message["kind"] == "timer" {
            assert_eq!((name, &message["json"]), ("ticking", &json!("tock")));
            has_fired |= message["at"].as_u64().unwrap() > since.0;
        } else {
            let earlier = handled.insert(name.to_owned(), json!([message["text"], message["state"]]));
            assert!(earlier.is_none(), "{name} got its message twice");
        }
    }
    handled
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults: takes long"]
async fn a_restore_keeps_states_of_every_size_timers_and_waiting_messages() {
    let (mut stage, process) = with_bank(json!({})).await;
    let states = commit_states(&stage, &process).await;
    for (name, timer) in [
        ("large", json!({"name": "tomorrow", "after_seconds": 86400})),
        (
            "ticking",
            json!({"name": "tick", "every_seconds": 1, "json": "tock"}),
        ),
    ] {
        process
            .ok("commit", json!({"key": name, "timers": {"set": [timer]}}))
            .await;
    }
    let mut saved = Vec::new();
    for name in states.keys() {
        process
            .ok("hub/send", json!({"to": format!("bank@{name}"), "text": name}))
            .await;
        saved.push(process.state(name).await);
    }
    let names = stage.ok("key ls bank -o name").await;
    restores::save(&stage).await;
    process
        .ok("commit", json!({"key": "large", "delete": true}))
        .await;
    process.ok("commit", json!({"key": "later", "state": 1})).await;

    restores::restore(&mut stage, "").await;
    let restored_at = Timestamp::from(SystemTime::now());
    stage.running("bank").await;
    let LocalApi { address, token } = LocalApi::of(&stage, "bank").await;
    let url = format!("http://{address}");
    let process = Process {
        url,
        token,
        ..process
    };

    assert_eq!(stage.ok("key ls bank -o name").await, names);
    for (name, saved) in states.keys().zip(saved) {
        assert!(
            process.state(name).await == saved,
            "the version, state or timers of {name} differ"
        );
    }
    let timers = stage.client.state("bank", &key("large")).await.unwrap().timers;
    assert_eq!(timers.len(), 1);
    let handled = handle(&process, states.len(), restored_at);
    let handled = timeout(PATIENCE, handled)
        .await
        .expect("a message or the timer is lost");
    for (name, state) in states {
        assert!(
            handled[&name] == json!([name, state]),
            "the message to {name} or its state differs"
        );
    }
}
