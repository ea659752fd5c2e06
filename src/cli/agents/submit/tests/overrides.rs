//! Lists, tables and variables in the merge, `--unset` and `--reset`, and agents without a record.

use serde_json::{Value, json};

use super::cluster::Cluster;
use crate::{
    client::types::hide_environment,
    model::command::AgentEdit,
    project::{fixture::assert_fails, spec::unset},
};

fn deployed(file: &Value, flags: &str) -> Cluster {
    let mut cluster = Cluster::new(file);
    cluster.deploy(&words(flags));
    cluster
}

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

fn secrets(cluster: &Cluster) -> String {
    let spec = cluster.spec();
    Vec::from_iter(spec.secrets.iter().map(|one| one.name.as_str())).join(" ")
}

#[test]
fn list_flags_add_an_entry_and_unset_removes_one() {
    let mut cluster = deployed(&json!({"secrets": ["filed"]}), "--secret z=Z");
    cluster.update(&words("--secret b=B"));
    assert_eq!(secrets(&cluster), "filed z b");
    let generation = cluster.generation();
    cluster.deploy(&[]);
    assert_eq!(cluster.generation(), generation, "the order changed");
    // A variable has one source.
    cluster.update(&words("--secret c=B --unset secrets.z"));
    assert_eq!(secrets(&cluster), "filed c");
    cluster.file["secrets"] = json!(["other"]);
    cluster.deploy(&[]);
    assert_eq!(secrets(&cluster), "other c");
    assert!(cluster.notice.contains(": secrets.B ("), "{}", cluster.notice);
    cluster.deploy(&words("--unset env.B"));
    assert_eq!(secrets(&cluster), "other");

    for (flag, pointer) in [
        ("--config", "/configs"),
        ("--subscribe", "/subscribe"),
        ("--allow-send", "/allow/send"),
        ("--allow-call", "/allow/call"),
        ("--allow-read", "/allow/read"),
        ("--host", "/expose/hosts"),
    ] {
        let count = |cluster: &Cluster| {
            json!(cluster.spec())
                .pointer(pointer)
                .unwrap()
                .as_array()
                .unwrap()
                .len()
        };
        cluster.deploy(&[flag, "a.example"]);
        cluster.update(&[flag, "b.example"]);
        cluster.deploy(&[flag, "c.example"]);
        assert_eq!(count(&cluster), 3, "{flag}");
        cluster.deploy(&[
            "--unset",
            &format!("{}.b.example", pointer[1..].replace('/', ".")),
        ]);
        assert_eq!(count(&cluster), 2, "{flag}");
    }
}

#[test]
fn a_variable_that_becomes_a_secret_loses_its_plain_value() {
    let mut cluster = deployed(&json!({}), "--env KEY=plain");
    cluster.deploy(&words("--secret key=KEY"));
    assert!(cluster.spec().env.is_empty());
}

#[test]
fn a_removal_stays_and_no_override_exposes_an_agent_again() {
    let public = json!({"expose": {"auth": "none"}, "env": {"A": "1"}});
    let mut cluster = deployed(&public, "");
    cluster.update(&words("--unset expose --unset env.A"));
    cluster.file["expose"]["origins"] = json!(["*"]);
    for _ in 0..2 {
        cluster.deploy(&[]);
        assert_eq!((cluster.spec().expose, cluster.spec().env.len()), (None, 0));
        assert!(
            cluster.notice.contains("no env.A, no expose"),
            "{}",
            cluster.notice
        );
    }
    cluster.update(&words("--expose http"));
    cluster.deploy(&[]);
    assert_eq!(json!(cluster.spec().expose)["auth"], "token");

    let mut cluster = deployed(&json!({"expose": "http"}), "--public");
    cluster.file["expose"] = Value::Null;
    cluster.deploy(&[]);
    assert_eq!(cluster.spec().expose, None);
}

#[test]
fn another_project_does_not_inherit_public_access() {
    let mut cluster = deployed(&json!({"labels": {"quorate.source": "site"}}), "--public");
    cluster.file["labels"]["quorate.source"] = json!("payroll");
    cluster.edit_code();
    assert_fails(cluster.try_deploy(&[]), "made public for another project, site");
    cluster.deploy(&["--public"]);
    cluster.deploy(&[]);
}

