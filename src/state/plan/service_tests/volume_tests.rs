//! Projects whose volumes are saved, and services that keep their addresses.

use std::time::Duration;

use super::*;
use crate::{
    command::{NewSave, SaveCommand, Writer},
    model::{Blob, BlobId, Mount, MountKind, ReplicaId, save::SaveLink},
    plan::failover,
};

const REPLICA: ReplicaId = ReplicaId {
    agent: AgentId(1),
    ordinal: 1,
};

fn mounting(source: &str, read_only: bool) -> Value {
    json!({"mounts": [{"kind": "volume", "source": source, "target": "/d", "read_only": read_only}]})
}

fn running(container: Value, files: Value) -> StateFixture {
    let mut bench = with_two_engines().at_version(4);
    deploy(&mut bench, 1, container).unwrap();
    update(&mut bench, 1, |spec| {
        spec.files = serde_json::from_value(files).unwrap()
    });
    create_pool(&mut bench, 1);
    grow(&mut bench, 1, 1).unwrap();
    join(&mut bench, 1);
    assert!(bench.place(1, 1));
    bench
}

fn saved(files: Value) -> StateFixture {
    let mut bench = running(mounting("d", false), files);
    save(&mut bench, false);
    bench
}

pub(super) fn save(bench: &mut StateFixture, is_last: bool) {
    let active = bench.state.active(REPLICA).unwrap();
    let save = NewSave {
        replica: REPLICA,
        writer: Writer {
            placement: active.id,
            epoch: active.epoch,
            boot: 1,
        },
        link: SaveLink {
            save: Blob {
                id: BlobId([1 + u8::from(is_last); 32]),
                bytes: 1,
            },
            after: bench.state.checkpoint(REPLICA).map(|latest| latest.version),
            is_full: true,
            is_blank: false,
            is_last,
        },
        at: bench.state.now(),
        segments: Vec::new(),
        lag_millis: 0,
    };
    bench
        .apply(
            SaveCommand::Put {
                batch: None,
                saves: vec![save],
            }
            .into(),
        )
        .unwrap();
}

/// Makes the replica wait for an engine that is gone. Returns where and when the project would move.
fn strand(bench: &mut StateFixture) -> Option<(EngineId, Duration)> {
    set_engine(bench, 1, EngineState::Unreachable);
    // Its container may run although the engine's API does not respond.
    assert_eq!(failover(&bench.state, &pool(bench, 1)), None);
    bench.desire(1, Desired::Stopped).unwrap();
    bench.report(1, 1, AgentState::Stopped).unwrap();
    bench.desire(1, Desired::Running).unwrap();
    failover(&bench.state, &pool(bench, 1))
}

fn volume(bench: &StateFixture) -> String {
    bench
        .state
        .project_home(&pool(bench, 1))
        .unwrap()
        .volume_name(&Mount::of(MountKind::Volume, "d", "/d"))
}

#[test]
fn a_project_moves_by_itself_only_if_it_asks_and_all_of_its_volumes_are_saved() {
    let files = json!({"move_after_seconds": 300});
    assert_eq!(strand(&mut saved(json!({}))), None);
    assert_eq!(strand(&mut running(mounting("d", false), files.clone())), None);
    for (source, read_only, moves) in [("d", true, true), ("d", false, false), ("other", false, false)] {
        let mut bench = saved(files.clone());
        deploy(&mut bench, 2, mounting(source, read_only)).unwrap();
        assert_eq!(
            strand(&mut bench),
            moves.then_some((EngineId(2), Duration::from_secs(300))),
            "{source} {read_only}"
        );
        assert_eq!(
            step(&mut bench, 1, PoolStep::FailOver(EngineId(2))).is_ok(),
            moves
        );
    }
}

#[test]
fn a_moved_volume_gets_a_new_name_and_nobody_uses_it_before_its_restore() {
    move_project(&mut running(mounting("d", false), json!({})), Some("e2")).unwrap_err();
    let mut bench = saved(json!({}));
    deploy(&mut bench, 2, mounting("d", true)).unwrap();
    create_pool(&mut bench, 2);
    let [first, same, second, back] = ["e1", "e1", "e2", "e1"].map(|engine| {
        move_project(&mut bench, Some(engine)).unwrap();
        volume(&bench)
    });
    assert!(first == same && second != first && back != first && back != second);
    assert!(
        bench
            .state
            .project_site(&pool(&bench, 1), 2)
            .restorable
            .contains("d")
    );
    let why = bench.state.project_engine(&pool(&bench, 2)).unwrap().unwrap_err();
    assert!(why.contains("restore its volumes first"), "{why}");
    change(&mut bench, 1, AgentEdit::Scale(2)).unwrap_err();
    grow(&mut bench, 1, 1).unwrap();
}

#[test]
fn a_spec_that_omits_files_keeps_them_and_a_checkpoint_does_not_replace_volumes() {
    let mut bench = saved(json!({}));
    update(&mut bench, 1, |spec| {
        (spec.files, spec.command) = (None, "next".into())
    });
    assert!(bench.state.agent(AgentId(1)).unwrap().spec.keeps_files());
    let why = bench.state.may_save(REPLICA, None).unwrap_err().to_string();
    assert!(why.contains("has volumes"), "{why}");
}

#[test]
fn volumes_are_restored_unless_another_agent_writes_to_them() {
    for read_only in [true, false] {
        let mut bench = saved(json!({}));
        deploy(&mut bench, 2, mounting("d", read_only)).unwrap();
        let restore = crate::command::CheckpointCommand::Restore {
            replica: REPLICA,
            to: crate::model::save::SaveChoice::At(bench.state.now()),
        };
        let result = bench.apply(Command::Checkpoint(restore));
        assert_eq!(result.is_ok(), read_only, "{result:?}");
    }
}

