//! Installs a project's packages for a target into a directory, with uv or pip.

mod pip;
mod uv;

use std::{fs, path::PathBuf, time::SystemTime};

use tokio::process::Command;

use super::{
    cache::{Cache, Staging},
    file_error, folders,
    indexes::UserSettings,
    locks::Environment,
    project::{PythonProject, Source},
    requirements::{file_url, is_project_itself, name_of},
    target::Target,
    tools::{self, Tools},
    version::Release,
    wheels::Wheel,
};
use crate::terminal::error::CliError;

pub(super) struct Installer<'a> {
    pub project: &'a PythonProject,
    pub tools: &'a Tools,
    pub settings: &'a UserSettings,
    pub cache: &'a Cache,
}

/// Packages in a staged bundle.
pub(super) struct Installation {
    pub staging: Staging,
    pub target: Target,
    pub wheels: Vec<Wheel>,
}

/// One run of the installer.
struct Attempt<'a> {
    installer: &'a Installer<'a>,
    target: &'a Target,
    staging: Staging,
    /// Whether packages may be built from source.
    builds: bool,
}

enum InstallError {
    /// A package could not be built, or the result does not suit the target.
    Build(CliError),
    Other(CliError),
}

impl From<CliError> for InstallError {
    fn from(error: CliError) -> Self {
        Self::Other(error)
    }
}

impl Installer<'_> {
    /// Installs what the project's own tool would install on the target.
    pub(super) async fn run(&self, exact: &Target) -> Result<Installation, CliError> {
        if self.tools.uv.is_none() && !cfg!(target_os = "linux") {
            return Err(CliError::local(
                "pip would select the packages for this machine, and leave out those that are needed only on Linux",
                "install uv, and deploy again; nothing was changed",
            ));
        }
        self.announce(exact);
        // pip builds only for the interpreter that runs it.
        let builds = self.tools.uv.is_some() || self.tools.python == self.tools.matching;
        let mut installed = match self.attempt(exact, builds).await {
            Ok(installed) => installed,
            Err(InstallError::Build(error)) if builds => {
                let installed = self.attempt(exact, false).await.map_err(|_| error)?;
                eprintln!(
                    "note: not every package could be built for {exact} here, so only versions that have a wheel for it are used"
                );
                installed
            }
            Err(InstallError::Build(error) | InstallError::Other(error)) => return Err(error),
        };
        // Wheels for an old glibc keep the bundle the same when the containers' distribution changes.
        let portable = exact.portable();
        if installed
            .wheels
            .iter()
            .all(|wheel| portable.runs(&wheel.platforms))
        {
            installed.target = portable;
        } else if portable != *exact
            && let Ok(other) = self.attempt(&portable, false).await
            && other.versions().eq(installed.versions())
        {
            installed = other;
        }
        Ok(installed)
    }

    fn announce(&self, target: &Target) {
        let (project, has_uv) = (self.project, self.tools.uv.is_some());
        eprintln!(
            "installing the dependencies of {} for {target}",
            project.source_name()
        );
        let is_locked_by_uv = matches!(project.source, Source::Uv(_));
        if has_uv && !is_locked_by_uv && self.settings.hides_pip_index(&project.indexes) {
            eprintln!(
                "note: the index in pip's settings (pip.conf or PIP_INDEX_URL) is not used, because uv has indexes of its own"
            );
        }
        if !has_uv && self.tools.python != self.tools.matching {
            eprintln!(
                "note: pip evaluates environment markers for the local Python, not for {}, so a conditional dependency may be \
                 missing; install uv to avoid this",
                target.python
            );
        }
    }

    async fn attempt(&self, target: &Target, builds: bool) -> Result<Installation, InstallError> {
        let attempt = Attempt {
            installer: self,
            target,
            staging: self.cache.stage()?,
            builds,
        };
        let wheels = attempt.install().await?;
        Ok(Installation {
            wheels: attempt.accept(wheels)?,
            staging: attempt.staging,
            target: target.clone(),
        })
    }
}

impl Installation {
    fn versions(&self) -> impl Iterator<Item = (&String, &String)> {
        self.wheels.iter().map(|wheel| (&wheel.name, &wheel.version))
    }
}

