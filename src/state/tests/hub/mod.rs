//! Tests of the hub. This file covers delivery: ordering, attempts, and receivers that move or crash.

mod broadcasts;
mod discard;
mod draining;
mod endings;
pub(super) mod fixture;
mod keys;
mod outages;
mod property;
mod retries;
mod room;
mod rules;
mod sleep;
mod streams;
mod trust;

use serde_json::json;

use self::fixture::*;
use super::*;
use crate::{
    command::{HubCommand, HubOp},
    model::{
        Desired,
        hub::{DeadReason, Disposition, HubCaller, HubErrorKind, HubResponse, MessagePriority},
    },
};

/// The bench, and the one process of `a2`.
fn one_receiver(mailbox: serde_json::Value) -> (StateFixture, HubCaller) {
    let bench = StateFixture::with_hub(&[2], json!({"mailbox": mailbox}));
    let receiver = bench.process(2, 1);
    (bench, receiver)
}

#[test]
fn nobody_gets_later_messages_of_a_series_while_some_are_held() {
    let mut bench = StateFixture::with_hub(&[2, 3], json!({}));
    let (one, other) = (bench.process(2, 1), bench.process(2, 2));
    let [a, b, _] = bench.mail("a2", ["a", "b", "c"]);
    assert_eq!(bench.take(&one, 2), "a b");
    assert_eq!([bench.take(&one, 9), bench.take(&other, 9)], ["", ""]);
    bench.send_as(&operator(None), post("x", "a2")).unwrap();
    assert_eq!(bench.take(&other, 9), "x", "another sender has another series");
    assert!(bench.ack(&one, &[a]));
    let who = bench.state.resolve_caller(&other).unwrap();
    assert!(!bench.state.has_mail(&who, None));
    assert!(bench.ack(&one, &[b]));
    assert!(bench.state.has_mail(&who, None));
    assert_eq!(bench.take(&other, 9), "c");
}

#[test]
fn replicas_share_the_keys_of_their_agent_and_keep_what_is_their_own() {
    let mut bench = StateFixture::with_hub(&[2, 3], json!({}));
    let (one, other) = (bench.process(2, 1), bench.process(2, 2));
    for (id, key) in [("a1", "a"), ("a2", "a"), ("b1", "b")] {
        bench.mail_with(id, "a2", |post| post.key = Some(key.into()));
    }
    bench.mail("a2/2", ["own"]);
    assert_eq!(bench.take(&one, 1), "a1");
    assert_eq!(bench.take(&other, 1), "b1");
    assert_eq!([bench.take(&one, 9), bench.take(&other, 9)], ["", "own"]);
}

#[test]
fn a_higher_priority_goes_first_in_both_mailboxes_of_a_replica() {
    use MessagePriority::{Critical, High, Low, Normal};
    let (mut bench, receiver) = one_receiver(json!({}));
    for (id, to, priority) in [
        ("l", "a2/1", Low),
        ("n", "a2", Normal),
        ("h", "a2/1", High),
        ("c", "a2", Critical),
    ] {
        bench.mail_with(id, to, |post| post.priority = priority);
    }
    assert_eq!(bench.take(&receiver, 9), "c h n l");
}

#[test]
fn a_delayed_message_is_in_nobody_s_way_and_lives_from_when_it_is_due() {
    let (mut bench, receiver) = one_receiver(json!({}));
    bench.mail_with("late", "a2", |post| {
        (post.delay_seconds, post.ttl_seconds) = (10, Some(5))
    });
    let due = Timestamp(bench.revision + 10_000);
    bench.mail("a2", ["now"]);
    assert_eq!(shown(&bench.consume(&receiver)), "now");
    assert_eq!(bench.state.hub_due(), Some(due));
    bench.tick_after(9);
    assert_eq!(bench.take(&receiver, 9), "");
    bench.tick_after(4);
    assert_eq!(bench.take(&receiver, 9), "late");
}

