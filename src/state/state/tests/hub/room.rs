//! The reserve of the hub stays available to mailboxes that are read.

use serde_json::json;

use super::fixture::*;
use crate::state::{MAX_HUB_BYTES, fixture::StateFixture, tests::migration_fixture::stored};

/// A cluster with 600 inboxes that subscribe to `t` and are never read.
fn with_stuck_subscribers(version: u16) -> StateFixture {
    let mut bench = StateFixture::with_hub(&[2], json!({}));
    (bench.state.cluster_version, bench.unchecked) = (version, true);
    for n in 0..600 {
        bench.inbox_with(&format!("i{n}"), &["t"], json!({})).unwrap();
    }
    bench
}

/// Returns whether any mailbox accepted the message.
fn send(bench: &mut StateFixture, to: &str, bytes: u64) -> bool {
    let mut blob = stored(1).blob;
    blob.bytes = bytes;
    let post = post_with(&bench.revision.to_string(), to, |post| post.blob = Some(blob));
    let sent = bench.send_as(&operator(None), post);
    assert!(bench.state.hub_totals().bytes <= MAX_HUB_BYTES);
    sent.is_ok()
}

#[test]
fn broadcasts_that_nobody_reads_leave_room_for_an_empty_mailbox() {
    for version in [1, 2] {
        for first in [300_000, 8 << 20] {
            let mut bench = with_stuck_subscribers(version);
            for bytes in [first, 300_000, 300_000, 10_000, 1] {
                send(&mut bench, "topic:t", bytes);
            }
            assert_eq!(send(&mut bench, "a2", 8 << 20), version == 2);
        }
    }
}

#[test]
fn direct_messages_that_nobody_reads_leave_room_for_an_empty_mailbox() {
    for version in [1, 2] {
        let mut bench = with_stuck_subscribers(version);
        for n in 0..2400 {
            send(&mut bench, &format!("inbox:i{}", n % 600), 300_000);
        }
        assert_eq!(send(&mut bench, "a2", 300_000), version == 2);
    }
}

#[test]
fn a_subscriber_that_keeps_up_gets_every_broadcast() {
    for (version, expected) in [(1, 2), (2, 6)] {
        let mut bench = with_stuck_subscribers(version);
        bench.inbox_with("reader", &["t"], json!({})).unwrap();
        let received = (0..6).map(|_| {
            send(&mut bench, "topic:t", 300_000);
            bench.consume(&operator(Some("reader"))).len()
        });
        assert_eq!(received.sum::<usize>(), expected);
    }
}
