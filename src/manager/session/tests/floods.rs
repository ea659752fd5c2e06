//! Runners that say too much, or what is not so.

use std::time::SystemTime;

use super::*;
use crate::{model::PlacementId, security::RUNNER_LIFETIME};

/// Reports of placements that nobody made.
fn invented(n: u64) -> PlacementReport {
    let agent = AgentId(1000 + n);
    PlacementReport {
        placement: PlacementId(1000 + n),
        replica: replica(agent),
        epoch: n,
        generation: 1,
        state: AgentState::Running,
        reason: "as it pleases".into(),
        restarts: 0,
        number: n,
        exit_code: None,
        details: Default::default(),
    }
}

/// Reports about agents that did not exist filled the log of each manager with 34 MiB a second.
#[tokio::test(flavor = "multi_thread")]
async fn only_what_is_about_a_placement_there_and_new_enters_the_log() {
    let bench = Bench::start().await;
    let (liar, other) = (bench.runner("box-1").await, bench.runner("box-2").await);
    let (mut peer, _other) = (bench.session(&liar, 5).await, bench.session(&other, 5).await);
    let (mine, _) = bench.agent(1, liar.id).await;
    let (theirs, _) = bench.agent(2, other.id).await;
    peer.desired().await;
    let seen = bench.seen(mine, AgentState::Running);
    let before = bench.consensus.state().revision();
    peer.send(FromRunner::Report(seen.clone())).await;
    let runs = |state: &State| state.replica(replica(mine)).unwrap().state == AgentState::Running;
    let state = bench.until("the true report counts", runs).await;
    assert_eq!(state.revision(), before + 1);
    for n in 1..=20 {
        peer.writer
            .push(&FromRunner::Report(bench.seen(theirs, AgentState::Failed)))
            .unwrap();
        for m in 0..500 {
            peer.writer
                .push(&FromRunner::Report(invented(500 * n + m)))
                .unwrap();
        }
        // It is no news any more.
        peer.send(FromRunner::Report(seen.clone())).await;
        peer.send(FromRunner::Heartbeat { seq: n, applied: 0 }).await;
        assert_eq!(peer.read().await, FromManager::HeartbeatAck { seq: n });
    }
    // Behind it all, so that nothing is on its way any more.
    bench.want(mine, Desired::Stopped).await;
    peer.desired().await;
    peer.send(FromRunner::Report(bench.seen(mine, AgentState::Stopped)))
        .await;
    let over = |state: &State| state.active(replica(mine)).is_none();
    let state = bench.until("it is stopped", over).await;
    assert_eq!(state.revision(), before + 3);
    assert_eq!(
        state.replica(replica(theirs)).unwrap().state,
        AgentState::Assigned
    );

    // Nor by way of a hello.
    drop(peer);
    let before = bench.consensus.state().revision();
    let mut about = bench.about(&liar, 5);
    about.placements = (0..900).map(invented).chain([seen]).collect();
    bench.introduce(&liar, about).await.welcome().await;
    assert_eq!(
        bench.consensus.state().revision(),
        before + 1,
        "the session alone"
    );
    bench.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn who_floods_is_cut_off_and_its_record_says_so() {
    let bench = Bench::start().await;
    let (loud, other) = (bench.runner("box-1").await, bench.runner("box-2").await);
    let Peer {
        mut reader,
        mut writer,
        ..
    } = bench.session(&loud, 5).await;
    let flood = tokio::spawn(async move {
        let mut large = invented(1);
        large.reason = "x".repeat(1 << 20);
        let large = FromRunner::Report(large);
        while writer.send(&large).await.is_ok() {}
    });
    let refused = async {
        loop {
            match reader.read().await {
                Ok(Some(FromManager::Refused { reason, retry })) => return (reason, retry),
                Ok(Some(_)) => {}
                other => panic!("{other:?}"),
            }
        }
    };
    let (reason, retry) = timeout(WAIT, refused).await.expect("it is still heard");
    assert!(reason.contains("cut off") && retry, "{reason}");
    flood.abort();
    let told = bench.container(loud.id).cut_off.clone().unwrap();
    assert!(told.contains("exceeded its rate limit"), "{told}");
    let (reason, retry) = bench.hello(&loud, 5).await.refused().await;
    assert!(reason.contains("may reconnect in") && retry, "{reason}");
    bench.session(&other, 5).await;
    bench.stop().await;
}

/// It could have a new certificate for ever, as long as it sent no heartbeat.
#[tokio::test(flavor = "multi_thread")]
async fn a_session_ends_with_its_certificate_and_renews_nothing_then() {
    const LEFT: Duration = Duration::from_secs(10);
    let bench = Bench::start().await;
    let mut runner = bench.runner("box-1").await;
    let ends = SystemTime::now() + LEFT;
    let request = runner.leaf.renewal().unwrap();
    let chain = bench
        .ca
        .sign_runner_at(&request.csr_pem, &runner.id.to_string(), ends - RUNNER_LIFETIME);
    runner.leaf = Leaf::from_pem(&chain.unwrap(), &request.key_pem).unwrap();
    let mut peer = bench.session(&runner, 5).await;
    let left = ends.duration_since(SystemTime::now()).unwrap_or_default();
    // Certificates know whole seconds only.
    tokio::time::sleep(left + Duration::from_secs(1)).await;
    let csr = runner.leaf.renewal().unwrap().csr_pem;
    peer.send(FromRunner::Renew { csr }).await;
    let (reason, retry) = peer.refused().await;
    assert!(reason.contains("certificate has expired") && retry, "{reason}");
    bench.stop().await;
}
