//! Tests of verification and of the access that rules give. `tests/python/sso` has the tests with real issuers.

use std::{sync::Arc, time::Duration};

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use data_encoding::BASE64URL_NOPAD;
use serde_json::{Value, json};

use super::{
    callers::{self, is_caller_jwt},
    jwt::{Jwt, JwtError, MAX_JWT_BYTES},
    keys::KeySet,
    now, refusal, sign_in,
};
use crate::{
    command::{Command, NamespaceCommand, Precondition, SsoCommand},
    model::Role,
    state::fixture::StateFixture,
};

const ISSUER: &str = "https://sso.example";

/// A key set, and under `jwts` a JWT for each algorithm. PyJWT signed them, and they expire in 2100.
const VECTORS: &str = include_str!("test_vectors.json");

fn merged(mut base: Value, changes: &Value) -> Value {
    for (name, value) in changes.as_object().unwrap() {
        base[name.as_str()] = value.clone();
    }
    base
}

fn encode(value: &Value) -> String {
    BASE64URL_NOPAD.encode(value.to_string().as_bytes())
}

fn key_pair() -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap()
}

fn key_set(keys: &[Value]) -> KeySet {
    KeySet::parse(json!({ "keys": keys }).to_string().as_bytes()).unwrap()
}

fn jwk(changes: &Value) -> Value {
    let x = BASE64URL_NOPAD.encode(key_pair().public_key().as_ref());
    merged(
        json!({"kty": "OKP", "crv": "Ed25519", "kid": "k", "x": x}),
        changes,
    )
}

/// Signs a valid JWT with these changes.
fn sign(header: &Value, claims: &Value) -> String {
    let header = merged(json!({"alg": "EdDSA", "kid": "k"}), header);
    let usual = json!({"iss": ISSUER, "aud": "quorate", "sub": "alice", "exp": now().0 / 1000 + 3600});
    let message = format!("{}.{}", encode(&header), encode(&merged(usual, claims)));
    let signature = BASE64URL_NOPAD.encode(key_pair().sign(message.as_bytes()).as_ref());
    format!("{message}.{signature}")
}

fn verify(text: &str, keys: &KeySet) -> Result<(), JwtError> {
    Jwt::parse(text, now())?.verify(keys)
}

#[test]
fn each_algorithm_verifies_and_detects_changed_claims() {
    let keys = KeySet::parse(VECTORS.as_bytes()).unwrap();
    let vectors: Value = serde_json::from_str(VECTORS).unwrap();
    let jwts = vectors["jwts"].as_object().unwrap();
    assert_eq!(jwts.len(), 9);
    let other = encode(&json!({"iss": "i", "sub": "admin", "exp": 4_102_444_800_u64}));
    for (algorithm, text) in jwts {
        let text = text.as_str().unwrap();
        assert_eq!(verify(text, &keys), Ok(()), "{algorithm}");
        let forged = text.replace(text.split('.').nth(1).unwrap(), &other);
        assert_eq!(verify(&forged, &keys), Err(JwtError::Signature), "{algorithm}");
    }
}

#[test]
fn bad_headers_and_claims_are_refused() {
    let (keys, seconds) = (key_set(&[jwk(&json!({}))]), now().0 / 1000);
    for (header, claims) in [
        (json!({"typ": "at+jwt"}), json!({})),
        (json!({"kid": null}), json!({"nbf": seconds + 30})),
    ] {
        assert_eq!(
            verify(&sign(&header, &claims), &keys),
            Ok(()),
            "{header} {claims}"
        );
    }
    for (header, claims, expected) in [
        (json!({"alg": "none"}), json!({}), "must be signed"),
        (json!({"alg": "HS256"}), json!({}), "must be signed"),
        (json!({"alg": "ES256"}), json!({}), "known key"),
        (json!({"kid": "other"}), json!({}), "known key"),
        (json!({"typ": "logout+jwt"}), json!({}), "`typ`"),
        (json!({"crit": ["x"], "x": 1}), json!({}), "not valid"),
        (json!({}), json!({"exp": seconds - 1}), "expired"),
        (json!({}), json!({"exp": null}), "`exp`"),
        (json!({}), json!({"nbf": seconds + 3600}), "not valid yet"),
        (json!({}), json!({"sub": ""}), "`sub`"),
        (json!({}), json!({"sub": "a\nb"}), "`sub`"),
        (json!({}), json!({"filler": "x".repeat(MAX_JWT_BYTES)}), "16 KiB"),
    ] {
        let error = verify(&sign(&header, &claims), &keys).unwrap_err().to_string();
        assert!(error.contains(expected), "{header}: {error}");
    }
}

