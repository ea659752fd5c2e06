//! Namespaces and scoped tokens. The tests are in `tests/python/namespaces`, and start a `quorate dev` of their own.

use crate::python_modules::{self, assert_all_listed};

fn run(name: &str) {
    python_modules::run("namespaces", name);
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
fn a_team_deploys_within_its_quota_and_is_warned_before_it_is_full() {
    run("test_quotas");
}

#[test]
fn grants_end_when_withdrawn_and_teams_manage_their_caller_tokens() {
    run("test_grants");
}

#[test]
fn namespaces_survive_a_restart_from_a_snapshot() {
    run("test_restart");
}

#[test]
fn a_program_uses_the_names_of_its_project_file() {
    run("test_names");
}

#[test]
fn a_scoped_token_can_follow_a_hint_or_is_told_to_ask_an_admin() {
    run("test_hints");
}

#[test]
#[ignore = "make test-system: needs uv, PyPI"]
fn every_example_works_in_two_namespaces() {
    run("test_examples");
}

#[test]
fn every_python_module_is_run() {
    assert_all_listed(
        "namespaces",
        &[
            "test_examples",
            "test_grants",
            "test_hints",
            "test_isolation",
            "test_limits",
            "test_names",
            "test_quotas",
            "test_restart",
        ],
    );
}
