//! Finds and runs uv and Python on the client.

use std::{
    env,
    ffi::OsStr,
    fs,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use tokio::{process::Command, time::timeout};

use super::version::Version;
use crate::terminal::error::CliError;

/// The time limit for one run of a tool.
const TIME_LIMIT: Duration = Duration::from_secs(30 * 60);

/// How many of the last lines of a failed tool's output are shown.
const SHOWN_LINES: usize = 40;

pub(super) const INSTALL_UV: &str = "install uv: https://docs.astral.sh/uv/getting-started/installation/";

/// Prints the implementation, the release level, the version and the path of an interpreter.
const DESCRIBE: &str =
    "import sys; v = sys.version_info; print(sys.implementation.name, v[3], '%d.%d' % v[:2], sys.executable)";

pub(super) struct Tools {
    pub uv: Option<PathBuf>,
    /// A released CPython of the target's version, whose bytecode the containers can load.
    pub matching: Option<PathBuf>,
    /// The interpreter that the installer uses. With uv it may be missing.
    pub python: Option<PathBuf>,
}

impl Tools {
    pub(super) async fn find(version: Version, uv: Option<PathBuf>) -> Result<Self, CliError> {
        let mut candidates = on_path(&format!("python{version}"));
        candidates.extend(on_path("python3"));
        candidates.extend(of_pyenv(version));
        let mut matching = first_python(&candidates, Some(version), false).await;
        if let (None, Some(uv)) = (&matching, &uv) {
            let find = ["python", "find", "--no-project", "--no-python-downloads"];
            let found = run(command(uv).args(find).arg(format!("cpython@{version}"))).await;
            let found = Vec::from_iter(found.ok().map(|path| PathBuf::from(path.trim())));
            matching = first_python(&found, Some(version), false).await;
        }
        let python = match (&uv, &matching) {
            (Some(_), Some(python)) => Some(python.clone()),
            _ => {
                let candidates: Vec<_> = matching.iter().cloned().chain(on_path("python3")).collect();
                first_python(&candidates, None, uv.is_none()).await
            }
        };
        if uv.is_none() && python.is_none() {
            return Err(CliError::local(
                "the project has Python dependencies, but neither uv nor a `python3` with pip was found on PATH",
                INSTALL_UV,
            ));
        }
        Ok(Self { uv, matching, python })
    }
}

/// The first uv on `PATH` that works.
pub(super) async fn find_uv() -> Option<PathBuf> {
    for candidate in on_path("uv") {
        if run(command(&candidate).arg("--version")).await.is_ok() {
            return Some(candidate);
        }
    }
    None
}

/// The real path of the first candidate that works. A version manager's shim would depend on the working directory.
async fn first_python(candidates: &[PathBuf], version: Option<Version>, needs_pip: bool) -> Option<PathBuf> {
    let script = format!("{DESCRIBE}{}", if needs_pip { "; import pip" } else { "" });
    let prefix = version.map_or_else(String::new, |version| format!("cpython final {version} "));
    for candidate in candidates {
        let printed = run(command(candidate).args(["-c", &script]))
            .await
            .unwrap_or_default();
        if let Some(path) = printed
            .trim()
            .splitn(4, ' ')
            .nth(3)
            .filter(|_| printed.starts_with(&prefix))
        {
            return Some(path.into());
        }
    }
    None
}

pub(super) fn on_path(name: &str) -> Vec<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    let files = env::split_paths(&path).map(|dir| dir.join(name));
    files
        .filter(|file| file.is_absolute() && file.is_file())
        .collect()
}

/// pyenv's shims run only the selected version, so the others are looked up in its directory.
fn of_pyenv(version: Version) -> Vec<PathBuf> {
    let root = env::var_os("PYENV_ROOT").map(PathBuf::from);
    let root = root.or_else(|| Some(PathBuf::from(env::var_os("HOME")?).join(".pyenv")));
    let installed = root.and_then(|root| fs::read_dir(root.join("versions")).ok());
    let files = installed.into_iter().flatten().flatten();
    let files = files.map(|dir| dir.path().join(format!("bin/python{version}")));
    let mut files: Vec<_> = files.filter(|file| file.is_file()).collect();
    files.sort();
    files
}

/// A command that starts outside the project, so that the project's `.python-version` and modules do not affect it.
pub(super) fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command
        .current_dir(Path::new("/"))
        .stdin(Stdio::null())
        .kill_on_drop(true);
    command.env("NO_COLOR", "1").env("UV_NO_WRAP", "1");
    for name in [
        "PYTHONPATH",
        "PYTHONOPTIMIZE",
        "PYTHONPYCACHEPREFIX",
        "FORCE_COLOR",
    ] {
        command.env_remove(name);
    }
    command
}

/// Returns the standard output of a command, or the end of its error output if it fails.
pub(super) async fn run(command: &mut Command) -> Result<String, String> {
    let output = timeout(TIME_LIMIT, command.output()).await;
    let output =
        output.map_err(|_| format!("it did not finish within {} minutes", TIME_LIMIT.as_secs() / 60))?;
    let output = output.map_err(|error| format!("it could not be started: {error}"))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let text = String::from_utf8_lossy(&output.stderr);
    let lines: Vec<_> = text.lines().filter(|line| !line.trim().is_empty()).collect();
    if lines.is_empty() {
        return Err(output.status.to_string());
    }
    Err(lines[lines.len().saturating_sub(SHOWN_LINES)..].join("\n  "))
}
