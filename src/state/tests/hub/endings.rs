//! Tests of the end of a message's life: replies, receipts, dead letters and payload blobs.

use serde_json::{Value, json};

use super::fixture::*;
use crate::{
    command::{CheckpointCommand, HubCommand, HubOp},
    model::{
        Desired, EventType,
        hub::{
            DeadReason::{Attempts, Expired, MailboxRemoved, Rejected},
            HubErrorKind::{Invalid, MailboxFull, NotFound, Unavailable},
            MessageKind, Sender,
        },
    },
    tests::{property::hub_commands::full_post, *},
};

const DAY: u64 = 24 * 3600;

#[test]
fn the_first_reply_is_kept_for_a_moment_and_each_one_acknowledges_its_request() {
    let mut bench = StateFixture::with_hub(&[2, 3], json!({}));
    let (one, other) = (bench.process(2, 1), bench.process(2, 2));
    let asked = full_post("q", "all".parse().unwrap());
    let request = bench.send_as(&bench.process(1, 1), asked.clone()).unwrap().number;
    let [plain] = bench.mail("a2/1", ["plain"]);
    assert_eq!(refusal(bench.send_as(&one, reply("early", request))), NotFound);
    assert_eq!([bench.take(&one, 9), bench.take(&other, 9)], ["q plain", "q"]);
    assert_eq!(refusal(bench.send_as(&one, reply("unasked", plain))), NotFound);
    // No policy of theirs lets them send to `a1`.
    bench.send_as(&one, reply("first", request)).unwrap();
    bench.send_as(&other, reply("second", request)).unwrap();
    assert!(bench.send_as(&one, reply("first", request)).unwrap().repeated);
    assert_eq!(refusal(bench.send_as(&one, reply("third", request))), NotFound);
    assert!(!bench.ack(&other, &[request]) && bench.ack(&one, &[plain]));
    bench.through_snapshot();
    bench.tick_after(28);
    let sender = Sender::Replica(replica(1));
    let kept = &bench.state.reply_to(sender, request).unwrap().post;
    assert_eq!((&*kept.id, &kept.traceparent), ("first", &asked.traceparent));
    assert_eq!(bench.state.reply_to(Sender::Replica(replica(2)), request), None);
    bench.tick_after(2);
    assert_eq!(bench.state.reply_to(sender, request), None);
    assert_eq!(bench.dead(), []);
}

#[test]
fn receipts_tell_the_first_delivery_and_the_end() {
    let mut bench = StateFixture::with_hub(&[2], json!({}));
    let receiver = bench.process(2, 1);
    let [a, b] = ["a", "b"].map(|id| bench.mail_with(id, "a2", |post| post.receipts = true));
    bench.take(&receiver, 9);
    bench.settle_as(&receiver, &[a], nack(0, true));
    assert_eq!(shown(&bench.consume(&receiver)), "b*");
    let told = bench.consume(&bench.process(1, 1)).into_iter().map(|one| {
        assert_eq!(one.message.post.kind, MessageKind::Receipt);
        serde_json::from_slice::<Value>(&one.message.post.payload).unwrap()
    });
    let receipt = |id: &str, number: u64, status: &str, reason: Option<&str>| json!({"id": id, "number": number, "mailbox": "a2", "status": status, "reason": reason});
    let expected = [
        receipt("a", a, "delivered", None),
        receipt("b", b, "delivered", None),
        receipt("a", a, "failed", Some("rejected")),
        receipt("b", b, "acknowledged", None),
    ];
    assert_eq!(Vec::from_iter(told), expected);
    let homeless = post_with("c", "a2", |post| post.receipts = true);
    assert_eq!(refusal(bench.send_as(&operator(None), homeless)), Invalid);
}

