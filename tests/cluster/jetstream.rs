//! Topics in JetStream: three real managers and three real nats-servers, which are killed, and written to by others.

use std::{collections::BTreeSet, ops::Range};

use data_encoding::BASE64;
use quorate_client::{
    Client, Page,
    types::{DeadLettersRequest, InboxRequest},
};
use quorate_model::{
    Name,
    hub::{
        DeadReason, FIRST_IN_NATS, MailboxPolicy, MessagePriority, MessageView, NackRequest, NewMessage,
        NewMessages, ReceiveRequest, SendAck, first_number_of,
    },
};
use serde_json::json;

use crate::support::{
    Cluster,
    nats::{NatsServers, ask},
};

fn message(to: &str, id: &str) -> NewMessage {
    NewMessage {
        id: Some(id.into()),
        text: Some(format!("text of {id}")),
        ..NewMessage::to(to.parse().unwrap())
    }
}

fn tick(id: &str) -> NewMessage {
    message("topic:ticks.eur", id)
}

fn ids(messages: &[MessageView]) -> Vec<&str> {
    messages.iter().map(|one| one.id.as_str()).collect()
}

fn numbers(messages: &[MessageView]) -> Vec<u64> {
    messages.iter().map(|one| one.number).collect()
}

/// Sends until all are accepted, as a sender does that gets no answer.
async fn send(cluster: &Cluster, messages: Vec<NewMessage>) -> Vec<SendAck> {
    let (client, mut accepted) = (cluster.client_of_all(), Vec::new());
    let sent = async || {
        let rest = NewMessages {
            messages: messages[accepted.len()..].to_vec(),
        };
        match client.hub_batch(&rest, None).await {
            Ok(some) => accepted.extend(some.accepted),
            Err(why) => eprintln!("not accepted yet: {why}"),
        }
        accepted.len() == messages.len()
    };
    cluster.eventually("the messages are accepted", sent).await;
    accepted
}

async fn refused(cluster: &Cluster, to: &str, code: &str, words: &str) {
    let client = cluster.client(0);
    let is_refused = async || {
        let answer = client.hub_send(&NewMessage::to(to.parse().unwrap()), None).await;
        answer.is_err_and(|why| why.code().is_none_or(|told| told == code) && why.to_string().contains(words))
    };
    cluster
        .eventually(&format!("`{to}` is refused: {words}"), is_refused)
        .await;
}

/// The reader of an inbox, which goes to another manager with each call.
struct Reader {
    inbox: Name,
    cursor: u64,
    calls: usize,
}

impl Reader {
    async fn of(cluster: &Cluster, inbox: &str, topics: &str) -> Self {
        let (inbox, subscribe) = (inbox.parse().unwrap(), vec![topics.parse().unwrap()]);
        let mailbox = MailboxPolicy {
            max_attempts: 2,
            ack_seconds: 600,
            ..MailboxPolicy::default()
        };
        cluster
            .client_of_all()
            .put_inbox(&inbox, &InboxRequest { subscribe, mailbox })
            .await
            .unwrap();
        Self {
            inbox,
            cursor: 0,
            calls: 0,
        }
    }

    fn client(&mut self, cluster: &Cluster) -> Client {
        self.calls += 1;
        cluster.client_from(self.calls % 3)
    }

    async fn receive(&mut self, cluster: &Cluster, max: u32, wait_seconds: u32) -> Vec<MessageView> {
        let asked = ReceiveRequest {
            ack: Vec::new(),
            max: Some(max),
            wait_seconds,
            after: Some(self.cursor),
        };
        let got = self
            .client(cluster)
            .inbox_receive(&self.inbox, &asked)
            .await
            .unwrap();
        self.cursor = got.cursor;
        got.messages
    }

    /// Waits for one at least.
    async fn take(&mut self, cluster: &Cluster, max: u32) -> Vec<MessageView> {
        let mut got = Vec::new();
        let comes = async || {
            got = self.receive(cluster, max, 1).await;
            !got.is_empty()
        };
        cluster.eventually("a message comes", comes).await;
        got
    }

    /// Gives the numbers that are unknown.
    async fn ack(&mut self, cluster: &Cluster, messages: &[MessageView]) -> Vec<u64> {
        self.client(cluster)
            .inbox_ack(&self.inbox, &numbers(messages))
            .await
            .unwrap()
            .unknown
    }

