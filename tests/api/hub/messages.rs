//! The hub as operators have it, through the followers of three real managers.

use std::time::Duration;

use quorate_client::{
    AuditFilter, Client, EventFilter, Page,
    types::{DeadLettersRequest, InboxRequest, MailboxView},
};
use quorate_model::{
    EventType, Name, ObjectKind,
    hub::{
        DeadReason, MailboxPolicy, MessageKind, MessageView, NackRequest, NewMessage, NewMessages,
        ReceiveRequest,
    },
};
use serde_json::{Value, json};

use super::input::bad_input_is_refused_and_has_no_effect;
use crate::{manager::Http, support::Cluster};

pub const JSON: (&str, &str) = ("content-type", "application/json");
const TRACE: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

pub fn text(to: &str, text: impl Into<String>) -> NewMessage {
    NewMessage {
        text: Some(text.into()),
        ..NewMessage::to(to.parse().unwrap())
    }
}

pub async fn inbox(client: &Client, name: &str, topics: &[&str], mailbox: MailboxPolicy) -> Name {
    let subscribe = topics.iter().map(|topics| topics.parse().unwrap()).collect();
    let name = name.parse().unwrap();
    client
        .put_inbox(&name, &InboxRequest { subscribe, mailbox })
        .await
        .unwrap();
    name
}

/// No attempt fails because this machine is slow.
pub fn patient() -> MailboxPolicy {
    MailboxPolicy {
        ack_seconds: 3600,
        ..MailboxPolicy::default()
    }
}

/// Waits for the next messages of an inbox.
async fn take(client: &Client, inbox: &Name, max: u32) -> Vec<MessageView> {
    let asked = ReceiveRequest {
        max: Some(max),
        wait_seconds: 30,
        ..ReceiveRequest::default()
    };
    let messages = client.inbox_receive(inbox, &asked).await.unwrap().messages;
    assert!(!messages.is_empty(), "nothing came to {inbox}");
    messages
}

async fn figures(client: &Client, inbox: &Name) -> MailboxView {
    client
        .mailboxes(Some(inbox), &Page::default())
        .await
        .unwrap()
        .items
        .remove(0)
}

