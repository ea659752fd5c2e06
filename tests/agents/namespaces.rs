//! Namespaces and scoped tokens. The tests are in `tests/namespaces`, and start a `quorate dev` of their own.

use std::process::Command;

use crate::{
    python::{at, passes},
    python_modules::assert_all_listed,
    stage::QUORATE,
    support::ports::Ports,
};

fn run(module: &str) {
    let ports = Ports::take(30);
    passes(
        Command::new(at("tests/namespaces/run"))
            .args(["-m", "unittest", "--verbose", module])
            .env("QUORATE_PROGRAM", QUORATE)
            .env("QUORATE_PORT", ports.first.to_string()),
    );
}

#[test]
#[ignore = "make test-faults: takes long"]
fn no_operation_reveals_or_changes_another_namespace() {
    run("test_isolation");
}

#[test]
fn a_namespace_stays_within_its_quotas_secrets_and_bundles() {
    run("test_limits");
}

#[test]
fn namespaces_survive_a_restart_from_a_snapshot() {
    run("test_restart");
}

#[test]
fn every_python_module_is_run() {
    assert_all_listed(
        "tests/namespaces",
        &["test_isolation", "test_limits", "test_restart"],
    );
}
