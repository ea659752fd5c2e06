//! What the managers say about the saves of replicas with `sync`: what a failover has lost, and who holds the room.

use super::*;
use crate::{
    command::{NewSave, SaveCommand},
    model::{Blob, save::SaveLink},
    tests::access::fixture::deploying,
};

fn open(bench: &mut StateFixture, restore: u64) {
    let open = SaveCommand::Open {
        replica: replica(1),
        writer: process(bench).unwrap(),
        restore: Some(restore),
    };
    bench.apply(open.into()).unwrap();
}

/// The event of a replica that loses its directory after one save.
fn loss(mut fields: Value, is_relayed: Option<bool>) -> String {
    let mut bench = StateFixture::with_room(1).at_version(5);
    let known = bench.state.container(ContainerId(1)).unwrap().clone();
    let mut container = (*known).clone();
    container.capabilities.runner = "0.5.0".into();
    bench.state.replace_container(&known, container);
    let policy = json!({"engines": [], "max": 9, "allow": [], "grants": ["publish"]});
    bench.state.images.policy = serde_json::from_value(policy).unwrap();
    fields["ports"] = json!([80]);
    fields["sync_by_default"] = json!(true);
    bench.running_in(&[1], 1, 0, fields);
    open(&mut bench, 1);
    let save = NewSave {
        replica: replica(1),
        writer: process(&bench).unwrap(),
        link: SaveLink {
            save: stored(1).blob,
            after: None,
            is_full: true,
            is_blank: false,
            is_last: false,
        },
        at: bench.state.now(),
        segments: Vec::new(),
        lag_millis: 0,
    };
    let saves = vec![save];
    bench
        .apply(SaveCommand::Put { batch: None, saves }.into())
        .unwrap();
    let mut report = bench.seen(1, AgentState::Running);
    report.details.is_relayed = is_relayed;
    bench.say(1, 1, report).unwrap();
    open(&mut bench, 2);
    let events = bench.state.events(None).unwrap();
    let lost = events.iter().find(|event| event.what == EventType::DataLost);
    lost.unwrap().reason.to_string()
}

#[test]
fn a_failover_claims_only_what_was_held() {
    let published = json!({"files": {"logs": []}, "publish": [80]});
    for (fields, is_relayed, ending) in [
        (published.clone(), Some(true), "everything that was acknowledged"),
        (published.clone(), Some(false), "any later writes are lost"),
        (published, None, "any later writes are lost"),
        (
            json!({"files": {}}),
            None,
            "except the last writes to any logs (`*.log`)",
        ),
    ] {
        let said = loss(fields, is_relayed);
        assert!(said.ends_with(ending), "{said}");
    }
}

#[test]
fn a_refusal_names_the_holders_of_its_own_namespace_only() {
    let mut bench = StateFixture::with_teams().at_version(5);
    for (id, name, blocks) in [(1, "shop-web", 1), (2, "shop-db", 2), (3, "bank-vault", 9)] {
        bench.apply(deploying(id, name, json!({}))).unwrap();
        bench.desire(id, Desired::Stopped).unwrap();
        let blob = Blob {
            bytes: blocks * 4096,
            ..stored(id as u8).blob
        };
        let what = Stored { blob, ..stored(0) };
        bench
            .apply(saving(replica(id), None, what, Precondition::Any))
            .unwrap();
    }
    let places =
        |text: String| ["bank", "shop-db", "shop-web", "other namespaces"].map(|name| text.find(name));
    let [bank, db, web, others] = places(bench.state.describe_holders().unwrap());
    assert!(bank.is_some() && bank < db && db < web && others.is_none());
    let refused = bench.state.agent(AgentId(1)).unwrap();
    let [bank, db, web, others] = places(bench.state.describe_holders_to(refused).unwrap());
    assert!(bank.is_none() && others.is_some() && others < db && db < web);
}
