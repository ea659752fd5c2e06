//! Any command about agents and secrets, from a small world, so that they meet.

use proptest::prelude::*;

use super::commands::{binding, condition, id, name, revision};
use crate::{
    command::{AgentEdit, EmergencyCommand, Preemption, SecretCommand},
    model::{Desired, DisconnectPolicy, EmergencyStopId},
    tests::*,
};

fn agent_state() -> impl Strategy<Value = AgentState> {
    use AgentState::*;
    proptest::sample::select(vec![
        Pending, Assigned, Starting, Running, Stopping, Stopped, Failed, Running, CrashLoop,
    ])
}

/// The spec of the agent with a number.
fn spec() -> impl Strategy<Value = (AgentId, std::sync::Arc<AgentSpec>)> {
    (1..9u64, any::<bool>(), 0..60u64, 0..4usize).prop_map(|(n, exclusive, cpu_millis, replicas)| {
        let inputs = serde_json::json!([{"name": format!("n{n}"), "env": exclusive.then_some("VALUE")}]);
        let json = serde_json::json!({
            "name": format!("a{}", n % 7), "command": "/bin/true", "priority": n, "secrets": inputs, "configs": inputs,
            "labels": {"team": (n % 2).to_string()},
        });
        let mut spec: AgentSpec = serde_json::from_value(json).unwrap();
        spec.resources.cpu_millis = cpu_millis;
        spec.ports.extend((cpu_millis < 10).then_some(80));
        // One is the rule, none is refused.
        spec.replicas = [1, 1, 0, 3][replicas];
        if !exclusive {
            spec.on_disconnect = DisconnectPolicy::AtLeastOnce;
        }
        (AgentId(n), spec.into())
    })
}

fn change() -> impl Strategy<Value = AgentCommand> {
    let edit = prop_oneof![
        (0..4u32).prop_map(AgentEdit::Scale),
        proptest::option::of(id()).prop_map(AgentEdit::Rollback),
        Just(AgentEdit::Restart),
        Just(AgentEdit::Resume),
    ];
    let update = spec().prop_map(|(id, spec)| (id, AgentEdit::Update(spec)));
    let either = prop_oneof![update, (id().prop_map(AgentId), edit)];
    (either, condition()).prop_map(|((id, change), condition)| AgentCommand::Change {
        id,
        change,
        condition,
    })
}

pub(super) fn emergency() -> impl Strategy<Value = AgentCommand> {
    let selector = proptest::sample::select(vec!["", "team=0", "team=1"]);
    let stop =
        (1..3u64, selector, "[ab]", name()).prop_map(|(n, selector, reason, by)| EmergencyCommand::Stop {
            id: EmergencyStopId(n),
            selector: selector.parse().unwrap(),
            reason,
            by,
        });
    let resume = (1..3u64, name()).prop_map(|(n, by)| EmergencyCommand::Resume {
        id: EmergencyStopId(n),
        by,
    });
    prop_oneof![stop, resume].prop_map(AgentCommand::Emergency)
}

pub(in crate::tests) fn secret() -> impl Strategy<Value = SecretCommand> {
    let sealed = || (6..9u8).prop_map(|key| crate::tests::configs::sealed(key, "value"));
    prop_oneof![
        2 => (name(), sealed(), condition()).prop_map(|(name, sealed, condition)| SecretCommand::Put { name, sealed, condition }),
        1 => (name(), condition()).prop_map(|(name, condition)| SecretCommand::Delete { name, condition }),
        1 => (name(), revision(), sealed()).prop_map(|(name, version, sealed)| SecretCommand::Reseal { name, version, sealed }),
    ]
}

pub(in crate::tests) fn agent() -> impl Strategy<Value = AgentCommand> {
    let deploy = spec().prop_map(|(id, spec)| AgentCommand::Deploy { id, spec });
    let of_leader = prop_oneof![
        Just(AgentCommand::Advance((1..9).map(AgentId).collect())),
        (binding(), id()).prop_map(|(binding, n)| AgentCommand::Preempt(Preemption {
            binding,
            victims: vec![PlacementId(n)]
        })),
        id().prop_map(|n| AgentCommand::Unschedulable {
            replicas: vec![replica(n)],
            reason: "why".into()
        }),
    ];
    let desired = proptest::sample::select(vec![
        Desired::Running,
        Desired::Stopped,
        Desired::Removed,
        Desired::Paused,
    ]);
    let report = (id(), revision(), agent_state()).prop_map(|(n, epoch, state)| PlacementReport {
        placement: PlacementId(n),
        replica: replica(n),
        epoch,
        generation: 1,
        state,
        reason: "seen".into(),
        restarts: 1,
        number: epoch + 1,
        exit_code: (state == AgentState::Failed).then_some(3),
        details: Default::default(),
    });
    let reports = proptest::collection::vec(report, 1..3);
    prop_oneof![
        2 => deploy,
        2 => change(),
        1 => of_leader,
        2 => (id(), desired, condition()).prop_map(|(n, desired, condition)| AgentCommand::SetDesired {
            id: AgentId(n), desired, condition,
        }),
        4 => proptest::collection::vec(binding(), 1..3).prop_map(AgentCommand::Place),
        3 => (id(), 0..3u64, reports).prop_map(|(c, boot, reports)| AgentCommand::Report {
            container: ContainerId(c), boot, reports,
        }),
    ]
}
