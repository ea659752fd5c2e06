//! The Python package. Its tests are in `python/tests`, and start a `quorate dev` of their own.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use crate::{stage::QUORATE, support::ports::Ports};

pub fn at(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

pub fn skip(why: &str) {
    assert!(std::env::var_os("CI").is_none(), "{why}");
    eprintln!("skipped: {why}");
}

/// Whether there is the environment that `.ci/prepare` makes.
pub fn has_python() -> bool {
    let is_there = at("target/python/bin/mypy").exists();
    if !is_there {
        skip("target/python is not there, `.ci/prepare test` makes it");
    }
    is_there
}

/// A module of that environment as a program, which writes nothing into the tree.
fn python(module: &str) -> Command {
    let mut command = Command::new(at("target/python/bin/python"));
    command.args(["-m", module]).current_dir(at("python"));
    command
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .env_remove("PYTHONPATH");
    command
}

/// `unittest` with the package's sources, because another test may be installing the package just now.
pub fn from_source() -> Command {
    let mut command = python("unittest");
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
fn the_package_and_its_examples_are_typed() {
    if has_python() {
        passes(python("mypy").arg("--cache-dir").arg(at("target/python/cache")));
    }
}

#[test]
fn the_installed_package_works_with_a_cluster() {
    if has_python() {
        let install = "install --quiet --no-index --no-build-isolation --force-reinstall .";
        passes(python("pip").args(install.split(' ')));
        unittest(&mut python("unittest"), "test_package", Path::new(QUORATE));
    }
}

#[test]
fn the_fake_cluster_behaves_like_a_real_one() {
    if has_python() {
        for module in ["test_testing", "test_contract"] {
            unittest(&mut from_source(), module, Path::new(QUORATE));
        }
    }
}

#[test]
fn keyed_agents_survive_crashes_and_do_not_delay_each_other() {
    if has_python() {
        unittest(&mut from_source(), "test_keys", Path::new(QUORATE));
    }
}

#[test]
fn classes_of_keys_work_without_a_cluster() {
    if has_python() {
        unittest(&mut from_source(), "test_keyed_classes", Path::new(QUORATE));
    }
}
