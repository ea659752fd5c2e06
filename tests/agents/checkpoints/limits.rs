//! Warnings before a limit on stored data is reached.

use serde_json::json;

use crate::{
    stage::{IDLE, Stage},
    support::Cluster,
};

#[tokio::test(flavor = "multi_thread")]
async fn nearly_full_limits_show_in_health_metrics_and_the_summary() {
    let stage = Stage::without_docker(Cluster::of(3).set("blobs.quota", "1MiB")).await;
    let fields = json!({"keyed": true, "keys": {"max_keys": 5}, "mailbox": {"max_messages": 5}});
    stage.deploy("chat", IDLE, fields).await;
    for key in 1..=4 {
        assert!(
            stage
                .client
                .cluster_health()
                .await
                .unwrap()
                .checks
                .iter()
                .all(|check| !check.warning)
        );
        stage.ok(&format!("hub send chat@{key} hello")).await;
    }
    let put = stage
        .fed("agent checkpoint put chat -", &vec![7; 896 << 10])
        .await;
    assert!(put.status.success(), "{put:?}");

    for (problem, words, metric) in [
        ("agent_near_limit", "4 of 5 keys", r#""keys"} 0.8"#),
        (
            "mailbox_near_limit",
            "4 of 5 messages",
            r#""mailbox_messages"} 0.8"#,
        ),
        ("cluster_near_limit", "`blobs.quota`", r#""blob_quota"} 0.875"#),
    ] {
        stage.needs_attention(problem, words).await;
        let is_shown = async || {
            let health = stage.client.cluster_health().await.unwrap();
            let metrics = stage.client.get("/metrics").await.unwrap().body;
            health.healthy
                && health
                    .checks
                    .iter()
                    .any(|check| check.warning && check.detail.contains(words))
                && String::from_utf8_lossy(&metrics)
                    .contains(&format!("quorate_limit_usage_ratio{{limit={metric}\n"))
        };
        stage.cluster.eventually(words, is_shown).await;
    }
}
