//! The calls of the hub. A durable message always travels with an id, so it may be repeated at another manager. A transient
//! one is repeated only when it is certain that nobody took it.

use std::time::Duration;

use reqwest::Method;
use serde_json::json;
use smol_str::format_smolstr;

use super::{
    Client, ClientError, Page,
    agents::updates::with_unknown,
    request::send::Outgoing,
    types::{
        Changed, DeadLetterView, DeadLettersChanged, DeadLettersRequest, HubStats, HubTraffic, InboxRequest,
        List, MailboxPurged, MailboxView, PurgeMailboxRequest, TopicView,
    },
    watch::Feed,
};
use crate::model::{
    Name,
    hub::{
        AcceptedMessages, Address, MessageNumbers, MessageView, NackRequest, NewMessage, NewMessages,
        ReceiveRequest, ReceivedMessages, SendAck, SettledMessages, TopicPattern, is_transient,
    },
};

/// Selects the pairs that [`Client::hub_traffic`] returns.
#[derive(Debug, Clone, Default)]
pub struct TrafficFilter {
    /// The number of full minutes to include before the current one, from 1 to 15. The default is 5.
    pub minutes: Option<u32>,
    /// The exact name of the sender or the destination.
    pub name: Option<String>,
    /// Text that one of the two names contains, ignoring case.
    pub search: Option<String>,
    /// The maximum number of pairs. The default is 100.
    pub limit: Option<u32>,
}

/// What a manager may take beyond the time that it was asked to wait.
const BEYOND_WAIT: Duration = Duration::from_secs(10);

fn at(path: &str) -> String {
    format!("/api/v1/hub/{path}")
}

fn of_inbox(name: &Name, verb: &str) -> Outgoing {
    Outgoing::write(Method::POST, at(&format!("inboxes/{name}/{verb}")))
}

/// The idempotency key stands for the id of a single message that has none.
fn sending(verb: &str, messages: &[NewMessage]) -> Outgoing {
    let passes =
        |one: &NewMessage| one.transient || matches!(one.to, Address::Reply(number) if is_transient(number));
    match messages.iter().any(passes) {
        true => Outgoing::once(Method::POST, at(verb)),
        false => Outgoing::write(Method::POST, at(verb)),
    }
}

/// What a watch of topics tells.
#[derive(Debug, Clone)]
pub enum Watched {
    /// A message went by.
    Message(Box<MessageView>),
    /// The manager has dropped the watch for this reason. It is taken up again, and messages are missing.
    Dropped(String),
    /// The watch broke, and goes on now. What was sent meanwhile is missing.
    Resumed,
}

/// Topics that are being watched. A stream that breaks is taken up again, at any manager.
#[derive(Debug)]
pub struct HubWatch(Feed);

impl HubWatch {
    /// What comes next. Waits for managers to come back as long as it takes.
    ///
    /// # Errors
    /// [`ClientError::Refused`] when the managers no longer let it watch, [`ClientError::Answer`] when what they send is no
    /// stream of events.
    pub async fn next(&mut self) -> Result<Watched, ClientError> {
        loop {
            let Some(told) = self.0.next_or_gap().await? else {
                return Ok(Watched::Resumed);
            };
            match told.event.as_deref() {
                None => return told.read().map(Watched::Message),
                Some("dropped") => {
                    let last: serde_json::Value = told.read()?;
                    return Ok(Watched::Dropped(
                        last["reason"].as_str().unwrap_or_default().to_owned(),
                    ));
                }
                Some(_) => {}
            }
        }
    }
}

