//! Single sign-on with real issuers. The tests are in `tests/python/sso`, and start a `quorate dev` of their own.

use crate::{
    python_modules::{assert_all_listed, run_with_server},
    support::tools::installed,
};

fn run(name: &str) {
    run_with_server("sso", name, "ISSUER_PORT");
}

#[test]
#[ignore = "make test-system: needs nanoidp"]
fn people_sign_in_with_a_browser() {
    installed("nanoidp/bin/nanoidp");
    run("test_people");
}

#[test]
#[ignore = "make test-system: needs nanoidp"]
fn jobs_sign_in_only_with_a_valid_jwt() {
    installed("nanoidp/bin/nanoidp");
    run("test_jobs");
}

#[test]
#[ignore = "make test-system: needs nanoidp"]
fn sso_rules_and_their_issuers_are_checked() {
    installed("nanoidp/bin/nanoidp");
    run("test_rules");
}

#[test]
#[ignore = "make test-system: needs Glewlwyd"]
fn a_person_signs_in_at_glewlwyd() {
    installed("glewlwyd/usr/bin/glewlwyd");
    run("test_glewlwyd");
}

#[test]
fn every_python_module_is_run() {
    assert_all_listed(
        "sso",
        &["test_glewlwyd", "test_jobs", "test_people", "test_rules"],
    );
}
