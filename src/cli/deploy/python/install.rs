//! Installs wheels for a target into a directory, with uv or pip. Both use the user's own settings for indexes and credentials.

use std::{
    fs,
    path::{Path, PathBuf},
};

use tokio::process::Command;

use super::{
    cache::Staging,
    embedded, file_error,
    lock::Lock,
    project::{PythonProject, Source},
    requirements::{file_url, name_of},
    target::Target,
    tools::{self, Tools},
};
use crate::cli::CliError;

/// The keys of `tool.uv` that change which packages are installed. If pip ignored them, it could take a private name from PyPI.
const UV_ONLY: [&str; 8] = [
    "sources",
    "index",
    "index-url",
    "extra-index-url",
    "find-links",
    "no-index",
    "override-dependencies",
    "constraint-dependencies",
];

pub(super) enum InstallError {
    /// A package has no wheel for the target.
    NoWheel(CliError),
    Other(CliError),
}

impl From<CliError> for InstallError {
    fn from(error: CliError) -> Self {
        Self::Other(error)
    }
}

/// Installs the project's dependencies into `python/` of the staged bundle.
pub(super) async fn run(
    project: &PythonProject,
    target: &Target,
    tools: &Tools,
    staging: &Staging,
) -> Result<(), InstallError> {
    let (name, mut command) = match &tools.uv {
        Some(uv) => ("uv", with_uv(project, target, uv, tools, staging).await?),
        None => ("pip", with_pip(project, target, tools, staging).await?),
    };
    command.args([
        "--quiet",
        "--only-binary",
        ":all:",
        "--python-version",
        &target.python.to_string(),
    ]);
    command.arg("--target").arg(staging.bundle().join("python"));
    let Err(output) = tools::run(&mut command).await else {
        return Ok(());
    };
    let source = project.source_name();
    Err(match without_wheel(&output) {
        Some(package) => InstallError::NoWheel(CliError::local(
            format!("found no wheel of the package `{package}` for {target}; {name} reported:\n  {output}"),
            format!(
                "choose a version of `{package}` or of Python that has a wheel; or build one (`pip wheel --no-deps`, in a container \
                 like the agent's if it has native code) and depend on that file; or use an `image` that has the package"
            ),
        )),
        None => InstallError::Other(CliError::local(
            format!("{name} could not install the dependencies of {source} for {target}:\n  {output}"),
            "check the dependencies, and that the package index is reachable",
        )),
    })
}

async fn with_uv(
    project: &PythonProject,
    target: &Target,
    uv: &Path,
    tools: &Tools,
    staging: &Staging,
) -> Result<Command, CliError> {
    let mut command = tools::command(uv);
    // Copies, because the scripts are rewritten and a hard link would change uv's cache.
    command.args([
        "pip",
        "install",
        "--link-mode",
        "copy",
        "--python-platform",
        &target.uv_platform(),
    ]);
    command.env_remove("UV_COMPILE_BYTECODE");
    if let Some(python) = &tools.python {
        command.arg("--python").arg(python);
    }
    let input = match &project.source {
        Source::Lock(lock) => {
            command.arg("--no-deps").arg("--directory").arg(&lock.dir);
            // The export has no indexes. Its hashes ensure that the locked files are installed, whichever index has them.
            for index in lock.indexes() {
                let option = if index.contains("://") {
                    "--extra-index-url"
                } else {
                    "--find-links"
                };
                command.args([option, index]);
            }
            command.args(["--index-strategy", "unsafe-first-match"]);
            command.arg("-r").arg(export(lock, uv, staging).await?);
            return Ok(command);
        }
        // uv reads the file itself, to apply the sources of the project and of its workspace.
        Source::Pyproject => project.root.join("pyproject.toml"),
        Source::Script(path) if !project.uv.is_empty() => path.clone(),
        _ => write_lines(staging, "requirements.txt", project.third_party())?,
    };
    // An override with a false marker removes the package from the resolution, also as an indirect dependency.
    // The option replaces the project's own overrides, so those are repeated.
    let never = format!("{}; sys_platform == 'never'", embedded::NAME);
    let own = project
        .uv
        .get("override-dependencies")
        .and_then(toml::Value::as_array);
    let own = own.into_iter().flatten().filter_map(toml::Value::as_str);
    let overrides = write_lines(staging, "overrides.txt", own.chain([never.as_str()]))?;
    command.arg("--override").arg(file_url(&overrides));
    command.arg("--directory").arg(&project.root).arg("-r").arg(input);
    Ok(command)
}

