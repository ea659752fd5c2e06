//! An inbox, and the calls that all its readers make.

use async_trait::async_trait;
use serde_json::{Value, json};

use quorate_client::types::{InboxRequest, MailboxView};
use quorate_client::{Client, ClientError, Page};
use quorate_model::Name;
use quorate_model::hub::{Address, MailboxPolicy, MessageView, ReceiveRequest, ReceivedMessages};

use super::backlog::large_payload;
use super::call;
use crate::checker::mailbox::{Answer, Got, Remains};
use crate::history::Notes;
use crate::workload::attempt::Outcome;
use crate::workload::client::{Ask, LastRead, WorkloadClient};

/// Short enough that deadlines pass under faults.
const ACK_SECONDS: u32 = 2;

/// The messages of one answer at most.
const MOST: u32 = 32;

/// Messages that a reader is done with: their numbers and their ids.
pub type Done = [(u64, String)];

/// An inbox as it is to be.
#[derive(Debug, Clone)]
pub struct Inbox {
    pub name: Name,
    asked: InboxRequest,
}

/// The id of a message. One whose payload is not its id gets one that nobody has sent.
pub fn id_of(message: &MessageView) -> String {
    match &message.text {
        Some(text) if message.id == *text || *text == large_payload(&message.id) => message.id.to_string(),
        other => format!("{} with the payload {other:?}", message.id),
    }
}

fn numbers(done: &Done) -> Vec<u64> {
    done.iter().map(|(number, _)| *number).collect()
}

fn ids(done: &Done) -> Value {
    done.iter().map(|(_, id)| id.as_str()).collect()
}

fn told(done: &Done, unknown: &[u64], messages: &[MessageView]) -> Value {
    let unknown = done.iter().filter(|(number, _)| unknown.contains(number));
    json!(Answer {
        messages: messages
            .iter()
            .map(|one| Got(id_of(one), one.number, one.duplicate))
            .collect(),
        unknown: unknown.map(|(_, id)| id.clone()).collect(),
    })
}

impl Inbox {
    pub fn new(name: &str, subscribe: &[&str], max_attempts: u32) -> Self {
        let asked = InboxRequest {
            subscribe: subscribe
                .iter()
                .map(|one| one.parse().expect("it is a pattern"))
                .collect(),
            mailbox: MailboxPolicy {
                ack_seconds: ACK_SECONDS,
                max_attempts,
                ..MailboxPolicy::default()
            },
        };
        let name = name.parse().expect("it is a name");
        Self { name, asked }
    }

    pub fn address(&self) -> Address {
        Address::Inbox(self.name.clone())
    }

    /// Makes it, and says whether that is certain.
    pub async fn put(&self, client: &mut WorkloadClient) -> bool {
        let (api, ask) = (
            client.manager().api.clone(),
            Ask::new("put", &self.name, Value::Null),
        );
        let answer = api.put_inbox(&self.name, &self.asked);
        call(client, ask, answer, |_| Value::Null).await.is_some()
    }

    /// Acknowledges, and takes messages. What was handed out after the cursor `after` comes again.
    pub async fn receive(
        &self,
        client: &mut WorkloadClient,
        done: &Done,
        after: u64,
        wait_seconds: u32,
    ) -> Option<ReceivedMessages> {
        let asked = ReceiveRequest {
            ack: numbers(done),
            max: Some(MOST),
            wait_seconds,
            after: Some(after),
        };
        let (api, ask) = (
            client.manager().api.clone(),
            Ask::new("receive", &self.name, ids(done)),
        );
        let answer = api.inbox_receive(&self.name, &asked);
        call(client, ask, answer, |got| told(done, &got.unknown, &got.messages)).await
    }

    /// Acknowledges, and says whether that is certain.
    pub async fn ack(&self, client: &mut WorkloadClient, done: &Done) -> bool {
        let (api, numbers) = (client.manager().api.clone(), numbers(done));
        let (ask, answer) = (
            Ask::new("ack", &self.name, ids(done)),
            api.inbox_ack(&self.name, &numbers),
        );
        let answered = call(client, ask, answer, |settled| told(done, &settled.unknown, &[]));
        answered.await.is_some()
    }

    /// Whether nothing waits in it. An empty answer does not say so: a series may rest.
    pub async fn is_empty(&self, client: &mut WorkloadClient) -> bool {
        let api = client.manager().api.clone();
        self.view(&api).await.is_ok_and(|view| view.waiting == 0)
    }

    async fn view(&self, api: &Client) -> Result<MailboxView, ClientError> {
        let listed = api.mailboxes(Some(&self.name), &Page::default()).await?.items;
        let found = listed.into_iter().find(|view| view.address == self.address());
        found.ok_or_else(|| ClientError::Answer("the inbox is not there".to_owned()))
    }

    /// Its counts and its dead letters; none while something waits in it.
    async fn remains(&self, api: &Client) -> Result<Option<Remains>, ClientError> {
        let view = self.view(api).await?;
        if view.waiting > 0 {
            return Ok(None);
        }
        let (counts, mut dead, mut page) = (view.counts, Vec::new(), Page::default());
        loop {
            let list = api.dead_letters(Some(&self.name), &page).await?;
            dead.extend(
                list.items
                    .iter()
                    .map(|one| (id_of(&one.message), one.reason, one.attempts)),
            );
            page.after = list.next;
            if page.after.is_none() {
                return Ok(Some(Remains { counts, dead }));
            }
        }
    }
}

#[async_trait]
impl LastRead for Inbox {
    async fn read(&self, client: &mut WorkloadClient) -> Outcome {
        let api = client.manager().api.clone();
        let answer = async {
            match self.remains(&api).await {
                Ok(Some(remains)) => Outcome::ok(Some(json!(remains)), Notes::default()),
                Ok(None) => Outcome::not_yet("messages still wait".to_owned()),
                Err(error) => Outcome::of_read(&error),
            }
        };
        client
            .call(Ask::new("read", &self.name, Value::Null), answer)
            .await
    }
}
