//! Purging mailboxes and dead letters, and what the audit log records of that.

use quorate_client::{AuditFilter, Client, Page, types::DeadLettersRequest};
use quorate_model::hub::NewMessages;

use super::{create_inbox, ids, message, receive};
use crate::{stage::Stage, support::Cluster};

async fn fill_inbox(client: &Client, batches: u32) {
    create_inbox(client, 3600).await;
    for batch in 0..batches {
        let messages = (0..700)
            .map(|n| message(&format!("{batch}-{n}"), "a", 1))
            .collect();
        let sent = client.hub_batch(&NewMessages { messages }, None).await;
        assert_eq!(sent.unwrap().refusal, None);
    }
}

/// The object of the latest audit record of an operation.
async fn audited(client: &Client, operation: &str) -> String {
    let filter = AuditFilter {
        operation: Some(operation.into()),
        ..AuditFilter::default()
    };
    let records = client.audit(&filter, &Page::default()).await.unwrap().items;
    records[0].object.as_deref().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_line_purges_a_mailbox() {
    let stage = Stage::with_processes(&[]).await;
    let client = &stage.client;
    fill_inbox(client, 2).await;
    stage
        .fails("hub mailbox purge nobody", 3, "no mailbox `nobody`")
        .await;
    assert_eq!(
        stage.ok("hub mailbox purge inbox:ops").await,
        "messages purged from inbox:ops: 1400\n"
    );
    assert_eq!(audited(client, "mailboxes.purge").await, "inbox:ops");
    let is_free = async || client.hub_stats(&Page::default()).await.unwrap().bytes == 0;
    stage.cluster.eventually("the space is free", is_free).await;
    client.hub_send(&message("later", "a", 1), None).await.unwrap();
    assert_eq!(ids(&receive(client).await), ["later"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn purging_all_dead_letters_covers_an_inbox_that_was_just_deleted() {
    let cluster = Cluster::start(1).await;
    let client = cluster.patient_client(0);
    fill_inbox(&client, 6).await;
    client.delete_inbox(&"ops".parse().unwrap()).await.unwrap();
    let purged = client.purge_dead_letters(&DeadLettersRequest::all(None)).await;
    assert_eq!(purged.unwrap().count, 4200);
    assert_eq!(
        audited(&client, "dead_letters.purge").await,
        "200 dead letters of inbox:ops"
    );
}