impl Client {
    /// Sends a message. `inbox` gets its receipts, or got the request that it answers.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn hub_send(&self, message: &NewMessage, inbox: Option<&Name>) -> Result<SendAck, ClientError> {
        let request = sending("send", std::slice::from_ref(message));
        self.json(request.query("inbox", inbox).json(message)?).await
    }

    /// Sends messages in their order, up to the first one that is refused.
    ///
    /// # Errors
    /// [`ClientError`], when not even the first one was accepted.
    pub async fn hub_batch(
        &self,
        batch: &NewMessages,
        inbox: Option<&Name>,
    ) -> Result<AcceptedMessages, ClientError> {
        let (mut batch, call) = (batch.clone(), rand::random::<u64>());
        for (place, message) in batch.messages.iter_mut().enumerate() {
            message
                .id
                .get_or_insert_with(|| format_smolstr!("{call:016x}-{place:03}"));
        }
        let request = sending("batch", &batch.messages);
        self.json(request.query("inbox", inbox).json(&batch)?).await
    }

    /// Sends a request, and waits for its first reply. `timeout` is rounded up to seconds, of which there are 60 at most.
    ///
    /// # Errors
    /// [`ClientError`]; `no_reply` when none came in that time.
    pub async fn hub_request(
        &self,
        message: &NewMessage,
        timeout: Duration,
    ) -> Result<MessageView, ClientError> {
        let seconds = timeout.as_millis().div_ceil(1000).max(1);
        let mut request = sending("request", std::slice::from_ref(message)).query("timeout", Some(seconds));
        request.within = timeout.saturating_add(BEYOND_WAIT);
        self.json(request.json(message)?).await
    }

    /// Makes an inbox, or changes it.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn put_inbox(&self, name: &Name, asked: &InboxRequest) -> Result<Changed, ClientError> {
        let mailboxes = Outgoing::read(at("mailboxes")).query("name", Some(name));
        let original = self
            .original::<List<MailboxView>>(mailboxes.query("limit", Some(1000)))
            .await?;
        let listed = original
            .as_ref()
            .and_then(|original| original.sent["items"].as_array());
        let address = format!("inbox:{name}");
        let mut asked = json!(asked);
        if let Some(index) = listed.and_then(|all| all.iter().position(|one| one["address"] == address)) {
            let policy = format!("/items/{index}/policy");
            asked["mailbox"] = with_unknown(asked["mailbox"].take(), original.as_ref(), &policy);
        }
        let request = Outgoing::write(Method::PUT, at(&format!("inboxes/{name}")));
        self.json(request.json(&asked)?).await
    }

    /// Deletes an inbox. What waits in it becomes dead letters.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn delete_inbox(&self, name: &Name) -> Result<Changed, ClientError> {
        self.json(Outgoing::write(Method::DELETE, at(&format!("inboxes/{name}"))))
            .await
    }

    /// Takes messages out of an inbox. With `after`, those of an answer that was lost come again at once.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn inbox_receive(
        &self,
        name: &Name,
        asked: &ReceiveRequest,
    ) -> Result<ReceivedMessages, ClientError> {
        let mut request = of_inbox(name, "receive");
        if asked.wait_seconds > 0 {
            request.within = Duration::from_secs(asked.wait_seconds.into()) + BEYOND_WAIT;
        }
        self.json(request.json(asked)?).await
    }

    /// Acknowledges messages of an inbox.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn inbox_ack(&self, name: &Name, numbers: &[u64]) -> Result<SettledMessages, ClientError> {
        let numbers = numbers.to_vec();
        self.json(of_inbox(name, "ack").json(&MessageNumbers { numbers })?)
            .await
    }

    /// Refuses messages of an inbox.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn inbox_nack(&self, name: &Name, asked: &NackRequest) -> Result<SettledMessages, ClientError> {
        self.json(of_inbox(name, "nack").json(asked)?).await
    }

    /// Asks for more time for messages of an inbox.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn inbox_extend(&self, name: &Name, numbers: &[u64]) -> Result<SettledMessages, ClientError> {
        let numbers = numbers.to_vec();
        self.json(of_inbox(name, "extend").json(&MessageNumbers { numbers })?)
            .await
    }

    /// Watches topics from now on. Fails only when the first request does.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn hub_watch(&self, topics: &TopicPattern) -> Result<HubWatch, ClientError> {
        let request = Outgoing::read(at("watch")).query("topic", Some(topics));
        Feed::open(self, request).await.map(HubWatch)
    }

    /// The mailboxes: all, or those of the agent or the inbox with this name.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn mailboxes(
        &self,
        name: Option<&Name>,
        page: &Page,
    ) -> Result<List<MailboxView>, ClientError> {
        self.json(page.on(Outgoing::read(at("mailboxes"))).query("name", name))
            .await
    }

    /// Drops all messages of a replica, of an inbox, or of an agent and all its replicas.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn purge_mailbox(&self, address: &Address) -> Result<MailboxPurged, ClientError> {
        let asked = PurgeMailboxRequest {
            address: address.clone(),
        };
        self.json(Outgoing::write(Method::POST, at("mailboxes/purge")).json(&asked)?)
            .await
    }

    /// What is subscribed to, and by whom.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn hub_topics(&self, page: &Page) -> Result<List<TopicView>, ClientError> {
        self.json(page.on(Outgoing::read(at("topics")))).await
    }

    /// What the hub of the whole cluster holds.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn hub_stats(&self, fresh: &Page) -> Result<HubStats, ClientError> {
        self.json(fresh.on(Outgoing::read(at("stats")))).await
    }

    /// The busiest pairs of sender and destination in the last minutes. It needs no quorum.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn hub_traffic(&self, filter: &TrafficFilter) -> Result<HubTraffic, ClientError> {
        let request = Outgoing::read(at("traffic"))
            .query("minutes", filter.minutes)
            .query("name", filter.name.as_ref())
            .query("search", filter.search.as_ref())
            .query("limit", filter.limit);
        self.json(request).await
    }

    /// The dead letters, the oldest first: all, or those of the agent or the inbox with this name.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn dead_letters(
        &self,
        name: Option<&Name>,
        page: &Page,
    ) -> Result<List<DeadLetterView>, ClientError> {
        self.json(page.on(Outgoing::read(at("dead-letters"))).query("name", name))
            .await
    }

    /// A dead letter with its whole payload.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn dead_letter(&self, number: u64) -> Result<DeadLetterView, ClientError> {
        self.json(Outgoing::read(at(&format!("dead-letters/{number}"))))
            .await
    }

    /// Sends dead letters again.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn resend_dead_letters(
        &self,
        which: &DeadLettersRequest,
    ) -> Result<DeadLettersChanged, ClientError> {
        self.json(Outgoing::write(Method::POST, at("dead-letters/resend")).json(which)?)
            .await
    }

    /// Removes dead letters for good.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn purge_dead_letters(
        &self,
        which: &DeadLettersRequest,
    ) -> Result<DeadLettersChanged, ClientError> {
        self.json(Outgoing::write(Method::POST, at("dead-letters/purge")).json(which)?)
            .await
    }
}
