//! Tests of JetStream positions: the rules for holders and attempts also apply to messages that are not in the state.

use std::sync::Arc;

use serde_json::{Value, json};

use super::fixture::*;
use crate::{
    command::{HubCommand, HubOp},
    model::hub::{
        DeadReason, Disposition, HubCaller, HubErrorKind, Message, NatsReading, RetryPolicy, first_number_of,
    },
    tests::*,
};

const STREAM: &str = "S";

fn number(sequence: u64) -> u64 {
    first_number_of(STREAM) + sequence
}

/// The stream has 1 to 4, and 2 is for somebody else. These come whole.
fn reading(dead: &[u64], max: u32, after: Option<u64>) -> NatsReading {
    let whole = |n: &u64| {
        Arc::new(Message::of_cluster(
            number(*n),
            Timestamp(0),
            post(&n.to_string(), "topic:t.a"),
        ))
    };
    NatsReading {
        stream: STREAM.into(),
        from: 1,
        to: 5,
        found: vec![1, 3, 4],
        dead: dead.iter().map(whole).collect(),
        max,
        after,
    }
}

impl StateFixture {
    fn with_stream(containers: &[u64], mailbox: Value) -> Self {
        let mut bench = Self::with_hub(containers, json!({"subscribe": ["t.*"], "mailbox": mailbox}));
        // The second one changes nothing.
        for next in [1, 9] {
            let (stream, mailboxes) = (STREAM.into(), vec![SHARED]);
            bench
                .op(
                    &operator(None),
                    HubOp::OpenPositions {
                        stream,
                        mailboxes,
                        next,
                    },
                )
                .unwrap();
        }
        bench
    }

    /// The sequences that are handed out, marked as by [`shown`].
    fn streamed(&mut self, caller: &HubCaller, reading: NatsReading) -> String {
        let cursor = self.fetched(caller, HubOp::TakeFromNats(reading)).cursor;
        let position = self.state.position(&SHARED, STREAM).unwrap();
        let each = cursor
            .into_iter()
            .flat_map(|cursor| position.handed_out(cursor))
            .map(|(sequence, note)| {
                let mark = if note.deliveries > 1 { "*" } else { "" };
                format!("{sequence}{mark}{}", "!".repeat(note.attempts as usize))
            });
        each.collect::<Vec<_>>().join(" ")
    }
}

#[test]
fn one_replica_at_a_time_holds_messages_of_a_stream() {
    let mut bench = StateFixture::with_stream(&[2, 3], json!({}));
    let (one, other) = (bench.process(2, 1), bench.process(2, 2));
    assert_eq!(bench.streamed(&one, reading(&[], 2, None)), "1 3");
    bench.through_snapshot();
    assert_eq!(bench.streamed(&other, reading(&[], 9, None)), "");
    assert!(!bench.ack(&other, &[number(1)]) && !bench.ack(&one, &[number(4)]));
    assert_eq!(
        bench.streamed(&one, reading(&[], 2, Some(0))),
        "1* 3*",
        "its answer was lost"
    );
    assert!(bench.ack(&one, &[number(1), number(3)]));
    assert_eq!(
        bench.streamed(&other, reading(&[], 9, None)),
        "4",
        "an old reading brings nothing back"
    );
}

#[test]
fn a_move_costs_no_attempt_in_a_stream_and_fences_the_source() {
    let mut bench = StateFixture::with_stream(&[2], json!({}));
    let source = bench.process(2, 1);
    assert_eq!(bench.streamed(&source, reading(&[], 9, None)), "1 3 4");
    bench.move_to(2, 3);
    let late = bench.op(&source, HubOp::TakeFromNats(reading(&[], 9, None)));
    assert_eq!(refusal(late), HubErrorKind::Fenced);
    let target = bench.process(2, 1);
    assert_eq!(bench.streamed(&target, reading(&[], 9, None)), "1* 3* 4*");
    assert_eq!(
        bench.streamed(&started_at(&target, 200), reading(&[], 9, None)),
        "1*!",
        "a crash costs one"
    );
}

