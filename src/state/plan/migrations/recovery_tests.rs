//! Tests of the moves that need no operator: rollbacks, failovers, repairs and automatic rebalancing, and of the room for files.

use serde_json::{Value, json};

use super::tests::planned;
use crate::{
    command::{AgentCommand, Command, MigrationCommand, Move},
    fixture::{StateFixture, replica},
    model::{
        AgentId, AgentState, ContainerId, ContainerState, DrainState,
        MigrationCause::{self, AutoRebalance, Drain, Failover, Operator, Repair, Rollback},
        MigrationStep::{self, Done, Failed},
        ReplicaId,
    },
    plan::{Wait, Waits, automatic_moves, drains, due_rebalance, rebalance, repairs},
};

/// Containers of 1000m on machines of their own, each with so many MiB of free disk.
fn with_disks(free_mib: &[u64]) -> StateFixture {
    let mut bench = StateFixture::with_room(free_mib.len() as u64).at_version(5);
    for (id, free) in (1..).zip(free_mib) {
        bench.describe(id, &format!("m{id}"), *free);
    }
    bench
}

fn with_files() -> Value {
    json!({"checkpoint": {"directory": true}})
}

/// Runs the leader's plans and the runners for a minute. A process in container `broken` crashes.
fn settle(bench: &mut StateFixture, broken: Option<u64>) {
    for _ in 0..30 {
        for plan in [drains, repairs, |state: &crate::State| automatic_moves(state, 10)] {
            for command in plan(&bench.state) {
                bench.apply(Command::Migration(command)).unwrap();
            }
        }
        if let Some(place) = planned(bench) {
            bench.apply(place).unwrap();
        }
        for mut command in bench.owed() {
            if let Command::Agent(AgentCommand::Report {
                container, reports, ..
            }) = &mut command
                && Some(container.0) == broken
                && reports[0].epoch > 0
                && reports[0].state == AgentState::Running
            {
                reports[0].state = AgentState::Starting;
                reports[0].restarts = 1;
            }
            bench.apply(command).unwrap();
        }
        bench.pass(2);
    }
}

/// The cause, step and target of all migrations, oldest first.
fn history(bench: &StateFixture) -> Vec<(MigrationCause, MigrationStep, u64)> {
    let all = bench.state.migrations(None);
    let mut all: Vec<_> = all.map(|one| (one.cause, one.step, one.to.0)).collect();
    all.reverse();
    all
}

fn homes(bench: &StateFixture, agent: u64) -> Vec<u64> {
    let placements = bench.state.placements_of(AgentId(agent));
    let mut homes: Vec<_> = placements.map(|one| one.container.0).collect();
    homes.sort_unstable();
    homes
}

fn obstacle(bench: &StateFixture, id: u64) -> String {
    let drain = bench.container(id).drain.as_ref().unwrap();
    assert_eq!(drain.state, DrainState::Draining);
    drain.obstacle.clone().unwrap()
}

#[test]
fn no_move_goes_to_a_disk_without_room_for_the_files() {
    let mut bench = with_disks(&[100, 40]);
    bench.running_in(&[1], 1, 100, with_files());
    bench.running_in(&[1], 2, 100, json!({"rebalance": false}));
    bench.save_files(replica(1), 50);
    let why = bench.apply(bench.moving(replica(1), 2)).unwrap_err().to_string();
    assert!(
        why.contains("they need 50 MiB of disk, and 30 MiB are available"),
        "{why}"
    );
    assert_eq!(rebalance(&bench.state, 10).moves, []);
    bench.drain(1);
    settle(&mut bench, None);
    assert!(obstacle(&bench, 1).contains("1 has no room for its files"));
    assert_eq!(homes(&bench, 1), [1]);
    bench.describe(2, "m2", 60);
    settle(&mut bench, None);
    assert_eq!(homes(&bench, 1), [2]);
}

#[test]
fn replicas_that_move_at_once_do_not_count_on_the_same_free_space() {
    let mut bench = with_disks(&[100, 70]);
    for agent in [1, 2] {
        bench.running_in(&[1], agent, 100, with_files());
        bench.save_files(replica(agent), 40);
    }
    bench.drain(1);
    settle(&mut bench, None);
    assert_eq!(history(&bench), [(Drain, Done, 2)]);
}

#[test]
fn a_failover_waits_for_a_disk_with_room_and_holds_up_no_smaller_replica() {
    let mut bench = with_disks(&[100, 40]);
    bench.running_in(&[1, 1], 1, 100, with_files());
    bench.save_files(replica(1), 50);
    bench.judge(1, ContainerState::Lost, true).unwrap();
    settle(&mut bench, None);
    assert_eq!(history(&bench), [(Failover, Done, 2)]);
    assert_eq!(bench.agent(1).container, None);
    let wait = Waits::new(&bench.state).of(bench.state.agent(AgentId(1)).unwrap());
    assert!(
        matches!(&wait, Wait::Refused { why, .. } if why.contains("no room for its files")),
        "{wait:?}"
    );
}

