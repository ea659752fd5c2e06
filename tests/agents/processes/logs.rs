//! Output, read from any manager.

use serde_json::json;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    time::timeout,
};

use crate::{stage::Stage, support::PATIENCE};

/// The sum of a metric over all managers.
async fn metric(stage: &Stage, name: &str) -> f64 {
    let mut sum = 0.0;
    for at in 0..stage.cluster.size() {
        let answer = stage.cluster.patient_client(at).get("/metrics").await.unwrap();
        let text = String::from_utf8_lossy(&answer.body);
        let value = text
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        sum += value.map_or(0.0, |value| value.parse::<f64>().unwrap());
    }
    sum
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_follow_loses_no_line_over_a_restart_a_dead_manager_and_a_move() {
    let mut stage = Stage::with(&["a"]).await;
    let script = "while :; do echo $QUORATE_EPOCH.$$ $((n += 1)); sleep 0.05; done";
    stage
        .deploy("counter", script, json!({"update": {"settle_seconds": 0}}))
        .await;
    let mut follow = stage.command("agent logs counter -f -o json").spawn().unwrap();
    let mut lines = BufReader::new(follow.stdout.take().unwrap()).lines();
    let mut last = (String::new(), 0);
    let mut read_past = async |note: &str| {
        let mut after = None;
        while after < Some(3) {
            let line = lines.next_line().await.unwrap().expect(note);
            let line: serde_json::Value = serde_json::from_str(&line).unwrap();
            let text = line["text"].as_str().unwrap();
            if line["source"] != "stdout" {
                after = after.or(text.contains(note).then_some(0));
                continue;
            }
            let (process, count) = text.split_once(' ').unwrap();
            last = (process.to_owned(), if last.0 == process { last.1 + 1 } else { 1 });
            assert_eq!(count, last.1.to_string());
            after = after.map(|lines| lines + 1);
        }
        last.0.split_once('.').unwrap().1.to_owned()
    };
    let pid = timeout(PATIENCE, read_past("the process started")).await.unwrap();
    stage.inside("a", &format!("kill -9 {pid}"));
    timeout(PATIENCE, read_past("killed by SIGKILL")).await.unwrap();
    // One of them serves the follow, and one holds the session.
    for at in 0..3 {
        stage.cluster.kill(at);
        stage.cluster.restart(at);
        stage.cluster.serving().await;
    }
    timeout(PATIENCE, read_past("connection to a manager broke"))
        .await
        .unwrap();
    stage.add("b", "").await;
    stage.ok("container cordon a").await;
    stage.ok("agent restart counter").await;
    timeout(PATIENCE, read_past("rescheduled to container `b`"))
        .await
        .unwrap();
    stage.ok("agent stop counter --wait").await;
    assert!(timeout(PATIENCE, follow.wait()).await.unwrap().unwrap().success());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn logs_are_chosen_and_a_flood_fills_nothing() {
    let stage = Stage::with(&["a"]).await;
    stage
        .ok("agent run --name two --replicas 2 -- seq $((QUORATE_REPLICA * 3))")
        .await;
    assert_eq!(
        stage.ok("agent logs two --tail 1").await,
        "two/1 | 3\ntwo/2 | 6\n"
    );
    let stamped = stage
        .ok("agent logs two --replica 2 --tail 1 --timestamps --since 1h")
        .await;
    assert!(
        stamped.starts_with("20") && stamped.ends_with("Z 6\n"),
        "{stamped}"
    );
    stage
        .fails(
            "agent logs two --replica 3",
            3,
            "its replicas are numbered 1 to 2",
        )
        .await;

    let flood = "yes $(seq -s '' 300) | head -c";
    let slowed = stage.ok(&format!("agent run --rm -- {flood} 19000000")).await;
    assert_eq!(slowed.len(), 19_000_000);
    assert_eq!(
        stage.ok("agent logs two --since 1s").await,
        "",
        "the flood was slowed for longer than that"
    );
    let dropped = async || metric(&stage, "quorate_output_dropped_bytes_total").await;
    assert_eq!(dropped().await, 0.0);
    let line = "agent run --rm --set output=drop -- dd if=/dev/zero bs=1M count=1000 2>&-";
    stage.fails(line, 0, "bytes of output were dropped").await;
    let counted = async || dropped().await > 0.0;
    stage
        .cluster
        .eventually("what was dropped is counted", counted)
        .await;
    assert!(
        dropped().await < f64::from(1000 << 20),
        "nothing is counted twice"
    );
    assert!(metric(&stage, "quorate_placement_latency_seconds_count").await > 0.0);
    assert!(
        stage
            .inside("a", "du -sm /data | cut -f1")
            .parse::<u32>()
            .unwrap()
            <= 54
    );
}
