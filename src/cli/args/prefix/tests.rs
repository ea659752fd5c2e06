//! Tests of the prefix rule, and that it covers every argument that names an object.

use std::{any::TypeId, collections::BTreeSet};

use clap::{ArgMatches, Command, FromArgMatches, Subcommand};
use serde_json::{Value, json};

use super::*;
use crate::{
    CliCommand, Global,
    access::token::TokenCommand,
    agents::AgentCommand,
    hub::keys::OwnerAddress,
    model::{
        AgentId, NamePattern,
        hub::{Address, AddressPattern, Topic, TopicPattern},
    },
    prefix::Rule,
    project::spec::Fields,
};

fn staging() -> Prefix {
    Prefix(Some("staging".parse().unwrap()))
}

fn tree() -> Command {
    CliCommand::augment_subcommands(Global::augment_args(Command::new("quorate")))
}

fn matches(line: &str) -> ArgMatches {
    let words = ["quorate"].into_iter().chain(line.split(' '));
    tree()
        .try_get_matches_from(words)
        .unwrap_or_else(|error| panic!("{line}: {error}"))
}

fn rewritten(line: &str) -> CliCommand {
    let mut command = CliCommand::from_arg_matches(&matches(line)).unwrap().expanded();
    staging().rewrite(&mut command).unwrap();
    command
}

/// In each line, every `thing` must get the prefix.
const PREFIXED: &str = "\
agent deploy --name thing
agent run --name thing
agent update thing
agent get thing thing
agent explain thing
agent history thing
agent logs thing
logs thing
agent exec thing -- true
agent port-forward thing 8080:80
agent scale thing 2
agent migrate thing
agent checkpoint ls thing
agent checkpoint get thing
agent checkpoint put thing file
agent checkpoint rm thing 1
agent restore thing --to 1
agent files thing
agent rollback thing
agent restart thing
agent start thing
agent stop thing
agent pause thing
agent resume thing
agent rm thing
config put thing --value x
config get thing
config rm thing
config watch thing
secret put thing file
secret rm thing
hub send thing/2 --inbox thing
hub send topic:thing.eur
hub request thing@alice
hub subscribe thing.> --inbox thing
hub mailbox thing
hub mailbox purge inbox:thing
hub dead-letters ls thing
hub dead-letters resend --all --name thing
hub dead-letters purge --all --name thing
hub inbox put thing --subscribe thing.*
hub inbox rm thing
hub traffic thing
key ls thing
key get thing@alice
key put thing/1 --value 1
key rm thing@alice
gateway url thing
gateway allow thing-*
gateway disallow thing
gateway allow-tcp thing-*
gateway disallow-tcp thing
events --object thing";

/// The nouns that concern the cluster or this machine, and take full names.
const OF_THE_CLUSTER: &str = "backup cluster completion container context dashboard discovery emergency engine init invite \
    join leave login machine man namespace pool setup sso token version";

/// The arguments that get the prefix as part of a spec or a project, after the command line has been rewritten.
const IN_SPECS: &str = "deploy:name project_name secret config subscribe allow_send allow_call allow_read";

/// The textual arguments that name no object of a namespace.
const OTHER_TEXT: &str = "command content_type expose host id idempotency_key image key payload prefix profile restart \
    schedule search sort_by spread strategy timezone traceparent unset user value working_dir migrate:to \
    prefer_bundle prefer_replica files:at files:path restore:to";

/// Collects the arguments that could hold a name, as `NOUN VERB:ID`.
fn textual_arguments(command: &Command, path: &str, found: &mut BTreeSet<String>) {
    let types = [
        TypeId::of::<String>(),
        TypeId::of::<Name>(),
        TypeId::of::<NamePattern>(),
        TypeId::of::<Address>(),
        TypeId::of::<AddressPattern>(),
        TypeId::of::<OwnerAddress>(),
        TypeId::of::<Topic>(),
        TypeId::of::<TopicPattern>(),
    ];
    for argument in command.get_arguments() {
        let own = argument.get_value_parser().type_id();
        if argument.get_action().takes_values() && types.iter().any(|one| own == *one) {
            found.insert(format!("{path}:{}", argument.get_id()));
        }
    }
    for inner in command.get_subcommands() {
        textual_arguments(inner, &format!("{path} {}", inner.get_name()), found);
    }
}

