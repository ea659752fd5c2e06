//! Tests of the gateway's policy, of the index of exposed agents, and of webhooks as senders.

use serde_json::{Value, json};

use super::*;
use crate::{
    command::{AgentEdit, ClusterCommand, HubCommand, HubOp},
    model::{
        CallerScope, GatewayPolicy, Role, Token, TokenId,
        golden::stays,
        hub::{HubCaller, MailboxId, OutgoingMessage},
    },
    state::fixture::spec,
};

fn exposed(expose: Value) -> AgentSpec {
    AgentSpec {
        expose: serde_json::from_value(expose).unwrap(),
        ..spec("web")
    }
}

fn deploy(expose: Value) -> Command {
    let (id, spec) = (AgentId(1), exposed(expose).into());
    Command::Agent(AgentCommand::Deploy { id, spec })
}

fn update(spec: AgentSpec) -> Command {
    Command::Agent(AgentCommand::Change {
        id: AgentId(1),
        change: AgentEdit::Update(spec.into()),
        condition: Precondition::Any,
    })
}

fn allow(pattern: &str, condition: Precondition) -> Command {
    let public = vec![pattern.parse().unwrap()];
    let policy = GatewayPolicy { public }.into();
    Command::Cluster(ClusterCommand::SetGatewayPolicy { policy, condition })
}

fn webhook(id: &str) -> Command {
    let posts = vec![OutgoingMessage::new(id, "web".parse().unwrap(), "body")];
    let send = HubOp::Send {
        posts,
        stored: Revision::MAX,
    };
    Command::Hub(HubCommand::Batch(vec![(HubCaller::Webhook(AgentId(1)), send)]))
}

#[test]
fn an_agent_is_public_only_while_the_policy_allows_it() {
    let (mut bench, public) = (StateFixture::new(), json!({"auth": "none"}));
    assert!(matches!(
        bench.apply(deploy(public.clone())),
        Err(Rejection::Busy(_))
    ));
    bench.apply(allow("w*", Precondition::Version(vec![0]))).unwrap();
    bench.apply(deploy(public.clone())).unwrap();
    assert!(bench.state.is_public(&exposed(public.clone())));
    assert!(
        bench
            .apply(allow("other", Precondition::Version(vec![0])))
            .is_err()
    );

    bench.apply(allow("other", Precondition::Any)).unwrap();
    assert!(!bench.state.is_public(&exposed(public.clone())));
    let scaled = AgentSpec {
        replicas: 2,
        ..exposed(public.clone())
    };
    bench.apply(update(scaled)).unwrap();
    assert!(bench.state.exposed_agent("web").is_some());
    bench.apply(update(exposed(Value::Null))).unwrap();
    assert_eq!(bench.state.exposed_agents(None).count(), 0);
    assert!(bench.apply(update(exposed(public))).is_err());
}

#[test]
fn a_delivery_id_is_remembered_for_a_day() {
    let mut bench = StateFixture::new();
    bench.apply(deploy(json!({"protocol": "webhook"}))).unwrap();
    let mut waiting_after = |hours: u64| {
        bench.revision += hours * 3_600_000;
        bench.apply(Command::Hub(HubCommand::Tick)).unwrap();
        bench.apply(webhook("delivery")).unwrap();
        bench
            .state
            .mailbox(&MailboxId::Agent(AgentId(1)))
            .unwrap()
            .messages()
            .count()
    };
    assert_eq!([0, 23, 2].map(&mut waiting_after), [1, 1, 2]);
}

#[test]
fn the_commands_keep_their_encoding_and_need_version_2() {
    let token = Token {
        id: TokenId(7),
        name: "site".parse().unwrap(),
        role: Role::Caller,
        hash: [7; 32],
        expires_at: None,
        version: 0,
        scope: Some(Box::new(CallerScope {
            agents: vec!["web-*".parse().unwrap()],
            rate: 100,
            keys: Vec::new(),
        })),
    };
    let signature = json!({"secret": "key", "scheme": "stripe", "header": "X-Signature"});
    let expose = json!({"protocol": "webhook", "auth": "none", "origins": ["*"], "signature": signature, "id_header": "X-Id"});
    let commands = [
        ("policy", allow("web", Precondition::Any)),
        ("token", Command::Cluster(ClusterCommand::CreateToken(token))),
        ("deploy", deploy(expose)),
    ];
    assert!(commands.iter().all(|(_, command)| command.since() == 2));
    stays(
        "state/tests/golden/gateway.txt",
        commands.into_iter().chain([("webhook", webhook("id"))]),
    );
}
