//! The dashboard in Chromium. The tests are in `tests/dashboard`, and each module starts a `quorate dev` of its own.

use std::{collections::BTreeSet, fs, process::Command};

use crate::{
    python::{at, passes, skip},
    stage::QUORATE,
    support::ports::Ports,
};

fn run_module(module: &str) {
    if !at("target/playwright/bin/playwright").exists() {
        return skip("Playwright is not installed; run `.ci/prepare browser`");
    }
    let ports = Ports::take(30);
    passes(
        Command::new(at("tests/dashboard/run"))
            .args(["-m", "unittest", "--verbose", module])
            .env("QUORATE_PROGRAM", QUORATE)
            .env("QUORATE_PORT", ports.first.to_string()),
    );
}

/// Defines one test for each Python module.
macro_rules! modules {
    ($($module:ident,)*) => {
        const MODULES: &[&str] = &[$(stringify!($module)),*];
        $(
            #[test]
            fn $module() {
                run_module(stringify!($module));
            }
        )*
    };
}

modules! {
    test_agent_streams,
    test_agents,
    test_containers,
    test_engines,
    test_failover,
    test_messages,
    test_overview,
    test_settings,
    test_sign_in,
    test_untrusted_content,
    test_usability,
}

#[test]
fn every_python_module_is_run() {
    let files = fs::read_dir(at("tests/dashboard")).unwrap();
    let found: BTreeSet<_> = files
        .map(|file| file.unwrap().file_name().into_string().unwrap())
        .filter(|name| name.starts_with("test_"))
        .collect();
    let listed: BTreeSet<_> = MODULES.iter().map(|module| format!("{module}.py")).collect();
    assert_eq!(found, listed, "update `modules!` in {}", file!());
}
