//! Tests of the cluster's settings and their sealed values.

use crate::{
    State,
    command::{ClusterCommand, Command, Precondition, Rejection},
    fixture::StateFixture,
    model::{Sealed, SettingChange, golden::stays},
};

fn sealed(ca: u8) -> Sealed {
    Sealed {
        key: [ca; 32],
        nonce: [0; 12],
        bytes: "sealed".into(),
    }
}

fn change(changes: Vec<(&str, SettingChange)>) -> Command {
    let changes = changes
        .into_iter()
        .map(|(key, change)| (key.parse().unwrap(), change));
    Command::Cluster(ClusterCommand::ChangeSettings {
        changes: changes.collect(),
        condition: Precondition::Any,
    })
}

fn reseal(version: u64, ca: u8) -> Command {
    Command::Cluster(ClusterCommand::ResealSystemSecret {
        name: "a.key".parse().unwrap(),
        version,
        sealed: sealed(ca),
    })
}

fn trust(bench: &mut StateFixture, ca: u8) {
    let command = ClusterCommand::TrustCa {
        fingerprint: [ca; 32],
        version: bench.state.authority().version,
    };
    bench.apply(Command::Cluster(command)).unwrap();
}

#[test]
fn a_ca_is_kept_until_the_settings_are_resealed() {
    let mut bench = StateFixture::new();
    trust(&mut bench, 1);
    let secret = vec![("a.key", SettingChange::Secret(sealed(1)))];
    bench.apply(change(secret)).unwrap();
    let version = bench.state.settings().version;
    trust(&mut bench, 2);
    assert_eq!(bench.state.ended_cas(), 0);
    let stale = bench.apply(reseal(version - 1, 2));
    assert!(matches!(stale, Err(Rejection::Condition { .. })));
    bench.apply(reseal(version, 2)).unwrap();
    assert_eq!(bench.state.ended_cas(), 1);

    let snapshot = crate::tests::property::invariants::bytes(&bench.state);
    let restored = State::read_from(&*snapshot).unwrap();
    assert_eq!(restored.settings(), bench.state.settings());
    assert_eq!(restored.system_secret("a.key").unwrap().sealed, sealed(2));
    assert!(restored.secret("a.key").is_none());

    bench
        .apply(change(vec![("a.key", SettingChange::Unset)]))
        .unwrap();
    assert!(bench.state.system_secret("a.key").is_none());
}

#[test]
fn a_rejected_change_of_settings_stores_nothing() {
    let mut bench = StateFixture::new();
    trust(&mut bench, 1);
    let changes = vec![
        ("a.first", SettingChange::Secret(sealed(1))),
        ("b.second", SettingChange::Secret(sealed(9))),
    ];
    assert!(matches!(bench.apply(change(changes)), Err(Rejection::Busy(_))));
    assert_eq!(bench.state.settings().version, 0);
    assert_eq!(bench.state.system_secrets().count(), 0);
}

#[test]
fn commands_for_settings_keep_their_encoding() {
    let changes = vec![
        ("a.key", SettingChange::Secret(sealed(1))),
        ("a.old", SettingChange::Unset),
        ("a.text", SettingChange::Plain("text".into())),
    ];
    let commands = [("change", change(changes)), ("reseal", reseal(7, 1))];
    stays("tests/golden/settings.txt", commands);
}