#[test]
fn a_replica_restarts_on_the_disk_that_its_own_files_fill() {
    let mut bench = with_disks(&[20]);
    bench.running_in(&[1], 1, 100, with_files());
    bench.save_files(replica(1), 50);
    bench.update_command(1);
    settle(&mut bench, None);
    let active = bench.state.active(replica(1)).unwrap();
    assert_eq!(active.generation, 2);
}

#[test]
fn a_failed_move_is_rolled_back_with_a_new_epoch() {
    for policy in ["exclusive", "at_least_once"] {
        let mut bench = with_disks(&[100, 100]);
        bench.running_in(&[1], 1, 1_000, json!({"on_disconnect": policy, "ports": [80]}));
        bench.apply(bench.moving(replica(1), 2)).unwrap();
        settle(&mut bench, Some(2));
        assert_eq!(
            history(&bench),
            [(Operator, Failed, 2), (Rollback, Done, 1)],
            "{policy}"
        );
        let rollback = bench.state.last_migration(replica(1)).unwrap();
        assert!(bench.agent(1).epoch >= rollback.began);
        assert_eq!(bench.agent(1).state, AgentState::Running);
    }
}

#[test]
fn a_rollback_waits_for_the_failed_process_and_keeps_its_last_save() {
    let mut bench = with_disks(&[100, 100]);
    bench.running_in(&[1], 1, 100, with_files());
    bench.apply(bench.moving(replica(1), 2)).unwrap();
    (0..3).for_each(|_| bench.runners_report());
    let mut crash = bench.seen(1, AgentState::Starting);
    crash.restarts = 1;
    bench.say(2, 1, crash).unwrap();
    assert_eq!(bench.agent(1).state, AgentState::Stopping);
    bench.save_files(replica(1), 7);
    settle(&mut bench, None);
    assert_eq!(homes(&bench, 1), [1]);
    assert_eq!(bench.state.files_bytes(replica(1)), 7 << 20);
}

#[test]
fn a_service_that_is_never_restarted_is_rolled_back_too_but_not_before_version_5() {
    for (version, home, state) in [(5, 1, AgentState::Running), (4, 2, AgentState::Failed)] {
        let mut bench = with_disks(&[100, 100]).at_version(version);
        bench.running_in(&[1], 1, 100, json!({"restart": "never"}));
        bench.apply(bench.moving(replica(1), 2)).unwrap();
        (0..2).for_each(|_| bench.runners_report());
        bench.report(2, 1, AgentState::Failed).unwrap();
        settle(&mut bench, None);
        assert_eq!(homes(&bench, 1), [home]);
        assert_eq!(bench.agent(1).state, state);
    }
}

#[test]
fn a_drain_avoids_the_target_that_has_failed() {
    let mut bench = with_disks(&[100, 100]);
    bench.running_in(&[1], 1, 100, json!({}));
    bench.drain(1);
    settle(&mut bench, Some(2));
    assert_eq!(history(&bench), [(Drain, Failed, 2), (Rollback, Done, 1)]);
    assert!(obstacle(&bench, 1).contains("`quorate agent migrate a1 --replica 1 --to c2`"));
    bench.ready_with(3, "", 1_000);
    settle(&mut bench, Some(2));
    assert_eq!(history(&bench)[2..], [(Drain, Done, 3)]);
}

#[test]
fn a_replica_that_was_crashing_anyway_is_not_rolled_back() {
    let mut bench = with_disks(&[100, 100]);
    bench.running_in(&[1], 1, 100, json!({}));
    let mut crash = bench.seen(1, AgentState::Starting);
    crash.restarts = 1;
    bench.say(1, 1, crash).unwrap();
    bench.drain(1);
    settle(&mut bench, Some(2));
    assert_eq!(homes(&bench, 1), [2]);
}

#[test]
fn a_scale_down_that_breaks_the_spread_is_repaired_unless_the_spec_forbids_moves() {
    for (rebalance, expected) in [(None, [1, 2]), (Some(false), [1, 1])] {
        let mut bench = with_disks(&[100, 100, 100]);
        let fields = json!({"spread": "quorate.machine", "rebalance": rebalance});
        bench.running_in(&[1, 1, 2, 3], 1, 100, fields);
        bench.scale(1, 2);
        settle(&mut bench, None);
        assert_eq!(homes(&bench, 1), expected);
    }
}

