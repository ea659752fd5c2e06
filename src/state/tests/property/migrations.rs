//! Property tests: any commands preserve the invariants in a cluster so small that replicas are moving most of the time.

use std::{cell::RefCell, collections::BTreeSet, time::Duration};

use proptest::prelude::*;
use serde_json::json;

use super::{fitting::one_of, sampling::run_until_covered};
use crate::{
    command::{AgentEdit, MigrationCommand, Move, Selection},
    model::{Desired, MigrationStep, OnDeadline},
    tests::{
        migration_fixture::{changing, saving, stored, writer},
        *,
    },
};

/// How many kinds of commands there are; the frequent ones count several times.
pub(in crate::tests) const KINDS: u8 = 34;

/// A command about what is there. `pick` makes its choices.
pub(in crate::tests) fn command(
    bench: &StateFixture,
    log: &[Command],
    kind: u8,
    pick: u64,
) -> Option<Command> {
    use {AgentState as A, ContainerState as C, Desired as D};
    let state = &bench.state;
    let (agent, container, way) = (1 + pick % 2, 1 + pick / 2 % 3, pick / 6);
    let placement = one_of(state.placements.values(), pick / 60);
    let containers = Selection::One(ContainerId(container), Precondition::Any);
    let judge = |(verdict, fenced)| {
        Command::Container(ContainerCommand::Judge {
            id: ContainerId(container),
            version: bench.container(container).version,
            term: TERM,
            state: verdict,
            fenced,
            reason: "why".into(),
        })
    };
    let desire = |desired| {
        let (id, condition) = (AgentId(agent), Precondition::Any);
        Command::Agent(AgentCommand::SetDesired {
            id,
            desired,
            condition,
        })
    };
    Some(match kind {
        0..=8 => one_of(bench.owed(), pick)?,
        9..=14 => bench.moving(placement?.replica, container),
        15 | 16 => bench.placing(),
        17 => Command::Migration(MigrationCommand::Cancel(one_of(state.moving(), pick)?.id)),
        18 => bench.reporting(placement?, one_of([A::Starting, A::CrashLoop, A::Failed], way)?),
        19 => judge(one_of(
            [(C::Suspect, false), (C::Lost, false), (C::Lost, true)],
            way,
        )?),
        20 => judge((C::Ready, false)),
        21 => Command::Migration(MigrationCommand::Drain {
            containers,
            within: Some(Duration::from_secs(5)),
            on_deadline: one_of([OnDeadline::Pause, OnDeadline::Force, OnDeadline::Abort], way)?,
        }),
        22 => Command::Migration(MigrationCommand::Undrain(containers)),
        23 => desire(one_of(
            [D::Running, D::Running, D::Paused, D::Stopped, D::Removed],
            way,
        )?),
        24 => desire(D::Running),
        25 => {
            let mut other = (*state.agent(AgentId(agent))?.spec).clone();
            other.command.push('x');
            let edits = [
                AgentEdit::Update(other.into()),
                AgentEdit::Restart,
                AgentEdit::Scale(1),
                AgentEdit::Scale(2),
            ];
            changing(agent, one_of(edits, way)?)
        }
        26 => {
            let (one, blob) = (placement?, stored(way.to_le_bytes()[0]));
            saving(one.replica, Some(writer(state, one)), blob, Precondition::Any)
        }
        27 => Command::Agent(AgentCommand::Advance(vec![AgentId(agent)])),
        28..=31 => {
            let (source, cause) = one_of(state.giving_way(), pick)?;
            let (replica, from, to) = (source.replica, source.container, ContainerId(container));
            Command::Migration(match kind {
                28 => MigrationCommand::Evict(source.id),
                _ => MigrationCommand::Begin(Move {
                    replica,
                    from,
                    to,
                    cause,
                }),
            })
        }
        _ => one_of(log, pick)?.clone(),
    })
}

fn one_run(entries: Vec<(u8, u64, u64)>, reached: &mut BTreeSet<MigrationStep>) {
    // Failed moves are rolled back from version 5.
    let version = [2, 5][entries.len() / 2 % 2];
    let mut bench = StateFixture::with_room(3).at_version(version);
    let mut log = Vec::new();
    let update = json!({"max_parallel": 2, "min_healthy": 1, "deadline_seconds": 30});
    let handover = ["cold", "standby"][entries.len() % 2];
    bench.running_in(&[1, 2], 1, 300, json!({"update": update, "handover": handover}));
    bench.running_in(
        &[2, 3],
        2,
        300,
        json!({"update": update, "handover": handover, "on_disconnect": "at_least_once"}),
    );
    for (kind, pick, seconds) in entries {
        bench.revision += seconds * 1_000;
        let Some(command) = command(&bench, &log, kind, pick) else {
            continue;
        };
        let before = bench.state.clone();
        let reply = bench.reply(None, command.clone());
        super::invariants::check_entry(&before, &bench.state, &command, &reply);
        reached.extend(bench.state.migrations(None).map(|one| one.step));
        log.push(command);
    }
    crate::tests::cluster::events::tell_the_whole_story(&bench.state);
    let restored = State::read_from(&*super::invariants::bytes(&bench.state)).unwrap();
    assert_eq!(restored.index, bench.state.index);
}

#[test]
fn any_commands_keep_the_invariants_at_every_step_of_a_migration() {
    use MigrationStep::*;
    let reached = RefCell::new(BTreeSet::new());
    let seconds = prop_oneof![20 => 0..3u64, 1 => Just(45u64)];
    let entries = proptest::collection::vec((0..KINDS, 0..60_000u64, seconds), 1..70);
    let run = |entries| {
        one_run(entries, &mut reached.borrow_mut());
        Ok(())
    };
    let all = BTreeSet::from([Prepare, Freeze, Verify, Release, Undo, Done, Undone, Failed]);
    let coverage = || {
        (*reached.borrow() == all)
            .then_some(())
            .ok_or_else(|| format!("{reached:?}"))
    };
    run_until_covered(250, &entries, run, coverage);
}