#[test]
fn what_has_expired_is_not_handed_out_although_no_tick_has_come() {
    let (mut bench, receiver) = one_receiver(json!({}));
    bench.mail_with("short", "a2", |post| post.ttl_seconds = Some(5));
    bench.mail("a2", ["long"]);
    bench.revision += 5_000;
    assert_eq!(bench.take(&receiver, 9), "long");
    assert_eq!(bench.dead(), [("short", DeadReason::Expired)]);
}

#[test]
fn what_expired_while_its_answer_was_lost_is_not_handed_out() {
    let (mut bench, receiver) = one_receiver(json!({}));
    bench.mail_with("short", "a2", |post| post.ttl_seconds = Some(5));
    assert_eq!(bench.take(&receiver, 9), "short");
    bench.tick_after(6);
    assert_eq!(bench.dead(), [], "who holds it may finish it");
    assert_eq!(bench.fetched(&receiver, fetching(&[], 9, Some(0))).deliveries, []);
    assert_eq!(bench.dead(), [("short", DeadReason::Expired)]);
}

#[test]
fn a_move_gives_back_what_was_held_and_costs_no_attempt() {
    for policy in ["exclusive", "at_least_once"] {
        let fields = json!({"on_disconnect": policy, "mailbox": {"max_attempts": 1}});
        let mut bench = StateFixture::with_hub(&[2], fields);
        let source = bench.process(2, 1);
        let [a, ..] = bench.mail("a2", ["a", "b", "c"]);
        bench.mail("a2/1", ["own"]);
        assert_eq!(bench.take(&source, 2), "a b");
        assert_eq!(bench.take(&source, 2), "own");
        bench.move_to(2, 3);
        assert_eq!(bench.state.mailbox(&SHARED).unwrap().taken(), 0, "{policy}");
        let late = bench.op(&source, HubOp::Settle(vec![a], Disposition::Ack));
        assert_eq!(refusal(late), HubErrorKind::Fenced);
        assert_eq!(bench.take(&bench.process(2, 1), 9), "a* b* c own*", "{policy}");
    }
}

#[test]
fn a_replica_that_is_told_to_stop_settles_what_it_has_and_gets_no_more() {
    let (mut bench, receiver) = one_receiver(json!({"max_attempts": 1}));
    let [a] = bench.mail("a2", ["a"]);
    bench.mail("a2/1", ["b"]);
    assert_eq!(bench.take(&receiver, 9), "a b");
    bench.desire(2, Desired::Paused).unwrap();
    bench.mail("a2", ["c"]);
    let last = bench.fetched(&receiver, fetching(&[a], 9, None));
    assert!(last.deliveries.is_empty() && last.unknown.is_empty());
    bench.runners_report();
    // However long nobody runs, no attempt fails.
    bench.tick_after(1_000);
    bench.have(2, Desired::Running);
    assert_eq!(bench.take(&bench.process(2, 1), 9), "b* c");
}

#[test]
fn what_a_lost_container_held_goes_to_another_replica_at_once() {
    let mut bench = StateFixture::with_hub(&[2, 3], json!({}));
    bench.mail("a2", ["a", "b"]);
    assert_eq!(bench.take(&bench.process(2, 1), 1), "a");
    bench.judge(2, ContainerState::Lost, true).unwrap();
    assert_eq!(bench.take(&bench.process(2, 2), 9), "a* b");
}

#[test]
fn a_crash_costs_the_first_message_an_attempt_and_it_comes_again_alone() {
    let (mut bench, first) = one_receiver(json!({}));
    let [a, ..] = bench.mail("a2", ["a", "b", "c"]);
    assert_eq!(bench.take(&first, 2), "a b");
    let second = started_at(&first, 200);
    assert_eq!(bench.take(&second, 9), "a*!");
    let late = bench.fetched(&first, fetching(&[], 9, Some(0)));
    assert_eq!(
        late.deliveries,
        [],
        "the call of the dead process takes nothing away"
    );
    assert!(bench.ack(&second, &[a]));
    assert_eq!(bench.take(&second, 9), "b* c");
}

