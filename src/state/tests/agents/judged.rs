//! What apply contributes to the refusal of dangerous changes: going back never widens access, and a judgement cannot go stale.

use serde_json::json;

use super::updates::World;
use crate::{
    command::{AgentEdit, ClusterCommand},
    model::{ExposeAuth, GatewayPolicy, RolloutState, TokenId},
    tests::*,
};

const ID: AgentId = AgentId(1);

#[test]
fn a_rollback_and_a_revert_keep_a_token_from_version_5() {
    for (version, expected) in [(4, ExposeAuth::None), (5, ExposeAuth::Token)] {
        for command in ["crash", "other"] {
            let mut world = World::at_version(version, json!({}));
            let policy = GatewayPolicy {
                tcp: None,
                public: vec!["*".parse().unwrap()],
                hosts: None,
            };
            let allow = ClusterCommand::SetGatewayPolicy {
                policy: policy.into(),
                condition: Precondition::Any,
            };
            world.bench.apply(Command::Cluster(allow)).unwrap();
            let mut spec = (*world.bench.state.agent(ID).unwrap().spec).clone();
            spec.expose = serde_json::from_value(json!({"protocol": "webhook", "auth": "none"})).unwrap();
            world.edit(AgentEdit::Update(spec.clone().into())).unwrap();
            world.run(20);

            world.update(json!({"command": command, "expose": {"protocol": "webhook"}}));
            world.run(60);
            if command == "crash" {
                assert_eq!(world.rollout(), RolloutState::Reverted);
            } else {
                world.edit(AgentEdit::Rollback(Some(2))).unwrap();
            }
            let restored = &world.bench.state.agent(ID).unwrap().spec;
            assert_eq!(restored.command, spec.command);
            assert_eq!(
                restored.expose.as_ref().unwrap().auth,
                expected,
                "{version} {command}"
            );
        }
    }
}

#[test]
fn a_failed_update_pauses_if_a_revert_would_close_the_ports_of_healthy_replicas() {
    for (before, expected) in [
        (json!({}), RolloutState::Paused),
        (json!({"publish": []}), RolloutState::Reverted),
    ] {
        let mut world = World::at_version(5, before);
        world.update(json!({"command": "crash", "publish": []}));
        world.run(60);
        assert_eq!(world.rollout(), expected);
    }
}

#[test]
fn a_change_for_an_earlier_generation_is_rejected_and_leaves_its_key_unused() {
    let mut world = World::at_version(5, json!({}));
    world.edit(AgentEdit::Scale(2)).unwrap();
    let mut scale = |generation| {
        let key = IdempotencyKey {
            principal: TokenId(1),
            key: "a".into(),
            fingerprint: 1,
        };
        let command = Command::Agent(AgentCommand::Change {
            id: ID,
            change: AgentEdit::Scale(3),
            condition: Precondition::Generation(generation),
        });
        assert_eq!(command.since(), 5);
        let reply = world.bench.reply(Some(key), command);
        (reply.result.is_ok(), reply.replayed)
    };
    assert_eq!(
        [1, 2, 1].map(&mut scale),
        [(false, false), (true, false), (true, true)]
    );
}
