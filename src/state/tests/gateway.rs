//! Tests of the gateway's policy, of the index of exposed agents, of hosts and certificates, and of webhooks as senders.

use serde_json::{Value, json};

use super::*;
use crate::{
    command::{AcmeStep, AgentEdit, ClusterCommand, HubCommand, HubOp},
    fixture::spec,
    model::{
        AcmeChallenge, CallerScope, GatewayPolicy, HostCertificate, HostName, IssuedCertificate,
        OrderFailure, Role, Sealed, Token, TokenId,
        golden::stays,
        hub::{HubCaller, MailboxId, OutgoingMessage},
    },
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
    let policy = GatewayPolicy {
        tcp: None,
        public,
        hosts: None,
    }
    .into();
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
fn the_commands_keep_their_encoding() {
    let token = Token {
        id: TokenId(7),
        name: "site".parse().unwrap(),
        role: Role::Caller,
        hash: [7; 32],
        expires_at: None,
        version: 0,
        namespaces: Default::default(),
        logs: false,
        identity: None,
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
    stays(
        "tests/golden/gateway.txt",
        commands.into_iter().chain([("webhook", webhook("id"))]),
    );
}

fn allow_hosts(pattern: &str) -> Command {
    let policy = GatewayPolicy {
        tcp: None,
        public: Vec::new(),
        hosts: Some(vec![pattern.parse().unwrap()]),
    };
    let (policy, condition) = (policy.into(), Precondition::Any);
    Command::Cluster(ClusterCommand::SetGatewayPolicy { policy, condition })
}

#[test]
fn a_host_has_one_agent_even_after_a_revert() {
    let (mut bench, expose) = (StateFixture::new(), json!({"hosts": ["a.example"]}));
    let owner = |bench: &StateFixture| bench.state.agent_of_host("a.example").map(|agent| agent.id);
    assert!(bench.apply(deploy(expose.clone())).is_err());
    bench.apply(allow_hosts("*.example")).unwrap();
    bench.apply(deploy(expose.clone())).unwrap();
    // As a client of an earlier release sends it.
    bench.apply(allow("web", Precondition::Any)).unwrap();
    assert_eq!(owner(&bench), Some(AgentId(1)));

    let spec = AgentSpec {
        name: "other".parse().unwrap(),
        ..exposed(expose.clone())
    };
    let (id, spec) = (AgentId(2), spec.into());
    let other = Command::Agent(AgentCommand::Deploy { id, spec });
    assert!(bench.apply(other.clone()).is_err());
    bench.apply(update(exposed(json!({})))).unwrap();
    bench.apply(other).unwrap();
    assert_eq!(owner(&bench), Some(id));
    assert!(
        bench
            .state
            .without_taken_hosts(exposed(expose).into())
            .hosts()
            .is_empty()
    );
    bench.apply(allow_hosts("b.example")).unwrap();
    assert_eq!(owner(&bench), None);
}

/// An order that succeeds, one that fails, and the end of the host.
fn acme_steps(host: &HostName) -> [(&'static str, AcmeStep); 6] {
    let sealed = Sealed {
        key: [1; 32],
        nonce: [2; 12],
        bytes: "key".into(),
    };
    let challenge = AcmeChallenge {
        token: "t".into(),
        key_authorization: "t.k".into(),
    };
    let issued = IssuedCertificate {
        chain: "chain".into(),
        key: "acme-key".parse().unwrap(),
        directory: "https://ca.example".into(),
        renews_at: Timestamp(2),
        expires_at: Timestamp(3),
    };
    let failure = OrderFailure {
        reason: "no".into(),
        count: 1,
        retries_at: Timestamp(4),
        settings: 5,
        is_rate_limited: true,
    };
    [
        ("account", AcmeStep::SaveAccount(sealed.clone())),
        ("challenge", AcmeStep::Challenge(host.clone(), challenge)),
        ("issue", AcmeStep::Issue(host.clone(), issued, sealed)),
        ("fail", AcmeStep::Fail(host.clone(), failure)),
        ("abandon", AcmeStep::Abandon(host.clone())),
        ("forget", AcmeStep::Forget(host.clone())),
    ]
}

fn acme(term: u64, step: AcmeStep) -> Command {
    let step = Box::new(step);
    Command::Cluster(ClusterCommand::Acme { term, step })
}

#[test]
fn a_certificate_stays_until_it_is_forgotten_and_only_the_leader_changes_it() {
    let (mut bench, host) = (StateFixture::new(), "a.example".parse().unwrap());
    let (fingerprint, version) = ([1; 32], bench.state.authority().version);
    let trust = ClusterCommand::TrustCa { fingerprint, version };
    bench.apply(Command::Cluster(trust)).unwrap();
    let seen = acme_steps(&host).map(|(_, step)| {
        let term = bench.state.term();
        assert!(bench.apply(acme(term + 1, step.clone())).is_err());
        bench.apply(acme(term, step)).unwrap();
        let record = bench.state.certificate("a.example").cloned().unwrap_or_default();
        assert_eq!(
            record.issued.is_some(),
            bench.state.system_secret("acme-key").is_some()
        );
        [
            record.challenge.is_some(),
            record.issued.is_some(),
            record.failure.is_some(),
        ]
        .map(u8::from)
    });
    assert_eq!(
        seen,
        [[0, 0, 0], [1, 0, 0], [0, 1, 0], [0, 1, 1], [0, 1, 0], [0, 0, 0]]
    );
}

#[test]
fn hosts_and_certificates_keep_their_encoding() {
    let host: HostName = "a.example".parse().unwrap();
    let mut commands = Vec::from(acme_steps(&host).map(|(name, step)| (name, acme(1, step))));
    commands.extend([
        ("renew", Command::Cluster(ClusterCommand::RenewCertificate(host))),
        ("policy", allow_hosts("*.example")),
        ("deploy", deploy(json!({"hosts": ["a.example"]}))),
    ]);
    stays("tests/golden/certificates.txt", commands);
}

#[test]
fn the_record_of_a_certificate_keeps_its_encoding() {
    let mut record = HostCertificate {
        is_requested: true,
        ..HostCertificate::default()
    };
    for (_, step) in acme_steps(&"a.example".parse().unwrap()) {
        match step {
            AcmeStep::Challenge(_, challenge) => record.challenge = Some(challenge),
            AcmeStep::Issue(_, issued, _) => record.issued = Some(issued.into()),
            AcmeStep::Fail(_, failure) => record.failure = Some(failure),
            _ => {}
        }
    }
    stays("tests/golden/certificate_records.txt", [("record", record)]);
}
