//! Purging mailboxes, and deleting large ones.

use serde_json::{Value, json};

use super::fixture::*;
use crate::{
    command::{Command, HubCommand, Outcome, Rejection},
    fixture::{Result, StateFixture},
    model::{Desired, hub::DeadReason},
    tests::migration_fixture::stored,
};

fn purge(bench: &mut StateFixture, address: &str) -> Result {
    bench.apply(Command::Hub(HubCommand::PurgeMailbox(address.parse().unwrap())))
}

/// Agent `a2` has 1,500 messages in its shared mailbox, and a large one that asks for receipts in that of its replica.
fn with_backlog() -> StateFixture {
    let mut bench = StateFixture::with_hub(&[2], json!({}));
    let posts = (0..1500).map(|n| post(&n.to_string(), "a2")).collect();
    bench.send_all(&operator(None), sending(posts)).unwrap();
    bench.mail_with("large", "a2/1", |post| {
        (post.blob, post.receipts) = (Some(stored(1).blob), true)
    });
    bench
}

fn only_receipt(bench: &mut StateFixture) -> [Value; 3] {
    let receipts = bench.consume(&bench.process(1, 1));
    assert_eq!(receipts.len(), 1);
    let receipt: Value = serde_json::from_slice(&receipts[0].message.post.payload).unwrap();
    ["mailbox", "status", "reason"].map(|field| receipt[field].clone())
}

#[test]
fn a_deleted_agent_s_messages_become_dead_letters_over_several_entries() {
    for (version, at_once) in [(1, 1501), (2, 1024)] {
        let mut bench = with_backlog();
        bench.state.cluster_version = version;
        bench.have(2, Desired::Removed);
        bench.through_snapshot();
        assert_eq!(bench.dead().len(), at_once);
        assert_eq!(bench.state.hub_due() <= Some(bench.state.now()), version == 2);
        assert!(bench.state.names_blob(stored(1).blob.id));
        bench.tick_after(0);
        assert_eq!(bench.dead()[1500..], [("large", DeadReason::MailboxRemoved)]);
        assert_eq!(only_receipt(&mut bench), ["a2/1", "failed", "mailbox_removed"]);
    }
}

#[test]
fn a_purge_empties_the_mailboxes_at_once_and_keeps_later_messages() {
    let mut bench = with_backlog();
    let receiver = bench.process(2, 1);
    assert_eq!(bench.take(&receiver, 1), "0");
    assert_eq!(purge(&mut bench, "a2"), Ok(Outcome::MailboxPurged(1501)));
    assert_eq!(bench.state.hub_totals().waiting.messages, 0);
    bench.send_as(&operator(None), post("later", "a2")).unwrap();
    bench.through_snapshot();
    bench.tick_after(0);
    assert_eq!(shown(&bench.consume(&receiver)), "later");
    assert_eq!(only_receipt(&mut bench), ["a2/1", "failed", "purged"]);
    assert_eq!(bench.state.hub_totals().bytes, 0);
    assert!(!bench.state.names_blob(stored(1).blob.id));
}

#[test]
fn a_purge_affects_only_the_mailboxes_at_its_address() {
    let mut bench = StateFixture::with_hub(&[2, 3], json!({}));
    for name in ["a2", "ops"] {
        bench.inbox_with(name, &[], json!({})).unwrap();
    }
    for to in ["a2", "a2/1", "a2/2", "inbox:a2", "inbox:ops"] {
        bench.mail(to, [to]);
    }
    bench.have(2, Desired::Stopped);
    for address in ["all", "topic:t", "container:a2", "nobody", "a2/3", "inbox:a1"] {
        assert!(
            matches!(purge(&mut bench, address), Err(Rejection::NotFound { .. })),
            "{address}"
        );
    }
    for (address, count) in [("a1/1", 0), ("a2/2", 1), ("a2", 2), ("inbox:a2", 1), ("ops", 1)] {
        assert_eq!(
            purge(&mut bench, address),
            Ok(Outcome::MailboxPurged(count)),
            "{address}"
        );
    }
}

#[test]
fn events_about_dead_letters_count_as_work_of_their_entry() {
    for version in [1, 2] {
        let mut bench = StateFixture::with_hub(&[2], json!({}));
        (bench.state.cluster_version, bench.unchecked) = (version, true);
        for n in 0..80 {
            bench.inbox_with(&format!("i{n}"), &[">"], json!({})).unwrap();
        }
        bench.mail_with("short", "topic:t", |post| post.ttl_seconds = Some(1));
        bench.tick_after(1);
        assert_eq!(bench.dead().len() < 80, version == 2);
    }
}
