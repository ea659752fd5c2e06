//! Tests of the caller tokens that scoped operators manage.

use serde_json::json;

use super::fixture::{assert_rejected, creating_token, name};
use crate::{
    command::ClusterCommand,
    model::{Role, Token, TokenId},
    tests::{property::commands::api_token, *},
};

fn creating(id: u64, token: &str, patterns: &[&str]) -> Command {
    let (keys, agents): (Vec<&str>, Vec<&str>) = patterns.iter().partition(|one| one.contains('@'));
    Command::Cluster(ClusterCommand::CreateToken(Token {
        name: name(token),
        role: Role::Caller,
        scope: serde_json::from_value(json!({"agents": agents, "keys": keys, "rate": 1})).unwrap(),
        ..api_token(id, false)
    }))
}

fn revoking(id: u64) -> Command {
    Command::Cluster(ClusterCommand::RevokeToken(TokenId(id)))
}

#[test]
fn a_scoped_token_creates_caller_tokens_only_for_its_own_agents() {
    let own = creating(3, "shop-site", &["shop", "shop-*", "shop-chat@eu/*"]);
    assert_rejected(
        StateFixture::with_teams().apply_in("shop", own.clone()),
        "whole cluster",
    );
    let mut bench = StateFixture::with_teams().at_version(4);
    for pattern in ["bank-web", "*", "shop*", "*-web", "bank-chat@x", "*@x"] {
        let foreign = creating(3, "shop-site", &["shop-web", pattern]);
        assert_rejected(bench.apply_in("shop bank", foreign), "outside namespace `shop`");
    }
    let foreign = creating(3, "bank-site", &["bank-web"]);
    assert_rejected(bench.apply_in("shop", foreign), "outside the token's namespaces");
    for role in [Role::Admin, Role::Operator, Role::Viewer] {
        assert_rejected(
            bench.apply_in("shop", creating_token(3, role, "shop")),
            "whole cluster",
        );
    }
    bench.put_namespace("t", json!({})).unwrap();
    let hiding = creating(3, &TokenId(1).to_string(), &["t"]);
    assert_rejected(bench.apply_in("t", hiding), "token's id");
    bench.apply_in("shop", own).unwrap();
}

#[test]
fn a_scoped_token_revokes_only_its_own_caller_tokens() {
    let mut bench = StateFixture::with_teams().at_version(4);
    bench.apply_each([
        creating(3, "bank-site", &["bank-web"]),
        creating(4, "shop-both", &["shop-web", "bank-web"]),
        creating(5, "partner", &["shop-web"]),
        creating(6, "shop-site", &["shop-web"]),
    ]);
    for id in 1..=5 {
        let (kind, name) = (crate::model::ObjectKind::Token, TokenId(id).to_string());
        assert_eq!(
            bench.apply_in("shop", revoking(id)),
            Err(Rejection::NotFound { kind, name })
        );
    }
    bench.apply_in("shop", revoking(6)).unwrap();
    assert!(bench.state.token(TokenId(6)).is_none());
}

#[test]
fn each_namespace_has_its_own_limit_of_caller_tokens() {
    let mut bench = StateFixture::with_teams().at_version(4);
    let numbered = |id: u64| creating(id, &format!("shop-{id}"), &["shop-web"]);
    for id in 100..200 {
        bench.apply_in("shop", numbered(id)).unwrap();
    }
    assert_rejected(
        bench.apply_in("shop", numbered(200)),
        "limit of 100 caller tokens",
    );
    bench
        .apply_in("bank", creating(200, "bank-site", &["bank"]))
        .unwrap();
}
