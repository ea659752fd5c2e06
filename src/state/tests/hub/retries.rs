//! Tests of the standard retry schedule.

use serde_json::{Value, json};

use super::fixture::*;
use crate::{
    model::hub::{HubCaller, MessageKind, OutgoingMessage, RetryPolicy},
    tests::*,
};

const DAY: u64 = 24 * 3600;

fn with_retry(retry: &Value) -> StateFixture {
    let mut bench = StateFixture::with_hub(&[2], json!({})).at_version(5);
    bench.change_spec(2, |spec| {
        spec.retry = serde_json::from_value(retry.clone()).unwrap()
    });
    bench
}

fn standard() -> StateFixture {
    with_retry(&json!(RetryPolicy::STANDARD))
}

/// Fails each attempt at once, by a nack or a crash. Returns the attempts and the seconds until there is a dead letter.
fn fail_until_dead(bench: &mut StateFixture, receiver: &HubCaller, crashes: bool) -> (u32, u64) {
    let began = bench.state.now();
    for start in 101..1000 {
        if let Some(dead) = bench.state.dead_letters(None).next() {
            return (dead.attempts, dead.at.since(began).as_secs());
        }
        let process = started_at(receiver, if crashes { start } else { 100 });
        match bench.fetched(&process, fetching(&[], 1, None)).deliveries.first() {
            Some(_) if crashes => {}
            Some(one) => drop(bench.settle_as(&process, &[one.message.number], nack(0, false))),
            None if bench.dead().is_empty() => {
                let wait = bench.state.hub_due().unwrap().since(bench.state.now());
                bench.tick_after(wait.as_millis().div_ceil(1000) as u64);
            }
            None => {}
        }
    }
    panic!("the message is retried for ever");
}

#[test]
fn the_kind_of_a_message_decides_how_long_it_is_retried() {
    type Change = fn(&mut OutgoingMessage);
    let ordered: Change = |post| post.key = Some("k".into());
    let request: Change = |post| {
        post.key = Some("k".into());
        post.kind = MessageKind::Request;
    };
    let cases: [(Change, bool, u64); 4] = [
        (|_| {}, false, 900),
        (ordered, false, DAY),
        (ordered, true, DAY),
        (request, false, 15),
    ];
    for (change, crashes, window) in cases {
        let mut bench = standard();
        let receiver = bench.process(2, 1);
        bench.mail_with("a", "a2", change);
        let (attempts, seconds) = fail_until_dead(&mut bench, &receiver, crashes);
        assert!(
            (window..window + 302).contains(&seconds),
            "{seconds} s, not {window} s"
        );
        assert_eq!(attempts == 5, window == 15);
    }
}

#[test]
fn a_message_that_has_waited_gets_its_whole_schedule_and_an_older_spec_keeps_its_meaning() {
    for (retry, expected) in [
        (json!(RetryPolicy::STANDARD), 12),
        (json!({"message_seconds": 900}), 5),
        (Value::Null, 5),
    ] {
        let mut bench = with_retry(&retry);
        let receiver = bench.process(2, 1);
        bench.mail("a2", ["a"]);
        bench.tick_after(DAY);
        assert_eq!(
            fail_until_dead(&mut bench, &receiver, false).0,
            expected,
            "{retry}"
        );
    }
}

#[test]
fn an_inbox_has_the_standard_schedule_unless_it_sets_its_attempts() {
    for (version, policy, expected) in [
        (5, json!({}), 12),
        (5, json!({"max_attempts": 2}), 2),
        (5, json!({"max_attempts": 6}), 12),
        (4, json!({}), 5),
    ] {
        let mut bench = StateFixture::with_hub(&[2], json!({})).at_version(version);
        bench.inbox_with("ops", &[], policy).unwrap();
        bench.mail("inbox:ops", ["a"]);
        assert_eq!(
            fail_until_dead(&mut bench, &operator(Some("ops")), false).0,
            expected
        );
    }
}

#[test]
fn a_mailbox_is_listed_while_its_message_is_retried_beyond_its_attempts() {
    let mut bench = standard();
    let receiver = bench.process(2, 1);
    let [number] = bench.mail("a2", ["a"]);
    for attempts in 1..=5 {
        bench.tick_after(20);
        bench.take(&receiver, 1);
        bench.settle_as(&receiver, &[number], nack(0, false));
        assert_eq!(
            bench.state.retrying_mailboxes().count(),
            usize::from(attempts == 5)
        );
    }
    bench.tick_after(20);
    assert_eq!(shown(&bench.consume(&receiver)), "a*!!!!!");
    assert_eq!(bench.state.retrying_mailboxes().count(), 0);
}
