//! Runs `test_shapes.py`, which compares `quorate deploy` with each project's own tool.

use std::{iter::once, process::Command};

use crate::{
    python::{at, passes},
    stage::Stage,
    support::tools::installed,
};

async fn run(classes: &[&str]) {
    for tool in ["uv/bin/uv", "poetry/bin/poetry", "pipenv/bin/pipenv", "wheels"] {
        installed(tool);
    }
    let stage = Stage::with_processes(&["box"]).await;
    let quorate = stage.command("").into_std();
    let words = once(quorate.get_program()).chain(quorate.get_args());
    let words: Vec<_> = words.map(|word| word.to_str().unwrap()).collect();
    passes(
        Command::new("python3")
            .args(["-B", "-m", "unittest", "--verbose"])
            .args(classes.iter().map(|class| format!("test_shapes.{class}")))
            .current_dir(quorate.get_current_dir().unwrap())
            .env("PYTHONPATH", at("tests/agents/dependencies"))
            .env("QUORATE_COMMAND", serde_json::to_string(&words).unwrap()),
    );
}

#[tokio::test]
#[ignore = "make test-system: needs uv, Poetry, Pipenv"]
async fn lock_files_install_what_their_tools_install() {
    run(&["Uv", "Poetry", "Pipenv"]).await;
}

#[tokio::test]
#[ignore = "make test-system: needs uv"]
async fn requirements_and_source_packages_install_what_pip_installs() {
    run(&["Pip", "Native"]).await;
}
