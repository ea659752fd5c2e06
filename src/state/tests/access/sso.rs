//! Tests of the rules, recorded keys and tokens of single sign-on.

use std::sync::Arc;

use crate::{
    MAX_TOKENS,
    command::{ClusterCommand, Command, Outcome, Precondition, Rejection, SsoCommand},
    fixture::{Result, StateFixture},
    model::{Revision, Role, SsoIdentity, SsoRuleSpec, Timestamp, Token, TokenId},
};

const ISSUER: &str = "https://sso.example";

fn spec(audience: &str, role: Role) -> SsoRuleSpec {
    SsoRuleSpec::new(ISSUER, audience, role)
}

fn put(cluster: &mut StateFixture, name: &str, spec: SsoRuleSpec) -> Result {
    cluster.apply(Command::Sso(SsoCommand::PutRule {
        name: name.parse().unwrap(),
        spec: Arc::new(spec),
        condition: Precondition::Any,
    }))
}

fn delete(cluster: &mut StateFixture, name: &str, condition: Precondition) -> Result {
    let name = name.parse().unwrap();
    cluster.apply(Command::Sso(SsoCommand::DeleteRule { name, condition }))
}

fn with_rules(names: &[&str]) -> StateFixture {
    let mut cluster = StateFixture::new();
    for name in names {
        let created = put(&mut cluster, name, spec("quorate", Role::Admin));
        assert_eq!(created, Ok(Outcome::Put { created: true }));
    }
    cluster
}

fn static_token(id: u64) -> Token {
    Token {
        id: TokenId(id),
        name: format!("t{id}").parse().unwrap(),
        role: Role::Admin,
        hash: [0; 32],
        expires_at: None,
        version: 0,
        scope: None,
        namespaces: Default::default(),
        logs: false,
        identity: None,
    }
}

fn token(id: u64, subject: &str, rules: &[&str]) -> Token {
    let identity = SsoIdentity {
        rules: rules.iter().map(|name| name.parse().unwrap()).collect(),
        subject: subject.into(),
        name: subject.into(),
    };
    Token {
        expires_at: Some(Timestamp(1 << 40)),
        identity: Some(Arc::new(identity)),
        ..static_token(id)
    }
}

fn sign_in_at(cluster: &mut StateFixture, token: Token, checked_at: Revision) -> Result {
    let token = Arc::new(token);
    cluster.apply(Command::Sso(SsoCommand::SignIn { token, checked_at }))
}

fn sign_in(cluster: &mut StateFixture, token: Token) -> Result {
    let revision = cluster.revision;
    sign_in_at(cluster, token, revision)
}

fn create(cluster: &mut StateFixture, token: Token) -> Result {
    cluster.apply(Command::Cluster(ClusterCommand::CreateToken(token)))
}

fn ids(cluster: &StateFixture) -> Vec<u64> {
    cluster.state.tokens().map(|token| token.id.0).collect()
}

#[test]
fn changing_or_deleting_a_rule_revokes_only_its_tokens() {
    let mut cluster = with_rules(&["a", "b", "c"]);
    create(&mut cluster, static_token(1)).unwrap();
    sign_in(&mut cluster, token(2, "alice", &["a"])).unwrap();
    sign_in(&mut cluster, token(3, "bob", &["a", "b"])).unwrap();
    sign_in(&mut cluster, token(4, "carol", &["c"])).unwrap();
    let repeated = put(&mut cluster, "b", spec("quorate", Role::Admin));
    assert_eq!(repeated, Ok(Outcome::Put { created: false }));
    assert_eq!(ids(&cluster), [1, 2, 3, 4]);
    put(&mut cluster, "b", spec("quorate", Role::Viewer)).unwrap();
    assert_eq!(ids(&cluster), [1, 2, 4]);
    let stale = delete(&mut cluster, "a", Precondition::Version(vec![1]));
    assert!(matches!(stale, Err(Rejection::Condition { .. })));
    delete(&mut cluster, "a", Precondition::Any).unwrap();
    assert_eq!(ids(&cluster), [1, 4]);
    let again = delete(&mut cluster, "a", Precondition::Any);
    assert!(matches!(again, Err(Rejection::Missing(_))));
}

#[test]
fn a_sign_in_cannot_overtake_a_change_of_its_rule() {
    let mut cluster = with_rules(&["a", "b"]);
    let checked_at = cluster.revision;
    put(&mut cluster, "a", spec("quorate", Role::Viewer)).unwrap();
    delete(&mut cluster, "b", Precondition::Any).unwrap();
    for rule in ["a", "b"] {
        let late = sign_in_at(&mut cluster, token(1, "alice", &[rule]), checked_at);
        assert!(matches!(late, Err(Rejection::Busy(_))), "{rule}");
    }
    assert_eq!(cluster.state.tokens().count(), 0);
}

