//! Calls while managers stop or are gone.

use nix::sys::signal::Signal;
use serde_json::json;

use super::Site;
use crate::support::Cluster;

#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_manager_finishes_its_own_calls_and_those_that_it_relays() {
    let mut site = Site::start().await;
    site.deploy("model", "socket", json!({})).await;
    site.stage.running("model").await;
    let calls = [0, 1, 2].map(|at| tokio::spawn(site.post(at, &format!("/model/hold/{at}")).send()));
    for at in 0..3 {
        site.until_held(&at.to_string()).await;
    }
    let (stopping, epoch) = (site.holder().await, site.stage.running("model").await.epoch);
    site.stage.cluster.signal(stopping, Signal::SIGTERM);
    let cluster = &site.stage.cluster;
    cluster
        .eventually("the runner has moved", async || site.holder().await != stopping)
        .await;
    site.until_status(stopping, "/_healthz", None).await;
    assert_eq!(site.get((stopping + 1) % 3, "/model/").await, Some(200));
    assert_eq!(site.stage.cluster.ended(stopping), None);

    site.release_calls();
    for call in calls {
        assert_eq!(call.await.unwrap().unwrap().status(), 200);
    }
    assert_eq!(site.stage.cluster.exit_code(stopping).await, Some(0));
    assert!(!site.stage.cluster.log(stopping).contains("did not finish"));
    assert_eq!(site.stage.running("model").await.epoch, epoch);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_serves_a_load_balancer_until_it_notices_and_ends_at_its_limit_or_on_sigint() {
    let mut site = Site::of(Cluster::of(3).set("drain_on_stop", "8s")).await;
    site.deploy("model", "socket", json!({})).await;
    site.stage.running("model").await;
    let _calls = [0, 1].map(|at| tokio::spawn(site.post(at, &format!("/model/hold/{at}")).send()));
    site.until_held("0").await;
    site.until_held("1").await;
    assert_eq!(site.get(0, "/_healthz").await, Some(200));
    assert_eq!(site.get(0, "/model/").await, Some(200));
    site.stage.cluster.signal(0, Signal::SIGTERM);
    while site.get(0, "/_healthz").await != Some(503) {
        assert_eq!(site.get(0, "/model/").await, Some(200));
    }
    assert_eq!(site.get(0, "/model/").await, Some(200));
    assert_eq!(site.stage.cluster.exit_code(0).await, Some(0));
    assert!(
        site.stage
            .cluster
            .log(0)
            .contains("some calls did not finish within 8s")
    );

    site.stage.cluster.restart(0);
    site.stage.cluster.serving().await;
    site.stage.cluster.signal(1, Signal::SIGINT);
    assert_eq!(site.stage.cluster.exit_code(1).await, Some(0));
    assert!(!site.stage.cluster.log(1).contains("draining"));
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_quorum_only_agents_that_are_not_exclusive_are_served() {
    let mut site = Site::start().await;
    site.deploy("shop", "socket", json!({"on_disconnect": "at_least_once"}))
        .await;
    site.deploy("till", "socket", json!({})).await;
    let left = (site.holder().await + 1) % 3;
    for path in ["/shop/", "/till/"] {
        site.until_status(left, path, Some(200)).await;
    }
    let dead = [(left + 1) % 3, (left + 2) % 3];
    dead.iter().for_each(|at| site.stage.cluster.kill(*at));
    site.until_status(left, "/till/", Some(503)).await;
    assert_eq!(site.get(left, "/shop/").await, Some(200));
    assert_eq!(site.get(left, "/_healthz").await, Some(200));

    dead.iter().for_each(|at| site.stage.cluster.restart(*at));
    site.until_status(left, "/till/", Some(200)).await;
    assert_eq!(site.stage.running("shop").await.restarts, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manager_that_reaches_nobody_fails_its_health_check() {
    let site = Site::start().await;
    assert_eq!(site.get(0, "/_healthz").await, Some(200));
    // A runner without agents opens no connection for calls.
    let alone = (site.holder().await + 1) % 3;
    let others = [(alone + 1) % 3, (alone + 2) % 3];
    others
        .iter()
        .for_each(|at| site.stage.cluster.signal(*at, Signal::SIGSTOP));
    site.until_status(alone, "/_healthz", Some(503)).await;
    others
        .iter()
        .for_each(|at| site.stage.cluster.signal(*at, Signal::SIGCONT));
    site.until_status(alone, "/_healthz", Some(200)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manager_that_is_cut_off_fails_its_calls_and_serves_again_afterwards() {
    let mut site = Site::start().await;
    site.deploy("shop", "socket", json!({"on_disconnect": "at_least_once"}))
        .await;
    let alone = site.holder().await;
    site.until_status(alone, "/shop/", Some(200)).await;
    let held = tokio::spawn(site.post(alone, "/shop/hold/0").send());
    site.until_held("0").await;
    let signal_others = |site: &mut Site, signal| {
        site.stage.processes[0].signal(signal);
        for at in [(alone + 1) % 3, (alone + 2) % 3] {
            site.stage.cluster.signal(at, signal);
        }
    };

    signal_others(&mut site, Signal::SIGSTOP);
    let late = site
        .http
        .get(site.url(alone, "/shop/"))
        .bearer_auth(&site.token)
        .send()
        .await;
    let held = held.await.unwrap();
    signal_others(&mut site, Signal::SIGCONT);
    assert_eq!(held.unwrap().status(), 504);
    let late = late.unwrap();
    assert_eq!(late.status(), 503);
    let text = late.text().await.unwrap();
    assert!(text.contains("cut off from the cluster"), "{text}");
    site.until_status(alone, "/shop/", Some(200)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manager_without_a_quorum_ends_the_wait_for_a_key_and_keeps_the_request() {
    let site = Site::start().await;
    let fields = json!({"keyed": true, "expose": {"protocol": "keys"}});
    site.stage.deploy("chat", "exec sleep 600", fields).await;
    site.stage.running("chat").await;
    let alone = site.holder().await;
    let others = [(alone + 1) % 3, (alone + 2) % 3];
    let post = site.post(alone, "/chat/alice").header("idempotency-key", "one");
    let events = post.header("accept", "text/event-stream").send().await.unwrap();
    assert_eq!(events.status(), 200);

    for at in others {
        site.stage.cluster.signal(at, Signal::SIGSTOP);
    }
    let events = events.text().await;
    for at in others {
        site.stage.cluster.signal(at, Signal::SIGCONT);
    }
    let events = events.unwrap();
    assert!(events.contains("event: error"), "{events}");
    assert!(events.contains("repeat it at another manager"), "{events}");
    // Only an open request can be cancelled.
    let cancel = site.http.delete(site.url(others[0], "/chat/alice?request=one"));
    assert_eq!(
        cancel.bearer_auth(&site.token).send().await.unwrap().status(),
        204
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manager_passes_its_health_check_as_soon_as_it_serves_reads() {
    let mut site = Site::without_runner(Cluster::of(3)).await;
    for at in 0..3 {
        assert_eq!(site.get(at, "/_healthz").await, Some(200), "new manager {at}");
    }
    let follower = (site.stage.cluster.leader().await + 1) % 3;
    site.stage.cluster.kill(follower);
    site.stage.cluster.restart(follower);
    site.stage.cluster.serving().await;
    assert_eq!(site.get(follower, "/_healthz").await, Some(200));
    site.stage.cluster.terminate(follower).await;
    let log = site.stage.cluster.log(follower);
    assert!(log.contains("calls in flight get up to 120s"), "{log}");
}
