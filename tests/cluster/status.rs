//! What `cluster status` and `cluster health` say of managers.

use crate::support::Cluster;

/// Only the leader saw who was missing, and nothing but raft's word was shown of the others.
#[tokio::test(flavor = "multi_thread")]
async fn every_manager_tells_how_the_others_are_now() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let (asked, victim) = ((leader + 1) % 3, (leader + 2) % 3);
    let client = cluster.client(asked);
    cluster
        .eventually("all tell of themselves", async || {
            let status = client.cluster_status().await.unwrap();
            let mut all = status.managers.iter();
            all.all(|one| {
                let told = one.release.is_some() && one.certificate_ends_at.is_some() && one.disk.is_some();
                told && one.healthy
                    && one.applied == Some(status.revision)
                    && one.leader == (status.leader == Some(one.id))
            })
        })
        .await;

    cluster.kill(victim);
    let dead = client.cluster_status().await.unwrap().managers.remove(victim);
    assert!(!dead.answered && dead.disk.is_none(), "{dead:?}");
    let what_to_do = format!("manager {} cannot be reached at {}: start it", dead.id, dead.peer);
    cluster
        .eventually("health names it", async || {
            let health = client.cluster_health().await.unwrap();
            let mut wrong = health.checks.iter().filter(|check| !check.healthy);
            !health.healthy && wrong.any(|check| check.detail.starts_with(&what_to_do))
        })
        .await;
}