fn refusal(numbers: Vec<u64>, dead: bool) -> NackRequest {
    NackRequest {
        numbers,
        delay_seconds: 0,
        dead,
        reason: "no \u{1b}[2Jluck".into(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn operators_send_and_receive_through_any_manager() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let [one, other] = [1, 2].map(|next| cluster.patient_client((leader + next) % 3));
    let http = Http::of(&cluster, (leader + 1) % 3);
    messages_are_handed_out_until_they_are_acknowledged(&one, &other).await;
    bad_input_is_refused_and_has_no_effect(&one, &http).await;
    a_full_mailbox_refuses(&one).await;
    a_key_stands_for_ids(&http).await;
    a_large_payload_comes_as_it_was_sent(&one, &other).await;
    a_request_gets_its_reply(&one, &other).await;
    receipts_tell_what_became_of_a_message(&one, &other).await;
    dead_letters_are_told_sent_again_and_purged(&one, &other).await;
    lists_come_in_pages(&other).await;
    let stats = other.hub_stats(&Page::default()).await.unwrap();
    let counts = stats.counts;
    assert_eq!(
        counts.accepted + counts.resent,
        stats.waiting + counts.acknowledged + counts.dead_lettered
    );
    let waiting = format!("\nquorate_hub_waiting {}\n", stats.waiting);
    let is_measured = async || {
        let shown = String::from_utf8(http.get("/metrics").await.body).unwrap();
        shown.contains(&waiting) && shown.contains("{outcome=\"purged\"} 1001\n")
    };
    cluster.eventually("the metrics show the hub", is_measured).await;
}

async fn messages_are_handed_out_until_they_are_acknowledged(one: &Client, other: &Client) {
    let ops = inbox(one, "ops", &["shop.>"], patient()).await;
    let first = NewMessage {
        id: Some("first".into()),
        traceparent: Some(TRACE.into()),
        ..text("topic:shop.sold", "1")
    };
    let accepted = one.hub_send(&first, None).await.unwrap();
    assert_eq!((accepted.recipients, accepted.repeated), (1, false));
    let again = other.hub_send(&first, None).await.unwrap();
    assert_eq!((again.number, again.repeated), (accepted.number, true));
    let messages = vec![
        text("inbox:ops", "2"),
        text("nobody", "3"),
        text("inbox:ops", "4"),
    ];
    let batch = other.hub_batch(&NewMessages { messages }, None).await.unwrap();
    assert_eq!(
        (batch.accepted.len(), batch.refusal.unwrap().code.as_str()),
        (1, "not_found")
    );

    let got = take(other, &ops, 10).await;
    let texts: Vec<_> = got.iter().map(|one| one.text.as_deref().unwrap()).collect();
    assert_eq!(
        (texts, got[0].traceparent.as_deref()),
        (vec!["1", "2"], Some(TRACE))
    );
    assert_eq!(
        (got[0].from.as_str(), got[0].duplicate),
        ("operator:admin", false)
    );
    let shown = figures(one, &ops).await;
    assert_eq!(
        (shown.waiting, shown.in_flight, shown.subscriptions.len()),
        (2, 2, 1)
    );
    assert!(shown.oldest_age_seconds.is_some() && shown.bytes > 1024);

    let (early, late) = (got[0].number, got[1].number);
    assert!(
        one.inbox_extend(&ops, &[early, late])
            .await
            .unwrap()
            .unknown
            .is_empty()
    );
    assert_eq!(
        one.inbox_ack(&ops, &[early, 1 << 40]).await.unwrap().unknown,
        [1 << 40],
        "it never got that"
    );
    assert_eq!(
        other.inbox_ack(&ops, &[early]).await.unwrap().unknown,
        [early],
        "twice"
    );
    assert!(
        one.inbox_nack(&ops, &refusal(vec![late], false))
            .await
            .unwrap()
            .unknown
            .is_empty()
    );
    let again = take(one, &ops, 10).await.remove(0);
    assert_eq!((again.number, again.attempt, again.duplicate), (late, 2, true));
    other.inbox_ack(&ops, &[late]).await.unwrap();
    let shown = figures(other, &ops).await;
    assert_eq!(
        (shown.waiting, shown.counts.acknowledged, shown.oldest_at),
        (0, 2, None)
    );
}

async fn a_full_mailbox_refuses(client: &Client) {
    let small = inbox(
        client,
        "small",
        &["full"],
        MailboxPolicy {
            max_messages: 1,
            ..patient()
        },
    )
    .await;
    inbox(client, "wide", &["full"], patient()).await;
    client.hub_send(&text("inbox:small", "1"), None).await.unwrap();
    let refused = client
        .hub_send(&text("inbox:small", "2"), None)
        .await
        .unwrap_err();
    assert_eq!(refused.code(), Some("mailbox_full"), "{refused}");
    let to_both = client.hub_send(&text("topic:full", "3"), None).await.unwrap_err();
    assert_eq!(to_both.code(), Some("mailbox_full"), "{to_both}");
    assert_eq!(figures(client, &small).await.waiting, 1);
}

async fn a_key_stands_for_ids(http: &Http) {
    let message = json!({"to": "inbox:wide"});
    for (verb, body, at) in [
        ("send", &message, ""),
        ("batch", &json!({"messages": [&message, &message]}), "/accepted/1"),
    ] {
        for repeated in [false, true] {
            let headers = [JSON, ("idempotency-key", verb)];
            let answer = http
                .send("POST", &format!("/api/v1/hub/{verb}"), &headers, body.to_string())
                .await
                .json();
            assert_eq!(
                answer.pointer(&format!("{at}/repeated")),
                Some(&repeated.into()),
                "{answer}"
            );
        }
        let headers = [JSON, ("idempotency-key", verb)];
        let other = body.to_string().replace(r#""to""#, r#""text":"other","to""#);
        let reused = http
            .send("POST", &format!("/api/v1/hub/{verb}"), &headers, other)
            .await;
        assert_eq!(reused.status, 422, "{verb}");
    }
}

/// Its body is larger than `api.max_body`.
async fn a_large_payload_comes_as_it_was_sent(one: &Client, other: &Client) {
    let (large, payload) = (
        inbox(one, "large", &[], patient()).await,
        "0123456789abcdef".repeat(1 << 16),
    );
    one.hub_send(&text("inbox:large", payload.clone()), None)
        .await
        .unwrap();
    let got = take(other, &large, 1).await.remove(0);
    assert!(got.text.as_ref() == Some(&payload));
    other
        .inbox_nack(&large, &refusal(vec![got.number], true))
        .await
        .unwrap();
    let listed = one
        .dead_letters(Some(&large), &Page::default())
        .await
        .unwrap()
        .items
        .remove(0);
    assert_eq!((listed.message.bytes, &listed.message.text), (1 << 20, &None));
    assert!(one.dead_letter(listed.number).await.unwrap().message.text == Some(payload));
    let purged = one
        .purge_dead_letters(&DeadLettersRequest::numbers(vec![listed.number, 1 << 40]))
        .await;
    assert_eq!(purged.unwrap().count, 1);
}

async fn a_request_gets_its_reply(one: &Client, other: &Client) {
    let pricer = inbox(one, "pricer", &[], patient()).await;
    let asked = NewMessage {
        id: Some("price".into()),
        ttl_seconds: Some(3600),
        traceparent: Some(TRACE.into()),
        ..text("inbox:pricer", "EUR?")
    };
    let silence = one.hub_request(&asked, Duration::from_secs(1)).await.unwrap_err();
    assert_eq!(silence.code(), Some("no_reply"), "{silence}");
    let answer = async {
        let got = take(one, &pricer, 10).await;
        assert_eq!((got.len(), got[0].kind), (1, MessageKind::Request));
        one.hub_send(&text(&format!("reply:{}", got[0].number), "1.08"), Some(&pricer))
            .await
            .unwrap();
    };
    let (reply, ()) = tokio::join!(other.hub_request(&asked, Duration::from_secs(60)), answer);
    let reply = reply.unwrap();
    assert_eq!(
        (reply.text.as_deref(), reply.traceparent.as_deref()),
        (Some("1.08"), Some(TRACE))
    );
    assert_eq!(
        figures(one, &pricer).await.waiting,
        0,
        "the reply acknowledges the request"
    );
}

async fn receipts_tell_what_became_of_a_message(one: &Client, other: &Client) {
    let (sender, worker) = (
        inbox(one, "sender", &[], patient()).await,
        inbox(one, "worker", &[], patient()).await,
    );
    let job = NewMessage {
        receipts: true,
        ..text("inbox:worker", "job")
    };
    let number = one.hub_send(&job, Some(&sender)).await.unwrap().number;
    take(other, &worker, 1).await;
    other.inbox_ack(&worker, &[number]).await.unwrap();
    let receipts = take(one, &sender, 10).await.into_iter().map(|receipt| {
        let told: Value = serde_json::from_str(receipt.json.unwrap().get()).unwrap();
        assert_eq!(
            (receipt.kind, &told["number"]),
            (MessageKind::Receipt, &json!(number))
        );
        told["status"].clone()
    });
    assert_eq!(receipts.collect::<Vec<_>>(), ["delivered", "acknowledged"]);
}

async fn dead_letters_are_told_sent_again_and_purged(one: &Client, other: &Client) {
    let doomed = inbox(one, "doomed", &[], patient()).await;
    let number = one
        .hub_send(&text("inbox:doomed", "0"), None)
        .await
        .unwrap()
        .number;
    take(one, &doomed, 1).await;
    one.inbox_nack(&doomed, &refusal(vec![number], true))
        .await
        .unwrap();
    let dead = other
        .dead_letters(Some(&doomed), &Page::default())
        .await
        .unwrap()
        .items
        .remove(0);
    assert_eq!(
        (dead.reason, dead.attempts, dead.message.number),
        (DeadReason::Rejected, 1, number)
    );
    assert!(
        dead.detail.contains("luck") && !dead.detail.contains('\u{1b}'),
        "{}",
        dead.detail
    );
    let filter = EventFilter {
        kind: Some(ObjectKind::Mailbox),
        object: Some("doomed".into()),
        after: None,
    };
    let events = other.events(&filter, true, &Page::default()).await.unwrap().items;
    assert_eq!(
        events.iter().map(|one| one.event).collect::<Vec<_>>(),
        [EventType::DeadLetters]
    );

    // More than one command takes.
    let messages = (1..=1000)
        .map(|at| text("inbox:doomed", at.to_string()))
        .collect();
    assert_eq!(
        one.hub_batch(&NewMessages { messages }, None)
            .await
            .unwrap()
            .accepted
            .len(),
        1000
    );
    one.delete_inbox(&doomed).await.unwrap();
    let all = DeadLettersRequest::all(Some(doomed.clone()));
    assert_eq!(
        other.resend_dead_letters(&all).await.unwrap_err().code(),
        Some("busy"),
        "its inbox is gone"
    );
    let first = other
        .dead_letters(
            None,
            &Page {
                limit: Some(1000),
                ..Page::default()
            },
        )
        .await
        .unwrap();
    let rest = other
        .dead_letters(
            None,
            &Page {
                after: first.next,
                ..Page::default()
            },
        )
        .await
        .unwrap();
    assert_eq!((first.items.len(), rest.items.len(), rest.next), (1000, 1, None));
    assert_eq!(rest.items[0].reason, DeadReason::MailboxRemoved);

    inbox(one, "doomed", &[], patient()).await;
    assert_eq!(other.resend_dead_letters(&all).await.unwrap().count, 1001);
    let again = take(one, &doomed, 1).await.remove(0);
    assert_eq!((again.number, again.duplicate), (number, true));
    one.inbox_ack(&doomed, &[number]).await.unwrap();
    one.delete_inbox(&doomed).await.unwrap();
    let of_another = DeadLettersRequest::all(Some("ops".parse().unwrap()));
    assert_eq!(other.purge_dead_letters(&of_another).await.unwrap().count, 0);
    assert_eq!(
        other
            .purge_dead_letters(&DeadLettersRequest::all(None))
            .await
            .unwrap()
            .count,
        1000
    );
    let filter = AuditFilter {
        operation: Some("dead_letters.resend".into()),
        ..AuditFilter::default()
    };
    assert_eq!(one.audit(&filter, &Page::default()).await.unwrap().items.len(), 2);
}

async fn lists_come_in_pages(client: &Client) {
    let mut page = Page {
        limit: Some(3),
        ..Page::default()
    };
    let mut addresses = Vec::new();
    loop {
        let list = client.mailboxes(None, &page).await.unwrap();
        addresses.extend(list.items.iter().map(|one| one.address.to_string()));
        page.after = list.next;
        if page.after.is_none() {
            break;
        }
    }
    let names = ["large", "ops", "pricer", "sender", "small", "wide", "worker"];
    assert_eq!(addresses, names.map(|name| format!("inbox:{name}")));
    page.limit = Some(1);
    let first = client.hub_topics(&page).await.unwrap();
    assert_eq!(
        json!(first.items),
        json!([{"pattern": "full", "count": 2, "subscribers": ["inbox:small", "inbox:wide"]}])
    );
    page.after = first.next;
    let last = client.hub_topics(&page).await.unwrap();
    assert_eq!((last.items[0].pattern.as_str(), last.next), ("shop.>", None));
}
