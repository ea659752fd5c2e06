//! What an agent says of its state.

use serde_json::json;

use crate::support::{Cluster, runner::Runner};

/// It said "waits for a container" for two minutes, and then named all of its constraints.
#[tokio::test(flavor = "multi_thread")]
async fn an_agent_says_at_once_why_it_waits_and_what_to_do() {
    let cluster = Cluster::start(1).await;
    let client = cluster.patient_client(0);
    let spec = json!({"name": "web", "command": "true", "replicas": 2, "constraints": "!spot, zone=a"});
    client
        .deploy_agent(&serde_json::from_value(spec).unwrap())
        .await
        .unwrap();
    let agent = client.agent("web").await.unwrap();
    let alone = "replica 1: no container has joined yet; start a runner";
    assert!(agent.reason.starts_with(alone), "{}", agent.reason);
    assert_eq!(
        agent.replicas[1].reason,
        "waiting for the same reason as replica 1"
    );

    let _runner = Runner::start(&cluster, "box");
    let expected =
        "replica 1: 1 container: 1 does not match `zone=a`; label a container with `quorate container label`";
    cluster
        .eventually("the list names the term", async || {
            let listed = client.agents(&Default::default()).await.unwrap().items.remove(0);
            listed.reason.starts_with(expected)
        })
        .await;
    assert_eq!(client.agent("web").await.unwrap().version, agent.version);
}
