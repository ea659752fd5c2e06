//! Generates checkpoint, migration and pool commands from a small set of ids, so that the commands interact.

use std::{sync::Arc, time::Duration};

use proptest::{option, prelude::*, sample::select};

use super::commands::{condition, id, revision};
use crate::{
    command::{CheckpointCommand, MigrationCommand, Move, PoolCommand, PoolStep, Selection, Writer},
    model::{MigrationCause, MigrationId, OnDeadline, PoolId, PoolSpec},
    tests::{
        migration_fixture::{saving, stored},
        *,
    },
};

pub(in crate::tests) fn moving() -> impl Strategy<Value = Command> {
    prop_oneof![
        2 => checkpoint(),
        5 => migration().prop_map(Command::Migration),
        2 => pool().prop_map(Command::Pool),
    ]
}

fn checkpoint() -> impl Strategy<Value = Command> {
    let writer = (id(), revision(), 0..3u64).prop_map(|(n, epoch, boot)| Writer {
        placement: PlacementId(n),
        epoch,
        boot,
    });
    let put = (id(), option::weighted(0.8, writer), 0..3u8, condition());
    prop_oneof![
        3 => put.prop_map(|(n, writer, blob, condition)| saving(replica(n), writer, stored(blob), condition)),
        1 => (id(), revision()).prop_map(|(n, version)| {
            Command::Checkpoint(CheckpointCommand::Remove { replica: replica(n), version })
        }),
        1 => revision().prop_map(|before| Command::Checkpoint(CheckpointCommand::Collect { before })),
    ]
}

fn selection() -> impl Strategy<Value = Selection> {
    prop_oneof![
        3 => (id(), condition()).prop_map(|(n, condition)| Selection::One(ContainerId(n), condition)),
        1 => option::of(1..3u64).prop_map(|engine| Selection::Matching {
            engine: engine.map(EngineId), selector: "a=1".parse().unwrap(),
        }),
    ]
}

fn migration() -> impl Strategy<Value = MigrationCommand> {
    use MigrationCause::{Drain, Operator, Preemption, Rebalance, Update};
    let cause = select(vec![
        Operator, Operator, Operator, Drain, Rebalance, Update, Preemption,
    ]);
    let on_deadline = select(vec![OnDeadline::Pause, OnDeadline::Force, OnDeadline::Abort]);
    let within = option::of((0..9u64).prop_map(Duration::from_secs));
    prop_oneof![
        6 => (id(), id(), id(), cause).prop_map(|(n, from, to, cause)| MigrationCommand::Begin(Move {
            replica: replica(n), from: ContainerId(from), to: ContainerId(to), cause,
        })),
        1 => id().prop_map(|n| MigrationCommand::Cancel(MigrationId(n))),
        1 => (selection(), within, on_deadline).prop_map(|(containers, within, on_deadline)| {
            MigrationCommand::Drain { containers, within, on_deadline }
        }),
        1 => id().prop_map(|n| MigrationCommand::Evict(PlacementId(n))),
        2 => selection().prop_map(MigrationCommand::Undrain),
        1 => (id(), 0..3u64).prop_map(|(n, boot)| MigrationCommand::DrainOwn { id: ContainerId(n), boot }),
        1 => (id(), any::<bool>()).prop_map(|(n, stuck)| MigrationCommand::NoteObstacle {
            id: ContainerId(n), obstacle: stuck.then(|| "why".into()),
        }),
        1 => (0..3u32).prop_map(|max_moves| MigrationCommand::Rebalance { max_moves }),
    ]
}

fn pool() -> impl Strategy<Value = PoolCommand> {
    let pool = || (1..3u64).prop_map(PoolId);
    let spec = |id: PoolId, max: u32| {
        let mut spec = PoolSpec::named(format!("p{}", id.0).parse().unwrap());
        (spec.engines, spec.image, spec.max) = (vec!["e1".parse().unwrap()], "image".into(), max);
        Arc::new(spec)
    };
    let step = prop_oneof![
        id().prop_map(|first| PoolStep::Grow {
            first,
            engines: vec![EngineId(1)],
            reason: "why".into()
        }),
        (id(), any::<bool>()).prop_map(|(number, idle)| PoolStep::Retire {
            number,
            idle,
            reason: "why".into()
        }),
        id().prop_map(PoolStep::Removed),
        Just(PoolStep::Pin {
            image: "image".into(),
            digest: "sha256:00".into()
        }),
        option::of(Just("why".to_owned())).prop_map(PoolStep::Trouble),
    ];
    prop_oneof![
        2 => (pool(), 0..4u32).prop_map(move |(id, max)| PoolCommand::Create { id, spec: spec(id, max) }),
        1 => (pool(), 0..4u32, condition()).prop_map(move |(id, max, condition)| PoolCommand::Update {
            id, spec: spec(id, max), condition,
        }),
        1 => (pool(), condition()).prop_map(|(id, condition)| PoolCommand::Delete { id, condition }),
        3 => (pool(), step).prop_map(|(id, step)| PoolCommand::Step { id, step }),
    ]
}
