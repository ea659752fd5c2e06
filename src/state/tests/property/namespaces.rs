//! Property test: usage stays exact and scopes stay apart under any commands, while namespaces come and go.

use std::sync::Arc;

use proptest::{collection::vec, option, prelude::*, sample::select};
use serde_json::json;

use super::{
    commands::{api_token, condition, proposal_of},
    fitting::fit,
    invariants::{bytes, unkeyed, world},
    key_commands,
};
use crate::{
    command::{BundleCommand, ClusterCommand, NamespaceCommand, SsoCommand},
    model::{
        Name, NamespaceQuota, NamespaceSpec, Role, Scope, SsoRuleSpec, Token,
        golden::{golden, stays},
    },
    tests::{
        access::fixture::{bundle_id, deploying, member, scope},
        migration_fixture::stored,
        *,
    },
};

/// The names that the other generators give to agents, and to configs, secrets and inboxes.
const PREFIXES: [&str; 4] = ["a1", "a2", "a3", "n1"];

fn namespace_command() -> impl Strategy<Value = Command> {
    let quota = (
        option::of(1..4u64),
        option::of(0..9_000u64),
        option::of(0..2_000u64),
    );
    let spec = quota.prop_map(|(replicas, blob_bytes, mailbox_bytes)| NamespaceSpec {
        quota: NamespaceQuota {
            replicas,
            blob_bytes,
            mailbox_bytes,
            ..NamespaceQuota::default()
        },
        ..NamespaceSpec::default()
    });
    let parts = (
        select(PREFIXES.to_vec()),
        option::weighted(0.8, spec),
        condition(),
    );
    parts.prop_map(|(name, spec, condition)| {
        let name = name.parse().unwrap();
        Command::Namespace(match spec {
            Some(spec) => NamespaceCommand::Put {
                name,
                spec: Arc::new(spec),
                condition,
            },
            None => NamespaceCommand::Delete { name, condition },
        })
    })
}

fn bundle_command() -> impl Strategy<Value = Command> {
    (0..7u8, 1..3u8, 1..3u64, 0..2u64).prop_map(|(kind, n, bytes, offset)| {
        let id = bundle_id(n);
        Command::Bundle(match kind {
            0..=2 => BundleCommand::Append {
                id,
                bytes,
                offset,
                seen: None,
                stored: stored(n),
            },
            3 => BundleCommand::Claim {
                id,
                bytes,
                offset,
                length: 1,
                seen: 0,
            },
            4 => BundleCommand::Discard { id, seen: 0 },
            5 => BundleCommand::Evict,
            _ => {
                return deploying(
                    4 + offset,
                    &format!("a{bytes}-{n}"),
                    json!({"bundles": {"code": id}}),
                );
            }
        })
    })
}

/// Gives a command the version that its bundle has.
fn fit_bundle(state: &State, command: &mut Command) {
    match command {
        Command::Bundle(BundleCommand::Append { id, seen, .. }) => {
            *seen = state.bundle(*id).map(|one| one.version)
        }
        Command::Bundle(BundleCommand::Claim { id, seen, .. } | BundleCommand::Discard { id, seen }) => {
            *seen = state.bundle(*id).map_or(0, |one| one.version);
        }
        _ => {}
    }
}

/// The objects that a scoped token must not change, with the version of each.
fn foreign_objects(state: &State, scope: &Scope) -> Vec<(Name, u64)> {
    let agents = state
        .agents(None)
        .filter(|one| one.desired != crate::model::Desired::Removed);
    let agents = agents.map(|one| (one.spec.name.clone(), one.generation));
    let configs = state.configs(None).map(|one| (one.name.clone(), one.version));
    let secrets = state.secrets(None).map(|one| (one.name.clone(), one.version));
    let all = agents.chain(configs).chain(secrets);
    all.filter(|(name, _)| !scope.covers(name)).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn usage_stays_exact_and_scopes_stay_apart(
        others in key_commands::entries().boxed(),
        own in vec(proposal_of(prop_oneof![namespace_command(), bundle_command()]).boxed(), 80),
        scopes in vec(option::weighted(0.3, select(vec!["a1", "a2", "a1 n1"])), 160),
    ) {
        let mut state = State::default();
        let finalize = Command::Cluster(ClusterCommand::Finalize { version: 3 });
        let first = [vec![finalize], world(), key_commands::world()].concat();
        let first = first.iter().map(|command| (unkeyed(command), None));
        // The times of the other entries make timers and schedules due.
        let mixed = others.into_iter().zip(own).flat_map(|((_, _, other), (_, _, own))| {
            [Proposal { at: other.at, ..own }, other]
        });
        for (revision, (mut proposal, names)) in (1..).zip(first.chain(mixed.zip(scopes))) {
            if !matches!(proposal.command, Command::Container(_)) {
                fit(&state, &mut proposal.command);
                key_commands::fit(&state, &mut proposal.command);
            }
            fit_bundle(&state, &mut proposal.command);
            if let Some(names) = names {
                proposal.by = member(names);
            }
            let before = state.clone();
            state.apply(revision, TERM, &proposal);
            // This compares each namespace's usage with a new count.
            prop_assert_eq!(state.check(), Ok(()), "after {:?}", proposal);
            if let Some(scope) = proposal.by.scope() {
                prop_assert_eq!(foreign_objects(&before, scope), foreign_objects(&state, scope));
            }
        }
        let restored = State::read_from(&*bytes(&state)).unwrap();
        prop_assert!(restored.index == state.index);
    }
}

