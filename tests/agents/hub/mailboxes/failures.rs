//! Lost payloads, and outages of the cluster.

use std::{fs, path::PathBuf, time::Duration};

use nix::sys::signal::Signal;
use quorate_client::{Page, types::DeadLettersRequest};
use quorate_model::{digest, hub::DeadReason};

use super::{create_inbox, ids, mailbox, message, receive};
use crate::support::Cluster;

const LARGE: usize = 100_000;

/// Sends a large message between two small ones of its series, and one of another series. Returns each manager's payload file.
async fn with_large_message() -> (Cluster, [PathBuf; 3]) {
    let cluster = Cluster::start(3).await;
    let client = cluster.client_of_all();
    create_inbox(&client, 3600).await;
    for (id, key, bytes) in [
        ("before", "a", 1),
        ("large", "a", LARGE),
        ("after", "a", 1),
        ("other", "b", 1),
    ] {
        client.hub_send(&message(id, key, bytes), None).await.unwrap();
    }
    let name = digest::of("x".repeat(LARGE).as_bytes()).unwrap().id.to_string();
    let files = [0, 1, 2].map(|at| cluster.data_dir(at).join("blobs").join(&name));
    cluster
        .eventually("all managers have the payload", async || {
            files.iter().all(|file| file.exists())
        })
        .await;
    (cluster, files)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_payload_makes_one_dead_letter() {
    let (cluster, files) = with_large_message().await;
    let client = cluster.patient_client(0);
    files.iter().for_each(|file| fs::remove_file(file).unwrap());
    assert_eq!(ids(&receive(&client).await), ["before", "after", "other"]);

    let number = client.dead_letters(None, &Page::default()).await.unwrap().items[0].number;
    let dead = client.dead_letter(number).await.unwrap();
    assert_eq!((dead.reason, dead.attempts), (DeadReason::PayloadLost, 0));
    assert!(dead.payload_lost && dead.message.text.is_none());
    let by_number = DeadLettersRequest::numbers(vec![number]);
    for which in [&by_number, &DeadLettersRequest::all(None)] {
        let refusal = client.resend_dead_letters(which).await.unwrap_err();
        assert_eq!(refusal.code(), Some("busy"), "{refusal}");
    }
    assert_eq!(client.purge_dead_letters(&by_number).await.unwrap().count, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_payload_on_an_unreachable_manager_delays_only_its_series() {
    let (mut cluster, files) = with_large_message().await;
    let leader = cluster.leader().await;
    let (client, away) = (cluster.patient_client(leader), (leader + 1) % 3);
    cluster.kill(away);
    for at in [leader, (leader + 2) % 3] {
        fs::remove_file(&files[at]).unwrap();
    }
    let first = receive(&client).await;
    assert_eq!(ids(&first), ["before", "other"]);
    client
        .inbox_ack(&"ops".parse().unwrap(), &[first[0].number])
        .await
        .unwrap();

    cluster.restart(away);
    cluster.serving().await;
    let rest = receive(&client).await;
    assert_eq!(ids(&rest), ["large", "after"]);
    assert_eq!(
        (rest[0].attempt, rest[0].text.as_ref().unwrap().len()),
        (1, LARGE)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deadline_that_passes_without_a_quorum_costs_no_attempt() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let (client, followers) = (
        cluster.patient_client(leader),
        [(leader + 1) % 3, (leader + 2) % 3],
    );
    create_inbox(&client, 3).await;
    client.hub_send(&message("held", "a", 1), None).await.unwrap();
    assert_eq!(ids(&receive(&client).await), ["held"]);
    followers
        .iter()
        .for_each(|at| cluster.signal(*at, Signal::SIGSTOP));
    tokio::time::sleep(Duration::from_secs(7)).await;
    followers
        .iter()
        .for_each(|at| cluster.signal(*at, Signal::SIGCONT));
    cluster.serving().await;
    cluster
        .eventually("the deadline ends", async || {
            mailbox(&client, "ops").await.in_flight == 0
        })
        .await;
    assert_eq!(mailbox(&client, "ops").await.dead_letters, 0);
    assert_eq!(receive(&client).await[0].attempt, 1);
}
