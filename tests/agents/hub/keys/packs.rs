//! Large states, which the leader moves from memory into packs.

use std::fs;

use quorate_client::Condition;
use serde_json::{Value, json};

use super::{key, with_bank, with_bank_on};
use crate::support::Cluster;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults: takes long"]
async fn large_states_move_to_packs_and_a_lost_pack_affects_only_its_keys() {
    let (stage, process) = with_bank(json!({})).await;
    let state = |n: usize| json!(format!("{n:03}").repeat(40_000));
    for n in 0..80 {
        process
            .ok("commit", json!({"key": format!("k{n:02}"), "state": state(n)}))
            .await;
    }
    let packs = |at: usize| -> Vec<_> {
        let files = fs::read_dir(stage.cluster.data_dir(at).join("blobs")).unwrap();
        files
            .map(|file| file.unwrap().path())
            .filter(|path| path.is_file())
            .collect()
    };
    let is_packed = async || {
        let status = stage.ok("cluster status -o json").await;
        let used = serde_json::from_str::<Value>(&status).unwrap()["blobs"]["bytes"].as_u64();
        used.unwrap() > 0 && (0..3).all(|at| packs(at).len() == 1)
    };
    stage
        .cluster
        .eventually("all managers have the pack", is_packed)
        .await;
    let status = stage.ok("cluster status").await;
    assert!(
        status.contains("bundles and large states of keys use "),
        "{status}"
    );
    // Only one manager keeps an intact copy.
    for at in 0..2 {
        let pack = packs(at).remove(0);
        fs::write(&pack, vec![b'7'; fs::metadata(&pack).unwrap().len() as usize]).unwrap();
    }
    for at in 0..3 {
        let read = stage
            .cluster
            .patient_client(at)
            .state("bank", &key("k01"))
            .await
            .unwrap();
        assert!(serde_json::from_str::<Value>(read.state.get()).unwrap() == state(1));
    }
    process.ok("hub/send", json!({"to": "bank@k02"})).await;
    assert!(process.next().await["state"] == state(2));

    (0..3)
        .flat_map(packs)
        .for_each(|pack| fs::remove_file(pack).unwrap());
    for to in ["bank@k03", "bank@k79"] {
        process.ok("hub/send", json!({"to": to})).await;
    }
    assert_eq!(process.next().await["key"], "k79");
    let is_lost = async || stage.ok("key ls bank --lost -o name").await.contains("k03");
    stage.cluster.eventually("the loss is reported", is_lost).await;
    stage.ok("key put bank@k03 --value 3").await;
    // Its next attempt may be 30 seconds away.
    let delivered = match process.ok("hub/receive", json!({"wait_seconds": 30})).await["messages"].get(0) {
        Some(message) => message.clone(),
        None => process.next().await,
    };
    assert_eq!(
        (&delivered["state"], &delivered["attempt"]),
        (&json!(3), &json!(1))
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults: takes long"]
async fn packing_resumes_once_deletions_make_room_in_the_quota() {
    // A pack holds 64 of these states, and the quota two packs and a half.
    const STATE_BYTES: u64 = 130_000;
    let managers = Cluster::of(3).set("blobs.quota", "20MiB");
    let (stage, process) = with_bank_on(managers, json!({})).await;
    let packed_states = async || {
        let status = stage.ok("cluster status -o json").await;
        let used = serde_json::from_str::<Value>(&status).unwrap()["blobs"]["bytes"].as_u64();
        used.unwrap() / STATE_BYTES
    };
    // The quotes take two bytes. The states differ, because equal packs are stored once.
    let state = |n: usize| format!("{n:03}") + &"x".repeat(STATE_BYTES as usize - 5);
    for n in 0..3 * 64 + 10 {
        process
            .ok("commit", json!({"key": n.to_string(), "state": state(n)}))
            .await;
    }
    let is_full = async || packed_states().await == 2 * 64;
    stage.cluster.eventually("two packs exist", is_full).await;

    for n in (0..2 * 64).filter(|n| n % 64 != 0) {
        let owner = key(&n.to_string());
        let deleted = stage.client.delete_state("bank", &owner, Condition::Any);
        deleted.await.unwrap();
    }
    // The third pack fits only after a rewrite, which keeps fewer than 64 states of the first two.
    let has_resumed = async || (64 + 2..2 * 64).contains(&packed_states().await);
    stage
        .cluster
        .eventually("the third pack exists", has_resumed)
        .await;
    for n in [0, 64, 128] {
        assert!(process.state(&n.to_string()).await["state"] == state(n), "{n}");
    }
}
