//! Whether a stream keeps what it has accepted as the log does: on the disks of a quorum of three servers or more.
//!
//! It is checked at the start, and again and again, since others may change it. While NATS does not answer, the last verdict stands.

use std::time::Duration;

use async_nats::{Client, RequestErrorKind, connection::State as Connection};
use futures::future::join_all;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{
    NatsStream,
    connection::NatsConnection,
    nats::{Group, NO_SUCH_STREAM},
};
use crate::{
    consensus::Consensus,
    hub::lock,
    model::{
        hub::{HubError, HubErrorKind, MailboxId, SEQUENCES, TopicPattern},
        text::sanitize,
    },
};

/// Between two checks of a stream that has passed, and of one that has not.
const AGAIN: Duration = Duration::from_secs(5);
const SOON: Duration = Duration::from_millis(500);

/// For how long NATS must know a repeat, at least. It is its default.
pub(super) const REPEATS_KNOWN: Duration = Duration::from_secs(120);

/// Only users of the system account are answered here.
const SERVERS: &str = "$SYS.REQ.SERVER.PING.JSZ";

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct NatsStreamConfig {
    subjects: Vec<String>,
    storage: String,
    num_replicas: usize,
    persist_mode: String,
    retention: String,
    discard: String,
    max_msgs: i64,
    max_bytes: i64,
    max_msgs_per_subject: i64,
    /// In nanoseconds.
    duplicate_window: u64,
    allow_direct: bool,
    allow_atomic: bool,
    no_ack: bool,
    sealed: bool,
}

impl NatsStreamConfig {
    /// All that has to be changed.
    fn flaws(&self, pattern: &TopicPattern) -> Vec<&'static str> {
        let covers = |subject: &String| {
            subject
                .parse()
                .is_ok_and(|subject: TopicPattern| subject.covers(pattern))
        };
        let refuses = self.discard == "new" || self.max_msgs <= 0 && self.max_bytes <= 0;
        let rules = [
            (
                self.subjects.iter().any(covers),
                "one of its `subjects` must cover the pattern",
            ),
            (self.storage == "file", "its `storage` must be `file`"),
            (self.num_replicas >= 3, "it must have three replicas or more"),
            (
                self.persist_mode != "async",
                "its `persist_mode` must not be `async`",
            ),
            (self.retention == "limits", "its `retention` must be `limits`"),
            (
                refuses,
                "its `discard` must be `new`, so that a full stream rejects new messages",
            ),
            (
                self.max_msgs_per_subject <= 0,
                "it must have no `max_msgs_per_subject`",
            ),
            (
                Duration::from_nanos(self.duplicate_window) >= REPEATS_KNOWN,
                "its `duplicate_window` must be 2 minutes or more",
            ),
            (self.allow_direct, "it must have `allow_direct`"),
            (
                self.allow_atomic,
                "it must have `allow_atomic`, which requires NATS 2.12 or later",
            ),
            (
                !self.no_ack && !self.sealed,
                "it must be neither `no_ack` nor `sealed`",
            ),
        ];
        rules
            .into_iter()
            .filter(|(holds, _)| !holds)
            .map(|(_, words)| words)
            .collect()
    }
}

impl NatsStream {
    pub(super) async fn keep_checked(&self, consensus: &Consensus) {
        let (settings, system) = (&self.settings, NatsConnection::default());
        tokio::join!(
            self.connection.maintain(settings, settings.login.as_ref()),
            system.maintain(settings, Some(&settings.system_login)),
            self.check_periodically(consensus, &system),
        );
    }

    async fn check_periodically(&self, consensus: &Consensus, system: &NatsConnection) {
        tokio::join!(self.connection.attempted(), system.attempted());
        let mut told = None;
        loop {
            let found = self.check(consensus, system).await;
            if told.as_ref() != Some(&found) {
                match &found {
                    Ok(()) => tracing::info!(stream = %self.settings.name, "the stream has passed its check"),
                    Err(why) if why.kind == HubErrorKind::Unavailable => tracing::warn!("{why}"),
                    Err(why) => tracing::error!("{why}"),
                }
            }
            {
                let is_verdict =
                    |one: &Result<(), HubError>| !one.as_ref().is_err_and(|why| why.kind.passes());
                let mut fitness = lock(&self.fitness);
                if is_verdict(&found) || !is_verdict(&fitness) {
                    fitness.clone_from(&found);
                }
            }
            sleep(if found.is_ok() { AGAIN } else { SOON }).await;
            told = Some(found);
        }
    }

