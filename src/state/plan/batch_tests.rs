//! Tests of the dry run of several changes.

use serde_json::{Value, json};

use crate::{
    fixture::StateFixture,
    plan::{BatchChange, BatchRejection, BatchTrial},
    tests::access::fixture::{bundle_id, deploying, limit, name, scope, spec_with},
};

fn agent(name: &str, fields: Value) -> BatchChange {
    BatchChange::Agent(Box::new((*spec_with(name, fields)).clone()))
}

fn resources([cpu, memory]: [u64; 2]) -> Value {
    json!({"resources": {"cpu_millis": cpu, "memory_bytes": memory}})
}

fn try_in(
    bench: &StateFixture,
    namespaces: &str,
    changes: &[BatchChange],
) -> Result<Vec<usize>, Box<BatchRejection>> {
    BatchTrial::new(&bench.state, &scope(namespaces)).apply_all(changes)
}

/// The order of changes of CPU and memory, each given as its old and new amounts, in a full namespace.
fn order(changes: &[([u64; 2], [u64; 2])]) -> Option<Vec<usize>> {
    let mut bench = StateFixture::with_teams().at_version(4);
    let mut batch = Vec::new();
    for (id, (old, new)) in (1..).zip(changes) {
        let name = format!("shop-n{id}");
        bench.apply(deploying(id, &name, resources(*old))).unwrap();
        batch.push(agent(&name, resources(*new)));
    }
    let used = bench.state.namespace_usage("shop");
    limit(
        &mut bench,
        json!({"cpu_millis": used.cpu_millis, "memory_bytes": used.memory_bytes}),
    );
    try_in(&bench, "shop", &batch).ok()
}

#[test]
fn a_change_waits_for_those_that_free_its_room() {
    let same = ([1, 1], [1, 1]);
    let grows = ([1, 1], [1, 3]);
    let shrinks = ([1, 3], [1, 1]);
    assert_eq!(order(&[shrinks, same, grows]), Some(vec![0, 1, 2]));
    assert_eq!(order(&[grows, same, shrinks]), Some(vec![1, 2, 0]));
    assert_eq!(order(&[grows, shrinks, grows]), None);
    // The sum fits, but each needs the other's room first.
    assert_eq!(order(&[([1, 3], [3, 1]), ([3, 1], [1, 3])]), None);
}

#[test]
fn a_rejection_names_the_quota_only_within_the_scope() {
    let mut bench = StateFixture::with_teams().at_version(4);
    limit(&mut bench, json!({"memory_bytes": 10}));
    for (namespaces, memory, expected) in [
        ("shop", 11, (Some("memory_bytes"), false)),
        ("shop", 0, (Some("memory_bytes"), true)),
        ("bank", 11, (None, false)),
    ] {
        let rejected = try_in(&bench, namespaces, &[agent("shop-web", resources([0, memory]))]).unwrap_err();
        assert_eq!((rejected.quota, rejected.is_unstated), expected);
    }
}

#[test]
fn configs_and_secrets_add_up() {
    let mut bench = StateFixture::with_teams().at_version(4);
    // Each name has 6 bytes.
    limit(&mut bench, json!({"blob_bytes": 32}));
    for (bytes, fits) in [(10, true), (11, false)] {
        let changes = [
            BatchChange::Config(name("shop-a"), vec![0; 10].into()),
            BatchChange::Secret(name("shop-b"), vec![0; bytes].into()),
        ];
        assert_eq!(try_in(&bench, "shop", &changes).is_ok(), fits);
    }
}

#[test]
fn a_bundle_counts_only_if_the_caller_could_deploy_it() {
    let mut bench = StateFixture::with_teams().at_version(4);
    bench.append_in("", 1, 2, 0).unwrap();
    bench.append_in("", 1, 2, 1).unwrap();
    limit(&mut bench, json!({"blob_bytes": 1}));
    for (namespaces, bundle, fits) in [
        ("", 1, false),
        ("", 2, true),
        ("shop", 1, true),
        ("shop", 2, true),
    ] {
        let change = agent("shop-web", json!({"bundles": {"code": bundle_id(bundle)}}));
        assert_eq!(
            try_in(&bench, namespaces, &[change]).is_ok(),
            fits,
            "{namespaces} {bundle}"
        );
    }
}
