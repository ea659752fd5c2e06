//! Who has changed what.

use crate::{
    command::{ClusterCommand, ConfigCommand, Principal, Proposal},
    model::{Role, Token, TokenId},
    tests::*,
};

fn by(id: u64) -> Principal {
    Principal::Token {
        id: TokenId(id),
        name: format!("t{id}").parse().unwrap(),
        from: Some([10, 0, 0, 7].into()),
    }
}

/// A state, and who changes it.
#[derive(Default)]
struct Office {
    state: State,
    revision: u64,
}

impl Office {
    fn ask(&mut self, by: Principal, at: u64, command: Command) -> bool {
        self.revision += 1;
        let proposal = Proposal {
            at: Timestamp(at),
            by,
            key: None,
            command,
        };
        let accepted = self.state.apply(self.revision, 1, &proposal).result.is_ok();
        self.state.check().unwrap();
        accepted
    }

    fn told(&self) -> Vec<String> {
        let records = self.state.audit(None).map(|record| {
            let (role, object) = (record.role, record.name.as_deref().unwrap_or_default());
            format!("{} {} {object} {role:?}", record.revision, record.operation)
        });
        records.collect()
    }
}

fn token(id: u64) -> Command {
    token_of(id, Role::Admin)
}

fn token_of(id: u64, role: Role) -> Command {
    Command::Cluster(ClusterCommand::CreateToken(Token {
        id: TokenId(id),
        name: format!("t{id}").parse().unwrap(),
        role,
        hash: [0; 32],
        expires_at: None,
        version: 0,
        scope: None,
        namespaces: Default::default(),
        logs: false,
        identity: None,
    }))
}

fn revoke(id: u64) -> Command {
    Command::Cluster(ClusterCommand::RevokeToken(TokenId(id)))
}

fn put(name: &str) -> Command {
    Command::Config(ConfigCommand::Put {
        name: name.parse().unwrap(),
        content_type: "text/plain".into(),
        value: "swordfish".into(),
        condition: Precondition::Any,
    })
}

#[test]
fn who_changed_what_is_told_and_what_was_refused_or_done_by_managers_is_not() {
    let mut office = Office::default();
    assert!(office.ask(Principal::Manager, 1, token(1)));
    assert!(office.ask(by(1), 2, token(2)));
    assert!(office.ask(by(2), 3, put("a")));
    assert!(!office.ask(by(1), 4, token(2)), "it exists");
    assert!(office.ask(by(1), 5, revoke(2)));
    let some = "Some(Admin)";
    assert_eq!(
        office.told(),
        [
            format!("5 tokens.revoke t2 {some}"),
            format!("3 configs.put a {some}"),
            format!("2 tokens.create t2 {some}"),
        ]
    );
    let before: Vec<_> = office
        .state
        .audit(Some(5))
        .map(|record| record.revision)
        .collect();
    assert_eq!(before, [3, 2]);
    assert!(!format!("{:?}", office.state.audit(None).collect::<Vec<_>>()).contains("swordfish"));
}

/// Whoever took a token could hide what he did with it behind what he did next.
#[test]
fn an_operator_pushes_out_nothing_that_an_admin_did_to_the_cluster() {
    let mut office = Office::default();
    assert!(office.ask(Principal::Manager, 1, token(1)));
    assert!(office.ask(by(1), 1, token_of(2, Role::Operator)));
    let asked = Command::Cluster(ClusterCommand::NoteRequest {
        operation: "networks.remove".into(),
        object: None,
    });
    for command in [put("a"), asked] {
        for _ in 0..20_005 {
            office.revision += 1;
            let proposal = Proposal {
                at: Timestamp(1),
                by: by(2),
                key: None,
                command: command.clone(),
            };
            office.state.apply(office.revision, 1, &proposal).result.unwrap();
        }
    }
    assert_eq!(office.state.audit(None).count(), 40_001);
    assert_eq!(office.state.audit(None).last().unwrap().revision, 2);
    // Log time ends all of them.
    let later = 91 * 24 * 3_600_000;
    assert!(office.ask(by(1), later, token(3)));
    assert!(office.ask(by(1), later, put("b")));
    assert!(office.ask(by(2), later, revoke(3)));
    assert_eq!(office.told().len(), 3);
}
