//! Runs a directory of Python test modules that use Playwright. Each module starts a `quorate dev` of its own.

use std::{collections::BTreeSet, fs, process::Command};

use crate::{
    python::{at, passes},
    stage::QUORATE,
    support::{ports::Ports, tools::installed},
};

pub fn run(directory: &str, module: &str) {
    installed("playwright/bin/playwright");
    let ports = Ports::take(30);
    passes(
        Command::new(at(directory).join("run"))
            .args(["-m", "unittest", "--verbose", module])
            .env("QUORATE_PROGRAM", QUORATE)
            .env("QUORATE_PORT", ports.first.to_string()),
    );
}

pub fn assert_all_listed(directory: &str, modules: &[&str]) {
    let files = fs::read_dir(at(directory)).unwrap();
    let found: BTreeSet<_> = files
        .map(|file| file.unwrap().file_name().into_string().unwrap())
        .filter(|name| name.starts_with("test_"))
        .collect();
    let listed: BTreeSet<_> = modules.iter().map(|module| format!("{module}.py")).collect();
    assert_eq!(found, listed, "update the `modules!` of {directory}");
}

/// Defines one test for each Python module of a directory. The second argument is the reason for `#[ignore]`.
macro_rules! modules {
    ($directory:literal, $reason:literal: $($module:ident,)*) => {
        $(
            #[test]
            #[ignore = $reason]
            fn $module() {
                crate::python_modules::run($directory, stringify!($module));
            }
        )*

        #[test]
        fn every_python_module_is_run() {
            crate::python_modules::assert_all_listed($directory, &[$(stringify!($module)),*]);
        }
    };
}
pub(crate) use modules;