#[test]
fn a_set_keeps_only_public_signing_keys_in_a_stable_order() {
    let unusable = [
        jwk(&json!({"use": "enc"})),
        jwk(&json!({"key_ops": ["encrypt"]})),
        jwk(&json!({"alg": "RS256"})),
        jwk(&json!({"crv": "X25519"})),
        json!({"kty": "oct", "k": "c2VjcmV0"}),
        json!(7),
    ];
    assert!(key_set(&unusable).is_empty());
    let (a, b) = (
        jwk(&json!({"kid": "a", "x5c": ["dropped"]})),
        jwk(&json!({"kid": "b"})),
    );
    let set = key_set(&[a.clone(), b.clone()]);
    assert_eq!(set.jwks, key_set(&[b, a]).jwks);
    assert!(!set.jwks.contains("dropped"));
    let recorded = KeySet::parse(set.jwks.as_bytes()).unwrap();
    assert_eq!(verify(&sign(&json!({"kid": "b"}), &json!({})), &recorded), Ok(()));
}

fn put(cluster: &mut StateFixture, name: &str, changes: &Value) {
    let spec = merged(
        json!({"issuer": ISSUER, "audience": "quorate", "claims": {"groups": [name]}}),
        changes,
    );
    let command = SsoCommand::PutRule {
        name: name.parse().unwrap(),
        spec: Arc::new(serde_json::from_value(spec).unwrap()),
        condition: Precondition::Any,
    };
    cluster.apply(Command::Sso(command)).unwrap();
}

#[test]
fn the_rules_with_the_highest_role_are_combined() {
    let mut cluster = StateFixture::new();
    for name in ["shop", "blog", "docs"] {
        let command = NamespaceCommand::Put {
            name: name.parse().unwrap(),
            spec: Arc::default(),
            condition: Precondition::Any,
        };
        cluster.apply(Command::Namespace(command)).unwrap();
    }
    put(
        &mut cluster,
        "shop",
        &json!({"role": "operator", "namespaces": ["shop"], "browser": true}),
    );
    put(
        &mut cluster,
        "blog",
        &json!({"role": "operator", "namespaces": ["blog"], "token_seconds": 60}),
    );
    put(
        &mut cluster,
        "docs",
        &json!({"role": "viewer", "namespaces": ["docs"], "logs": true}),
    );
    put(&mut cluster, "staff", &json!({"role": "viewer"}));
    put(&mut cluster, "ops", &json!({"role": "operator"}));
    let access = |groups: Value, only: Option<&str>| {
        let text = sign(&json!({}), &json!({ "groups": groups }));
        let only = only.map(|name| name.parse::<crate::model::Name>().unwrap());
        sign_in::decide(&Jwt::parse(&text, now()).unwrap(), &cluster.state, only.as_ref())
    };
    let both = access(json!(["shop", "blog", "docs", "staff"]), None).unwrap();
    assert_eq!(
        (both.role, both.lifetime),
        (Role::Operator, Duration::from_secs(60))
    );
    assert_eq!(json!(both.namespaces), json!(["blog", "shop"]));
    assert_eq!(json!(both.identity.rules), json!(["blog", "shop"]));
    let reader = access(json!(["docs", "staff"]), None).unwrap();
    assert_eq!((json!(reader.namespaces), reader.logs), (json!(["docs"]), true));
    assert!(
        access(json!(["shop", "ops"]), None)
            .unwrap()
            .namespaces
            .is_cluster()
    );
    let chosen = access(json!(["shop", "staff"]), Some("staff")).unwrap();
    assert_eq!(
        (chosen.role, chosen.lifetime),
        (Role::Viewer, Duration::from_secs(3600))
    );
    assert_eq!(
        access(json!(["shop"]), None).unwrap().lifetime,
        Duration::from_secs(12 * 3600)
    );
    assert!(matches!(
        access(json!(["shop"]), Some("ops")),
        Err(JwtError::Denied(_))
    ));
    assert!(matches!(
        access(json!(["guests"]), None),
        Err(JwtError::Denied(_))
    ));
}

