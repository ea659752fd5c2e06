//! Spec files as people write them, from their text to the spec.

use std::{fs, path::Path};

use clap::Parser;
use serde_json::{Value, json};

use super::spec::SpecArgs;
use crate::{
    CliError,
    model::{AgentSpec, Name},
    project::spec::{documents, forms, variables::Variables},
};

fn parse(name: &str, text: &str) -> Result<Value, String> {
    let mut document = documents::parse(Path::new(name), text)?.remove(0);
    forms::normalize(&mut document)?;
    Ok(document)
}

fn yaml(text: &str) -> Value {
    parse("agent.yaml", text).unwrap()
}

#[test]
fn scalars_keep_their_spelling_where_a_string_is_needed() {
    let spec = yaml(
        "name: 7\nuser: 1000\ncommand: true\nargs: [1.10, 0x1F, 010, True, no]\nenv: {A: 1e3, 8: ~}\nreplicas: 2",
    );
    let expected = json!({"name": "7", "user": "1000", "command": "true", "args": ["1.10", "0x1F", "010", "True", "no"],
        "env": {"A": "1e3", "8": null}, "replicas": 2});
    assert_eq!(spec, expected);
    let toml = parse("a.toml", "args = [80, true]\nenv = { PORT = -1 }").unwrap();
    assert_eq!(toml, json!({"args": ["80", "true"], "env": {"PORT": "-1"}}));
    for (name, text) in [
        ("a.toml", "env = { V = 1.10 }"),
        ("a.json", r#"{"args": [1.10]}"#),
    ] {
        assert!(parse(name, text).unwrap_err().contains("in quotes"), "{name}");
    }
    assert_eq!(
        yaml("env: {NULL: !!binary aGk=}"),
        json!({"env": {"NULL": "aGk="}})
    );
    assert_eq!(yaml("command: cut -d '|' \\;")["args"], json!(["-d", "|", ";"]));
    assert_eq!(documents::parse_field("env.V", "1.10").unwrap(), "1.10");
    assert_eq!(documents::parse_field("env.V", "null").unwrap(), Value::Null);
    assert_eq!(documents::parse_field("env.V", "").unwrap(), Value::Null);
    assert_eq!(documents::parse_field("health", "").unwrap(), Value::Null);
    assert_eq!(documents::parse_field("update.max_parallel", "2").unwrap(), 2);
}

#[test]
fn anchors_and_merge_keys_share_fields() {
    let mut text = "x-base: &base\n  command: sh\n  env: &env {V: 1.10, x-kept: 1}\nagents:\n".to_owned();
    text += "- {<<: *base, name: a, x-note: b, env: {<<: *env, W: 2.50}}\n";
    text += &"- {<<: *base, name: b}\n".repeat(500);
    let file = yaml(&text);
    let first = json!({"name": "a", "command": "sh", "env": {"V": "1.10", "W": "2.50", "x-kept": "1"}});
    assert_eq!((&file["agents"][0], file.get("x-base")), (&first, None));
    assert_eq!(file["agents"][500]["env"]["V"], "1.10");
}

#[test]
fn a_duplicate_key_is_named_in_every_format() {
    for (name, text) in [
        ("a.toml", "[env]\nTWICE = 'a'\nTWICE = 'b'"),
        ("a.yaml", "env: {TWICE: a, TWICE: b}"),
        ("a.yaml", "env: [TWICE=a, TWICE=b]"),
        ("a.json", r#"{"agents": [{"env": {"TWICE": "a", "TWICE": "b"}}]}"#),
        ("-", r#"{"TWICE": 1, "TWICE": 2}"#),
    ] {
        let error = parse(name, text).unwrap_err();
        assert!(
            error.contains("duplicate") && error.contains("TWICE"),
            "{text}: {error}"
        );
    }
}

#[test]
fn the_format_is_detected_without_an_extension() {
    for text in [
        "---\n{name: web}\n",
        "- {name: web}\n",
        "[{name: web}]",
        "[\n{\"name\": \"web\"}\n]",
        "--- # zone=a\nname: web\n",
        "# a=b\r\n\r\nname: web # c=d\r\n",
        "%YAML 1.2\n---\nname: web\n",
        "name = \"web\" # note: the shop\n",
        "{\"name\": \"web\"}\n{\"name\": \"db\"}",
    ] {
        assert_eq!(parse("-", text), Ok(json!({"name": "web"})), "{text}");
    }
    let toml = parse("-", "[[agents]] # note: the shop\nname = \"web\"\n");
    assert_eq!(toml, Ok(json!({"agents": [{"name": "web"}]})));
}

#[test]
fn deep_nesting_and_alias_bombs_are_rejected() {
    let deep = format!("{}{}", "[".repeat(200_000), "]".repeat(200_000));
    for (name, text) in [
        ("a.yaml", format!("ports: {deep}")),
        ("a.yaml", format!("ports:\n{}1", "- ".repeat(200_000))),
        ("a.json", format!("{{\"ports\": {deep}}}")),
        ("a.toml", format!("ports = {deep}")),
    ] {
        assert!(parse(name, &text).is_err(), "{name}");
    }
    let mut bomb = "a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n".to_owned();
    for level in 1..12 {
        bomb += &format!(
            "a{level}: &a{level} [{}]\n",
            format!("*a{},", level - 1).repeat(10)
        );
    }
    assert!(parse("a.yaml", &bomb).is_err());
}

#[test]
fn compose_and_kubernetes_forms_mean_what_they_mean_there() {
    let written = yaml(
        "name: web\ncommand: python3 -c 'print(\"$HOME\")'\nenv: [A=b=c, EMPTY=]\nlabels: [tier=web]\nsecrets: [key]\n\
         restart: no\nstrategy: least-loaded\nstop_signal: SIGINT\nstop_grace: 1m30s\ncheckpoint: {signal: sigusr1}\n\
         resources: {cpu: 0.5, memory: 512m}\nhealth: {kind: exec, command: test -e /ready}\nmailbox: {ack: 2m}",
    );
    let canonical = json!({"name": "web", "command": "python3", "args": ["-c", "print(\"$HOME\")"],
        "env": {"A": "b=c", "EMPTY": ""}, "labels": {"tier": "web"}, "secrets": [{"name": "key"}],
        "restart": "never", "strategy": "least_loaded", "stop_signal": "INT", "stop_grace_seconds": 90,
        "checkpoint": {"signal": "USR1"}, "resources": {"cpu_millis": 500, "memory_bytes": 512 << 20},
        "health": {"kind": "exec", "command": ["test", "-e", "/ready"]}, "mailbox": {"ack_seconds": 120}});
    assert_eq!(written, canonical);
    assert_eq!(yaml(&canonical.to_string()), canonical);
    serde_json::from_value::<AgentSpec>(written)
        .unwrap()
        .check()
        .unwrap();
    assert_eq!(
        yaml("command: [sh, -c]\nargs: [date]"),
        json!({"command": "sh", "args": ["-c", "date"]})
    );
}

#[test]
fn a_path_with_spaces_is_not_split() {
    let path = yaml("command: /opt/my app/run");
    assert_eq!(path, json!({"command": "/opt/my app/run"}));
    assert!(forms::warnings(&path)[0].contains("as a list"));
    let with_args = yaml("command: my app\nargs: []");
    assert_eq!(
        (&with_args["command"], forms::warnings(&with_args).len()),
        (&json!("my app"), 0)
    );
}

#[test]
fn what_is_ambiguous_is_rejected_with_the_fix() {
    for (text, expected) in [
        ("command: make && make test", "needs a shell"),
        ("command: make all; make test", "needs a shell"),
        ("env: {PASSWORD: !secret db}", "secret"),
        ("command: echo 'a", "not closed"),
        ("command: []", "is empty"),
        ("env: [HOME]", "KEY=VALUE"),
        ("resources: {cpu: 2}", "has no unit"),
        ("stop_grace: 1.5", "has no unit"),
    ] {
        let error = parse("a.yaml", text).unwrap_err();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn fields_pasted_from_compose_and_kubernetes_keep_their_meaning() {
    for (pasted, own) in [
        (
            "env: [{name: V, value: 1.10}, {name: E}, W=2]",
            "env: {V: '1.10', E: '', W: '2'}",
        ),
        ("environment: {V: 1.10}", "env: {V: '1.10'}"),
        ("stop_grace_period: 1m", "stop_grace_seconds: 60"),
        ("ports: ['80', 81/tcp]", "ports: [80, 81]"),
        ("health: {command: [CMD, ls]}", "health: {command: [ls]}"),
        (
            "health: {command: [CMD-SHELL, a || b]}",
            "health: {command: [sh, -c, a || b]}",
        ),
    ] {
        assert_eq!(yaml(pasted), yaml(own));
    }
    for (text, why) in [
        ("env: [{name: V, valueFrom: {}}]", "valueFrom"),
        ("env: {}\nenvironment: {}", "the same field"),
        ("ports: ['8080:80']", "published"),
        ("env = { DAY = 2024-01-02 }", "in quotes"),
    ] {
        assert!(parse("-", text).unwrap_err().contains(why), "{text}");
    }
}

#[test]
fn a_script_has_the_same_lines_in_a_file_with_crlf() {
    for text in [
        "args = [\"\"\"\r\na\r\nb\r\n\"\"\"]\r\n",
        "args:\r\n- |\r\n  a\r\n  b\r\n",
    ] {
        assert_eq!(parse("-", text).unwrap()["args"][0], "a\nb\n");
    }
}

#[derive(Debug, Parser)]
struct Line {
    #[command(flatten)]
    spec: SpecArgs,
    #[arg(long)]
    name: Option<Name>,
}

fn spec(line: &[&str]) -> AgentSpec {
    read(line).unwrap()
}

fn read(line: &[&str]) -> Result<AgentSpec, CliError> {
    let words = ["deploy"].iter().chain(line);
    let line = Line::try_parse_from(words).unwrap();
    line.spec.read()?.named(line.name)
}

#[test]
fn options_and_a_file_say_the_same() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("agent.toml");
    fs::write(
        &path,
        "name = \"a\"\ncommand = \"sh\"\nargs = [\"-c\", \"true\"]\nrestart = \"never\"\n\
         on_disconnect = \"at_least_once\"\nstrategy = \"resource_fit\"\nconstraints = \"zone=a\"\nuser = \"web\"\n[env]\nK = \"v=w\"\n[resources]\ncpu_millis = 5\n",
    )
    .unwrap();
    let by_options = spec(&[
        "--name",
        "a",
        "--env",
        "K=v=w",
        "--cpu",
        "5",
        "--restart",
        "never",
        "--at-least-once",
        "--strategy",
        "resource-fit",
        "--constraints",
        "zone=a",
        "--user",
        "web",
        "--",
        "sh",
        "-c",
        "true",
    ]);
    assert_eq!(spec(&["-f", path.to_str().unwrap()]), by_options);
    assert!(read(&["--name", "a"]).is_err());
    let renamed = spec(&["-f", path.to_str().unwrap(), "--set", "command=my sh"]);
    assert_eq!(
        (renamed.command.as_str(), &renamed.args),
        ("my sh", &by_options.args)
    );
    // Without a telling name, as on standard input.
    let path = dir.path().join("agent");
    let texts = [
        toml::to_string(&by_options).unwrap(),
        serde_json::to_string(&by_options).unwrap(),
        serde_saphyr::to_string(&by_options).unwrap(),
    ];
    for text in texts {
        fs::write(&path, &text).unwrap();
        assert_eq!(spec(&["-f", path.to_str().unwrap()]), by_options, "{text}");
    }
}

#[test]
fn a_slip_in_a_file_is_told_with_the_right_word() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("agent.toml");
    for (text, expected) in [
        ("name = \"a\"\ncomand = \"sh\"\n", "did you mean `command`?"),
        ("name = \"a\"\nstrategy = \"sprad\"\n", "did you mean `spread`?"),
        ("name = \"A\"\ncommand = \"sh\"\n", "is not a name"),
        ("name = \"a\"\ncommand = \"\"\n", "`command` is empty"),
        (
            "name = \"a\"\ncommand = \"x\"\nconstraints = \"a b\"\n",
            "`a b` is not a selector term",
        ),
    ] {
        fs::write(&path, text).unwrap();
        let failure = format!("{:?}", read(&["-f", path.to_str().unwrap()]).unwrap_err());
        assert!(failure.contains(expected), "{failure}");
    }
}

#[test]
fn a_substituted_value_stays_one_string() {
    let tricky = "a b\"\nuser: root # && $N";
    let values = [("T", tricky), ("N", "3"), ("TRUE", "true"), ("SIZE", "1MiB")];
    let mut variables = Variables::new(values.map(|(name, value)| (name.into(), value.into())).into());
    let text = "command: echo $T\nenv: [A=$T, B=$TRUE, $N=$$N]\nreplicas: $N\nresources: {memory: $SIZE}";
    let mut spec = documents::parse(Path::new("a.yaml"), text).unwrap().remove(0);
    forms::normalize_with(&mut spec, &mut variables).unwrap();
    let expected = json!({"command": "echo", "args": [tricky], "env": {"A": tricky, "B": "true", "$N": "$N"},
        "replicas": 3, "resources": {"memory_bytes": 1 << 20}});
    assert_eq!(spec, expected);
    let mut program = json!({"command": "$T"});
    forms::normalize_with(&mut program, &mut variables).unwrap();
    assert_eq!(program, json!({"command": tricky}));
    let missing = forms::normalize_with(&mut json!({"user": "$WHO"}), &mut variables);
    assert!(missing.unwrap_err().contains("no value for $WHO"));
}

#[test]
fn flags_override_an_environment_file_which_overrides_the_spec() {
    let dir = tempfile::tempdir().unwrap();
    let (file, env) = (dir.path().join("a.yaml"), dir.path().join("a.env"));
    let text =
        "name: a\ncommand: sh\ncheckpoint: {keep: 7}\nenv: {A: '${QUORATE_UNSET:-spec}', B: spec, C: spec}";
    fs::write(&file, text).unwrap();
    fs::write(&env, "\u{feff}export B=\"$$file\" # note\r\nC=file\r\n").unwrap();
    let mut line = vec![
        "-f",
        file.to_str().unwrap(),
        "--env",
        "C=flag",
        "--env-file",
        env.to_str().unwrap(),
    ];
    assert_eq!(
        json!(spec(&line).env),
        json!({"A": "${QUORATE_UNSET:-spec}", "B": "$$file", "C": "flag"})
    );
    line.extend(["--interpolate", "--state-dir", "--image", "app:1"]);
    let spec = json!(spec(&line));
    assert_eq!(spec["env"], json!({"A": "spec", "B": "$file", "C": "flag"}));
    let fields = json!([
        spec["image"],
        spec["checkpoint"]["directory"],
        spec["checkpoint"]["keep"]
    ]);
    assert_eq!(fields, json!(["app:1", true, 7]));
}