#[test]
fn reset_drops_every_override_and_the_defaults_of_the_managers_are_none() {
    let mut cluster = deployed(&json!({"checkpoint": {"directory": true}}), "");
    let bare = cluster.spec();
    cluster.deploy(&[]);
    assert_eq!((cluster.notice.as_str(), cluster.generation()), ("", 1));
    cluster.deploy(&words("--expose http --env PASSWORD=hunter2 -- other -v"));
    cluster.edit(AgentEdit::Scale(3));
    cluster.deploy(&[]);
    let expected = ": command, env.PASSWORD, expose.protocol, replicas (";
    assert!(cluster.notice.contains(expected), "{}", cluster.notice);
    cluster.deploy(&["--reset"]);
    assert!(cluster.spec().has_settings_of(&bare));
}

#[test]
fn an_update_of_one_retry_setting_keeps_the_other_defaults() {
    let mut cluster = deployed(&json!({}), "");
    let standard = cluster.spec().retry;
    cluster.update(&words("--set retry.first_delay_seconds=7"));
    let updated = cluster.spec().retry;
    cluster.deploy(&[]);
    assert_eq!(cluster.spec().retry, updated);
    cluster.deploy(&words("--unset retry"));
    assert_eq!(cluster.spec().retry, standard);
}

#[test]
fn an_unset_that_cannot_work_is_refused() {
    assert!(
        unset::key("shedule")
            .unwrap_err()
            .contains("did you mean `schedule`")
    );
    assert!(unset::key("resources.memory").is_err());
    assert!(unset::key("labels.a.b").is_ok() && unset::key("allow.call.a.b").is_ok());
    let mut cluster = deployed(&json!({}), "--sync");
    assert_fails(cluster.try_deploy(&words("--unset sync")), "cannot be unset");
}

#[test]
fn without_a_record_a_deployment_that_would_remove_a_setting_fails_once() {
    let old = || {
        let mut cluster = Cluster::new(&json!({}));
        let spec = json!({"name": "shop", "command": "old", "replicas": 2, "kind": "job", "schedule": {"cron": "@daily"},
            "secrets": [{"name": "a"}], "constraints": "zone=eu"});
        cluster.store(serde_json::from_value(spec).unwrap());
        cluster
    };
    let mut cluster = old();
    let lost = "remove constraints, kind, schedule, secrets.a from agent shop";
    assert_fails(cluster.try_deploy(&[]), lost);
    assert_eq!(cluster.generation(), 1);
    cluster.deploy(&words(
        "--schedule @daily --constraints zone=eu --unset secrets.a",
    ));
    cluster.deploy(&[]);
    let spec = cluster.spec();
    assert!(spec.schedule.is_some() && spec.secrets.is_empty() && spec.replicas == 2);

    let mut cluster = old();
    cluster.deploy(&["--reset"]);
    assert!(cluster.spec().schedule.is_none());
}

#[test]
fn a_forgotten_interpolate_or_file_flag_fails() {
    let mut cluster = deployed(&json!({"env": {"A": "${QUORATE_UNSET:-a}"}}), "--interpolate");
    assert_fails(cluster.try_deploy(&[]), "deployed with `--interpolate`");
    cluster.deploy(&words("--unset interpolate"));
    cluster.deploy(&words("--file conf/prod.toml"));
    cluster.file["env"] = json!({});
    assert_fails(cluster.try_deploy(&[]), "deployed with `--file prod.toml`");
}

#[test]
fn the_record_has_no_value_of_a_variable_and_viewers_do_not_get_it() {
    let cluster = deployed(&json!({"env": {"A": "hunter2"}}), "--env B=hunter2");
    let mut spec = std::sync::Arc::new(cluster.spec());
    assert!(!json!(spec.last_deploy).to_string().contains("hunter2"));
    assert_eq!(spec.since(), 5);
    hide_environment(&mut spec);
    assert_eq!(spec.last_deploy, None);
}
