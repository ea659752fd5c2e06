//! Limits of mailboxes, and fairness between their users.

mod failures;
mod fairness;
mod purging;

use quorate_client::{
    Client, Page,
    types::{InboxRequest, MailboxView},
};
use quorate_model::hub::{MailboxPolicy, MessageView, NewMessage, ReceiveRequest};

/// Creates the inbox `ops`, in which one failed attempt makes a dead letter.
async fn create_inbox(client: &Client, ack_seconds: u32) {
    let mailbox = MailboxPolicy {
        ack_seconds,
        max_attempts: 1,
        ..MailboxPolicy::default()
    };
    let asked = InboxRequest {
        mailbox,
        ..InboxRequest::default()
    };
    client.put_inbox(&"ops".parse().unwrap(), &asked).await.unwrap();
}

/// A message for the inbox `ops`.
fn message(id: &str, key: &str, bytes: usize) -> NewMessage {
    NewMessage {
        id: Some(id.into()),
        key: Some(key.into()),
        text: Some("x".repeat(bytes)),
        ..NewMessage::to("inbox:ops".parse().unwrap())
    }
}

/// Waits for messages in the inbox `ops`.
async fn receive(client: &Client) -> Vec<MessageView> {
    let asked = ReceiveRequest {
        max: Some(10),
        wait_seconds: 30,
        ..ReceiveRequest::default()
    };
    client
        .inbox_receive(&"ops".parse().unwrap(), &asked)
        .await
        .unwrap()
        .messages
}

fn ids(messages: &[MessageView]) -> Vec<&str> {
    messages.iter().map(|one| one.id.as_str()).collect()
}

async fn mailbox(client: &Client, name: &str) -> MailboxView {
    let listed = client
        .mailboxes(Some(&name.parse().unwrap()), &Page::default())
        .await;
    listed.unwrap().items.remove(0)
}