#[test]
fn a_dead_letter_takes_room_until_it_is_sent_again_and_then_goes_first() {
    let mut bench = StateFixture::with_hub(&[2], json!({"mailbox": {"max_attempts": 1, "max_messages": 3}}));
    let receiver = bench.process(2, 1);
    let [a, b, _] = bench.mail("a2", ["a", "b", "c"]);
    for (number, dead) in [(a, false), (b, true)] {
        bench.take(&receiver, 1);
        bench.settle_as(&receiver, &[number], nack(0, dead));
    }
    assert_eq!(bench.dead(), [("a", Attempts), ("b", Rejected)]);
    assert!(
        bench
            .state
            .dead_letters(None)
            .all(|dead| dead.detail == "no good")
    );
    let events = bench.state.events(None).unwrap().into_iter();
    assert_eq!(
        events
            .filter(|event| event.what == EventType::DeadLetters)
            .count(),
        1
    );
    assert_eq!(
        refusal(bench.send_as(&operator(None), post("d", "a2"))),
        MailboxFull
    );
    assert_eq!(bench.all_dead(HubCommand::Resend), Ok(Outcome::DeadLetters(2)));
    assert!(!bench.ack(&receiver, &[a]), "it has not come again yet");
    assert_eq!(shown(&bench.consume(&receiver)), "a* b* c");
}

#[test]
fn before_version_5_a_dead_letter_goes_when_it_is_purged_or_two_weeks_old() {
    let mut bench = StateFixture::with_hub(&[2], json!({}));
    bench.mail_with("short", "a2", |post| post.ttl_seconds = Some(1));
    bench.mail("a2", ["long"]);
    bench.tick_after(7 * DAY - 1);
    let number = bench.state.dead_letters(None).next().unwrap().number;
    let purged = bench.apply(Command::Hub(HubCommand::Purge(vec![number, number, 0])));
    assert_eq!(purged, Ok(Outcome::DeadLetters(1)));
    bench.tick_after(1);
    assert_eq!(
        bench.state.hub_due(),
        Some(Timestamp(bench.revision + 14 * DAY * 1_000))
    );
    bench.tick_after(14 * DAY - 1);
    assert_eq!(bench.dead(), [("long", Expired)]);
    bench.tick_after(1);
    let totals = bench.state.hub_totals();
    assert_eq!((totals.counts.purged, totals.bytes), (2, 0));
}

#[test]
fn only_the_dead_letter_of_a_request_expires_and_only_the_others_are_losses() {
    let mut bench = StateFixture::with_hub(&[2], json!({})).at_version(5);
    bench.mail_with("message", "a2", |post| post.ttl_seconds = Some(1));
    bench.mail_with("request", "a2", |post| {
        post.kind = MessageKind::Request;
        post.ttl_seconds = Some(2);
    });
    bench.tick_after(DAY);
    bench.through_snapshot();
    assert_eq!(bench.dead(), [("message", Expired), ("request", Expired)]);
    assert_eq!(
        Vec::from_iter(bench.state.losses()),
        [(&"a2".parse().unwrap(), &1)]
    );
    bench.tick_after(365 * DAY);
    assert_eq!(bench.dead(), [("message", Expired)]);
    assert_eq!(bench.state.hub_due(), None);
    bench.all_dead(HubCommand::Purge).unwrap();
    assert_eq!(bench.state.losses().len(), 0);
}

#[test]
fn what_waits_for_a_deleted_agent_is_dead_and_reaches_the_next_one_of_its_name() {
    let mut bench = StateFixture::with_hub(&[2], json!({"subscribe": ["cluster.mailbox.*"]}));
    let receiver = bench.process(2, 1);
    bench.mail("a2", ["held"]);
    bench.mail_with("delayed", "a2/1", |post| post.delay_seconds = 99);
    bench.take(&receiver, 1);
    bench.have(2, Desired::Removed);
    assert_eq!(
        bench.dead(),
        [("held", MailboxRemoved), ("delayed", MailboxRemoved)]
    );
    assert!(bench.state.mailboxes.is_empty() && bench.state.hub_totals().subscriptions == 0);
    assert!(matches!(
        bench.all_dead(HubCommand::Resend),
        Err(Rejection::Busy(_))
    ));
    bench.deploy(7, |spec| spec.name = "a2".parse().unwrap()).unwrap();
    assert!(bench.place(7, 2));
    assert_eq!(bench.all_dead(HubCommand::Resend), Ok(Outcome::DeadLetters(2)));
    assert_eq!(bench.take(&bench.process(7, 1), 9), "held* delayed");
}