#[test]
fn deadlines_and_delays_end_in_a_stream_and_a_dead_letter_is_made_once() {
    let mut bench = StateFixture::with_stream(&[2], json!({"ack_seconds": 10, "max_attempts": 2}));
    let receiver = bench.process(2, 1);
    assert_eq!(bench.streamed(&receiver, reading(&[], 9, None)), "1 3 4");
    bench.settle_as(&receiver, &[number(1)], nack(5, false));
    assert_eq!(bench.streamed(&receiver, reading(&[], 9, None)), "");
    bench.tick_after(5);
    assert_eq!(bench.streamed(&receiver, reading(&[], 9, None)), "1*!");
    bench.tick_after(6);
    assert!(
        bench
            .settle_as(&receiver, &[number(1)], Disposition::Extend)
            .is_empty()
    );
    bench.tick_after(6);
    assert_eq!(
        bench.streamed(&receiver, reading(&[1], 9, None)),
        "",
        "it is still held"
    );
    assert_eq!(bench.dead(), []);
    bench.tick_after(4);
    assert_eq!(
        bench.streamed(&receiver, reading(&[], 9, None)),
        "",
        "nothing passes it without its payload"
    );
    assert_eq!(bench.streamed(&receiver, reading(&[1], 0, None)), "");
    assert_eq!(bench.streamed(&receiver, reading(&[1, 3], 9, None)), "4*");
    assert_eq!(
        bench.dead(),
        [("1", DeadReason::Attempts), ("3", DeadReason::Expired)]
    );
    bench.all_dead(HubCommand::Resend).unwrap();
    assert_eq!(shown(&bench.consume(&receiver)), "1* 3*");
    assert_eq!(bench.state.hub_violation(), None);
}

#[test]
fn a_deadline_that_ends_late_costs_a_message_of_a_stream_no_attempt() {
    for (seconds, expected) in [(10, "1*!"), (12, "1*")] {
        let mut bench = StateFixture::with_stream(&[2], json!({"ack_seconds": 10}));
        let receiver = bench.process(2, 1);
        assert_eq!(bench.streamed(&receiver, reading(&[], 1, None)), "1");
        bench.tick_after(seconds);
        assert_eq!(bench.streamed(&receiver, reading(&[], 1, None)), expected);
    }
}

#[test]
fn dead_letters_from_a_stream_are_bounded_by_their_mailbox() {
    let mut bench = StateFixture::with_stream(&[2], json!({"max_messages": 1}));
    let receiver = bench.process(2, 1);
    let full = bench.op(&receiver, HubOp::TakeFromNats(reading(&[1, 3], 9, None)));
    assert_eq!(refusal(full), HubErrorKind::MailboxFull);
    bench.all_dead(HubCommand::Purge).unwrap();
    assert_eq!(bench.streamed(&receiver, reading(&[1, 3], 9, None)), "4");
    assert_eq!(bench.dead(), [("3", DeadReason::Expired)]);
}

#[test]
fn the_standard_schedule_retries_a_message_of_a_stream_for_15_minutes() {
    let mut bench = StateFixture::with_stream(&[2], json!({})).at_version(5);
    bench.change_spec(2, |spec| spec.retry = Some(RetryPolicy::STANDARD.into()));
    let receiver = bench.process(2, 1);
    let mut attempts = Vec::new();
    for second in 0..1200 {
        if !bench.streamed(&receiver, reading(&[], 1, None)).is_empty() {
            attempts.push(second);
            bench.settle_as(&receiver, &[number(1)], nack(0, false));
        }
        bench.tick_after(1);
    }
    assert_eq!(attempts[..7], [0, 1, 3, 7, 15, 31, 63]);
    assert!(attempts.len() == 12 && attempts[11] >= 900, "{attempts:?}");
    bench.streamed(&receiver, reading(&[1], 0, None));
    assert_eq!(bench.dead(), [("1", DeadReason::Attempts)]);
}