#[test]
fn a_restore_is_cancelled_if_the_last_save_of_the_volumes_fails() {
    for is_saved in [true, false] {
        let mut bench = saved(json!({}));
        let restore = crate::command::CheckpointCommand::Restore {
            replica: REPLICA,
            to: crate::model::save::SaveChoice::At(bench.state.now()),
        };
        bench.apply(Command::Checkpoint(restore)).unwrap();
        if is_saved {
            save(&mut bench, true);
        }
        bench.report(1, 1, AgentState::Stopped).unwrap();
        assert!(bench.place(1, 1));
        let start = bench.state.starting_checkpoint(REPLICA).unwrap();
        let events = bench.state.events(None).unwrap();
        let is_reported = events
            .iter()
            .any(|one| crate::model::sentences::is_cancelled_restore(one.what, &one.reason));
        assert_eq!((start.restored_from != 0, is_reported), (is_saved, !is_saved));
        assert_eq!(bench.state.pending_restore(REPLICA), None);
    }
}

#[test]
fn a_new_container_waits_for_the_address_of_its_predecessor() {
    let mut bench = running(json!({"aliases": ["web"]}), Value::Null);
    update(&mut bench, 1, |spec| spec.image = Some("next".into()));
    create_pool(&mut bench, 2);
    deploy(&mut bench, 2, json!({"aliases": ["db"]})).unwrap();
    create_pool(&mut bench, 3);
    let found = [2, 3].map(|id| {
        grow(&mut bench, id, 1).unwrap();
        let pool = pool(&bench, id);
        (pool.members[&1].address, bench.state.waits_for_port(&pool, 1))
    });
    assert_eq!(found, [(pool(&bench, 1).members[&1].address, true), (2, false)]);
}

#[test]
fn a_project_does_not_move_to_an_engine_that_one_of_its_agents_cannot_use() {
    for (constraints, moves) in [
        ("zone=a", false),
        ("zone!=a", true),
        ("interpreter/python3", true),
    ] {
        let mut bench = saved(json!({"move_after_seconds": 300}));
        deploy(&mut bench, 2, mounting("d", true)).unwrap();
        update(&mut bench, 2, |spec| {
            spec.constraints = constraints.parse().unwrap()
        });
        create_pool(&mut bench, 2);
        assert_eq!(strand(&mut bench).is_some(), moves, "{constraints}");
    }
}

#[test]
fn a_release_command_leaves_unsaved_writes_if_its_service_has_stopped() {
    let mut bench = saved(json!({}));
    save(&mut bench, true);
    assert_eq!(bench.state.open_directory_of(REPLICA), None);
    let service = bench.state.agent(AgentId(1)).unwrap().spec.clone();
    bench
        .deploy(2, |spec| {
            (spec.name, spec.kind) = (
                format!("{}-release", service.name).parse().unwrap(),
                crate::model::AgentKind::Job,
            );
            (spec.image, spec.container) = (service.image.clone(), service.container.clone());
        })
        .unwrap();
    create_pool(&mut bench, 2);
    grow(&mut bench, 2, 1).unwrap();
    join(&mut bench, 2);
    assert!(bench.place(2, 2));
    assert_eq!(bench.state.open_directory_of(REPLICA), Some(ContainerId(2)));
}

/// A service with the default `sync` and a saved volume, whose runner has reported whether it has a relay.
fn held(files: Value, is_relayed: bool) -> StateFixture {
    let mut bench = with_two_engines().at_version(5);
    let mut container = mounting("d", false);
    container["aliases"] = json!(["db"]);
    deploy(&mut bench, 1, container).unwrap();
    update(&mut bench, 1, |spec| {
        spec.files = serde_json::from_value(files).unwrap();
        spec.sync_by_default = Some(true);
    });
    create_pool(&mut bench, 1);
    grow(&mut bench, 1, 1).unwrap();
    join(&mut bench, 1);
    let known = bench.state.container(ContainerId(1)).unwrap().clone();
    let mut container = (*known).clone();
    container.capabilities.runner = "0.5.0".into();
    bench.state.replace_container(&known, container);
    assert!(bench.place(1, 1));
    save(&mut bench, false);
    let mut report = bench.seen(1, AgentState::Running);
    report.details.is_relayed = Some(is_relayed);
    bench.say(1, 1, report).unwrap();
    bench
}

#[test]
fn a_project_without_its_relay_moves_only_if_it_asks() {
    let stated = json!({"move_after_seconds": 300});
    for (files, is_relayed, moves) in [
        (json!({}), true, true),
        (json!({}), false, false),
        (stated, false, true),
    ] {
        let mut bench = held(files, is_relayed);
        assert_eq!(strand(&mut bench).is_some(), moves);
        assert_eq!(bench.state.services_without_relay().is_empty(), is_relayed);
        let why = bench.state.project_engine(&pool(&bench, 1)).unwrap().unwrap_err();
        assert_eq!(why.contains("may lack confirmed writes"), !moves, "{why}");
        assert_eq!(
            step(&mut bench, 1, PoolStep::FailOver(EngineId(2))).is_ok(),
            moves
        );
    }
}

#[test]
fn a_service_loses_its_published_port_with_the_grant() {
    for (version, stays) in [(4, true), (5, false)] {
        let mut bench = running(json!({"publish": [{"port": 80}]}), json!({})).at_version(version);
        set_policy(&mut bench, json!([]));
        assert_eq!(
            bench.state.agent(AgentId(1)).unwrap().spec.publishes_ports(),
            stays
        );
        assert_eq!(bench.state.shall_run(bench.state.active(REPLICA).unwrap()), stays);
    }
}