#[test]
fn a_jwt_of_another_application_does_not_sign_in_as_a_person() {
    let accepts = |rule: &Value, claims: &Value| {
        let mut cluster = StateFixture::new();
        put(&mut cluster, "ops", &merged(json!({"role": "operator"}), rule));
        let usual = json!({"aud": ["quorate", "account"], "groups": ["ops"]});
        let text = sign(&json!({}), &merged(usual, claims));
        sign_in::decide(&Jwt::parse(&text, now()).unwrap(), &cluster.state, None).is_ok()
    };
    let people = json!({"browser": true});
    assert!(accepts(&people, &json!({})));
    for claim in ["azp", "client_id", "cid", "appid"] {
        assert!(accepts(&people, &json!({ claim: "quorate" })), "{claim}");
        assert!(!accepts(&people, &json!({ claim: "wiki" })), "{claim}");
        assert!(!accepts(&people, &json!({ claim: ["wiki"] })), "{claim}");
    }
    // A job's JWT is always issued to the job, and a rule may name another client itself.
    let chosen = json!({"browser": true, "claims": {"groups": ["ops"], "azp": ["wiki"]}});
    for rule in [json!({}), chosen] {
        assert!(accepts(&rule, &json!({"azp": "wiki"})), "{rule}");
    }
}

#[test]
fn a_refusal_shows_the_claims_to_their_holder_and_the_conditions_to_admins() {
    let mut cluster = StateFixture::new();
    put(
        &mut cluster,
        "hidden",
        &json!({"role": "viewer", "browser": true}),
    );
    let many: Vec<_> = (0..900).map(|n| format!("g{n}")).collect();
    for (claims, shown, logged) in [
        (
            json!({}),
            r#"sub="alice""#,
            "needs groups to be hidden, but it is absent",
        ),
        (
            json!({"groups": ["/shop"]}),
            r#"groups=["/shop"]"#,
            r#"but it is ["/shop"]"#,
        ),
        (
            json!({"_claim_names": {"groups": "src1"}}),
            "too many",
            "too many",
        ),
        (json!({"hasgroups": true}), "too many", "too many"),
        (
            json!({"email": "a@b.example", "email_verified": false}),
            "not verified",
            "absent",
        ),
        (
            json!({"azp": "wiki"}),
            "another application",
            r#"needs azp to be quorate, but it is "wiki""#,
        ),
        (json!({"groups": many, "x\n": "\u{1b}"}), r#"sub="alice""#, "…"),
    ] {
        let text = sign(&json!({}), &claims);
        let jwt = Jwt::parse(&text, now()).unwrap();
        let error = sign_in::decide(&jwt, &cluster.state, None)
            .unwrap_err()
            .to_string();
        assert!(error.contains(shown) && !error.contains("hidden"), "{error}");
        assert!(error.len() < 1000 && !error.contains(['\n', '\u{1b}']), "{error}");
        let log = refusal::failed_conditions(&jwt, &cluster.state);
        assert!(log.starts_with("rule hidden ") && log.contains(logged), "{log}");
    }
}

#[test]
fn a_callers_jwt_is_bound_to_its_key_and_never_signs_in() {
    let mut cluster = StateFixture::new();
    let text = sign(
        &json!({}),
        &json!({"aud": ["quorate", "chat"], "groups": "ops", "tenant": 7}),
    );
    let jwt = Jwt::parse(&text, now()).unwrap();
    put(&mut cluster, "ops", &json!({"role": "admin"}));
    assert_eq!(sign_in::check_audience(&jwt, &cluster.state), Ok(()));
    assert!(!is_caller_jwt(&cluster.state, &text));
    assert!(callers::decide(&jwt, &cluster.state).is_err());

    let mut versions = vec![callers::rules_version(&cluster.state)];
    for (name, claim) in [
        ("by-email", "email"),
        ("by-tenant", "sub"),
        ("by-tenant", "tenant"),
    ] {
        let rule = json!({"role": "caller", "audience": "chat", "agents": ["chat"], "claims": {}, "key_claim": claim});
        put(&mut cluster, name, &rule);
        let version = callers::rules_version(&cluster.state);
        assert!(!versions.contains(&version));
        versions.push(version);
    }
    assert!(sign_in::check_audience(&jwt, &cluster.state).is_err());
    assert!(is_caller_jwt(&cluster.state, &text));
    let foreign = sign(&json!({}), &json!({"iss": "https://other.example"}));
    assert!(!is_caller_jwt(&cluster.state, &foreign) && !is_caller_jwt(&cluster.state, "qat_x"));
    let caller = callers::decide(&jwt, &cluster.state).unwrap();
    let grants: Vec<_> = caller
        .grants
        .iter()
        .map(|grant| json!([grant.rule.name, grant.key]))
        .collect();
    assert_eq!(grants, [json!(["by-tenant", "7"])]);
}