    async fn check(&self, consensus: &Consensus, system: &NatsConnection) -> Result<(), HubError> {
        let settings = &self.settings;
        // Before the question, so that the stream is at least as far.
        let furthest = {
            let state = consensus.objects();
            let positions = state
                .mailboxes(MailboxId::FIRST)
                .filter_map(|(_, one)| one.position(&settings.name));
            positions.map(|position| position.next).max().unwrap_or(0)
        };
        let info = self.info().await?;
        match &info.error {
            Some(error) if error.err_code == NO_SUCH_STREAM => {
                return Err(settings.unfit("it does not exist: create it in NATS"));
            }
            Some(error) => return Err(self.failed(error.words())),
            None => {}
        }
        let flaws = info.config.flaws(&settings.pattern);
        if !flaws.is_empty() {
            return Err(settings.unfit(flaws.join("; ")));
        }
        if info.cluster.leader.is_empty() {
            return Err(self.failed("it has no leader"));
        }
        if info.state.last_seq >= SEQUENCES - 1 {
            return Err(
                settings.unfit("its sequence numbers are exhausted: use a new stream with another name")
            );
        }
        if info.state.last_seq + 1 < furthest {
            return Err(settings.unfit(format!(
                "it was recreated, and subscribers would skip its messages: create it with `first_seq` {furthest}"
            )));
        }
        let system = system.client().map_err(|why| self.failed(why))?;
        self.check_servers(&system, &info.cluster, info.config.num_replicas)
            .await
    }

    /// Each server that takes part must say that it syncs. One that is down is asked when it is back.
    async fn check_servers(&self, system: &Client, group: &Group, replicas: usize) -> Result<(), HubError> {
        let followers = group.replicas.iter().map(|one| (&one.name, one.current));
        let servers: Vec<_> = followers.chain([(&group.leader, true)]).collect();
        let answers = join_all(servers.iter().map(|(name, _)| self.syncs(system, name))).await;
        let answers: Vec<_> = answers.into_iter().collect::<Result<_, _>>()?;
        let told = || servers.iter().zip(&answers);
        if let Some(((name, _), _)) = told().find(|(_, syncs)| **syncs == Some(false)) {
            let name = sanitize(name, 80);
            return Err(self.settings.unfit(format!(
                "the server `{name}` does not sync its writes: set `sync_interval: always` in its `jetstream` block"
            )));
        }
        if answers.iter().flatten().count() <= replicas / 2
            || told().any(|((_, takes_part), syncs)| *takes_part && syncs.is_none())
        {
            return Err(self.failed(format!(
                "not all of its servers reported whether they sync their writes: \
                 `system_user` must be allowed to send requests to `{SERVERS}`"
            )));
        }
        Ok(())
    }

    /// `None` where the server does not answer.
    async fn syncs(&self, system: &Client, server: &str) -> Result<Option<bool>, HubError> {
        // The client would keep each question until it is connected again, and block all checks once it has too many.
        if system.connection_state() != Connection::Connected {
            return Ok(None);
        }
        let asked = json!({"server_name": server, "exact_match": true}).to_string();
        match system.request(SERVERS, asked.into()).await {
            Ok(answer) => {
                let answer = serde_json::from_slice::<Value>(&answer.payload).ok();
                let answer = answer.filter(|answer| answer["server"]["name"] == server && answer["data"].is_object());
                Ok(answer.map(|answer| answer["data"]["config"]["sync_always"] == true))
            }
            Err(error) if error.kind() == RequestErrorKind::NoResponders => Err(self.settings.unfit(
                "cannot verify that its servers sync their writes: `system_user` must be a user of the system account",
            )),
            Err(_) => Ok(None),
        }
    }
}