/// One command of each kind that namespaces and single sign-on have added.
fn examples() -> Vec<(&'static str, Command)> {
    let spec = json!({
        "quota": {"agents": 1, "replicas": 2, "cpu_millis": 3, "memory_bytes": 4, "blob_bytes": 5, "mailbox_bytes": 6},
        "containers": "team=shop", "hosts": ["*.example"], "users": ["app"], "max_priority": 7, "reach": ["bank"],
    });
    let (shop, any) = (|| "shop".parse().unwrap(), || Precondition::Any);
    let (rule, issuer) = (|| "staff".parse().unwrap(), "https://sso.example");
    let token = Token {
        namespaces: scope("shop"),
        logs: true,
        ..api_token(1, false)
    };
    let put = NamespaceCommand::Put {
        name: shop(),
        spec: serde_json::from_value(spec).unwrap(),
        condition: any(),
    };
    let claim = BundleCommand::Claim {
        id: bundle_id(1),
        bytes: 9,
        offset: 2,
        length: 3,
        seen: 4,
    };
    let rule_spec = Arc::new(SsoRuleSpec::new(issuer, "quorate", Role::Viewer));
    let keys = SsoCommand::RecordKeys {
        issuer: issuer.into(),
        jwks: "{}".into(),
        replaces: None,
    };
    vec![
        ("put", Command::Namespace(put)),
        (
            "token",
            Command::Cluster(ClusterCommand::CreateToken(token.clone())),
        ),
        (
            "put-rule",
            Command::Sso(SsoCommand::PutRule {
                name: rule(),
                spec: rule_spec,
                condition: any(),
            }),
        ),
        ("record-keys", Command::Sso(keys)),
        ("claim", Command::Bundle(claim)),
        (
            "delete",
            Command::Namespace(NamespaceCommand::Delete {
                name: shop(),
                condition: any(),
            }),
        ),
        (
            "delete-rule",
            Command::Sso(SsoCommand::DeleteRule {
                name: rule(),
                condition: any(),
            }),
        ),
        (
            "sign-in",
            Command::Sso(SsoCommand::SignIn {
                token: Arc::new(token),
                checked_at: 5,
            }),
        ),
        ("delete-expired", Command::Sso(SsoCommand::DeleteExpiredTokens)),
    ]
}

#[test]
fn the_commands_keep_their_encoding() {
    let by_member = |(name, command): (&'static str, Command)| {
        (
            name,
            Proposal {
                by: member("bank shop"),
                ..unkeyed(&command)
            },
        )
    };
    stays(
        "tests/golden/namespaces.txt",
        examples().into_iter().map(by_member),
    );
}

#[test]
fn a_snapshot_with_the_new_sections_is_read_as_it_was_written() {
    let mut bench = StateFixture::with_room(1).at_version(3);
    for (_, command) in examples().into_iter().take(4) {
        bench.apply(command).unwrap();
    }
    let (id, stored) = (bundle_id(1), stored(1));
    let append = Command::Bundle(BundleCommand::Append {
        id,
        bytes: 1,
        offset: 0,
        seen: None,
        stored,
    });
    bench.state.simulate_in(&scope("shop"), &append).unwrap();
    bench
        .state
        .tenants
        .insert(ContainerId(1), Some("shop".parse().unwrap()));
    let new = [("namespaces".to_owned(), bytes(&bench.state))];
    for (_, written) in golden("tests/golden/namespace_snapshots.txt", new) {
        let state = State::read_from(&*written).unwrap();
        state.check().unwrap();
        assert_eq!(
            (state.namespace_usage("shop").blob_bytes, state.tenants.len()),
            (1, 1)
        );
        assert!(bytes(&state) == written);
    }
}
