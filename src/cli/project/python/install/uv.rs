//! The command lines of uv.

use std::path::Path;

use tokio::process::Command;

use super::{
    super::{
        embedded,
        locks::Pin,
        project::Source,
        requirements::{file_url, is_project_itself},
        tools,
    },
    Attempt, Installer,
};
use crate::terminal::error::CliError;

impl Attempt<'_> {
    pub(super) fn uv_install(&self, uv: &Path) -> Command {
        let Installer {
            project,
            tools,
            settings,
            ..
        } = self.installer;
        let mut command = tools::command(uv);
        // Copies, because the scripts are rewritten and a hard link would change uv's cache.
        command.args(["pip", "install", "--link-mode", "copy"]);
        command.args(["--python-platform", &self.target.uv_platform()]);
        command.args(["--python-version", &self.python().to_string()]);
        command
            .env_remove("UV_COMPILE_BYTECODE")
            .env("UV_NO_EDITABLE", "1");
        if let Some(python) = &tools.python {
            command.arg("--python").arg(python);
        }
        if let Source::Uv(lock) = &project.source {
            command.arg("--directory").arg(&lock.dir);
        } else {
            command.arg("--directory").arg(&project.root);
            settings.configure_uv(&project.indexes, &mut command);
        }
        command
    }

    pub(super) async fn with_uv(&self, uv: &Path) -> Result<Command, CliError> {
        let (project, mut command) = (self.installer.project, self.uv_install(uv));
        let input = match &project.source {
            Source::Uv(lock) => {
                command
                    .arg("-r")
                    .arg(self.write("pylock.toml", [lock.export(uv).await?])?);
                return Ok(command);
            }
            Source::Locked(lock) => {
                let pins = lock.pins(&self.environment())?;
                let hashed = pins.0.iter().filter(|pin| !pin.hashes.is_empty());
                let hashes = self.write("hashes.txt", hashed.map(Pin::with_hashes))?;
                command.args(["--no-deps", "-c", &file_url(&hashes), "-r"]);
                command.arg(self.write("pyproject.toml", [pins.as_project()?])?);
                return Ok(command);
            }
            // uv reads the file itself, to apply the sources of the project and of its workspace.
            Source::Pyproject => project.root.join("pyproject.toml"),
            Source::Script(path) if !project.uv.is_empty() => path.clone(),
            _ => {
                // On the command line, a directory is always built again.
                command.args(project.third_party().filter(|line| is_project_itself(line)));
                let others = project
                    .third_party()
                    .filter(|line| !is_project_itself(line) && !names_index(line));
                self.write("requirements.txt", others)?
            }
        };
        // An override with a false marker removes the package from the resolution, also as an indirect dependency.
        // The option replaces the project's own overrides, so those are repeated.
        let never = format!("{}; sys_platform == 'never'", embedded::NAME);
        let own = project
            .uv
            .get("override-dependencies")
            .and_then(toml::Value::as_array);
        let own = own.into_iter().flatten().filter_map(toml::Value::as_str);
        let overrides = self.write("overrides.txt", own.chain([never.as_str()]))?;
        command
            .arg("--override")
            .arg(file_url(&overrides))
            .arg("-r")
            .arg(input);
        Ok(command)
    }
}

/// Whether a line of a requirements file names an index. uv gets those in variables, which take precedence over its own settings.
fn names_index(line: &str) -> bool {
    ["-i", "--index-url", "--extra-index-url"]
        .iter()
        .any(|option| line.starts_with(option))
}