#[test]
fn every_argument_that_names_an_object_gets_the_prefix() {
    let (tree, mut open) = (tree(), BTreeSet::new());
    for noun in tree.get_subcommands() {
        if !OF_THE_CLUSTER
            .split_whitespace()
            .any(|one| one == noun.get_name())
        {
            textual_arguments(noun, noun.get_name(), &mut open);
        }
    }
    for line in PREFIXED.lines() {
        let shown = format!("{:?}", rewritten(line));
        let prefixed = shown.matches("staging-thing").count() + shown.matches("staging.thing").count();
        assert_eq!(prefixed, line.matches("thing").count(), "{line}: {shown}");
        let (all, mut path) = (matches(line), Vec::new());
        let mut last = &all;
        while let Some((name, inner)) = last.subcommand() {
            path.push(name);
            last = inner;
        }
        for id in last.ids() {
            let mut values = last.try_get_raw(id.as_str()).ok().flatten().into_iter().flatten();
            if values.any(|value| value.to_string_lossy().contains("thing")) {
                open.remove(&format!("{}:{id}", path.join(" ")));
            }
        }
    }
    let decided: Vec<_> = [IN_SPECS, OTHER_TEXT]
        .into_iter()
        .flat_map(str::split_whitespace)
        .collect();
    open.retain(|argument| {
        let endings = [argument.rsplit(':').next(), argument.rsplit(' ').next()];
        !endings
            .into_iter()
            .flatten()
            .any(|ending| decided.contains(&ending))
    });
    assert!(
        open.is_empty(),
        "handle these in arguments.rs and PREFIXED, or list them in OTHER_TEXT: {open:?}"
    );
}

#[test]
fn the_rule_is_idempotent_and_spares_ids_and_the_cluster() {
    let id = AgentId(7).to_string();
    let cases: [(Rule, &str, &str); 13] = [
        (Prefix::name, "web", "staging-web"),
        (Prefix::name, "staging", "staging"),
        (Prefix::name, "staging.key", "staging.key"),
        (Prefix::name, "staging2-web", "staging-staging2-web"),
        (Prefix::name_or_id, "a-service", "staging-a-service"),
        (Prefix::name_or_id, &id, &id),
        (Prefix::topic, ">", "staging.>"),
        (Prefix::topic, "cluster.agent.>", "cluster.agent.>"),
        (Prefix::address_pattern, "*", "staging-*"),
        (Prefix::address_pattern, "chat@topic:x", "staging-chat@topic:x"),
        (
            Prefix::address_pattern,
            "topic:orders.>",
            "topic:staging.orders.>",
        ),
        (Prefix::address_pattern, "container:*", "container:*"),
        (Prefix::address_pattern, "all", "all"),
    ];
    for (rule, short, full) in cases {
        assert_eq!(rule(&staging(), short), full);
        assert_eq!(rule(&staging(), full), full);
        assert_eq!(rule(&Prefix::default(), short), short);
    }
    assert!(staging().full_name(&"x".repeat(60).parse().unwrap()).is_err());
}