#[test]
fn a_process_after_a_restart_of_the_machine_is_not_taken_for_an_earlier_one() {
    let (mut bench, first) = one_receiver(json!({}));
    bench.mail("a2", ["a"]);
    assert_eq!(bench.take(&first, 9), "a");
    let resources = bench.container(2).resources;
    bench.connect_with(2, 2, None, resources).unwrap();
    assert_eq!(
        bench.take(&bench.process(2, 1), 9),
        "",
        "one that was taken up has not crashed"
    );
    assert_eq!(bench.take(&started_at(&bench.process(2, 1), 1), 9), "a*!");
}

#[test]
fn an_answer_that_was_lost_comes_again_at_once_and_costs_no_attempt() {
    let (mut bench, receiver) = one_receiver(json!({"max_attempts": 1}));
    bench.mail("a2/1", ["reached"]);
    let cursor = bench.fetched(&receiver, fetching(&[], 9, Some(0))).cursor;
    bench.mail("a2", ["a", "b", "c"]);
    let lost = bench.fetched(&receiver, fetching(&[], 2, cursor));
    assert_eq!(shown(&lost.deliveries), "a b");
    bench.through_snapshot();
    let who = bench.state.resolve_caller(&receiver).unwrap();
    assert!(bench.state.has_mail(&who, cursor) && !bench.state.has_mail(&who, lost.cursor));
    let again = bench.fetched(&receiver, fetching(&[], 9, cursor));
    assert_eq!(shown(&again.deliveries), "a* b* c");
}

#[test]
fn a_receiver_that_never_acknowledges_uses_up_the_attempts_one_message_at_a_time() {
    let (mut bench, receiver) = one_receiver(json!({"max_attempts": 2, "ack_seconds": 5}));
    bench.mail("a2", ["a", "b"]);
    for expected in ["a b", "a*!", "b*", "b*!", ""] {
        assert_eq!(bench.take(&receiver, 9), expected);
        bench.tick_after(5);
    }
    assert_eq!(bench.dead(), ["a", "b"].map(|id| (id, DeadReason::Attempts)));
    let dead = bench.state.dead_letters(None).next().unwrap();
    assert_eq!(
        (dead.attempts, &*dead.detail),
        (2, "it was not acknowledged within 5 s")
    );
}

#[test]
fn nothing_overtakes_a_message_that_was_refused_with_a_delay() {
    let (mut bench, receiver) = one_receiver(json!({}));
    let [a, ..] = bench.mail("a2", ["a", "b", "c"]);
    assert_eq!(bench.take(&receiver, 2), "a b");
    assert!(bench.settle_as(&receiver, &[a], nack(10, false)).is_empty());
    assert_eq!(
        bench.settle_as(&receiver, &[a], nack(10, false)),
        [a],
        "a repeat costs nothing"
    );
    bench.tick_after(9);
    assert_eq!(bench.take(&receiver, 9), "");
    bench.tick_after(1);
    assert_eq!(shown(&bench.consume(&receiver)), "a*! b* c");
}

#[test]
fn who_asks_for_more_time_keeps_its_messages() {
    let (mut bench, receiver) = one_receiver(json!({"ack_seconds": 5}));
    let [a] = bench.mail("a2", ["a"]);
    bench.take(&receiver, 1);
    for _ in 0..3 {
        bench.tick_after(4);
        assert!(bench.settle_as(&receiver, &[a], Disposition::Extend).is_empty());
    }
    bench.tick_after(5);
    assert_eq!(bench.settle_as(&receiver, &[a], Disposition::Extend), [a]);
}

