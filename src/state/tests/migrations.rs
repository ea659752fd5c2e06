//! Migrations: every step of the saga is failed, repeated, and carried on by another leader.

use serde_json::json;

use super::*;
use crate::{
    command::MigrationCommand,
    migrations::saga::SAGA,
    model::{
        Desired, Migration,
        MigrationStep::{self, Done, Failed, Freeze, Prepare, Release, Undo, Undone, Verify},
    },
};

pub(super) fn migration(bench: &StateFixture) -> Migration {
    (**bench.state.last_migration(replica(1)).unwrap()).clone()
}

fn cancelling(bench: &StateFixture) -> Command {
    Command::Migration(MigrationCommand::Cancel(migration(bench).id))
}

/// A move from container 1 to 2 that stands at a step, and the commands that led there. `None` where it does not stop there.
pub(super) fn at(step: MigrationStep, overlaps: bool) -> Option<(StateFixture, Vec<Command>)> {
    let (mut bench, mut log) = (StateFixture::with_room(3), Vec::new());
    let policy = if overlaps { "at_least_once" } else { "exclusive" };
    bench.running_in(&[1], 1, 100, json!({"on_disconnect": policy}));
    let mut next = bench.moving(replica(1), 2);
    loop {
        bench.apply(next.clone()).unwrap();
        log.push(next);
        next = match migration(&bench).step {
            now if now == step => return Some((bench, log)),
            now if now.is_terminal() => return None,
            Freeze if step == Undo => cancelling(&bench),
            _ => bench.owed().remove(0),
        };
    }
}

/// Each step of the table, with whether the source overlaps, wherever a migration stops.
fn stops() -> Vec<(MigrationStep, bool)> {
    let all = SAGA.iter().flat_map(|row| [(row.step, false), (row.step, true)]);
    all.filter(|&(step, overlaps)| at(step, overlaps).is_some())
        .collect()
}

/// Lets everybody do their part. Gives how the migration ended and where the replica runs, which it does once at most. One that
/// was placed anew is in container 3.
fn finish(bench: &mut StateFixture) -> (MigrationStep, Option<u64>) {
    for _ in 0..4 {
        bench.pass(6);
        bench.runners_report();
        bench.apply(bench.placing()).unwrap();
    }
    let (state, active) = (&bench.state, bench.state.active(replica(1)));
    assert_eq!(state.placements.len(), usize::from(active.is_some()));
    assert!(active.is_none_or(|one| one.state == AgentState::Running && one.generation == bench.agent(1).generation));
    let host = active.map(|one| one.container.0);
    for n in 1..=3 {
        let used = state.placed(ContainerId(n)).map(|placed| placed.used.cpu_millis);
        assert_eq!(used, (host == Some(n)).then_some(100), "container {n}");
    }
    (migration(bench).step, host)
}

#[test]
fn each_step_is_one_that_some_migration_stops_at() {
    let exclusive = [Prepare, Freeze, Undo, Verify].map(|step| (step, false));
    let overlapping = [Prepare, Verify, Release].map(|step| (step, true));
    let mut stops = stops();
    stops.sort_by_key(|(_, overlaps)| *overlaps);
    assert_eq!(stops, [&exclusive[..], &overlapping[..]].concat());
}

#[derive(Debug, Clone, Copy)]
enum Fault {
    TargetFails,
    TargetLost,
    Cancel,
    Deadline,
    SourceLost,
    Stopped,
    Deleted,
    Updated,
}

impl Fault {
    fn strike(self, bench: &mut StateFixture) {
        let known = migration(bench);
        match self {
            Self::TargetFails => {
                if let Some(target) = bench.state.placement(known.target).cloned() {
                    bench
                        .apply(bench.reporting(&target, AgentState::CrashLoop))
                        .unwrap();
                }
            }
            Self::TargetLost => drop(bench.judge(2, ContainerState::Lost, true).unwrap()),
            Self::Cancel => {
                let refused = matches!(bench.apply(cancelling(bench)), Err(Rejection::Busy(_)));
                assert_eq!(refused, matches!(known.step, Verify | Release));
            }
            Self::Deadline => bench.pass(611),
            Self::SourceLost => drop(bench.judge(1, ContainerState::Lost, true).unwrap()),
            Self::Stopped => drop(bench.desire(1, Desired::Stopped).unwrap()),
            Self::Deleted => drop(bench.desire(1, Desired::Removed).unwrap()),
            Self::Updated => bench.update_command(1),
        }
    }

