//! Commands and shortcuts for the tests of namespaces.

use std::sync::Arc;

use serde_json::{Value, json};

use crate::{
    command::{
        AgentEdit, BundleCommand, ClusterCommand, ConfigCommand, HubCommand, KeyCommand, Member,
        NamespaceCommand, Principal, SecretCommand,
    },
    model::{
        BlobId, BundleId, Desired, Name, NamespaceName, Role, Scope, Token, TokenId,
        hub::{HubCaller, HubError, MailboxPolicy, StateOwner, StateValue},
    },
    tests::{
        configs::sealed,
        hub::fixture::{patterns, post, sending},
        migration_fixture::{changing, stored},
        property::commands::api_token,
        *,
    },
};

pub(crate) fn scope(names: &str) -> Scope {
    let names: Vec<NamespaceName> = names.split_whitespace().map(|one| one.parse().unwrap()).collect();
    Scope::try_from(names).unwrap()
}

pub(in crate::tests) fn member(names: &str) -> Principal {
    Principal::Member(Box::new(Member {
        id: TokenId(2),
        name: name("ci"),
        from: None,
        scope: scope(names),
        identity: None,
    }))
}

pub(crate) fn name(text: &str) -> Name {
    text.parse().unwrap()
}

pub(crate) fn bundle_id(n: u8) -> BundleId {
    BundleId(BlobId([n; 32]))
}

pub(crate) fn spec_with(name: &str, mut fields: Value) -> Arc<AgentSpec> {
    fields["name"] = json!(name);
    if fields["command"].is_null() {
        fields["command"] = json!("x");
    }
    serde_json::from_value(fields).unwrap()
}

pub(crate) fn deploying(id: u64, name: &str, fields: Value) -> Command {
    let (id, spec) = (AgentId(id), spec_with(name, fields));
    Command::Agent(AgentCommand::Deploy { id, spec })
}

pub(in crate::tests) fn updating(id: u64, name: &str, fields: Value) -> Command {
    changing(id, AgentEdit::Update(spec_with(name, fields)))
}

pub(super) fn desiring(id: u64, desired: Desired) -> Command {
    let (id, condition) = (AgentId(id), Precondition::Any);
    Command::Agent(AgentCommand::SetDesired {
        id,
        desired,
        condition,
    })
}

pub(super) fn putting_secret(secret: &str) -> Command {
    Command::Secret(SecretCommand::Put {
        name: name(secret),
        sealed: sealed(6, "value"),
        condition: Precondition::Any,
    })
}

pub(super) fn putting_config(config: &str) -> Command {
    Command::Config(ConfigCommand::Put {
        name: name(config),
        content_type: "text/plain".into(),
        value: "value".into(),
        condition: Precondition::Any,
    })
}

pub(super) fn putting_inbox(inbox: &str, subscribe: &[&str]) -> Command {
    Command::Hub(HubCommand::PutInbox {
        name: name(inbox),
        subscribe: patterns(subscribe),
        policy: MailboxPolicy::default(),
    })
}

pub(super) fn deleting_inbox(inbox: &str) -> Command {
    Command::Hub(HubCommand::DeleteInbox(name(inbox)))
}

pub(super) fn putting_state(agent: &str, json: &str) -> Command {
    Command::Hub(HubCommand::Keys(KeyCommand::Put {
        agent: name(agent),
        owner: StateOwner::Replica(1),
        state: StateValue::Inline(json.into()),
        stored: None,
        condition: Precondition::Any,
    }))
}

pub(super) fn creating_token(id: u64, role: Role, names: &str) -> Command {
    Command::Cluster(ClusterCommand::CreateToken(Token {
        role,
        namespaces: scope(names),
        ..api_token(id, false)
    }))
}

/// Checks that a command was rejected with these words.
#[track_caller]
pub(in crate::tests) fn assert_rejected(result: Result, words: &str) {
    let text = result.expect_err(words).to_string();
    assert!(text.contains(words), "`{words}` is not in: {text}");
}

