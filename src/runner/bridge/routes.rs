//! Assigns each message of a server to one of the HTTP responses that are open.
//!
//! A client that reads slowly never blocks the server: it loses notifications, but there is always room for its response.

use std::collections::VecDeque;

use serde_json::Value;
use tokio::sync::mpsc;

use crate::http::json_text::{find, string};

/// The messages that wait for one client.
const QUEUED: usize = 64;

/// The part of that room which notifications leave to the server's requests, and to its response.
const RESERVED: usize = 8;

pub(super) const PROGRESS_TOKEN: [&str; 3] = ["params", "_meta", "progressToken"];

/// The members in which a notification names the request that it belongs to, by its progress token or by its id.
pub(super) const NOTIFIED_TOKEN: [&str; 2] = ["params", "progressToken"];
pub(super) const SUBSCRIPTION: [&str; 3] = ["params", "_meta", "io.modelcontextprotocol/subscriptionId"];
pub(super) const CANCELLED_ID: [&str; 2] = ["params", "requestId"];

pub(super) fn is_response(message: &str) -> bool {
    find(message, &["method"]).is_none()
}

fn value(message: &str, path: &[&str]) -> Option<Value> {
    serde_json::from_str(find(message, path)?).ok()
}

/// A request that has no response yet.
#[derive(Debug)]
struct Pending {
    id: Option<Value>,
    progress_token: Option<Value>,
    client: mpsc::Sender<String>,
}

#[derive(Debug, Default)]
pub(super) struct Routes {
    /// Oldest first.
    pending: Vec<Pending>,
    /// Whether the process serves one session. Otherwise a message that names no request could belong to anyone, and is dropped.
    pub has_one_client: bool,
    /// The session's `GET` stream, and what was sent while no stream was open.
    listener: Option<mpsc::Sender<String>>,
    backlog: VecDeque<String>,
    is_closed: bool,
    has_succeeded: bool,
}

impl Routes {
    /// Returns the messages for a request, up to its response. They end early if the server does.
    pub fn expect(&mut self, request: &str) -> mpsc::Receiver<String> {
        let (client, messages) = mpsc::channel(QUEUED);
        self.pending.retain(|pending| !pending.client.is_closed());
        if !self.is_closed {
            self.backlog
                .drain(..)
                .for_each(|message| drop(client.try_send(message)));
            self.pending.push(Pending {
                id: value(request, &["id"]),
                progress_token: value(request, &PROGRESS_TOKEN),
                client,
            });
        }
        messages
    }

    /// Returns the messages that belong to no request. An earlier listener's stream ends.
    pub fn listen(&mut self) -> mpsc::Receiver<String> {
        let (client, messages) = mpsc::channel(QUEUED);
        self.backlog
            .drain(..)
            .for_each(|message| drop(client.try_send(message)));
        self.listener = (!self.is_closed).then_some(client);
        messages
    }

    /// Stops waiting for the request that a `notifications/cancelled` names, because it may never get a response.
    pub fn cancel(&mut self, notification: &str) {
        let id = value(notification, &CANCELLED_ID);
        self.pending.retain(|pending| pending.id != id);
    }

    pub fn deliver(&mut self, message: String) {
        if is_response(&message) {
            self.has_succeeded = self.has_succeeded || find(&message, &["result"]).is_some();
            let id = value(&message, &["id"]);
            let answered = self.pending.iter().position(|pending| pending.id == id);
            return answered
                .into_iter()
                .for_each(|at| drop(self.pending.remove(at).client.try_send(message.clone())));
        }
        let is_cancellation = !self.has_one_client
            && string(&message, &["method"]).as_deref() == Some("notifications/cancelled");
        let id = value(
            &message,
            if is_cancellation {
                &CANCELLED_ID
            } else {
                &SUBSCRIPTION
            },
        );
        let token = value(&message, &NOTIFIED_TOKEN);
        let mut open = self.pending.iter().filter(|pending| !pending.client.is_closed());
        let named = open
            .clone()
            .find(|one| id.is_some() && one.id == id || token.is_some() && one.progress_token == token);
        let request = named.or_else(|| open.next_back().filter(|_| self.has_one_client));
        let listener = self.listener.as_ref().filter(|client| !client.is_closed());
        let reserved = if find(&message, &["id"]).is_some() {
            1
        } else {
            RESERVED
        };
        match request.map(|pending| &pending.client).or(listener) {
            Some(client) if client.capacity() > reserved => drop(client.try_send(message.clone())),
            None if self.has_one_client && self.backlog.len() + reserved < QUEUED => {
                self.backlog.push_back(message.clone())
            }
            _ => {}
        }
        if is_cancellation {
            self.cancel(&message);
        }
    }

    /// Whether the process is idle, and has answered every request with an error.
    pub fn is_useless(&self) -> bool {
        !self.has_succeeded && !self.has_clients()
    }

    pub fn has_clients(&self) -> bool {
        let clients = self.pending.iter().map(|pending| &pending.client);
        clients.chain(&self.listener).any(|client| !client.is_closed())
    }

    /// Ends all streams, and any that are opened later.
    pub fn close(&mut self) {
        *self = Self {
            is_closed: true,
            ..Self::default()
        };
    }

    pub fn is_closed(&self) -> bool {
        self.is_closed
    }
}

#[cfg(test)]
mod tests {
    use std::iter::from_fn;

    use super::*;

    const LOG: &str = r#"{"method":"notifications/message"}"#;

    fn received(messages: &mut mpsc::Receiver<String>) -> Vec<String> {
        from_fn(|| messages.try_recv().ok()).collect()
    }

    #[test]
    fn clients_of_a_shared_process_get_only_their_own_messages() {
        let mut routes = Routes::default();
        let mut first = routes.expect(r#"{"id":1,"params":{"_meta":{"progressToken":1}}}"#);
        let mut second = routes.expect(r#"{"id":2}"#);
        let progress = r#"{"method":"notifications/progress","params":{"progressToken":1}}"#;
        for message in [LOG, progress, r#"{"id":2}"#, r#"{"id":3}"#] {
            routes.deliver(message.into());
        }
        assert_eq!(received(&mut first), [progress]);
        assert_eq!(received(&mut second), [r#"{"id":2}"#]);
        assert!(second.is_closed() && !first.is_closed());
    }

    #[test]
    fn a_slow_client_loses_notifications_but_not_its_response() {
        let mut routes = Routes {
            has_one_client: true,
            ..Routes::default()
        };
        const QUESTION: &str = r#"{"id":0,"method":"roots/list"}"#;
        const RESPONSE: &str = r#"{"id":"\u0061"}"#;
        routes.deliver(QUESTION.into());
        let mut request = routes.expect(r#"{"id":"a"}"#);
        (0..2 * QUEUED).for_each(|_| routes.deliver(LOG.into()));
        for message in [QUESTION, RESPONSE, LOG] {
            routes.deliver(message.into());
        }
        let mut messages = received(&mut request);
        assert!(messages.len() <= QUEUED);
        messages.dedup();
        assert_eq!(messages, [QUESTION, LOG, QUESTION, RESPONSE]);
        assert_eq!(received(&mut routes.listen()), [LOG]);
    }
}
