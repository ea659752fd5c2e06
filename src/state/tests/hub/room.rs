//! The reserve of the hub stays available to mailboxes that are read.

use serde_json::json;

use super::fixture::*;
use crate::{MAX_HUB_BYTES, fixture::StateFixture, tests::migration_fixture::stored};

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

#[test]
fn mailboxes_outside_namespaces_leave_room_for_the_quota_of_a_team() {
    const QUOTA: u64 = MAX_HUB_BYTES / 2;
    for version in [3, 4] {
        let mut bench = with_stuck_subscribers(version);
        let spec = json!({"quota": {"mailbox_bytes": QUOTA}});
        bench.put_namespace("shop", spec).unwrap();
        for n in 0..2400 {
            send(&mut bench, &format!("inbox:i{}", n % 600), 300_000);
        }
        assert!(send(&mut bench, "a2", 1));
        // Two messages for each inbox, because the second one cannot use the reserve for nearly empty mailboxes.
        let fits_all = (0..QUOTA >> 22).all(|n| {
            let name = format!("shop-{n}");
            bench.inbox_with(&name, &[], json!({})).unwrap();
            (0..2).all(|_| send(&mut bench, &format!("inbox:{name}"), 2_000_000))
        });
        assert_eq!(fits_all, version == 4);
    }
}