    /// How a migration ends that it strikes at a step, and where the replica runs then.
    fn ends(self, step: MigrationStep) -> (MigrationStep, Option<u64>) {
        let given_up = match step {
            Verify => Failed,
            Release => Done,
            _ => Undone,
        };
        match (self, step) {
            (Self::Stopped | Self::Deleted, _) => (given_up, None),
            (Self::SourceLost | Self::Deadline, Undo) | (Self::Updated, Prepare) => (Undone, Some(3)),
            (Self::SourceLost, _) | (Self::Cancel, Verify | Release) => (Done, Some(2)),
            (Self::Deadline, Verify | Release) => (Failed, Some(2)),
            (_, Verify | Release) => (given_up, Some(3)),
            _ => (Undone, Some(1)),
        }
    }
}

#[test]
fn whatever_fails_at_any_step_the_replica_runs_once_and_no_room_stays_taken() {
    use Fault::*;
    for (step, overlaps) in stops() {
        for fault in [
            TargetFails,
            TargetLost,
            Cancel,
            Deadline,
            SourceLost,
            Stopped,
            Deleted,
            Updated,
        ] {
            let (mut bench, _) = at(step, overlaps).unwrap();
            fault.strike(&mut bench);
            assert_eq!(
                finish(&mut bench),
                fault.ends(step),
                "{fault:?} at {step:?}, {overlaps}"
            );
            super::cluster::events::tell_the_whole_story(&bench.state);
        }
    }
}

/// How a migration ends that nothing disturbs from a step on.
fn undisturbed(step: MigrationStep) -> (MigrationStep, Option<u64>) {
    if step == Undo {
        (Undone, Some(1))
    } else {
        (Done, Some(2))
    }
}

#[test]
fn what_led_to_a_step_changes_nothing_when_it_comes_again() {
    for (step, overlaps) in stops() {
        let (mut bench, log) = at(step, overlaps).unwrap();
        let before = bench.state.clone();
        for command in log {
            let _ = bench.apply(command.clone());
            assert_eq!(
                bench.state.placements, before.placements,
                "{command:?} at {step:?}"
            );
            assert_eq!(
                bench.state.migrations, before.migrations,
                "{command:?} at {step:?}"
            );
        }
        assert_eq!(finish(&mut bench), undisturbed(step));
    }
}

#[test]
fn another_leader_goes_on_from_a_snapshot_at_any_step() {
    for (step, overlaps) in stops() {
        let [mut bench, mut twin] = [(); 2].map(|()| at(step, overlaps).unwrap().0);
        bench.state = State::read_from(&*super::property::invariants::bytes(&bench.state)).unwrap();
        bench.elections += 1;
        assert_eq!([finish(&mut bench), finish(&mut twin)], [undisturbed(step); 2]);
        assert_eq!(bench.state.placements, twin.state.placements);
        assert_eq!(migration(&bench), migration(&twin));
    }
}

#[test]
fn a_move_that_can_not_be_made_is_refused_with_its_reason() {
    let mut bench = StateFixture::with_room(4);
    bench.ready_with(5, "", 50);
    bench.cordon(4, Some("disk"), Precondition::Any).unwrap();
    bench.running_in(&[1], 1, 100, json!({}));
    let refused = |bench: &mut StateFixture, to: u64, words: &str| {
        let before = bench.state.placements.clone();
        let answer = bench.apply(bench.moving(replica(1), to));
        assert!(
            matches!(&answer, Err(Rejection::Busy(why)) if why.contains(words)),
            "{answer:?}"
        );
        assert_eq!(bench.state.placements, before);
    };
    refused(&mut bench, 9, "no such container");
    refused(&mut bench, 4, "is cordoned");
    refused(&mut bench, 5, "insufficient capacity");
    refused(&mut bench, 1, "already in container `c1`");
    bench.apply(bench.moving(replica(1), 2)).unwrap();
    refused(&mut bench, 3, "already being moved");
    assert_eq!(finish(&mut bench), (Done, Some(2)));
    assert!(matches!(bench.apply(cancelling(&bench)), Err(Rejection::Busy(_))));
}

#[test]
fn an_exclusive_replica_waits_for_the_end_of_a_source_that_comes_and_goes() {
    use ContainerState::{Lost, Ready};
    let (mut bench, _) = at(Freeze, false).unwrap();
    let source = bench.state.active(replica(1)).unwrap().clone();
    for verdict in [Lost, Ready, Lost] {
        bench.judge(1, verdict, false).unwrap();
        assert_eq!(
            (migration(&bench).step, bench.agent(1).epoch),
            (Freeze, source.epoch)
        );
    }
    bench.judge(1, Lost, true).unwrap();
    assert_eq!(
        (migration(&bench).step, bench.agent(1).epoch),
        (Verify, bench.revision)
    );
    bench.judge(1, Ready, false).unwrap();
    let before = bench.state.placements.clone();
    for late in [AgentState::Running, AgentState::Stopped] {
        bench.apply(bench.reporting(&source, late)).unwrap();
        assert_eq!(bench.state.placements, before);
    }
    assert_eq!(finish(&mut bench), (Done, Some(2)));
}
