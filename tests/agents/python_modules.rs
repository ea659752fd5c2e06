//! Runs the modules of the suites in `tests/python`. Each module starts a cluster of its own.

use std::{collections::BTreeSet, fs, process::Command};

use crate::{
    python::{at, passes},
    stage::QUORATE,
    support::ports::Ports,
};

/// Runs a module, a class or a test, such as `test_s3.Restore`.
pub fn run(suite: &str, name: &str) {
    passes(&mut command(suite, name, &Ports::take(30)));
}

/// Like [`run`], with ten more ports for a server. The environment variable `variable` names the first.
pub fn run_with_server(suite: &str, name: &str, variable: &str) {
    let cluster = Ports::take(30);
    let server = Ports::take(10);
    passes(command(suite, name, &cluster).env(variable, server.first.to_string()));
}

fn command(suite: &str, name: &str, ports: &Ports) -> Command {
    let mut command = Command::new(at("tests/python/run"));
    command
        .arg(format!("{suite}.{name}"))
        .env("QUORATE_PROGRAM", QUORATE)
        .env("QUORATE_PORT", ports.first.to_string());
    command
}

pub fn assert_all_listed(suite: &str, modules: &[&str]) {
    let files = fs::read_dir(at("tests/python").join(suite)).unwrap();
    let found: BTreeSet<_> = files
        .map(|file| file.unwrap().file_name().into_string().unwrap())
        .filter(|name| name.starts_with("test_"))
        .collect();
    let listed: BTreeSet<_> = modules.iter().map(|module| format!("{module}.py")).collect();
    assert_eq!(found, listed, "update the `modules!` of {suite}");
}

/// Defines one test for each Python module of a suite. The second argument is the reason for `#[ignore]`.
macro_rules! modules {
    ($suite:literal, $reason:literal: $($module:ident,)*) => {
        $(
            #[test]
            #[ignore = $reason]
            fn $module() {
                crate::python_modules::run($suite, stringify!($module));
            }
        )*

        #[test]
        fn every_python_module_is_run() {
            crate::python_modules::assert_all_listed($suite, &[$(stringify!($module)),*]);
        }
    };
}
pub(crate) use modules;
