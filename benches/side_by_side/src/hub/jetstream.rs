//! JetStream: three `nats-server`, a stream of three replicas in files, and a durable pull consumer with explicit acknowledgements.
//!
//! Where there is a choice, it is the one that is cheaper for JetStream. There is no TLS. All senders share one connection, so
//! their publishes are pipelined. The stream keeps what is acknowledged, while a mailbox deletes it. Of the messages that
//! arrive together, only the last acknowledgement asks for a confirmation, and the consumer reads on meanwhile.

use std::{fs, path::Path, sync::Arc, time::Duration};

use anyhow::{Context, Result, anyhow, ensure};
use async_nats::{
    Client,
    jetstream::{
        self, ContextBuilder,
        consumer::{AckPolicy, PullConsumer, pull},
        message::PublishMessage,
        stream::{self, StorageType},
    },
};
use bytes::Bytes;
use futures::StreamExt;
use tokio::{process::Command, task::JoinSet};

use super::{
    PATIENCE,
    flow::{Flow, Sink, Source},
    until,
};
use crate::{
    cluster::{MEMBERS, RunDir},
    connect::free_ports,
    process::Process,
};

/// The name of the stream and of its subject.
const NAME: &str = "bench";

/// How long one question may take while the servers start. One that comes before their election is never answered.
const QUESTION: Duration = Duration::from_secs(2);

/// Three running servers. Dropping it kills them and removes their data, in this order.
pub struct JetStream {
    servers: Vec<Process>,
    /// Those for clients, and then those for routes.
    ports: [u16; 2 * MEMBERS],
    dir: RunDir,
}

impl JetStream {
    /// Starts the servers on fresh data, and makes the stream. If `synced`, they sync each write.
    pub async fn start(binary: &Path, dir: RunDir, synced: bool) -> Result<Self> {
        let mut all = Self {
            servers: Vec::with_capacity(MEMBERS),
            ports: free_ports()?,
            dir,
        };
        for member in 0..MEMBERS {
            let path = all.dir.path().join(format!("{}.conf", server_name(member)));
            let written = fs::write(&path, all.configuration(member, synced));
            written.with_context(|| format!("{} cannot be written", path.display()))?;
            let mut command = Command::new(binary);
            command.arg("--config").arg(&path);
            all.servers
                .push(Process::spawn(command, path.with_extension("log"))?);
        }
        let config = stream::Config {
            name: NAME.to_owned(),
            subjects: vec![NAME.to_owned()],
            storage: StorageType::File,
            num_replicas: MEMBERS,
            ..stream::Config::default()
        };
        let made = until("the start of JetStream", async || {
            Ok(all
                .context(0, QUESTION)
                .await?
                .create_stream(config.clone())
                .await?)
        });
        let said = || {
            all.servers
                .iter()
                .map(Process::last_words)
                .collect::<Vec<_>>()
                .join("\n--\n")
        };
        made.await
            .with_context(|| format!("the servers said:\n{}", said()))?;
        Ok(all)
    }

    fn configuration(&self, member: usize, synced: bool) -> String {
        let (name, (clients, routes)) = (server_name(member), self.ports.split_at(MEMBERS));
        let (client, route, store) = (clients[member], routes[member], self.dir.path().join(&name));
        let routes: Vec<_> = routes
            .iter()
            .map(|port| format!("nats://127.0.0.1:{port}"))
            .collect();
        let sync = if synced { ", sync_interval: always" } else { "" };
        format!(
            "server_name: {name}\nlisten: \"127.0.0.1:{client}\"\njetstream {{ store_dir: {store:?}{sync} }}\n\
             cluster {{ name: {NAME}, listen: \"127.0.0.1:{route}\", routes: {routes:?} }}\n"
        )
    }

    async fn context(&self, member: usize, patience: Duration) -> Result<jetstream::Context> {
        let client = async_nats::connect(format!("nats://127.0.0.1:{}", self.ports[member])).await?;
        Ok(ContextBuilder::new().timeout(patience).build(client))
    }