#[test]
fn a_replica_leaves_a_container_that_has_lost_its_label_within_its_budget() {
    let mut bench = with_disks(&[100, 100]);
    bench.relabel(1, "ssd=yes");
    bench.running_in(&[1, 1], 1, 100, json!({"constraints": "ssd", "rebalance": false}));
    bench.relabel(1, "");
    assert_eq!(repairs(&bench.state), []);
    bench.relabel(2, "ssd=yes");
    assert_eq!(repairs(&bench.state).len(), 1);
    settle(&mut bench, None);
    assert_eq!(history(&bench), [(Repair, Done, 2); 2]);
}

#[test]
fn agents_that_avoid_each_other_in_a_circle_do_not_chase_each_other() {
    let mut bench = with_disks(&[100, 100]);
    let avoiding = |other: &str| json!({"anti_affinity": [{"agent": other}]});
    bench.running_in(&[1], 1, 100, avoiding("a2"));
    bench.running_in(&[2], 3, 100, avoiding("a1"));
    bench.running_in(&[1], 2, 100, avoiding("a3"));
    settle(&mut bench, None);
    assert_eq!(history(&bench), []);
    bench.ready_with(3, "", 1_000);
    bench.describe(3, "m3", 100);
    settle(&mut bench, None);
    assert_eq!(history(&bench), [(Repair, Done, 3)]);
}

#[test]
fn only_replicas_that_lose_nothing_or_allow_it_move_to_a_new_container_by_themselves() {
    for (fields, moves, is_due) in [
        (json!({"on_disconnect": "at_least_once"}), 2, false),
        (json!({"rebalance": true}), 2, false),
        (json!({}), 0, true),
        (
            json!({"on_disconnect": "at_least_once", "rebalance": false}),
            0,
            false,
        ),
    ] {
        let mut bench = with_disks(&[100, 100]);
        bench.running_in(&[1; 4], 1, 100, fields.clone());
        settle(&mut bench, None);
        assert_eq!(history(&bench), vec![(AutoRebalance, Done, 2); moves], "{fields}");
        assert_eq!(due_rebalance(&bench.state).is_some(), is_due, "{fields}");
    }
}

#[test]
fn a_rebalance_says_why_it_leaves_each_replica() {
    let mut bench = with_disks(&[100, 100]);
    bench.relabel(1, "ssd=yes");
    bench.running_in(&[1], 1, 100, json!({"rebalance": false}));
    bench.running_in(&[1], 2, 100, json!({"kind": "job"}));
    bench.running_in(&[1], 3, 100, json!({"constraints": "ssd"}));
    bench.running_in(&[1], 4, 100, json!({}));
    bench.running_in(&[1], 5, 100, json!({}));
    let plan = rebalance(&bench.state, 1);
    let moved: Vec<ReplicaId> = plan.moves.iter().map(|one| one.replica).collect();
    assert_eq!(moved, [replica(4)]);
    let expected = [
        (1, "`rebalance = false`"),
        (2, "a job"),
        (3, "no emptier container fits"),
        (5, "its limit"),
    ];
    assert_eq!(plan.left.len(), expected.len());
    for (left, (agent, words)) in plan.left.iter().zip(expected) {
        assert!(
            left.replica == replica(agent) && left.reason.contains(words),
            "{left:?}"
        );
    }
}

#[test]
fn a_replica_that_waits_for_its_budget_takes_no_move_from_another() {
    let mut bench = with_disks(&[100, 100]);
    bench.running_in(&[1, 2], 1, 100, json!({"update": {"min_healthy": 1}}));
    bench.running_in(&[1, 1], 2, 100, json!({"update": {"min_healthy": 1}}));
    bench.running_in(&[1], 3, 100, json!({}));
    bench.report(1, 2, AgentState::Starting).unwrap();
    let first = rebalance(&bench.state, 1).moves[0];
    assert_eq!(first.replica, replica(3));
}

/// Container 2 is lost, and its runner starts again.
fn flap(bench: &mut StateFixture) {
    bench.judge(2, ContainerState::Lost, true).unwrap();
    settle(bench, None);
    let known = bench.container(2).clone();
    bench
        .connect_with(2, known.boot + 1, None, known.resources)
        .unwrap();
    bench.describe(2, "m2", 100);
}

#[test]
fn a_container_gets_load_again_five_minutes_after_its_return() {
    let mut bench = with_disks(&[100, 100]);
    bench.running_in(&[1, 2], 1, 100, json!({"on_disconnect": "at_least_once"}));
    flap(&mut bench);
    bench.pass(299);
    assert_eq!(automatic_moves(&bench.state, 10), []);
    assert_eq!(rebalance(&bench.state, 10).moves.len(), 1);
    bench.pass(1);
    assert!(matches!(
        automatic_moves(&bench.state, 10)[..],
        [MigrationCommand::Begin(_)]
    ));
}