/// Converts the lock file to a requirements file with hashes.
async fn export(lock: &Lock, uv: &Path, staging: &Staging) -> Result<PathBuf, CliError> {
    let mut command = tools::command(uv);
    command.args([
        "export",
        "--frozen",
        "--no-default-groups",
        "--no-editable",
        "--package",
        &lock.project,
    ]);
    command.args([
        "--no-emit-package",
        &lock.project,
        "--no-emit-package",
        embedded::NAME,
    ]);
    command.env_remove("UV_LOCKED").arg("--directory").arg(&lock.dir);
    let exported = tools::run(&mut command).await.map_err(|output| {
        CliError::local(
            format!("uv could not export uv.lock:\n  {output}"),
            "run `uv lock`, or upgrade uv",
        )
    })?;
    write_lines(staging, "requirements.txt", exported.lines())
}

async fn with_pip(
    project: &PythonProject,
    target: &Target,
    tools: &Tools,
    staging: &Staging,
) -> Result<Command, CliError> {
    let needs_uv = |what: &str| {
        CliError::local(
            format!("the project uses {what}, which pip does not support, and uv was not found on PATH"),
            "install uv: https://docs.astral.sh/uv/getting-started/installation/",
        )
    };
    if let Some(key) = UV_ONLY.iter().find(|key| project.uv.contains_key(**key)) {
        return Err(needs_uv(&format!("`tool.uv.{key}`")));
    }
    let mut pins = match &project.source {
        Source::Lock(lock) => lock
            .pins()
            .ok_or_else(|| needs_uv("a uv.lock with sources other than PyPI"))?,
        _ => Vec::new(),
    };
    let python = tools.python.as_deref().unwrap_or(Path::new("python3"));
    if tools.python != tools.matching {
        eprintln!(
            "note: pip evaluates environment markers for the local Python, not for {}, so a conditional dependency may be missing; \
             install uv to avoid this",
            target.python
        );
    }
    let placeholder = embedded::placeholder_wheel(python, staging.path()).await?;
    pins.push(format!("{} @ {}", embedded::NAME, file_url(&placeholder)));
    let mut command = tools::command(python);
    // -I keeps the project's modules out of pip's own imports.
    command
        .current_dir(&project.root)
        .args(["-I", "-m", "pip", "install", "--no-compile", "--no-input"]);
    command.args([
        "--disable-pip-version-check",
        "--no-warn-conflicts",
        "--implementation",
        "cp",
    ]);
    command.env("PIP_REQUIRE_VIRTUALENV", "0").env("PIP_USER", "0");
    for platform in target.pip_platforms() {
        command.args(["--platform", &platform]);
    }
    command.arg("-c").arg(write_lines(
        staging,
        "constraints.txt",
        pins.iter().map(String::as_str),
    )?);
    command
        .arg("-r")
        .arg(write_lines(staging, "requirements.txt", project.third_party())?);
    Ok(command)
}

fn write_lines<'a>(
    staging: &Staging,
    name: &str,
    lines: impl Iterator<Item = &'a str>,
) -> Result<PathBuf, CliError> {
    let (path, text) = (staging.path().join(name), lines.collect::<Vec<_>>().join("\n"));
    fs::write(&path, text + "\n").map_err(file_error(staging.path()))?;
    Ok(path)
}

/// The package that an installer's error blames for a missing wheel.
pub(super) fn without_wheel(output: &str) -> Option<String> {
    const BEFORE_NAME: [&str; 4] = [
        "Wheels are required for `",
        "Wheels are available for `",
        "attempted to build `",
        "No matching distribution found for ",
    ];
    // pip reports an unreachable index in the same words, after warnings about retries.
    if output.contains("Retrying (") {
        return None;
    }
    let after = BEFORE_NAME
        .iter()
        .find_map(|words| name_of(output.split_once(words)?.1));
    after.or_else(|| {
        let (before, _) = output
            .split_once(" has no usable wheels")
            .or(output.split_once(" has no wheels"))?;
        name_of(before.rsplit(' ').next()?)
    })
}
