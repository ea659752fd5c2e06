//! Lists every table of the state and every kind of blob, with the quota that it counts towards.
//!
//! A new table or kind of blob fails here until it has a decision. If a team can make it grow, count it towards a quota in
//! `state/access/namespaces/usage.rs`, or give it a share in `quota/shares.rs`.

use std::collections::BTreeSet;

use serde_json::json;

use self::Counts::{Along, Bounded, Cluster, Quota};
use super::{
    limit,
    rules::{checkpoint, running, save, stage},
};
use crate::{
    PARTS,
    model::BlobOwner,
    tests::{
        access::fixture::{
            assert_rejected, deleting_inbox, deploying, putting_config, putting_inbox, putting_secret,
            putting_state,
        },
        *,
    },
};

#[derive(Clone, Copy)]
enum Counts {
    /// Towards this quota. The function adds to the table, for the namespace `shop`.
    Quota(&'static str, fn(&mut StateFixture) -> Result),
    /// It has a fixed amount for each entry of this other table, which counts towards a quota.
    Along(&'static str),
    /// Teams add to it, but it drops its oldest entries at a bound of its own, or has this other bound.
    Bounded(&'static str),
    /// Only the managers, runners and tokens of the whole cluster add to it.
    Cluster,
}

fn send(bench: &mut StateFixture, to: &str) -> Result {
    let sent = bench.send_with(1, to);
    sent.map(|_| Outcome::Done)
        .map_err(|why| Rejection::Quota(why.detail))
}

fn make_dead_letter(bench: &mut StateFixture) -> Result {
    bench.apply(putting_inbox("shop-gone", &[]))?;
    send(bench, "inbox:shop-gone")?;
    bench.apply(deleting_inbox("shop-gone"))
}

const TABLES: &[(&str, Counts)] = &[
    (
        "agents",
        Quota("agents", |bench| bench.apply(deploying(2, "shop-db", json!({})))),
    ),
    (
        "bundles",
        Quota("blob_bytes", |bench| bench.append_in("shop", 1, 1, 0)),
    ),
    (
        "checkpoints",
        Quota("blob_bytes", |bench| checkpoint(bench, 1, 1)),
    ),
    ("chunks", Quota("blob_bytes", |bench| stage(bench, 1, 1))),
    ("saves", Quota("blob_bytes", |bench| save(bench, 1, 1, 1))),
    (
        "keys",
        Quota("blob_bytes", |bench| bench.apply(putting_state("shop-web", "1"))),
    ),
    (
        "configs",
        Quota("blob_bytes", |bench| bench.apply(putting_config("shop-a"))),
    ),
    (
        "secrets",
        Quota("blob_bytes", |bench| bench.apply(putting_secret("shop-a"))),
    ),
    (
        "mailboxes",
        Quota("mailbox_bytes", |bench| send(bench, "shop-web")),
    ),
    ("dead-letters", Quota("mailbox_bytes", make_dead_letter)),
    ("placements", Along("agents")),
    ("holds", Along("agents")),
    ("unsaved", Along("agents")),
    ("inline-deltas", Along("saves")),
    ("directories", Along("agents")),
    ("restore-points", Along("agents")),
    ("restores", Along("agents")),
    ("uploads", Along("bundles")),
    ("answers", Bounded("the oldest are dropped")),
    ("events", Bounded("the oldest are dropped")),
    ("audit", Bounded("the oldest are dropped")),
    (
        "migrations",
        Bounded("one in progress for each replica, and the oldest finished ones are dropped"),
    ),
    ("sent", Bounded("the oldest are dropped")),
    ("sent-checksums", Bounded("one for each entry of `sent`")),
    (
        "discarded",
        Bounded("messages that were counted, and that the next entries dispose of"),
    ),
    (
        "pools",
        Bounded("a namespace's shares of the images, and of the agents with their own containers"),
    ),
    ("containers", Bounded("the sizes of the pools")),
    ("tenants", Bounded("one for each container of a pool")),
    ("certificates", Bounded("the hosts that an admin allows")),
    (
        "tokens",
        Bounded("limits on the sign-ins of each person, and on the caller tokens of each namespace"),
    ),
    ("managers", Cluster),
    ("engines", Cluster),
    ("join-tokens", Cluster),
    ("breaker", Cluster),
    ("liveness", Cluster),
    ("scans", Cluster),
    ("findings", Cluster),
    ("manager-pins", Cluster),
    ("authority", Cluster),
    ("runner-pins", Cluster),
    ("collected", Cluster),
    ("rebalance", Cluster),
    ("hub", Cluster),
    ("refusals", Cluster),
    ("lost-blobs", Cluster),
    ("images", Cluster),
    ("emergency-stops", Cluster),
    ("gateway", Cluster),
    ("recovered", Cluster),
    ("v3-since", Cluster),
    ("settings", Cluster),
    ("system-secrets", Cluster),
    ("backups", Cluster),
    ("namespaces", Cluster),
    ("sso-rules", Cluster),
    ("issuer-keys", Cluster),
];

/// The tables that name each kind of blob. There is no wildcard, so a new kind does not compile without a decision.
fn tables_of(owner: &BlobOwner) -> &'static [&'static str] {
    match owner {
        BlobOwner::Checkpoint { .. } => &["checkpoints", "chunks", "saves"],
        BlobOwner::Bundle { .. } => &["bundles"],
        BlobOwner::States { .. } => &["keys"],
        BlobOwner::Message { .. } => &["mailboxes"],
        BlobOwner::DeadLetter { .. } => &["dead-letters"],
    }
}

fn has_quota(table: &str) -> bool {
    TABLES
        .iter()
        .any(|(name, counts)| *name == table && matches!(counts, Quota(..)))
}

fn used(bench: &StateFixture, field: &str) -> u64 {
    let all = bench.state.quota_usage(bench.state.namespace("shop").unwrap());
    all.into_iter().find(|(name, ..)| *name == field).unwrap().1
}

#[test]
fn every_table_and_kind_of_blob_counts_towards_a_quota_or_has_another_bound() {
    let decided = BTreeSet::from_iter(TABLES.iter().map(|(name, _)| *name));
    assert_eq!(decided, PARTS.iter().map(|part| part.section).collect());
    for &(table, counts) in TABLES {
        match counts {
            Quota(field, add) => check_quota(table, field, add),
            Along(other) => assert!(has_quota(other), "{table}"),
            Bounded(by) => assert!(!by.is_empty(), "{table}"),
            Cluster => {}
        }
    }
}

/// An addition to a table raises the usage, and is rejected if the quota is full.
fn check_quota(table: &str, field: &str, add: fn(&mut StateFixture) -> Result) {
    let (mut open, mut full) = (running(), running());
    let before = used(&open, field);
    add(&mut open).unwrap();
    let part = PARTS.iter().find(|part| part.section == table).unwrap();
    assert!((part.differs)(&open.state, &full.state), "{table} is unchanged");
    assert!(used(&open, field) > before, "{table} does not count");
    for (_, owner) in open.state.blob_owners(&|_| true) {
        assert!(tables_of(&owner).contains(&table), "{table} names {owner}");
        assert!(tables_of(&owner).iter().copied().all(has_quota), "{owner}");
    }
    limit(&mut full, json!({field: before}));
    assert_rejected(add(&mut full), &format!("quota `{field}`"));
    assert_eq!(used(&full, field), before, "{table}");
}