#[test]
fn a_rule_needs_room_its_namespaces_and_an_audience_of_one_kind() {
    let mut cluster = with_rules(&["people"]);
    let shared = put(&mut cluster, "callers", spec("quorate", Role::Caller));
    assert!(matches!(shared, Err(Rejection::Busy(why)) if why.contains("`people`")));
    put(&mut cluster, "callers", spec("gateway", Role::Caller)).unwrap();
    assert!(put(&mut cluster, "people", spec("gateway", Role::Viewer)).is_err());
    // A rule does not conflict with the spec that it replaces.
    put(&mut cluster, "callers", spec("gateway", Role::Viewer)).unwrap();
    let scoped = SsoRuleSpec {
        namespaces: vec!["shop".parse().unwrap()],
        ..spec("quorate", Role::Operator)
    };
    assert!(put(&mut cluster, "shop", scoped).is_err());
    for number in 2..256 {
        put(&mut cluster, &format!("r{number}"), spec("quorate", Role::Viewer)).unwrap();
    }
    let one_more = put(&mut cluster, "more", spec("quorate", Role::Viewer));
    assert!(matches!(one_more, Err(Rejection::Quota(_))));
    put(&mut cluster, "people", spec("quorate", Role::Viewer)).unwrap();
}

#[test]
fn replays_displace_only_the_oldest_tokens_of_their_identity() {
    let mut cluster = with_rules(&["a"]);
    sign_in(&mut cluster, token(1, "bob", &["a"])).unwrap();
    // The ids descend, so that the oldest token is not the first in the table.
    for id in (2..=200).rev() {
        sign_in(&mut cluster, token(id, "alice", &["a"])).unwrap();
    }
    assert_eq!(ids(&cluster), (1..=129).collect::<Vec<u64>>());
    let duplicate = sign_in(&mut cluster, token(2, "alice", &["a"]));
    assert!(matches!(duplicate, Err(Rejection::Exists { .. })));
    assert_eq!(ids(&cluster).len(), 129);
}

#[test]
fn a_full_table_of_sign_ins_leaves_room_for_static_tokens() {
    let mut cluster = with_rules(&["a"]);
    for id in 1..=MAX_TOKENS as u64 {
        cluster
            .state
            .insert_token(&token(id, &format!("user{id}"), &["a"]));
    }
    let stranger = sign_in(&mut cluster, token(20_001, "alice", &["a"]));
    assert!(matches!(stranger, Err(Rejection::Quota(_))));
    sign_in(&mut cluster, token(20_002, "user7", &["a"])).unwrap();
    assert!(cluster.state.token(TokenId(7)).is_none());
    create(&mut cluster, static_token(20_003)).unwrap();
}

#[test]
fn only_expired_sign_ins_are_deleted() {
    let mut cluster = with_rules(&["a"]);
    let expired = |token: Token| Token {
        expires_at: Some(Timestamp(1)),
        ..token
    };
    create(&mut cluster, expired(static_token(1))).unwrap();
    sign_in(&mut cluster, token(2, "alice", &["a"])).unwrap();
    sign_in(&mut cluster, expired(token(3, "alice", &["a"]))).unwrap();
    cluster
        .apply(Command::Sso(SsoCommand::DeleteExpiredTokens))
        .unwrap();
    assert_eq!(ids(&cluster), [1, 2]);
}

#[test]
fn a_sign_in_never_counts_as_the_last_admin_token() {
    let mut cluster = with_rules(&["a"]);
    let revoke = |id| Command::Cluster(ClusterCommand::RevokeToken(TokenId(id)));
    sign_in(&mut cluster, token(2, "alice", &["a"])).unwrap();
    cluster.apply(revoke(2)).unwrap();
    create(&mut cluster, static_token(1)).unwrap();
    sign_in(&mut cluster, token(3, "alice", &["a"])).unwrap();
    assert!(matches!(cluster.apply(revoke(1)), Err(Rejection::Busy(_))));
}

#[test]
fn a_slow_fetch_cannot_restore_keys_and_they_go_with_the_last_rule() {
    let mut cluster = with_rules(&["a", "b"]);
    let record = |jwks: &str, replaces: Option<Revision>| {
        Command::Sso(SsoCommand::RecordKeys {
            issuer: ISSUER.into(),
            jwks: jwks.into(),
            replaces,
        })
    };
    cluster.apply(record("first", None)).unwrap();
    let first = Some(cluster.revision);
    cluster.apply(record("new", first)).unwrap();
    assert!(cluster.apply(record("withdrawn", first)).is_err());
    delete(&mut cluster, "a", Precondition::Any).unwrap();
    assert_eq!(cluster.state.issuer_keys.get(ISSUER).unwrap().jwks, "new");
    delete(&mut cluster, "b", Precondition::Any).unwrap();
    assert!(cluster.state.issuer_keys.is_empty());
    assert!(matches!(
        cluster.apply(record("late", None)),
        Err(Rejection::Missing(_))
    ));
}
