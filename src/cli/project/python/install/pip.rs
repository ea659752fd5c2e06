//! The command line of pip, which is used if uv is missing.

use std::path::Path;

use tokio::process::Command;

use super::{
    super::{
        embedded,
        locks::{Pin, Pins},
        project::Source,
        requirements::file_url,
        tools,
    },
    Attempt, Installer,
};
use crate::terminal::error::CliError;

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

impl Attempt<'_> {
    pub(super) async fn with_pip(&self) -> Result<Command, CliError> {
        let Installer { project, tools, .. } = self.installer;
        let needs_uv = |what: &str| {
            let what =
                format!("the project uses {what}, which pip does not support, and uv was not found on PATH");
            CliError::local(what, tools::INSTALL_UV)
        };
        if let Some(key) = UV_ONLY.iter().find(|key| project.uv.contains_key(**key)) {
            return Err(needs_uv(&format!("`tool.uv.{key}`")));
        }
        if self.installer.settings.mixes_pypi_with_others(&project.indexes) {
            return Err(CliError::local(
                "the project uses an index beside PyPI, so pip would ask PyPI for its private packages too, and uv was not found on PATH",
                tools::INSTALL_UV,
            ));
        }
        let python = tools.python.as_deref().unwrap_or(Path::new("python3"));
        let mut command = self.pip_install(python);
        let (mut lines, mut constraints) = (
            Vec::from_iter(project.third_party().map(str::to_owned)),
            Vec::new(),
        );
        match &project.source {
            Source::Uv(lock) => {
                constraints = lock
                    .pins()
                    .ok_or_else(|| needs_uv("a uv.lock with sources other than PyPI"))?;
            }
            Source::Locked(lock) => {
                let Pins(pins) = lock.pins(&self.environment())?;
                if project.indexes.is_pinned {
                    return Err(needs_uv(&format!(
                        "a {} that ties packages to indexes",
                        lock.file()
                    )));
                }
                // pip verifies the hashes of all packages or of none.
                let has_hashes = pins.iter().all(|pin| !pin.hashes.is_empty());
                let line = |pin: Pin| {
                    if has_hashes {
                        pin.with_hashes()
                    } else {
                        pin.requirement
                    }
                };
                lines = pins.into_iter().map(line).collect();
                command.arg("--no-deps");
            }
            _ => {}
        }
        let placeholder = embedded::placeholder_wheel(python, self.staging.path()).await?;
        constraints.push(format!("{} @ {}", embedded::NAME, file_url(&placeholder)));
        command.arg("-c").arg(self.write("constraints.txt", constraints)?);
        command.arg("-r").arg(self.write("requirements.txt", lines)?);
        Ok(command)
    }

    fn pip_install(&self, python: &Path) -> Command {
        let (project, mut command) = (self.installer.project, tools::command(python));
        // -I keeps the project's modules out of pip's own imports.
        command
            .current_dir(&project.root)
            .args(["-I", "-m", "pip", "install", "--no-compile", "--no-input"]);
        command.args(["--disable-pip-version-check", "--no-warn-conflicts"]);
        command.env("PIP_REQUIRE_VIRTUALENV", "0").env("PIP_USER", "0");
        command.envs(project.indexes.default.iter().map(|url| ("PIP_INDEX_URL", url)));
        if !self.builds {
            command.args([
                "--implementation",
                "cp",
                "--python-version",
                &self.python().to_string(),
            ]);
            for platform in self.target.pip_platforms() {
                command.args(["--platform", &platform]);
            }
        }
        command
    }
}
