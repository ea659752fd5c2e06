//! Tests that the whole command line is consistent, and parses as documented.

use clap::{CommandFactory, Parser};

use super::*;

#[derive(Debug, Parser)]
#[command(name = "quorate")]
struct Whole {
    #[command(flatten)]
    #[allow(dead_code)]
    global: Global,
    #[command(subcommand)]
    noun: CliCommand,
}

#[test]
fn the_command_line_is_consistent() {
    Whole::command().debug_assert();
}

#[test]
fn options_stand_before_or_after_the_verb() {
    for line in [
        "quorate -o json --endpoint h:1 agent ls",
        "quorate agent ls -o json --endpoint h:1",
        "quorate agents ls",
        "quorate cluster join-token create --role runner --uses 3 --expires 2h",
        "quorate config put a --value x --if-version 7",
        "quorate config put a --value -1",
        "quorate config put a -",
        "quorate agent deploy -f -",
        "quorate container cordon a --reason -off-",
        "quorate completion bash",
        "quorate cluster breaker",
        "quorate cluster audit -n 5 --by ops --operation tokens --object ci",
        "quorate cluster liveness",
        "quorate cluster liveness set --self-stop 20s --fence 30s",
        "quorate cluster breaker lift --if-version 7",
        "quorate container cordon a --reason disk",
        "quorate container uncordon a",
        "quorate container stats a --last 1h",
        "quorate container approve a --fingerprint 00",
        "quorate discovery scan 10.0.0.0/24 fd00::/120 --port 1,2 --port 3 --no-wait",
        "quorate discovery cancel s-aaaaaaaaaaaaa",
        "quorate discovery candidates -o json",
        "quorate events -f --kind container --object db",
        "quorate events --after 17.2 -o json",
        "quorate events -n 0 -f",
        "quorate engine add gpu tls://gpu-1:2376",
        "quorate engine get gpu",
        "quorate engine network ls gpu",
        "quorate engine networks create gpu inner --internal --label a=b",
        "quorate engine network connect gpu inner web --alias www",
        "quorate engine network disconnect gpu inner web --force",
        "quorate cluster ca",
        "quorate cluster ca save ca.pem",
        "quorate login",
        "quorate login --endpoint h:1 --name prod --ca ca.pem --token-file -",
        "quorate login --sso --rule shop --port 8250 --no-open",
        "quorate login --jwt-file - --rule shop",
        "quorate --context prod agent ls",
        "quorate sso add a --issuer https://a.example --client-id q --agent chat",
        "quorate context use prod",
        "quorate contexts ls -o json",
        "quorate context show",
    ] {
        Whole::try_parse_from(line.split(' ')).unwrap_or_else(|error| panic!("{line}: {error}"));
    }
    for line in [
        "quorate agent",
        "quorate config put a --value x --if-version 7 --create",
        "quorate agent ls -o xml",
        "quorate container stats a --last soon",
        "quorate cluster breaker open",
        "quorate cluster liveness set",
        "quorate events --after soon",
        "quorate events --kind manager",
        "quorate events -n 5 --after 3",
        "quorate discovery scan",
        "quorate discovery scan 10.0.0.1/24",
        "quorate engine network create gpu ../x",
        "quorate login --endpoint h:1 --fingerprint 00",
        "quorate login --sso --jwt-file jwt",
        "quorate login --sso qat_token",
        "quorate login --rule shop",
        "quorate sso add a --issuer https://a.example --role viewer",
        "quorate sso add a --issuer https://a.example --audience q --role viewer --claim groups",
        "quorate context use",
        "quorate hub subscribe",
        "quorate hub send topic:a.*",
        "quorate hub dead-letters purge",
        "quorate hub dead-letters purge 1 --all",
    ] {
        assert!(Whole::try_parse_from(line.split(' ')).is_err(), "{line}");
    }
}

#[test]
fn completion_knows_the_nouns() {
    let mut script = Vec::new();
    clap_complete::generate(
        clap_complete::Shell::Bash,
        &mut Whole::command(),
        "quorate",
        &mut script,
    );
    let script = String::from_utf8(script).unwrap();
    assert!(script.contains("join-token") && script.contains("container"));
    let parsed = Whole::try_parse_from(["quorate", "completion", "zsh"]).unwrap();
    assert!(matches!(parsed.noun, CliCommand::Completion(_)));
}
