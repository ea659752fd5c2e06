//! Tests of packed states, and of the stored forms of commands and keys.

use super::*;
use crate::{
    command::Stored,
    model::{
        Blob, BlobId,
        golden::{golden, stays},
        hub::Extent,
    },
};

fn pack_of(bench: &StateFixture, id: u8, keys: &[&str]) -> KeyCommand {
    let extent = |place| Extent::of(&[0; 302], place * 302);
    let states = keys.iter().enumerate();
    let states = states.map(|(place, name)| (key(name), bench.state_of(&key(name)).version, extent(place)));
    let blob = Blob {
        id: BlobId([id; 32]),
        bytes: 302 * keys.len() as u64,
    };
    KeyCommand::Pack {
        agent: AGENT,
        stored: Stored {
            blob,
            as_of: 0,
            quota: u64::MAX,
        },
        states: states.collect(),
    }
}

/// The keys `a` and `b`, each with a state that can be packed.
fn with_large_states() -> (StateFixture, HubCaller) {
    let (mut bench, one, _) = keyed(json!({}));
    for key in ["a", "b"] {
        bench
            .commit_as(&one, json!({"key": key, "state": key.repeat(300)}))
            .unwrap();
    }
    (bench, one)
}

fn blobs(bench: &StateFixture) -> Vec<u8> {
    bench.state.blobs().map(|blob| blob.id.0[0]).collect()
}

#[test]
fn a_pack_leaves_newer_states_alone_and_is_kept_while_it_is_needed() {
    let (mut bench, one) = with_large_states();
    let pack = pack_of(&bench, 1, &["a", "b"]);
    bench
        .commit_as(&one, json!({"key": "b", "state": "newer"}))
        .unwrap();
    for _ in 0..2 {
        bench.keys_command(pack.clone()).unwrap();
    }
    assert!(matches!(bench.state_of(&key("a")).value, StateValue::Packed(..)));
    assert_eq!(bench.json_of(&key("b")), r#""newer""#);
    assert_eq!((bench.state.key_usage().unpacked, blobs(&bench)), (0, vec![1]));

    bench.commit_as(&one, json!({"key": "a"})).unwrap();
    bench.through_snapshot();
    bench.keys_command(pack_of(&bench, 2, &["a"])).unwrap();
    assert_eq!(blobs(&bench), [2]);
    bench
        .commit_as(&one, json!({"key": "a", "delete": true}))
        .unwrap();
    assert_eq!((blobs(&bench), bench.state.blob_bytes()), (vec![], 0));
}

#[test]
fn deleting_an_agent_frees_its_keys_timers_and_packs() {
    let (mut bench, one) = with_large_states();
    bench.keys_command(pack_of(&bench, 1, &["a"])).unwrap();
    bench
        .commit_as(
            &one,
            json!({"timers": {"set": [{"name": "t", "after_seconds": 9}]}}),
        )
        .unwrap();
    bench.have(2, Desired::Removed);
    assert!(bench.state.agent(AGENT).is_none() && blobs(&bench).is_empty());
    assert_eq!(
        (bench.state.key_usage(), bench.state.timers_due()),
        (Default::default(), None)
    );
}

#[test]
fn commands_and_snapshots_stay_readable() {
    let (mut bench, one) = with_large_states();
    let pack = pack_of(&bench, 1, &["a"]);
    bench.keys_command(pack.clone()).unwrap();
    let timers = json!({"set": [{"name": "c", "cron": "0 6 * * *", "json": 1}, {"name": "e", "at": 1, "every_seconds": 9}]});
    let body = json!({"key": "b", "state": [1], "send": [{"to": "a2@c"}], "timers": timers});
    bench.commit_as(&one, body.clone()).unwrap();
    let fire = KeyCommand::Fire(bench.state.due_firings());
    bench.keys_command(fire.clone()).unwrap();

    let (agent, owner, condition) = (
        "a2".parse::<crate::model::Name>().unwrap(),
        key("a"),
        Precondition::Exists,
    );
    let put = KeyCommand::Put {
        agent: agent.clone(),
        owner: StateOwner::Replica(2),
        state: StateValue::Inline("1".into()),
        stored: None,
        condition: Precondition::Absent,
    };
    let keys = vec!["a".parse().unwrap()];
    let commands = [
        (
            "commit",
            HubCommand::Batch(vec![(operator(None), committing("1".into(), &body))]),
        ),
        ("put", HubCommand::Keys(put)),
        (
            "delete",
            HubCommand::Keys(KeyCommand::Delete {
                agent,
                owner,
                condition,
            }),
        ),
        ("fire", HubCommand::Keys(fire)),
        ("pack", HubCommand::Keys(pack)),
        (
            "expire",
            HubCommand::Keys(KeyCommand::Expire { agent: AGENT, keys }),
        ),
    ];
    let commands = commands.map(|(name, command)| (name, Command::Hub(command)));
    stays("tests/golden/keys.txt", commands);

    let recorded = golden(
        "tests/golden/key_snapshots.txt",
        [("snapshot".into(), bytes(&bench.state))],
    );
    let read = State::read_from(&*recorded["snapshot"]).unwrap();
    read.check().unwrap();
    assert_eq!(
        (
            read.key_usage().keys,
            read.key_usage().timers,
            read.blobs().count()
        ),
        (3, 2, 1)
    );
}
