//! A failure of the cluster costs no delivery attempt.

use serde_json::json;

use super::fixture::*;
use crate::{
    command::HubOp,
    fixture::StateFixture,
    model::{ContainerState, hub::DeadReason},
};

#[test]
fn a_deadline_that_an_outage_affects_costs_no_attempt() {
    let outages: [fn(&mut StateFixture); 3] = [
        |bench| bench.elections += 1,
        |bench| bench.revision += 60_000,
        |bench| drop(bench.judge(2, ContainerState::Suspect, false).unwrap()),
    ];
    for outage in outages {
        for (version, expected) in [(1, ""), (2, "a*")] {
            let mut bench = StateFixture::with_hub(&[2], json!({"mailbox": {"max_attempts": 1}}));
            bench.state.cluster_version = version;
            let receiver = bench.process(2, 1);
            bench.mail("a2", ["a"]);
            assert_eq!(bench.take(&receiver, 1), "a");
            bench.through_snapshot();
            outage(&mut bench);
            bench.tick_after(30);
            assert_eq!(bench.take(&receiver, 1), expected);
        }
    }
}

#[test]
fn an_election_before_the_delivery_excuses_nothing() {
    let mut bench = StateFixture::with_hub(&[2], json!({"mailbox": {"max_attempts": 1}}));
    bench.mail("a2", ["a"]);
    bench.elections += 1;
    assert_eq!(bench.take(&bench.process(2, 1), 1), "a");
    bench.tick_after(30);
    assert_eq!(bench.dead(), [("a", DeadReason::Attempts)]);
}

#[test]
fn withdrawn_messages_keep_their_order_and_their_attempts() {
    let mut bench = StateFixture::with_hub(&[2], json!({"mailbox": {"max_attempts": 1}}));
    let receiver = bench.process(2, 1);
    let [a, b, c, d] = bench.mail("a2", ["a", "b", "c", "d"]);
    let withdrawal = |bench: &mut StateFixture| HubOp::Withdraw {
        cursor: bench.fetched(&receiver, fetching(&[], 9, None)).cursor.unwrap(),
        lost: vec![a],
        deferred: vec![c, d],
    };
    let first = withdrawal(&mut bench);
    bench.ops(&receiver, vec![first.clone(); 2]);
    assert_eq!(bench.take(&receiver, 9), "", "b is still held");
    assert!(bench.ack(&receiver, &[b]));
    let second = withdrawal(&mut bench);
    bench.fetched(&receiver, first);
    assert_eq!(
        bench.state.mailbox(&SHARED).unwrap().taken(),
        2,
        "a late repeat has no effect"
    );
    bench.fetched(&receiver, second);
    bench.tick_after(3);
    assert_eq!(bench.take(&receiver, 9), "");
    bench.tick_after(1);
    assert_eq!(bench.take(&receiver, 9), "c* d*");
    assert_eq!(bench.dead(), [("a", DeadReason::PayloadLost)]);
}

#[test]
fn messages_and_dead_letters_outlast_a_month_without_managers() {
    let expired = |ids: &[&'static str]| Vec::from_iter(ids.iter().map(|id| (*id, DeadReason::Expired)));
    for (version, delivered, dead, later) in [
        (
            3,
            "",
            &["timed", "a", "unread"][..],
            &["timed", "a", "unread"][..],
        ),
        (4, "a", &["old", "timed"][..], &["timed", "unread"][..]),
    ] {
        let mut bench = StateFixture::with_hub(&[2], json!({})).at_version(version);
        bench.mail_with("old", "a2", |post| post.ttl_seconds = Some(1));
        bench.tick_after(2);
        bench.mail_with("timed", "a2", |post| post.ttl_seconds = Some(60));
        let [a, _] = bench.mail("a2", ["a", "unread"]);
        bench.elections += 1;
        bench.tick_after(30 * 24 * 3600);
        assert_eq!(bench.dead(), expired(dead));
        assert!(bench.state.hub_due() > Some(bench.state.now()));
        let receiver = bench.process(2, 1);
        assert_eq!(bench.take(&receiver, 1), delivered);
        bench.ack(&receiver, &[a]);
        bench.tick_after(3600);
        assert_eq!(bench.dead(), expired(later));
    }
}