#[test]
fn only_who_got_a_message_last_acknowledges_it_and_only_once() {
    let mut bench = StateFixture::with_hub(&[2, 3], json!({}));
    let (one, other) = (bench.process(2, 1), bench.process(2, 2));
    let [a, b, c] = bench.mail("a2", ["a", "b", "c"]);
    assert_eq!(bench.take(&one, 2), "a b");
    for verdict in [Disposition::Ack, Disposition::Extend, nack(0, true)] {
        assert_eq!(
            bench.settle_as(&one, &[c, u64::MAX], verdict.clone()),
            [c, u64::MAX]
        );
        assert_eq!(bench.settle_as(&other, &[a], verdict.clone()), [a]);
        assert_eq!(bench.settle_as(&bench.process(1, 1), &[a], verdict), [a]);
    }
    bench.tick_after(30);
    assert_eq!(bench.take(&other, 9), "a*!");
    assert_eq!(
        bench.settle_as(&one, &[a, b, b], Disposition::Ack),
        [a],
        "late work counts"
    );
    assert!(bench.ack(&other, &[a]) && !bench.ack(&other, &[a]));
    assert_eq!(bench.take(&one, 9), "c");
    assert_eq!(bench.state.hub_totals().counts.acknowledged, 2);
}

#[test]
fn an_answer_is_bounded_in_bytes_but_has_one_message_at_least() {
    let (mut bench, receiver) = one_receiver(json!({}));
    let mut blob = super::migration_fixture::stored(1).blob;
    blob.bytes = 2 << 20;
    for id in ["a", "b"] {
        bench.mail_with(id, "a2", |post| post.blob = Some(blob));
    }
    assert_eq!(bench.take(&receiver, 9), "a");
}

/// Errands that send so many thousand messages to `a2`, each thousand with a key of its own.
fn thousands(count: u32) -> Vec<HubOp> {
    let one = |key: u32, n: u32| {
        post_with(&format!("{key}-{n}"), "a2", |post| {
            (post.key, post.ttl_seconds) = (Some(key.to_string().into()), Some(10));
        })
    };
    let each = (0..count).map(|key| sending((0..1000).map(|n| one(key, n)).collect()));
    each.collect()
}

#[test]
fn an_entry_does_a_bounded_amount_of_work_and_leaves_the_rest() {
    let (mut bench, receiver) = one_receiver(json!({}));
    bench.unchecked = true;
    let answers = bench.ops(&operator(None), thousands(6));
    let Some(Ok(HubResponse::Sent(cut))) = &answers[4] else {
        panic!("{:?}", answers[4]);
    };
    assert_eq!(
        (cut.accepted.len(), &cut.refusal, &answers[5]),
        (96, &None, &None)
    );
    bench.ops(&operator(None), thousands(6).split_off(4));
    bench.revision += 10_000;
    assert_eq!(bench.ops(&receiver, vec![fetching(&[], 9, None)]), [None]);
    assert_eq!(bench.dead().len(), 4096);
    assert!(bench.state.hub_due() <= Some(bench.state.now()));
    bench.unchecked = false;
    bench.apply(Command::Hub(HubCommand::Tick)).unwrap();
    assert_eq!(bench.dead().len(), 6000);
}

#[test]
fn receivers_hold_no_more_than_one_entry_can_give_back() {
    let (mut bench, receiver) = one_receiver(json!({}));
    bench.unchecked = true;
    let mut firsts = Vec::new();
    for op in thousands(11) {
        bench.op(&operator(None), op).unwrap();
        let got = bench.fetched(&receiver, fetching(&[], 1000, None)).deliveries;
        firsts.extend(got.first().map(|one| one.message.number));
    }
    assert_eq!(bench.state.mailbox(&SHARED).unwrap().taken(), 10_000);
    // Each of these names one message, and gives back a thousand.
    let refusals = firsts
        .iter()
        .map(|first| HubOp::Settle(vec![*first], nack(0, false)));
    let answers = bench.ops(&receiver, refusals.collect());
    assert_eq!(answers.iter().flatten().count(), 5);
    assert_eq!(bench.take(&receiver, 9), "0-0*!");
}
