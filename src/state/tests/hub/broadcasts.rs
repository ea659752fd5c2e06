//! No subscriber misses a durable message without an error or a dead letter.

use serde_json::json;

use super::fixture::*;
use crate::{
    command::HubCommand,
    model::{
        Desired,
        hub::{DeadReason, HubErrorKind, MessageKind},
    },
    tests::*,
};

#[test]
fn a_stopped_subscriber_collects_messages_but_no_requests() {
    for (version, expected) in [(4, ""), (5, "a")] {
        let mut bench = StateFixture::with_hub(&[2], json!({"subscribe": ["t"]})).at_version(version);
        bench.have(2, Desired::Stopped);
        bench.mail("topic:t", ["a"]);
        bench.mail_with("b", "topic:t", |post| post.kind = MessageKind::Request);
        bench.have(2, Desired::Running);
        assert_eq!(shown(&bench.consume(&bench.process(2, 1))), expected);
    }
}

#[test]
fn a_full_subscriber_fails_the_send_for_all() {
    let mut bench = StateFixture::with_hub(&[2], json!({"subscribe": ["t"]})).at_version(5);
    bench
        .inbox_with("ops", &["t"], json!({"max_messages": 1}))
        .unwrap();
    bench.mail("topic:t", ["a"]);
    let (sender, second) = (operator(None), post("b", "topic:t"));
    let why = bench.send_as(&sender, second.clone()).unwrap_err();
    assert!(
        why.kind == HubErrorKind::MailboxFull && why.detail.contains("`inbox:ops`"),
        "{why}"
    );
    assert_eq!(bench.state.would_accept(&sender, &second), Err(why));
    assert_eq!(shown(&bench.consume(&bench.process(2, 1))), "a");
    bench.consume(&operator(Some("ops")));
    assert_eq!(bench.send_as(&sender, second).unwrap().recipients, 2);
}

#[test]
fn a_full_subscriber_of_another_namespace_blocks_nothing_and_gets_one_dead_letter() {
    let one_message = post("a", "topic:t").weight();
    for (mailbox, quota) in [
        (json!({"max_messages": 1}), json!({})),
        (json!({}), json!({"mailbox_bytes": one_message})),
    ] {
        let mut bench = StateFixture::with_hub(&[2], json!({"subscribe": ["t", "team.t"]})).at_version(5);
        bench.inbox_with("team-ops", &["t", "team.t"], mailbox).unwrap();
        bench.put_namespace("team", json!({"quota": quota})).unwrap();
        bench.mail("topic:t", ["a", "b"]);
        bench.through_snapshot();
        bench.mail("topic:t", ["c"]);
        let own_topic = bench.send_as(&operator(None), post("own", "topic:team.t"));
        assert_eq!(refusal(own_topic), HubErrorKind::MailboxFull);
        assert_eq!(shown(&bench.consume(&bench.process(2, 1))), "a b c");
        assert_eq!(bench.dead(), [("b", DeadReason::MailboxFull)]);
        assert!(matches!(
            bench.all_dead(HubCommand::Resend),
            Err(Rejection::Busy(_))
        ));
        bench.all_dead(HubCommand::Purge).unwrap();
        bench.mail("topic:t", ["d"]);
        assert_eq!(bench.dead(), [("d", DeadReason::MailboxFull)]);
    }
}

#[test]
fn a_full_mailbox_that_misses_an_event_gets_a_dead_letter() {
    let mut bench = StateFixture::with_hub(&[2], json!({})).at_version(5);
    bench
        .inbox_with("ops", &["cluster.>"], json!({"max_messages": 1}))
        .unwrap();
    bench.mail("inbox:ops", ["a"]);
    bench.have(2, Desired::Stopped);
    let reasons = bench.state.dead_letters(None).map(|dead| dead.reason);
    assert_eq!(Vec::from_iter(reasons), [DeadReason::MailboxFull]);
}
