//! Single sign-on with real issuers. The tests are in `tests/sso`, and start a `quorate dev` of their own.

use std::process::Command;

use crate::{
    python::{at, passes},
    python_modules::assert_all_listed,
    stage::QUORATE,
    support::{ports::Ports, tools::installed},
};

fn run(module: &str) {
    let (cluster, issuer) = (Ports::take(30), Ports::take(10));
    passes(
        Command::new(at("tests/sso/run"))
            .args(["-m", "unittest", "--verbose", module])
            .env("QUORATE_PROGRAM", QUORATE)
            .env("QUORATE_PORT", cluster.first.to_string())
            .env("ISSUER_PORT", issuer.first.to_string()),
    );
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
        "tests/sso",
        &["test_glewlwyd", "test_jobs", "test_people", "test_rules"],
    );
}
