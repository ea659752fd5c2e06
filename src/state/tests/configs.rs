//! Tests of secrets, and of how changes to them affect agents.

use serde_json::json;

use super::{agents::updates::World, *};
use crate::{
    command::{ClusterCommand, ConfigCommand, SecretCommand},
    model::{RolloutState, Sealed},
};

pub(super) fn sealed(key: u8, bytes: &'static str) -> Sealed {
    Sealed {
        key: [key; 32],
        nonce: [0; 12],
        bytes: bytes.into(),
    }
}

fn trust(bench: &mut StateFixture, key: u8) {
    let (fingerprint, version) = ([key; 32], bench.state.authority().version);
    bench
        .apply(Command::Cluster(ClusterCommand::TrustCa { fingerprint, version }))
        .unwrap();
}

fn put(bench: &mut StateFixture, name: &str, sealed: Sealed) -> Result {
    bench.apply(Command::Secret(SecretCommand::Put {
        name: name.parse().unwrap(),
        sealed,
        condition: Precondition::Any,
    }))
}

#[test]
fn a_new_key_loses_no_secret_and_undoes_no_put() {
    let mut bench = StateFixture::new();
    let reseal = |version, bytes| {
        Command::Secret(SecretCommand::Reseal {
            name: "key".parse().unwrap(),
            version,
            sealed: sealed(2, bytes),
        })
    };
    trust(&mut bench, 1);
    put(&mut bench, "key", sealed(1, "old")).unwrap();
    let old = bench.revision;
    trust(&mut bench, 2);
    put(&mut bench, "key", sealed(1, "new")).unwrap();
    let new = bench.revision;
    bench.apply(reseal(old, "old")).unwrap_err();
    assert_eq!(bench.state.ended_cas(), 0, "a secret needs the first key");
    bench.apply(reseal(new, "new")).unwrap();
    assert_eq!(bench.state.secret("key").unwrap().version, new);
    let version = bench.state.authority().version;
    bench
        .apply(Command::Cluster(ClusterCommand::DropEndedCas { version }))
        .unwrap();
    assert!(matches!(
        put(&mut bench, "key", sealed(1, "late")),
        Err(Rejection::Busy(_))
    ));
}

#[test]
fn a_changed_secret_restarts_only_who_asks_for_it_and_one_at_a_time() {
    let mut world =
        World::of(json!({"replicas": 4, "secrets": [{"name": "file"}, {"name": "variable", "env": "KEY"}]}));
    trust(&mut world.bench, 1);
    let before = world.epochs();
    put(&mut world.bench, "file", sealed(1, "value")).unwrap();
    assert_eq!((world.run(60), world.epochs()), (4, before.clone()));
    put(&mut world.bench, "variable", sealed(1, "value")).unwrap();
    assert_eq!((world.run(60), world.rollout()), (3, RolloutState::Done));
    assert_eq!(world.kept(&before), 0);
    let delete = SecretCommand::Delete {
        name: "file".parse().unwrap(),
        condition: Precondition::Any,
    };
    assert!(matches!(
        world.bench.apply(Command::Secret(delete)),
        Err(Rejection::Busy(_))
    ));
}

#[test]
fn putting_the_same_value_restarts_nothing() {
    for (version, field, kept) in [
        (1, "secrets", 0),
        (1, "configs", 0),
        (2, "secrets", 1),
        (2, "configs", 1),
    ] {
        let mut world = World::at_version(version, json!({field: [{"name": "key", "env": "KEY"}]}));
        trust(&mut world.bench, 1);
        for (value, kept) in [("one", 0), ("one", kept), ("one", kept), ("two", 0)] {
            let before = world.epochs();
            put(&mut world.bench, "key", sealed(1, value)).unwrap();
            let config = ConfigCommand::Put {
                name: "key".parse().unwrap(),
                content_type: "text/plain".into(),
                value: value.into(),
                condition: Precondition::Any,
            };
            world.bench.apply(Command::Config(config)).unwrap();
            // Compare-and-swap needs a new version for every put.
            assert_eq!(
                world.bench.state.config("key").unwrap().version,
                world.bench.revision
            );
            world.run(10);
            assert_eq!(world.kept(&before), kept, "{field} at version {version}");
        }
    }
}
