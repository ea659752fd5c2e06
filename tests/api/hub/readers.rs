//! Those who read the hub for long: watchers, the reader of an inbox while managers die, and the command line.

use std::{cell::Cell, process::Stdio, time::Duration};

use futures::{StreamExt, stream};
use quorate_client::{ClientError, HubWatch, Page, Watched, types::TokenRequest};
use quorate_model::{
    Role,
    hub::{MessageView, NewMessage, NewMessages, ReceiveRequest},
};
use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    time::{Instant, sleep, timeout},
};

use super::messages::{inbox, patient, text};
use crate::{
    cli::everyday::Shell,
    manager::Http,
    support::{Cluster, PATIENCE},
};

async fn next(watch: &mut HubWatch) -> Result<Watched, ClientError> {
    timeout(PATIENCE, watch.next())
        .await
        .expect("the watch tells something")
}

async fn message(watch: &mut HubWatch) -> MessageView {
    match next(watch).await.unwrap() {
        Watched::Message(message) => *message,
        other => panic!("no message: {other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thousand_watch_and_a_slow_one_is_dropped_with_a_last_word() {
    quorate_runtime::machine::raise_open_files().unwrap();
    let mut cluster = Cluster::start(3).await;
    let (client, other) = (cluster.patient_client(0), cluster.patient_client(1));
    let watch = async |topics: &str| client.hub_watch(&topics.parse().unwrap()).await.unwrap();
    let mut all: Vec<_> = stream::iter(0..1000)
        .map(|_| watch("news.>"))
        .buffer_unordered(20)
        .collect()
        .await;

    // The buffers of a connection take some megabytes before the manager has to keep anything.
    let (mut slow, mut quick) = (watch("bulk").await, watch("bulk").await);
    let bulk = NewMessage {
        transient: true,
        ..text("topic:bulk", "x".repeat(60 << 10))
    };
    let (batch, http) = (
        NewMessages {
            messages: vec![bulk; 10],
        },
        Http::of(&cluster, 0),
    );
    let is_dropped = async || {
        client.hub_batch(&batch, None).await.unwrap();
        for _ in &batch.messages {
            message(&mut quick).await;
        }
        String::from_utf8_lossy(&http.get("/metrics").await.body)
            .contains("\nquorate_hub_watchers_dropped_total 1\n")
    };
    cluster.eventually("the slow one is dropped", is_dropped).await;
    let last = loop {
        match next(&mut slow).await.unwrap() {
            Watched::Message(_) => {}
            last => break last,
        }
    };
    assert!(
        matches!(&last, Watched::Dropped(why) if why.contains("behind")),
        "{last:?}"
    );
    assert!(matches!(next(&mut slow).await, Ok(Watched::Resumed)));

    other.hub_send(&text("topic:news.eur", "up"), None).await.unwrap();
    for watch in &mut all {
        assert_eq!(message(watch).await.text.as_deref(), Some("up"));
    }

    let asked = TokenRequest {
        name: "brief".parse().unwrap(),
        role: Role::Operator,
        expires_in_seconds: None,
    };
    let token = client.create_token(&asked).await.unwrap().token;
    let mut brief = cluster
        .client_as(0, &token)
        .hub_watch(&">".parse().unwrap())
        .await
        .unwrap();
    client.revoke_token("brief").await.unwrap();
    assert_eq!(
        next(&mut brief).await.unwrap_err().status(),
        Some(401),
        "it ends with its token"
    );

    // Neither they nor a call that waits keep a manager from stopping.
    let idle = inbox(&client, "idle", &[], patient()).await;
    let number = client
        .hub_send(&text("inbox:idle", "x"), None)
        .await
        .unwrap()
        .number;
    let mut asked = ReceiveRequest {
        wait_seconds: 30,
        ..ReceiveRequest::default()
    };
    client.inbox_receive(&idle, &asked).await.unwrap();
    asked.ack.push(number);
    let once = cluster.client(0);
    let stop = async {
        let waits = async || other.hub_stats(&Page::default()).await.unwrap().waiting == 0;
        cluster
            .eventually("the call has acknowledged, and waits", waits)
            .await;
        cluster.terminate(0).await;
    };
    let (ended, ()) = tokio::join!(once.inbox_receive(&idle, &asked), stop);
    assert_eq!(ended.unwrap_err().code(), Some("stopping"));
}

/// Makes a call until a manager answers it.
async fn answered<T>(call: impl AsyncFn() -> Result<T, ClientError>) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        match call().await {
            Ok(answer) => return answer,
            Err(error) => {
                let passes = error.is_passing() || matches!(error, ClientError::Unknown(_));
                assert!(passes && Instant::now() < deadline, "{error}");
            }
        }
        sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscriber_goes_on_across_three_managers_that_are_killed_in_turn() {
    let mut cluster = Cluster::start(3).await;
    let (sender, reader) = (cluster.client_from(1), cluster.client_from(0));
    let name = inbox(&reader, "reader", &["run.>"], patient()).await;
    let (seen, goes_on) = (Cell::new(0_u64), Cell::new(true));
    let send = async {
        for id in 0_u64.. {
            let is_last = !goes_on.get();
            let to = if is_last {
                "topic:run.last"
            } else {
                "topic:run.more"
            };
            let message = NewMessage {
                id: Some(id.to_string().into()),
                ..text(to, "x")
            };
            answered(async || sender.hub_send(&message, None).await).await;
            if is_last {
                break;
            }
        }
    };
    let read = async {
        let mut asked = ReceiveRequest {
            max: Some(7),
            wait_seconds: 5,
            after: Some(0),
            ack: Vec::new(),
        };
        loop {
            let got = answered(async || reader.inbox_receive(&name, &asked).await).await;
            for message in &got.messages {
                let id: u64 = message.id.parse().unwrap();
                assert!(
                    id == seen.get() || id < seen.get() && message.duplicate,
                    "{message:?} after {seen:?}"
                );
                seen.set(seen.get().max(id + 1));
            }
            (asked.after, asked.ack) = (
                Some(got.cursor),
                got.messages.iter().map(|one| one.number).collect(),
            );
            if got
                .messages
                .last()
                .is_some_and(|last| last.to.to_string() == "topic:run.last")
            {
                break answered(async || reader.inbox_ack(&name, &asked.ack).await).await;
            }
        }
    };
    let kill = async {
        let more_come = async |cluster: &Cluster| {
            let before = seen.get();
            cluster
                .eventually("messages come", async || seen.get() > before + 20)
                .await;
        };
        // The reader turns to the next manager, which is the next to die.
        for at in 0..3 {
            more_come(&cluster).await;
            cluster.kill(at);
            more_come(&cluster).await;
            cluster.restart(at);
            cluster.serving().await;
        }
        goes_on.set(false);
    };
    timeout(3 * PATIENCE, async { tokio::join!(send, read, kill) })
        .await
        .expect("the last message comes");
    let stats = reader.hub_stats(&Page::default()).await.unwrap();
    assert_eq!(
        (stats.counts.accepted, stats.counts.acknowledged),
        (seen.get(), seen.get())
    );
    assert_eq!((stats.waiting, stats.dead_letters), (0, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_line_sends_reads_and_mends() {
    let cluster = Cluster::start(1).await;
    let shell = Shell::at(&cluster, 1);
    let says = async |line: &str, code: i32, words: &str| {
        let said = shell.ends(line, code).await;
        assert!(said.contains(words), "{line}: `{words}` is not in {said}");
        said
    };
    let mut watcher = shell.command("hub subscribe shop.> -n 1 -o json");
    let mut watcher = watcher
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut notes = BufReader::new(watcher.stderr.take().unwrap()).lines();
    assert_eq!(notes.next_line().await.unwrap().unwrap(), "-- watching shop.>");

    says(
        "hub inbox put ops --subscribe shop.> --ack 1h",
        0,
        "inbox ops created",
    )
    .await;
    says("hub inbox put ops --max-attempts 2", 0, "inbox ops updated").await;
    says(
        r#"hub send topic:shop.sold --json {"order":17} --id a --header k=v"#,
        0,
        "for 1 mailbox",
    )
    .await;
    says(
        r#"hub send topic:shop.sold --json {"order":17} --id a"#,
        0,
        "already accepted",
    )
    .await;
    let watched = timeout(PATIENCE, watcher.wait_with_output())
        .await
        .unwrap()
        .unwrap();
    let watched: Value = serde_json::from_slice(&watched.stdout).unwrap();
    assert!(
        watched["json"]["order"] == 17 && watched["headers"]["k"] == "v",
        "{watched}"
    );

    std::fs::write(cluster.bundle().join("payload"), "a\n\u{1b}[2J").unwrap();
    let trace = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    says(
        &format!("hub send inbox:ops -f payload --priority high --traceparent {trace}"),
        0,
        "accepted",
    )
    .await;
    says("hub mailbox ops", 0, "shop.>").await;
    says("hub topics", 0, "inbox:ops").await;
    let line = r"operator:admin -> inbox:ops trace=4bf92f3577b34da6a3ce929d0e0e4736: a\n\u{1b}[2J";
    says("hub subscribe --inbox ops -n 1", 0, line).await;
    says(
        "hub subscribe news --inbox ops -n 1",
        0,
        r#"topic:shop.sold: {"order":17}"#,
    )
    .await;
    says(
        "hub mailbox -o jsonpath={.items[0].waiting}/{.items[0].policy.ack_seconds}",
        0,
        "0/3600",
    )
    .await;

    let reply = async {
        let asked = says("hub subscribe --inbox ops -n 1", 0, "EUR?").await;
        assert!(asked.contains("request="), "{asked}");
    };
    let (silence, ()) = tokio::join!(
        says("hub request inbox:ops EUR? --wait 1s --ttl 1h", 6, "--id"),
        reply
    );
    // The API's advice names its own fields, and the command's advice replaces it.
    assert!(!silence.contains("ttl_seconds"), "{silence}");
    let answer = async {
        let (client, ops) = (cluster.patient_client(0), "ops".parse().unwrap());
        let asked = ReceiveRequest {
            wait_seconds: 30,
            ..ReceiveRequest::default()
        };
        let number = client.inbox_receive(&ops, &asked).await.unwrap().messages[0].number;
        says(
            &format!("hub send reply:{number} 1.08 --inbox ops"),
            0,
            "accepted",
        )
        .await;
    };
    tokio::join!(says("hub request inbox:ops USD? --wait 2m", 0, "1.08\n"), answer);

    says("hub send nobody x", 3, "no agent").await;
    says("hub send inbox:ops --json {", 2, "not valid JSON").await;
    says("hub send inbox:ops --json [1] --delay 1h", 0, "accepted").await;
    says("hub inbox rm ops", 0, "inbox ops deleted").await;
    says("hub dead-letters ls ops", 0, "mailbox_removed").await;
    let number = shell.ends("hub dead-letters ls -q", 0).await;
    says(&format!("hub dead-letters get {}", number.trim()), 0, "\n[1]\n").await;
    says(
        &format!("hub dead-letters get {} -o yaml", number.trim()),
        0,
        "- 1\n",
    )
    .await;
    says("hub dead-letters resend --all", 4, "no inbox").await;
    says("hub dead-letters purge --all --name ops", 0, ": 1").await;
    says("hub stats -o jsonpath=.counts.purged", 0, "1").await;
    says("events --kind mailbox", 0, "dead_letters").await;

    says(
        "agent deploy --name web --subscribe a.* --allow-send bill-* --allow-read b.> -- sleep 1",
        0,
        "web",
    )
    .await;
    says(
        "agent get web -o jsonpath={.spec.subscribe[0]},{.spec.allow.read[0]}",
        0,
        "a.*,b.>",
    )
    .await;
}
