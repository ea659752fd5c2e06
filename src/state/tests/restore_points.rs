//! The checkpoints of earlier generations, and rollbacks that restore them.

use serde_json::json;

use super::{
    migration_fixture::{changing, saving, stored, writer},
    *,
};
use crate::{
    command::{AgentEdit, BundleCommand},
    model::Desired,
};

/// Each placed replica saves the blob `n`.
fn save(bench: &mut StateFixture, n: u8) {
    for one in Vec::from_iter(bench.state.placements_of(AgentId(1)).cloned()) {
        let process = Some(writer(&bench.state, &one));
        bench
            .apply(saving(one.replica, process, stored(n), Precondition::Any))
            .unwrap();
    }
}

fn settle(bench: &mut StateFixture) {
    for _ in 0..4 {
        bench.runners_report();
        bench.apply(bench.placing()).unwrap();
        bench.runners_report();
        bench.pass(30);
    }
}

fn kept(bench: &StateFixture) -> Vec<u8> {
    bench
        .state
        .checkpoints(replica(1))
        .iter()
        .map(|one| one.blob.id.0[0])
        .collect()
}

/// Two replicas that saved 10 and, while stopping, 11 in generation 1, and then 20 to 22 in generation 2.
fn updated(version: u16) -> StateFixture {
    let mut bench = StateFixture::with_room(2).at_version(version);
    bench.running_in(&[1, 2], 1, 0, json!({"checkpoint": {"keep": 1}}));
    save(&mut bench, 10);
    bench.update_command(1);
    save(&mut bench, 11);
    assert_eq!(kept(&bench), [11]);
    settle(&mut bench);
    (20..=22).for_each(|n| save(&mut bench, n));
    bench
}

fn restore(bench: &mut StateFixture, to: Option<u64>) -> Result {
    bench.apply(changing(1, AgentEdit::RollbackWithData(to)))
}

#[test]
fn a_new_generation_cannot_push_out_the_last_checkpoint_of_the_previous_one() {
    assert_eq!(kept(&updated(2)), [22]);
    let mut bench = updated(3);
    assert_eq!(kept(&bench), [11, 22]);
    bench.update_command(1);
    settle(&mut bench);
    save(&mut bench, 30);
    assert_eq!(kept(&bench), [22, 30]);
    let refused = restore(&mut bench, Some(1)).unwrap_err().to_string();
    assert!(
        refused.contains("no intact checkpoint of generation 1"),
        "{refused}"
    );
}

#[test]
fn failed_updates_keep_the_checkpoint_of_the_last_generation_that_worked() {
    let mut bench = updated(3);
    for n in [30, 40, 50] {
        bench.update_command(1);
        bench.runners_report();
        bench.apply(bench.placing()).unwrap();
        save(&mut bench, n);
    }
    assert_eq!(kept(&bench), [22, 40, 50]);
}

#[test]
fn a_restore_outlasts_the_last_save_and_can_be_undone() {
    let mut bench = updated(3);
    restore(&mut bench, None).unwrap();
    save(&mut bench, 23);
    let mut snapshot = Vec::new();
    bench.state.write_to(&mut snapshot).unwrap();
    bench.state = State::read_from(&*snapshot).unwrap();
    settle(&mut bench);
    assert_eq!(kept(&bench), [11, 23, 11]);
    let [first, second] = [1, 2].map(|ordinal| {
        bench
            .state
            .checkpoint(ReplicaId {
                ordinal,
                ..replica(1)
            })
            .unwrap()
    });
    assert!(first.blob == second.blob && first.version != second.version);

    restore(&mut bench, Some(2)).unwrap();
    settle(&mut bench);
    assert_eq!(kept(&bench).last(), Some(&23));
}

#[test]
fn data_can_be_restored_after_the_code_has_been_rolled_back() {
    let mut bench = updated(3);
    bench.apply(changing(1, AgentEdit::Rollback(None))).unwrap();
    settle(&mut bench);
    assert_eq!(kept(&bench).last(), Some(&22));
    save(&mut bench, 30);
    restore(&mut bench, Some(1)).unwrap();
    settle(&mut bench);
    assert_eq!(kept(&bench).last(), Some(&11));
}

#[test]
fn a_replica_without_data_of_that_generation_refuses_the_whole_rollback() {
    let mut bench = updated(3);
    bench.apply(changing(1, AgentEdit::Scale(3))).unwrap();
    settle(&mut bench);
    save(&mut bench, 23);
    let refused = restore(&mut bench, None).unwrap_err().to_string();
    assert!(refused.starts_with("replica a1/3 has no"), "{refused}");
    assert_eq!(bench.state.agent(AgentId(1)).unwrap().generation, 3);
    bench.apply(changing(1, AgentEdit::Scale(2))).unwrap();
    restore(&mut bench, None).unwrap();
    bench.desire(1, Desired::Removed).unwrap();
    bench.runners_report();
    assert!(bench.state.restores.is_empty() && bench.state.restore_points.is_empty());
}

#[test]
fn a_paused_replica_is_restored_at_its_start_unless_an_operator_uploads_other_data() {
    let mut bench = updated(3);
    bench.desire(1, Desired::Paused).unwrap();
    bench.runners_report();
    restore(&mut bench, None).unwrap();
    bench
        .apply(saving(replica(1), None, stored(99), Precondition::Any))
        .unwrap();
    bench.desire(1, Desired::Running).unwrap();
    settle(&mut bench);
    let latest = bench
        .state
        .checkpoints_of(AgentId(1))
        .map(|(_, all)| all.last().unwrap().blob.id.0[0]);
    assert_eq!(Vec::from_iter(latest), [99, 11]);
}

#[test]
fn restores_and_evictions_keep_their_encoding() {
    let commands = [
        (
            "rollback-with-data",
            changing(1, AgentEdit::RollbackWithData(Some(2))),
        ),
        ("evict", Command::Bundle(BundleCommand::Evict)),
    ];
    crate::model::golden::stays("tests/golden/retention.txt", commands);
}
