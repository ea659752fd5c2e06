//! Messages between agents in real containers, while managers are killed and the receiver is moved.

use std::{collections::BTreeSet, time::Duration};

use serde_json::{Value, json};
use tokio::time::{Instant, sleep_until};

use crate::{
    counting::{EvidenceLine, unsettled},
    stage::Stage,
    support::{Cluster, figures},
};

const TALK: &str = "exec quorate example-agent --evidence /shared/evidence";

fn last(stage: &Stage, replica: &str) -> u64 {
    stage.told(replica).last().map_or(0, |told| told.count)
}

async fn shown(stage: &Stage, line: &str) -> Value {
    serde_json::from_str(&stage.ok(&format!("{line} -o json")).await).unwrap()
}

/// Each number has come, and none before an earlier one. Gives how many came more than once.
fn assert_in_order_and_marked(told: &[EvidenceLine], accepted: u64) -> usize {
    assert!(told.is_sorted_by_key(|one| one.epoch), "two copies have received");
    let (mut highest, mut repeats) = (0, 0);
    for one in told {
        assert!(one.count <= highest + 1, "{one:?} has overtaken {}", highest + 1);
        assert!(
            one.count > highest || one.what == "again",
            "{one:?} is not marked"
        );
        repeats += usize::from(one.count <= highest);
        highest = highest.max(one.count);
    }
    assert_eq!(highest, accepted);
    repeats
}

/// `make measure` sends 100,000, kills a manager every 5 s and moves the receiver every 10 s. Otherwise the faults follow each other at once.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn every_accepted_message_arrives_in_order_or_is_a_dead_letter() {
    let mut stage = Stage::of(Cluster::of(3)).await;
    let (wanted, pause) = if figures::measuring() {
        (100_000, 5)
    } else {
        (3_000, 0)
    };
    for name in ["a", "b"] {
        stage.add_sharing(name, "").await;
    }
    stage
        .deploy(
            "talk-in",
            &format!("{TALK} --receive"),
            unsettled(json!({"mailbox": {"max_attempts": 3}})),
        )
        .await;
    stage
        .deploy(
            "talk-out",
            &format!("{TALK} --send talk-in --every 50"),
            json!({"allow": {"send": ["talk-in"]}}),
        )
        .await;
    let (mut kills, mut began) = (0_usize, Instant::now());
    while kills < 4 || last(&stage, "talk-out/1") < wanted {
        let before = last(&stage, "talk-in/1");
        stage
            .cluster
            .eventually("messages arrive", async || {
                last(&stage, "talk-in/1") > before + 200
            })
            .await;
        sleep_until(began + Duration::from_secs(pause)).await;
        began = Instant::now();
        let victim = if kills.is_multiple_of(2) {
            stage.cluster.leader().await
        } else {
            kills % 3
        };
        stage.cluster.kill(victim);
        kills += 1;
        if kills.is_multiple_of(2) {
            stage.running("talk-in").await;
            stage.ok("agent migrate talk-in").await;
        }
        stage.cluster.restart(victim);
        stage.cluster.serving().await;
    }
    stage.ok("agent stop talk-out --wait").await;
    let is_empty = async || shown(&stage, "hub stats").await["waiting"] == 0;
    stage.cluster.eventually("nothing waits", is_empty).await;

    let (accepted, told) = (last(&stage, "talk-out/1"), stage.told("talk-in/1"));
    let repeats = assert_in_order_and_marked(&told, accepted);
    let epochs: BTreeSet<_> = told.iter().map(|one| one.epoch).collect();
    assert!(epochs.len() >= kills / 2, "{epochs:?}");
    let dead = shown(&stage, "hub dead-letters ls").await;
    let ids = dead["items"]
        .as_array()
        .unwrap()
        .iter()
        .map(|one| one["message"]["id"].as_str().unwrap().parse().unwrap());
    assert_eq!(
        ids.collect::<Vec<u64>>(),
        Vec::from_iter((1000..=accepted).step_by(1000))
    );
    let counts = &shown(&stage, "hub stats").await["counts"];
    assert_eq!(
        [&counts["accepted"], &counts["acknowledged"]],
        [accepted, accepted - accepted / 1000]
    );
    figures::show("messages under faults: accepted", accepted, "");
    figures::show("messages under faults: came again, marked", repeats, "");
    figures::show("messages under faults: managers killed", kills, "");
}