impl Attempt<'_> {
    fn site(&self) -> PathBuf {
        self.staging.site(Some(self.target.python))
    }

    /// The patch release that markers are evaluated for. It does not depend on the containers, which may differ in it.
    fn python(&self) -> Release {
        let (range, version) = (&self.installer.project.requires_python, self.target.python);
        range
            .first_patch(version)
            .unwrap_or_else(|| version.with_patch(0))
    }

    fn environment(&self) -> Environment<'_> {
        Environment {
            python: self.python(),
            arch: &self.target.arch,
        }
    }

    async fn install(&self) -> Result<Vec<Wheel>, InstallError> {
        let (Installer { project, tools, .. }, site) = (self.installer, self.site());
        let (failed, began) = (file_error(&site), SystemTime::now());
        fs::create_dir_all(&site).map_err(&failed)?;
        let mut command = match &tools.uv {
            Some(uv) => self.with_uv(uv).await?,
            None => self.with_pip().await?,
        };
        self.execute(&mut command).await?;
        let mut wheels = Wheel::all(&site).map_err(&failed)?;
        // uv reuses its build of a directory until the metadata changes, and may install it as editable. Naming it avoids both.
        let folders = wheels
            .iter()
            .filter_map(|wheel| Some((&wheel.name, wheel.folder.as_ref()?)));
        let folders: Vec<_> = folders.collect();
        let is_fresh =
            |folder: &PathBuf| *folder == project.root && project.third_party().any(is_project_itself);
        let again: Vec<_> = folders.iter().filter(|(_, folder)| !is_fresh(folder)).collect();
        if let Some(uv) = tools.uv.as_ref().filter(|_| !again.is_empty()) {
            let mut command = self.uv_install(uv);
            command.arg("--no-deps");
            for (name, folder) in again {
                command.args([
                    "--reinstall-package",
                    name,
                    &format!("{name} @ {}", file_url(folder)),
                ]);
            }
            self.execute(&mut command).await?;
        }
        if !folders.is_empty() {
            for (_, folder) in folders {
                folders::remove_build_output(folder, began);
            }
            wheels = Wheel::all(&site).map_err(&failed)?;
        }
        Ok(wheels)
    }

    /// Checks that what was built here can run on the target.
    fn accept(&self, mut wheels: Vec<Wheel>) -> Result<Vec<Wheel>, InstallError> {
        let (root, target, site) = (&self.installer.project.root, self.target, self.site());
        for wheel in wheels.iter_mut().filter(|wheel| wheel.may_be_built(self.builds)) {
            let (name, is_unaudited) = (wheel.name.clone(), wheel.is_unaudited());
            if let Some(actual) = wheel.audit(&site, target).map_err(file_error(&site))? {
                return Err(InstallError::Build(CliError::local(
                    format!(
                        "the package `{name}` has native code, and on this machine it is built for {actual}, not for {target}"
                    ),
                    self.alternatives(),
                )));
            }
            if is_unaudited {
                eprintln!(
                    "note: `{name}` may use shared libraries of this machine, which the containers then need too"
                );
            }
            if wheel.folder.as_ref() == Some(root) {
                wheel.leave_to_code(&site, root).map_err(file_error(&site))?;
            }
        }
        Ok(wheels)
    }

    fn alternatives(&self) -> String {
        let (tools, python) = (self.installer.tools, self.target.python);
        let first = match (&tools.uv, &tools.matching) {
            (None, _) if !self.builds => "install uv, which builds packages from source; or ".to_owned(),
            (Some(_), None) => {
                format!("run `uv python install {python}`, which is needed to compile it; or ")
            }
            _ => String::new(),
        };
        format!(
            "{first}choose a version of the package or of Python that has a wheel; or build one in a container like the agent's \
             (`pip wheel --no-deps`) and depend on that file; or use an `image` that has the package"
        )
    }

    async fn execute(&self, command: &mut Command) -> Result<(), InstallError> {
        command.arg("--quiet").arg("--target").arg(self.site());
        if !self.builds {
            command.args(["--only-binary", ":all:"]);
        }
        let Err(output) = tools::run(command).await else {
            return Ok(());
        };
        let (source, target) = (self.installer.project.source_name(), self.target);
        let tool = if self.installer.tools.uv.is_some() {
            "uv"
        } else {
            "pip"
        };
        let what = format!("{tool} could not install the dependencies of {source} for {target}:\n  {output}");
        Err(if is_build_failure(&output) {
            let next = format!(
                "install what the build needs on this machine; or {}",
                self.alternatives()
            );
            InstallError::Build(CliError::local(what, next))
        } else if output.contains("does not satisfy Python") || output.contains(" requires Python ") {
            let next = format!(
                "a package does not support Python {}, which the agent's containers have: add a container with a version that it \
                 names, or pass an image with one, such as `--image python:3.13-slim`",
                target.python
            );
            InstallError::Other(CliError::local(what, next))
        } else if let Some(package) = without_wheel(&output).filter(|_| tool == "uv" || !self.builds) {
            InstallError::Other(CliError::local(
                format!(
                    "found no wheel of the package `{package}` for {target}; {tool} reported:\n  {output}"
                ),
                self.alternatives(),
            ))
        } else {
            let next =
                "check the dependencies, and that the package index is reachable and accepts your login";
            InstallError::Other(CliError::local(what, next))
        })
    }

    fn write(
        &self,
        name: &str,
        lines: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Result<PathBuf, CliError> {
        let text = lines
            .into_iter()
            .fold(String::new(), |text, line| text + line.as_ref() + "\n");
        let path = self.staging.path().join(name);
        fs::write(&path, text).map_err(file_error(self.staging.path()))?;
        Ok(path)
    }
}

fn is_build_failure(output: &str) -> bool {
    const SIGNS: [&str; 6] = [
        "Failed to build",
        "Failed to download and build",
        "build backend",
        "The built wheel",
        "build failure",
        "originates from a subprocess",
    ];
    SIGNS.iter().any(|sign| output.contains(sign))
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
