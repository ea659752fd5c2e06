//! The Python package. Its tests are in `python/tests`, and start a `quorate dev` of their own.

use std::{
    ffi::OsStr,
    path::{Path, PathBuf},
    process::Command,
};

use crate::{
    stage::QUORATE,
    support::{ports::Ports, tools::installed},
};

pub fn at(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

/// The environment that `make tools` creates, with mypy and flit_core.
fn tools_python() -> PathBuf {
    installed("python/bin/python")
}

/// Runs a module as a program, without writing into the tree.
fn python(interpreter: impl AsRef<OsStr>, module: &str) -> Command {
    let mut command = Command::new(interpreter);
    command.args(["-m", module]).current_dir(at("python"));
    command
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .env_remove("PYTHONPATH");
    command
}

/// `unittest` with the package's sources. It needs only the standard library.
pub fn from_source() -> Command {
    let mut command = python("python3", "unittest");
    command.env("PYTHONPATH", at("python/src"));
    command
}

pub fn passes(command: &mut Command) {
    let output = command.output().unwrap();
    let said = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&said));
}

pub fn unittest(command: &mut Command, module: &str, program: &Path) {
    let ports = Ports::take(23);
    command
        .args(["--verbose", module])
        .current_dir(at("python/tests"));
    command.env("QUORATE_PROGRAM", program);
    passes(command.env("QUORATE_PORT", ports.first.to_string()));
}

#[test]
#[ignore = "make test-system: needs mypy"]
fn the_package_and_its_examples_are_typed() {
    passes(
        python(tools_python(), "mypy")
            .arg("--cache-dir")
            .arg(at("target/python/cache")),
    );
}

#[test]
#[ignore = "make test-system: needs flit"]
fn the_installed_package_works_with_a_cluster() {
    let install = "install --quiet --no-index --no-build-isolation --force-reinstall .";
    passes(python(tools_python(), "pip").args(install.split(' ')));
    unittest(
        &mut python(tools_python(), "unittest"),
        "test_package",
        Path::new(QUORATE),
    );
}

#[test]
#[ignore = "make test-faults: takes long"]
fn the_fake_cluster_behaves_like_a_real_one() {
    for module in ["test_testing", "test_contract"] {
        unittest(&mut from_source(), module, Path::new(QUORATE));
    }
}

#[test]
fn keyed_agents_survive_crashes_and_do_not_delay_each_other() {
    unittest(&mut from_source(), "test_keys", Path::new(QUORATE));
}

#[test]
fn classes_of_keys_work_without_a_cluster() {
    unittest(&mut from_source(), "test_keyed_classes", Path::new(QUORATE));
}

#[test]
fn typed_states_come_back_as_they_were_committed() {
    unittest(&mut from_source(), "test_typed_state", Path::new(QUORATE));
}

#[test]
#[ignore = "make test-system: needs Pydantic"]
fn pydantic_models_are_states_payloads_and_replies() {
    let mut command = python(installed("mcp2/bin/python"), "unittest");
    unittest(
        command.env("PYTHONPATH", at("python/src")),
        "test_pydantic",
        Path::new(QUORATE),
    );
}

#[test]
#[ignore = "make test-faults: takes long"]
fn keys_are_served_over_http() {
    unittest(&mut from_source(), "test_keys_over_http", Path::new(QUORATE));
}

#[test]
fn streams_reads_and_waiting_requests_work_without_a_cluster() {
    for module in ["test_streaming", "test_call_limits", "test_contract.Fake"] {
        unittest(&mut from_source(), module, Path::new(QUORATE));
    }
}

#[test]
fn clients_work_in_their_namespaces() {
    unittest(&mut from_source(), "test_namespaces", Path::new(QUORATE));
}