#[test]
fn a_container_that_flaps_causes_a_bounded_number_of_moves() {
    // It stays for this many minutes each time. Each return that lasts long enough costs a move there and a failover back.
    for (minutes, moves) in [(3, 1), (15, 5), (120, 11)] {
        let mut bench = with_disks(&[100, 100]);
        let fields = json!({"on_disconnect": "at_least_once", "spread": "container"});
        bench.running_in(&[1, 2], 1, 100, fields);
        for _ in 0..12 {
            flap(&mut bench);
            bench.pass(minutes * 60);
            settle(&mut bench, None);
        }
        assert_eq!(history(&bench).len(), moves, "{minutes} minutes");
    }
}

#[test]
fn a_container_that_returns_under_a_new_name_waits_too() {
    let mut bench = with_disks(&[100, 100]);
    bench.running_in(&[1, 2], 1, 100, json!({"spread": "container"}));
    bench.judge(2, ContainerState::Lost, true).unwrap();
    settle(&mut bench, None);
    bench.ready_with(3, "", 1_000);
    bench.describe(3, "m3", 100);
    assert_eq!(repairs(&bench.state), []);
    bench.pass(300);
    assert_eq!(repairs(&bench.state).len(), 1);
}

#[test]
fn a_replica_is_not_brought_back_to_where_it_crashed_after_its_move_had_succeeded() {
    let mut bench = with_disks(&[100, 100]);
    bench.running_in(&[1, 1], 1, 100, json!({"spread": "container"}));
    settle(&mut bench, None);
    assert_eq!(history(&bench), [(Repair, Done, 2)]);
    let moved = bench.state.migrations(None).next().unwrap().replica;
    let placement = bench.state.active(moved).unwrap();
    let mut crash = bench.seen(1, AgentState::CrashLoop);
    (crash.placement, crash.replica, crash.epoch) = (placement.id, moved, placement.epoch);
    crash.number = placement.reported + 1;
    bench.say(2, 1, crash).unwrap();
    for _ in 0..2 {
        settle(&mut bench, None);
        bench.pass(3600);
    }
    assert_eq!((homes(&bench, 1), history(&bench).len()), (vec![1, 1], 1));
}

#[test]
fn the_rollback_of_a_rebalance_does_not_wait_for_the_old_process_to_drain() {
    let mut bench = with_disks(&[100, 100]);
    let fields = json!({"on_disconnect": "at_least_once", "ports": [80]});
    bench.running_in(&[1], 1, 100, fields);
    let wanted = Move {
        replica: replica(1),
        from: ContainerId(1),
        to: ContainerId(2),
        cause: MigrationCause::Rebalance,
    };
    let asked = MigrationCommand::Rebalance { max_moves: 1 };
    bench.apply(Command::Migration(asked)).unwrap();
    let source = bench.state.active(wanted.replica).unwrap().id;
    bench
        .apply(Command::Migration(MigrationCommand::Begin(wanted)))
        .unwrap();
    let drain_seconds =
        |bench: &StateFixture| bench.state.drain_seconds(bench.state.placement(source).unwrap());
    let has_failed = |bench: &StateFixture| {
        bench
            .state
            .last_migration(wanted.replica)
            .unwrap()
            .failure
            .is_some()
    };
    // Only the target reports, so the source keeps draining.
    let is_targets = |command: &Command| matches!(command, Command::Agent(AgentCommand::Report { container, .. }) if container.0 == 2);
    for _ in 0..3 {
        for command in bench.owed().into_iter().filter(is_targets) {
            bench.apply(command).unwrap();
        }
    }
    assert!(drain_seconds(&bench) > 0 && !has_failed(&bench));
    let placement = bench.state.active(wanted.replica).unwrap();
    let mut crash = bench.seen(1, AgentState::Starting);
    (crash.placement, crash.replica, crash.epoch) = (placement.id, wanted.replica, placement.epoch);
    (crash.number, crash.restarts) = (placement.reported + 1, 1);
    bench.say(2, 1, crash).unwrap();
    assert!(has_failed(&bench));
    assert_eq!(drain_seconds(&bench), 0);
}

#[test]
fn no_rebalance_moves_an_exclusive_replica_before_version_5() {
    for (version, moves) in [(4, 0), (5, 1)] {
        let mut bench = with_disks(&[100, 100]).at_version(version);
        bench.running_in(&[1, 1], 1, 100, json!({}));
        assert_eq!(rebalance(&bench.state, 10).moves.len(), moves);
    }
}
