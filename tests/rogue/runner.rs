//! A runner that has joined properly, and then lies and floods.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use quorate_client::Condition;
use quorate_model::{
    AgentState, PlacementId,
    session::{FromManager, FromRunner, PlacementReport},
};
use tokio_util::sync::CancellationToken;

use crate::support::{
    Cluster,
    played::{ManagerAccess, Runner, invented, ready, runs},
};

/// Writes beside the flood.
const WRITES: u64 = 300;

/// Entries that managers and runners may write meanwhile for reasons of their own.
const OTHERS: u64 = 60;

/// Says again and again that agents run which do not exist, and that those of others have failed.
pub async fn flood(mut rogue: Runner, others: Vec<PlacementReport>, said: Arc<AtomicU64>) {
    loop {
        let Some((mut reader, mut writer)) = rogue.open().await else {
            // It was sent away, and comes back.
            tokio::time::sleep(Duration::from_millis(50)).await;
            continue;
        };
        let answers =
            tokio::spawn(async move { while let Ok(Some(_)) = reader.read::<FromManager>().await {} });
        loop {
            let from = said.fetch_add(200, Ordering::Relaxed);
            for n in from..from + 200 {
                let mut report = runs(&invented(1_000 + n));
                report.reason = "x".repeat(500);
                report.number = n;
                let _ = writer.push(&FromRunner::Report(report));
            }
            for report in &others {
                let mut report = report.clone();
                report.number = from;
                let _ = writer.push(&FromRunner::Report(report));
            }
            let beat = FromRunner::Heartbeat {
                seq: from,
                applied: 0,
            };
            if writer.push(&beat).is_err() || writer.flush().await.is_err() {
                break;
            }
        }
        answers.abort();
    }
}

/// Reports about agents that did not exist wrote 34 MiB a second into each manager's log, and others' writes took ten times
/// as long.
#[tokio::test(flavor = "multi_thread")]
async fn what_a_runner_invents_enters_no_log_and_stops_no_agent() {
    let cluster = Cluster::start(3).await;
    let access = ManagerAccess::of(&cluster, 3);
    let honest = Runner::join(access.clone(), 1).await;
    let end = CancellationToken::new();
    let honest = tokio::spawn(honest.live(end.clone()));
    cluster
        .eventually("the first is ready", async || ready(&cluster).await == 1)
        .await;
    let client = cluster.client_of_all();
    let spec = serde_json::json!({"name": "mine", "command": "sleep"});
    let deployed = client.deploy_agent(&serde_json::from_value(spec).unwrap()).await;
    deployed.unwrap();
    cluster
        .eventually("its agent runs", async || {
            let agent = client.agent("mine").await;
            agent.is_ok_and(|agent| agent.state == AgentState::Running)
        })
        .await;
    let before = client.agent("mine").await.unwrap();

    let rogue = Runner::join(access.clone(), 2).await;
    // Placements are numbered, so that it can guess.
    let theirs = (0..4).map(|n| PlacementReport {
        placement: PlacementId(n),
        epoch: before.epoch,
        state: AgentState::Failed,
        ..runs(&invented(1))
    });
    let said = Arc::new(AtomicU64::new(0));
    let rogue = tokio::spawn(flood(rogue, theirs.collect(), said.clone()));
    cluster
        .eventually("the rogue is heard", async || {
            said.load(Ordering::Relaxed) >= 5_000
        })
        .await;
    let heard = said.load(Ordering::Relaxed);
    let revision = async || client.cluster_status().await.unwrap().revision;
    let from = revision().await;
    for n in 0..WRITES {
        let name = format!("k{n}");
        let written = client.put_config(&name, "text/plain", "v", Condition::Any, None);
        written.await.unwrap();
    }
    assert!(
        said.load(Ordering::Relaxed) > heard + 1_000,
        "the flood went on meanwhile"
    );
    let entries = revision().await - from;
    assert!(
        entries <= WRITES + OTHERS,
        "{entries} entries for {WRITES} writes"
    );
    rogue.abort();

    let after = client.agent("mine").await.unwrap();
    let place = |agent: &quorate_client::types::AgentView| (agent.state, agent.container, agent.epoch);
    assert_eq!(place(&after), place(&before));
    end.cancel();
    let told = honest.await.unwrap();
    assert!(told.wrong.is_empty(), "{told:?}");
}