    /// The server that leads the stream, once the others have caught up with it.
    async fn leader(&self) -> Result<usize> {
        let stream = self.context(0, QUESTION).await?.get_stream(NAME).await?;
        let cluster = stream
            .cached_info()
            .cluster
            .as_ref()
            .context("the stream has no cluster")?;
        let current = cluster.replicas.iter().filter(|replica| replica.current).count();
        ensure!(current == MEMBERS - 1, "only {current} followers are current");
        let leader = (0..MEMBERS).find(|member| cluster.leader == Some(server_name(*member)));
        leader.context("the stream has no leader")
    }

    /// So many senders, and the receiver. As with Quorate, they are at the two servers that do not lead.
    pub async fn ends(&self, senders: usize, window: usize) -> Result<(Vec<Publisher>, Consumer)> {
        let leader = until("the stream's election", async || self.leader().await).await?;
        let publisher = Publisher(self.context((leader + 1) % MEMBERS, PATIENCE).await?);
        let receiving = self.context((leader + 2) % MEMBERS, PATIENCE).await?;
        let config = pull::Config {
            // Each row has one of its own, so that no pull of an earlier row takes its messages.
            durable_name: Some(format!("{NAME}-{:08x}", rand::random::<u32>())),
            deliver_policy: jetstream::consumer::DeliverPolicy::New,
            ack_policy: AckPolicy::Explicit,
            ack_wait: PATIENCE,
            // Only the window is to hold it back.
            max_ack_pending: i64::try_from(2 * window)?,
            ..pull::Config::default()
        };
        let consumer: PullConsumer = receiving.create_consumer_on_stream(config, NAME).await?;
        // This shows that it has a leader which is reached from here.
        let name = consumer.get_info().await?.name;
        let messages = consumer
            .stream()
            .max_messages_per_batch(2 * window)
            .messages()
            .await?;
        Ok((
            vec![publisher; senders],
            Consumer {
                context: receiving,
                name,
                messages,
                window,
            },
        ))
    }
}

fn server_name(member: usize) -> String {
    format!("server-{}", member + 1)
}

/// One of the senders.
#[derive(Clone)]
pub struct Publisher(jetstream::Context);

impl Source for Publisher {
    async fn send(&mut self, ids: Vec<String>, text: String) -> Result<()> {
        let (payload, mut answers) = (Bytes::from(text), Vec::with_capacity(ids.len()));
        for id in ids {
            let message = PublishMessage::build().payload(payload.clone()).message_id(id);
            answers.push(self.0.send_publish(NAME, message).await?);
        }
        for answer in answers {
            ensure!(!answer.await?.duplicate, "a message was taken for a repeat");
        }
        Ok(())
    }
}

/// The receiver.
pub struct Consumer {
    context: jetstream::Context,
    name: String,
    messages: pull::Stream,
    window: usize,
}

impl Sink for Consumer {
    async fn drain(self, flow: Arc<Flow>) -> Result<()> {
        let (mut arrivals, mut confirmations) = (self.messages.ready_chunks(self.window), JoinSet::new());
        while !flow.is_over() {
            tokio::select! {
                arrived = arrivals.next() => {
                    let arrived = arrived.context("the consumer has ended")?;
                    let messages = arrived.into_iter().collect::<Result<Vec<_>, _>>()?;
                    flow.received(messages.iter().map(|message| &message.payload[..]))?;
                    confirmations.spawn(acknowledge(self.context.client(), messages));
                }
                Some(confirmed) = confirmations.join_next() => flow.count(confirmed??),
            }
        }
        self.context.delete_consumer_from_stream(self.name, NAME).await?;
        Ok(())
    }
}

/// Gives their number once the last acknowledgement is confirmed. The server takes them in order.
async fn acknowledge(client: Client, messages: Vec<jetstream::Message>) -> Result<usize> {
    let (last, others) = messages.split_last().context("no message has arrived")?;
    for message in others {
        message.ack().await.map_err(|why| anyhow!(why))?;
    }
    // `double_ack` would subscribe anew for each answer.
    let subject = last.reply.clone().context("a message can't be acknowledged")?;
    let request = async_nats::Request::new().timeout(Some(PATIENCE));
    client
        .send_request(subject, request)
        .await
        .context("an acknowledgement was not confirmed")?;
    Ok(messages.len())
}
