//! Tests of retry schedules, and of timer firings beside other messages.

use super::*;

/// Fails the next message, and returns whether there was one.
fn fail_next(bench: &mut StateFixture, process: &HubCaller) -> bool {
    let numbers: Vec<_> = bench.receive(process).iter().map(|one| one.number).collect();
    bench.settle_as(process, &numbers, nack(0, false));
    !numbers.is_empty()
}

fn fired(fields: Value) -> (StateFixture, HubCaller) {
    let (mut bench, one, _) = keyed_at_version_3(fields);
    bench.set_timer(&one, json!({"name": "t", "after_seconds": 1}));
    bench.fire_after(1);
    (bench, one)
}

#[test]
fn a_failed_firing_is_retried_for_a_day_unless_the_spec_has_a_mailbox() {
    for (fields, version, attempts) in [
        (json!({}), 3, 25),
        (json!({"mailbox": {}}), 3, 5),
        (json!({}), 2, 5),
    ] {
        let (bench, one) = fired(fields);
        let mut bench = bench.at_version(version);
        while fail_next(&mut bench, &one) {
            bench.through_snapshot();
            bench.tick_after(3600);
        }
        assert_eq!(bench.state.dead_letters(None).next().unwrap().attempts, attempts);
    }
}

#[test]
fn a_firing_that_waits_for_its_retry_blocks_nothing_and_goes_with_its_timer() {
    let (mut bench, one) = fired(json!({}));
    assert!(fail_next(&mut bench, &one));
    let [live] = bench.mail("a2@k", ["live"]);
    assert_eq!(bench.take(&one, 9), "live");
    bench
        .commit_as(
            &one,
            json!({"key": "k", "ack": [live], "timers": {"cancel": ["t"]}}),
        )
        .unwrap();
    assert_eq!(bench.state.hub_totals().waiting.messages, 0);
}

#[test]
fn a_message_follows_the_schedule_of_the_spec_and_keeps_its_place() {
    let retry = json!({"first_delay_seconds": 2, "max_delay_seconds": 5, "message_seconds": 20});
    let (mut bench, one, _) = keyed_at_version_3(json!({"retry": retry}));
    bench.mail("a2@k", ["first", "second"]);
    let mut attempts = Vec::new();
    for second in 0..=21 {
        attempts.extend(fail_next(&mut bench, &one).then_some(second));
        bench.tick_after(1);
    }
    assert_eq!(attempts, [0, 2, 6, 11, 16, 21]);
    assert_eq!(bench.dead(), [("first", DeadReason::Attempts)]);
    assert_eq!(bench.take(&one, 9), "second");
}

#[test]
fn the_dead_firings_of_a_timer_are_merged_unless_their_payloads_differ() {
    let (mut bench, one, _) =
        keyed_at_version_3(json!({"mailbox": {"max_attempts": 1}, "keys": {"max_backlog": 4}}));
    for payload in [1, 2] {
        bench.set_timer(&one, json!({"name": "t", "every_seconds": 10, "json": payload}));
        for _ in 0..6 {
            bench.fire_after(10);
            assert!(fail_next(&mut bench, &one));
        }
    }
    let missed = bench
        .state
        .dead_letters(None)
        .map(|dead| dead.message.timer.as_ref().unwrap().missed);
    assert_eq!(Vec::from_iter(missed), [5, 5]);
    bench.mail("a2@k", ["live"]);
    assert_eq!(bench.take(&one, 9), "live");
}

#[test]
fn a_burst_of_firings_and_other_messages_do_not_starve_each_other() {
    let (mut bench, one, _) = keyed_at_version_3(json!({"mailbox": {"max_messages": 100}}));
    for key in 0..120 {
        let timers = json!({"set": [{"name": "t", "after_seconds": 5}]});
        bench
            .commit_as(&one, json!({"key": key.to_string(), "timers": timers}))
            .unwrap();
    }
    bench.fire_after(5);
    for user in (0..20).map(|user| format!("user{user}")) {
        bench.mail(&format!("a2@{user}"), [&user]);
    }
    let first = bench.take(&one, 8);
    assert_eq!(
        (first.matches("user").count(), first.matches("timer").count()),
        (6, 2),
        "{first}"
    );
}

#[test]
fn a_firing_whose_timer_is_cancelled_during_its_attempt_is_not_retried() {
    let (mut bench, one) = fired(json!({}));
    let number = bench.receive(&one)[0].number;
    bench
        .commit_as(&one, json!({"key": "k", "timers": {"cancel": ["t"]}}))
        .unwrap();
    bench.settle_as(&one, &[number], nack(0, false));
    let totals = bench.state.hub_totals();
    assert_eq!((totals.waiting.messages, totals.dead.messages), (0, 0));
}