#[test]
fn the_flags_of_a_spec_get_the_prefix_but_are_saved_without_it() {
    let line = "agent deploy --name web --secret db=DB --config app --subscribe orders.> --allow-send inbox:ops \
        --allow-call /billing-* --allow-read news.* -- true";
    let CliCommand::Agent(AgentCommand::Deploy { name, spec, .. }) = rewritten(line) else {
        panic!("another command was parsed");
    };
    let whole = json!(spec.read().unwrap().named(name).unwrap());
    for (pointer, expected) in [
        ("/name", "staging-web"),
        ("/secrets/0/name", "staging-db"),
        ("/secrets/0/env", "DB"),
        ("/configs/0/name", "staging-app"),
        ("/env/QUORATE_INPUT_PREFIX", "staging-"),
        ("/subscribe/0", "staging.orders.>"),
        ("/allow/send/0", "inbox:staging-ops"),
        ("/allow/call/0", "billing-*"),
        ("/allow/read/0", "staging.news.*"),
    ] {
        assert_eq!(whole.pointer(pointer), Some(&json!(expected)), "{pointer}");
    }
    assert!(!json!(spec.flags().unwrap()).to_string().contains("staging"));
}

#[test]
fn a_whole_spec_records_the_prefix_and_an_update_does_not() {
    let fields = Fields::of(json!({"name": "web", "command": "true"}), "a test".into()).unwrap();
    let fields = fields.prefixed(&staging());
    let mut spec = fields.named(None).unwrap();
    assert_eq!(json!(spec.env), json!({"QUORATE_INPUT_PREFIX": "staging-"}));
    spec.env.clear();
    assert_eq!(fields.over(&spec, &json!(spec)).unwrap(), json!(spec));
}

#[test]
fn the_prefix_alone_does_not_run_a_job_of_an_earlier_release_again() {
    for (kind, command, is_added) in [
        ("job", "true", false),
        ("job", "false", true),
        ("service", "true", true),
    ] {
        let fields = Fields::of(
            json!({"name": "web", "kind": kind, "command": "true"}),
            "a test".into(),
        );
        let mut spec = fields.unwrap().prefixed(&staging()).named(None).unwrap();
        let current = json!({"name": "staging-web", "kind": kind, "command": command});
        let current = Fields::of(current, "a test".into()).unwrap().named(None).unwrap();
        crate::prefix::spec::keep_job_unchanged(&mut spec, &current);
        assert_eq!(!spec.env.is_empty(), is_added, "{kind} {command}");
    }
}

#[test]
fn references_in_a_document_get_the_prefix_and_host_names_stay() {
    let document = |start: &str| -> Value {
        let name = format!("{start}x");
        json!({
            "name": name,
            "affinity": [{"agent": name}],
            "anti_affinity": [{"agent": name}, {"by": "container"}],
            "depends_on": [{"agent": name}],
            "expose": {"hosts": ["x.example"], "signature": {"secret": name, "verify_token": name}},
            "container": {
                "project": name,
                "aliases": ["x"],
                "networks": [name],
                "secrets": {"/run/secrets/x": name},
                "mounts": [
                    {"kind": "external", "source": name},
                    {"kind": "volume", "source": "x"},
                    {"kind": "host", "source": "/x"},
                ],
            },
        })
    };
    let fields = Fields::of(document(""), "a test".into()).unwrap();
    assert_eq!(fields.prefixed(&staging()).patches, [document("staging-")]);
}

#[test]
fn the_global_option_also_scopes_a_new_token() {
    for line in [
        "token create ci --role viewer --namespace shop",
        "--namespace shop token create ci --role viewer",
    ] {
        let CliCommand::Token(TokenCommand::Create { namespaces, .. }) = rewritten(line) else {
            panic!("another command was parsed");
        };
        assert_eq!(json!(namespaces), json!(["shop"]), "{line}");
    }
}

#[test]
fn completion_offers_the_short_names_of_the_namespace() {
    assert_eq!(staging().completion("staging-web", "w"), Some("web"));
    assert_eq!(staging().completion("staging-web", "sta"), Some("staging-web"));
    assert_eq!(staging().completion("staging.key", ""), Some("staging.key"));
    assert_eq!(staging().completion("web", "w"), None);
    assert_eq!(Prefix::default().completion("web", "w"), Some("web"));
}