    async fn nack(&mut self, cluster: &Cluster, message: &MessageView, dead: bool) {
        let asked = NackRequest {
            numbers: vec![message.number],
            delay_seconds: 0,
            dead,
            reason: "no good".into(),
        };
        self.client(cluster)
            .inbox_nack(&self.inbox, &asked)
            .await
            .unwrap();
    }

    /// Takes and acknowledges messages, up to the one with this id.
    async fn until(&mut self, cluster: &Cluster, last: &str) -> Vec<MessageView> {
        let mut all: Vec<MessageView> = Vec::new();
        while all.last().is_none_or(|one| one.id != last) {
            let got = self.take(cluster, 100).await;
            self.ack(cluster, &got).await;
            all.extend(got);
        }
        all
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs NATS"]
async fn topics_in_jetstream_keep_our_promises() {
    let mut servers = NatsServers::new();
    let topics = [
        ("ticks.>", "TICKS"),
        ("single.>", "SINGLE"),
        ("absent.>", "ABSENT"),
    ];
    let topics = topics
        .map(|(pattern, stream)| servers.topics(pattern, stream))
        .join(", ");
    let mut cluster = Cluster::of(3)
        .set("hub.topics", format!("[{topics}]"))
        .start()
        .await;

    // All else is served while NATS is down.
    let mut reader = Reader::of(&cluster, "all", "ticks.>").await;
    refused(&cluster, "topic:ticks.eur", "no_quorum", "cannot connect to NATS").await;
    send(&cluster, vec![message("inbox:all", "plain")]).await;
    assert_eq!(ids(&reader.until(&cluster, "plain").await), ["plain"]);

    (0..3).for_each(|at| servers.run(at, true));
    let nats = servers.client().await;
    for (name, replicas) in [("TICKS", 3), ("SINGLE", 1)] {
        create_stream(&cluster, &nats, name, replicas).await;
    }
    refused(&cluster, "topic:single.a", "not_listening", "three replicas").await;
    refused(&cluster, "topic:absent.a", "not_listening", "does not exist").await;

    subscribers_get_what_is_theirs_once(&cluster, &mut reader).await;
    what_only_the_log_can_do_is_refused(&cluster).await;
    forgeries_are_passed_over(&cluster, &mut reader, &nats).await;
    what_fails_is_our_dead_letter(&cluster, &mut reader).await;
    let killed =
        nothing_is_lost_with_a_server_and_a_manager(&mut cluster, &mut reader, &mut servers, &nats).await;

    servers.run(killed, false);
    refused(
        &cluster,
        "topic:ticks.eur",
        "not_listening",
        "sync_interval: always",
    )
    .await;
    assert!(!cluster.log(0).contains("open-sesame"));
}

async fn create_stream(cluster: &Cluster, nats: &async_nats::Client, name: &str, replicas: u32) {
    let subjects = [format!("{}.>", name.to_lowercase())];
    let config = json!({"name": name, "subjects": subjects, "num_replicas": replicas, "allow_direct": true, "allow_atomic": true});
    let made = async || {
        ask(nats, &format!("STREAM.CREATE.{name}"), config.clone())
            .await
            .is_some()
    };
    cluster.eventually("the stream is made", made).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs NATS"]
async fn a_full_account_is_reported_as_a_full_mailbox() {
    let mut servers = NatsServers::new();
    servers.account_limits = "{ max_file: 10000 }";
    (0..3).for_each(|at| servers.run(at, true));
    let topics = format!("[{}]", servers.topics("ticks.>", "TICKS"));
    let cluster = Cluster::of(1).set("hub.topics", topics).start().await;
    create_stream(&cluster, &servers.client().await, "TICKS", 3).await;
    send(&cluster, vec![tick("small")]).await;
    let large = NewMessage {
        text: Some("x".repeat(60_000)),
        ..tick("large")
    };
    let refusal = cluster
        .patient_client(0)
        .hub_send(&large, None)
        .await
        .unwrap_err();
    assert_eq!(refusal.code(), Some("mailbox_full"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs NATS"]
async fn a_sealed_stream_is_a_refusal_and_not_an_unknown_outcome() {
    let mut servers = NatsServers::new();
    (0..3).for_each(|at| servers.run(at, true));
    let topics = format!("[{}]", servers.topics("ticks.>", "TICKS"));
    let cluster = Cluster::of(1).set("hub.topics", topics).start().await;
    let nats = servers.client().await;
    create_stream(&cluster, &nats, "TICKS", 3).await;
    send(&cluster, vec![tick("before")]).await;
    let is_sealed = async || {
        let Some(mut info) = ask(&nats, "STREAM.INFO.TICKS", json!({})).await else {
            return false;
        };
        info["config"]["sealed"] = true.into();
        ask(&nats, "STREAM.UPDATE.TICKS", info["config"].take())
            .await
            .is_some()
    };
    cluster.eventually("the stream is sealed", is_sealed).await;
    let words = "is rejected: NATS error: invalid operation on sealed stream";
    refused(&cluster, "topic:ticks.eur", "not_listening", words).await;
}

async fn subscribers_get_what_is_theirs_once(cluster: &Cluster, reader: &mut Reader) {
    let first = send(cluster, vec![message("topic:ticks.usd", "early")])
        .await
        .remove(0);
    assert_eq!(
        (first.number, first.recipients),
        (first_number_of("TICKS") + 1, 1)
    );
    let mut late = Reader::of(cluster, "usd", "ticks.usd").await;
    let sent = send(cluster, vec![tick("a"), message("topic:ticks.usd", "b")]).await;
    let again = send(cluster, vec![tick("a"), tick("c")]).await;
    assert_eq!(
        (again[0].number, again[0].repeated, sent[1].recipients),
        (sent[0].number, true, 2)
    );

    let got = reader.take(cluster, 1).await;
    assert_eq!((ids(&got), got[0].number), (vec!["early"], first.number));
    assert!(
        got[0].from.starts_with("operator:") && got[0].text.as_deref() == Some("text of early"),
        "{got:?}"
    );
    assert!(
        reader.receive(cluster, 9, 0).await.is_empty(),
        "nothing overtakes what is held"
    );
    assert_eq!(late.ack(cluster, &got).await, numbers(&got), "it never got that");
    // That answer was lost.
    reader.cursor = 0;
    let got = reader.until(cluster, "c").await;
    assert_eq!(ids(&got), ["early", "a", "b", "c"]);
    assert_eq!(
        (got[0].duplicate, got[0].attempt, got[3].duplicate),
        (true, 1, false)
    );
    assert_eq!(reader.ack(cluster, &got).await, numbers(&got), "they are settled");

    let got = late.take(cluster, 9).await;
    assert_eq!(ids(&got), ["b"]);
    cluster.client_of_all().delete_inbox(&late.inbox).await.unwrap();
}

async fn what_only_the_log_can_do_is_refused(cluster: &Cluster) {
    for (message, code) in [
        (
            NewMessage {
                priority: MessagePriority::High,
                ..tick("no")
            },
            "invalid_request",
        ),
        (
            NewMessage {
                delay_seconds: 1,
                ..tick("no")
            },
            "invalid_request",
        ),
        (
            NewMessage {
                text: Some("x".repeat(70_000)),
                ..tick("no")
            },
            "too_large",
        ),
    ] {
        let why = cluster
            .client_of_all()
            .hub_send(&message, None)
            .await
            .unwrap_err();
        assert!(
            why.code() == Some(code) && why.to_string().contains("JetStream"),
            "{why}"
        );
    }
}

async fn forgeries_are_passed_over(cluster: &Cluster, reader: &mut Reader, nats: &async_nats::Client) {
    let stored = ask(nats, "STREAM.MSG.GET.TICKS", json!({"seq": 1}))
        .await
        .unwrap();
    let mut bytes = BASE64
        .decode(stored["message"]["data"].as_str().unwrap().as_bytes())
        .unwrap();
    let sender = bytes.windows(9).position(|part| part == b"operator:").unwrap();
    bytes[sender..sender + 9].copy_from_slice(b"billing/1");
    for forged in [bytes, b"plain".to_vec(), Vec::new()] {
        let mut headers = async_nats::HeaderMap::new();
        headers.insert("Nats-Sequence", "999999");
        let answer = nats
            .request_with_headers("ticks.usd", headers, forged.into())
            .await
            .unwrap();
        assert!(
            !String::from_utf8_lossy(&answer.payload).contains("error"),
            "{answer:?}"
        );
    }
    send(cluster, vec![tick("true")]).await;
    assert_eq!(ids(&reader.until(cluster, "true").await), ["true"]);
}

async fn what_fails_is_our_dead_letter(cluster: &Cluster, reader: &mut Reader) {
    let client = cluster.client_of_all();
    send(cluster, vec![tick("poison"), tick("rejected"), tick("sound")]).await;
    let got = reader.take(cluster, 9).await;
    reader.nack(cluster, &got[0], false).await;
    let got = reader.take(cluster, 9).await;
    assert_eq!(
        (ids(&got), got[0].attempt, got[0].duplicate),
        (vec!["poison"], 2, true),
        "it comes alone"
    );
    reader.nack(cluster, &got[0], false).await;
    let got = reader.take(cluster, 1).await;
    reader.nack(cluster, &got[0], true).await;
    assert_eq!(ids(&reader.until(cluster, "sound").await), ["sound"]);

    let accepted = send(
        cluster,
        vec![NewMessage {
            ttl_seconds: Some(1),
            ..tick("expired")
        }],
    )
    .await;
    assert!(accepted[0].number >= FIRST_IN_NATS);
    // Only a receiver finds out that it has expired, and one that came earlier would get it.
    tokio::time::sleep(std::time::Duration::from_millis(1100)).await;
    send(cluster, vec![tick("fresh")]).await;
    assert_eq!(ids(&reader.until(cluster, "fresh").await), ["fresh"]);

    let dead = client.dead_letters(None, &Page::default()).await.unwrap().items;
    let told: Vec<_> = dead
        .iter()
        .map(|one| (one.message.id.as_str(), one.reason, one.attempts))
        .collect();
    assert_eq!(
        told,
        [
            ("poison", DeadReason::Attempts, 2),
            ("rejected", DeadReason::Rejected, 1),
            ("expired", DeadReason::Expired, 0)
        ]
    );
    assert_eq!(
        (dead[0].detail.as_str(), dead[0].message.text.as_deref()),
        ("no good", Some("text of poison"))
    );

    client
        .resend_dead_letters(&DeadLettersRequest::numbers(vec![dead[0].number, dead[1].number]))
        .await
        .unwrap();
    assert_eq!(
        ids(&reader.until(cluster, "rejected").await),
        ["poison", "rejected"]
    );
    let stats = client.hub_stats(&Page::default()).await.unwrap();
    let counts = stats.counts;
    assert_eq!(
        (
            stats.waiting,
            stats.dead_letters,
            counts.dead_lettered,
            counts.resent
        ),
        (0, 1, 3, 2)
    );
    assert_eq!(
        counts.accepted + counts.resent,
        counts.acknowledged + counts.dead_lettered
    );
}

/// Gives the server that it has killed.
async fn nothing_is_lost_with_a_server_and_a_manager(
    cluster: &mut Cluster,
    reader: &mut Reader,
    servers: &mut NatsServers,
    nats: &async_nats::Client,
) -> usize {
    let ticks = |range: Range<u32>| range.map(|n| tick(&n.to_string())).collect();
    send(cluster, ticks(0..300)).await;
    let mut got = reader.take(cluster, 100).await;
    let info = ask(nats, "STREAM.INFO.TICKS", json!({})).await.unwrap();
    let server = info["cluster"]["leader"].as_str().unwrap().parse().unwrap();
    let manager = cluster.leader().await;
    servers.kill(server);
    cluster.kill(manager);

    // The answer that it holds is lost, too. Half of what is sent are repeats.
    reader.cursor = 0;
    let (_, rest) = tokio::join!(send(cluster, ticks(200..400)), reader.until(cluster, "399"));
    got.extend(rest);
    let mut seen = BTreeSet::new();
    got.retain(|one| {
        let is_first = seen.insert(one.id.clone());
        assert!(is_first || one.duplicate, "{one:?}");
        is_first
    });
    assert_eq!(ids(&got), (0..400).map(|n| n.to_string()).collect::<Vec<_>>());

    // A manager that starts meanwhile takes the word of the two servers that are left.
    cluster.restart(manager);
    let client = cluster.client(manager);
    let accepts = async || client.hub_send(&tick("last"), None).await.is_ok();
    cluster
        .eventually("the manager that is back accepts a message", accepts)
        .await;
    server
}
