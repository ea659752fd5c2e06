//! Calls that outlast the stop grace, while their replica is updated, scaled down or paused.

use std::time::Duration;

use quorate_model::{AgentState, RolloutState};
use serde_json::json;
use tokio::{task::JoinHandle, time::sleep};

use super::Site;

/// Longer than a call survives with a stop grace of one second.
const BEYOND_GRACE: Duration = Duration::from_secs(4);

impl Site {
    /// Starts a call that lasts until it is released. The task returns its status.
    async fn hold(&self, call: &str) -> JoinHandle<Option<u16>> {
        let response = self.post(0, &format!("/web/hold/{call}")).send();
        let task = tokio::spawn(async { Some(response.await.ok()?.status().as_u16()) });
        self.until_held(call).await;
        task
    }

    /// Scales two replicas that each have a call down to one.
    async fn scale_down_with_calls(&self) -> [JoinHandle<Option<u16>>; 2] {
        self.deploy("web", "socket", json!({"replicas": 2, "stop_grace_seconds": 1}))
            .await;
        self.stage.until("web", |agent| agent.counts.running == 2).await;
        // The gateway of the first manager must know both replicas.
        self.get(0, "/unknown/").await;
        let calls = [self.hold("a").await, self.hold("b").await];
        self.deploy("web", "socket", json!({"replicas": 1, "stop_grace_seconds": 1}))
            .await;
        sleep(BEYOND_GRACE).await;
        assert!(!calls.iter().any(JoinHandle::is_finished));
        calls
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_surplus_replica_stops_when_its_calls_have_finished() {
    let site = Site::start().await;
    let calls = site.scale_down_with_calls().await;
    site.release_calls();
    for call in calls {
        assert_eq!(call.await.unwrap(), Some(200));
    }
    site.stage.until("web", |agent| agent.replicas.len() == 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_ends_a_drain() {
    let site = Site::start().await;
    let calls = site.scale_down_with_calls().await;
    site.stage.ok("agent stop web").await;
    site.stage.reaches("web", AgentState::Stopped, "").await;
    for call in calls {
        assert_ne!(call.await.unwrap(), Some(200));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_replica_of_a_website_finishes_its_calls_beside_its_successor() {
    let site = Site::start().await;
    let fields = json!({"on_disconnect": "at_least_once", "stop_grace_seconds": 1, "drain_seconds": 600, "update": {"settle_seconds": 1}});
    site.deploy("web", "socket", fields.clone()).await;
    let old = site.stage.running("web").await;
    let call = site.hold("a").await;
    site.deploy("web", "port", fields).await;
    site.stage
        .until("web", |agent| {
            agent.epoch > old.epoch && agent.state == AgentState::Running
        })
        .await;
    sleep(BEYOND_GRACE).await;
    assert_eq!(site.get(1, "/web/").await, Some(200));
    site.release_calls();
    assert_eq!(call.await.unwrap(), Some(200));
    site.stage
        .until("web", |agent| {
            agent.rollout.as_ref().unwrap().state == RolloutState::Done
        })
        .await;
}