#[test]
fn an_agent_that_waits_for_its_own_receipts_can_be_deleted() {
    let mut bench = StateFixture::with_hub(&[2], json!({}));
    for to in ["a1", "a1/1", "a2"] {
        bench.mail_with(to, to, |post| post.receipts = true);
    }
    bench.have(1, Desired::Removed);
    assert_eq!(shown(&bench.consume(&bench.process(2, 1))), "a2");
    assert_eq!(bench.state.mailboxes_of(AgentId(1)).count(), 0);
}

#[test]
fn an_inbox_keeps_its_messages_when_it_is_changed_and_leaves_dead_letters_when_it_is_deleted() {
    let mut bench = StateFixture::with_hub(&[2], json!({}));
    let (reader, delete) = (
        operator(Some("ops")),
        HubCommand::DeleteInbox("ops".parse().unwrap()),
    );
    assert_eq!(
        bench.inbox_with("ops", &["t"], json!({})),
        Ok(Outcome::InboxPut { created: true })
    );
    bench.mail("topic:t", ["a"]);
    assert_eq!(
        bench.inbox_with("ops", &["u"], json!({})),
        Ok(Outcome::InboxPut { created: false })
    );
    bench.mail("topic:t", ["missed"]);
    bench.mail("topic:u", ["b"]);
    assert_eq!(bench.take(&reader, 9), "a b");
    bench.apply(Command::Hub(delete.clone())).unwrap();
    assert_eq!(bench.dead(), [("a", MailboxRemoved), ("b", MailboxRemoved)]);
    assert_eq!(refusal(bench.op(&reader, fetching(&[], 1, None))), NotFound);
    assert!(matches!(
        bench.apply(Command::Hub(delete)),
        Err(Rejection::NotFound { .. })
    ));
}

#[test]
fn a_blob_is_named_until_its_last_letter_is_gone() {
    let mut bench = StateFixture::with_hub(&[2, 3], json!({}));
    let (one, other) = (bench.process(2, 1), bench.process(2, 2));
    let blob = crate::tests::migration_fixture::stored(1).blob;
    let number = bench.mail_with("a", "all", |post| post.blob = Some(blob));
    bench.consume(&bench.process(1, 1));
    bench.consume(&one);
    for end in [HubCommand::Resend, HubCommand::Purge] {
        bench.take(&other, 1);
        bench.settle_as(&other, &[number], nack(0, true));
        assert!(bench.state.names_blob(blob.id));
        assert_eq!(bench.all_dead(end), Ok(Outcome::DeadLetters(1)));
    }
    assert!(!bench.state.names_blob(blob.id));
}

#[test]
fn a_blob_that_may_have_been_collected_is_not_named() {
    let mut bench = StateFixture::with_hub(&[2], json!({}));
    let (before, blob) = (bench.revision, crate::tests::migration_fixture::stored(1).blob);
    bench
        .apply(Command::Checkpoint(CheckpointCommand::Collect { before }))
        .unwrap();
    for (stored, kind) in [(before - 1, Some(Unavailable)), (before, None)] {
        let posts = vec![post_with("a", "a2", |post| post.blob = Some(blob))];
        let sent = bench.send_all(&operator(None), HubOp::Send { posts, stored });
        assert_eq!(sent.unwrap().refusal.map(|why| why.kind), kind);
        assert_eq!(bench.state.names_blob(blob.id), kind.is_none());
    }
}