impl StateFixture {
    pub(crate) fn put_namespace(&mut self, name: &str, spec: Value) -> Result {
        self.apply(Command::Namespace(NamespaceCommand::Put {
            name: name.parse().unwrap(),
            spec: serde_json::from_value(spec).unwrap(),
            condition: Precondition::Any,
        }))
    }

    pub(crate) fn delete_namespace(&mut self, name: &str) -> Result {
        let (name, condition) = (name.parse().unwrap(), Precondition::Any);
        self.apply(Command::Namespace(NamespaceCommand::Delete { name, condition }))
    }

    /// Applies a command from a token that is limited to these namespaces.
    pub(in crate::tests) fn apply_in(&mut self, names: &str, command: Command) -> Result {
        self.revision += 1;
        let (at, by, key) = (Timestamp(self.revision), member(names), None);
        let reply = self
            .state
            .apply(self.revision, TERM, &Proposal { at, by, key, command });
        self.state.check().unwrap();
        reply.result
    }

    /// Two containers, the namespaces `shop` and `bank`, admin token 1, and token 2 for `shop`.
    pub(crate) fn with_teams() -> Self {
        let mut bench = Self::with_room(2).at_version(3);
        let (fingerprint, version) = ([6; 32], bench.state.authority().version);
        let trust = Command::Cluster(ClusterCommand::TrustCa { fingerprint, version });
        bench.put_namespace("shop", json!({})).unwrap();
        bench.put_namespace("bank", json!({})).unwrap();
        bench.apply_each([
            trust,
            creating_token(1, Role::Admin, ""),
            creating_token(2, Role::Operator, "shop"),
        ]);
        bench
    }

    pub(in crate::tests) fn apply_each(&mut self, commands: impl IntoIterator<Item = Command>) {
        for command in commands {
            self.apply(command).unwrap();
        }
    }

    /// Deploys an agent, and runs it in container 1.
    pub(super) fn run_named(&mut self, id: u64, name: &str) {
        self.apply(deploying(id, name, json!({}))).unwrap();
        assert!(self.place(id, 1));
        self.runners_report();
        self.pass(6);
    }

    /// Sends a message with a token, and returns the number of its recipients.
    pub(super) fn send_with(&mut self, token: u64, to: &str) -> std::result::Result<u32, HubError> {
        let (token, inbox) = (TokenId(token), None);
        let op = sending(vec![post(&format!("m{}", self.revision), to)]);
        let sent = self.send_all(&HubCaller::Operator { token, inbox }, op)?;
        match sent.refusal {
            Some(refusal) => Err(refusal),
            None => Ok(sent.accepted[0].recipients),
        }
    }

    /// Appends one byte to bundle `n`. Without namespaces, an admin does.
    pub(crate) fn append_in(&mut self, names: &str, n: u8, bytes: u64, offset: u64) -> Result {
        let (id, stored) = (bundle_id(n), stored(n));
        let seen = self.state.bundle(id).map(|bundle| bundle.version);
        self.apply_in(
            names,
            Command::Bundle(BundleCommand::Append {
                id,
                bytes,
                offset,
                seen,
                stored,
            }),
        )
    }

    pub(super) fn claim_in(&mut self, names: &str, n: u8, offset: u64, length: u64) -> Result {
        let id = bundle_id(n);
        let (bytes, seen) = self.state.bundle(id).map(|one| (one.bytes, one.version)).unwrap();
        self.apply_in(
            names,
            Command::Bundle(BundleCommand::Claim {
                id,
                bytes,
                offset,
                length,
                seen,
            }),
        )
    }

    /// Makes a dead letter for an inbox that is then gone, and returns its number.
    pub(super) fn dead_letter_for(&mut self, inbox: &str) -> u64 {
        self.apply(putting_inbox(inbox, &[])).unwrap();
        self.send_with(1, &format!("inbox:{inbox}")).unwrap();
        self.apply(deleting_inbox(inbox)).unwrap();
        self.state.dead_letters(None).last().unwrap().number
    }
}

/// Sets the quota of the namespace `shop`.
pub(crate) fn limit(bench: &mut StateFixture, quota: serde_json::Value) {
    bench.put_namespace("shop", json!({"quota": quota})).unwrap();
}
