//! Builds the dependency bundle of a Python project on the client.
//!
//! [`PythonProject::detect`] reads the declared dependencies, and [`PythonProject::build`] installs them for the containers that will
//! run the agent. The bundle has the packages in `python/` and their console scripts in `bin/`.
//!
//! Only wheels are installed, because a source distribution would be compiled for the client and not for the container. The package
//! `quorate` comes from this binary and never from an index. The same wheels always give the same archive.

mod cache;
mod embedded;
mod install;
mod layout;
mod lock;
mod project;
mod requirements;
mod target;
#[cfg(test)]
mod tests;
mod tools;
mod version;

use std::{io, path::Path};

use self::{cache::Cache, install::InstallError, target::Target, tools::Tools, version::Version};
use super::pack::Archive;
use crate::{
    cli::{CliError, Context},
    model::Constraints,
};

pub(super) use self::project::PythonProject;

/// The settings of an agent that decide where it can run.
pub(super) struct Wanted<'a> {
    pub constraints: &'a Constraints,
    pub image: Option<&'a str>,
    /// The `python` setting, such as `3.12`.
    pub python: Option<&'a str>,
}

/// A Python project's additions to its agent's spec.
pub(super) struct Dependencies {
    /// `None` if the project needs nothing but its code. The file belongs to the cache.
    pub archive: Option<Archive>,
    /// Constraint terms that select the containers in which the archive works.
    pub constraints: Vec<String>,
    /// Defaults for the agent's environment.
    pub env: Vec<(String, String)>,
}

impl PythonProject {
    /// Returns the project's dependencies from the cache, or installs and packs them.
    pub(super) async fn build(
        &self,
        context: &Context,
        wanted: &Wanted<'_>,
    ) -> Result<Dependencies, CliError> {
        let setting = wanted.python.map(Version::of_setting).transpose()?;
        let (archive, constraints) = if self.has_packages() {
            let target = target::choose(context, wanted, setting, &self.requires_python).await?;
            let (archive, constraints) = self.build_for(target).await?;
            (Some(archive), constraints)
        } else {
            self.build_without_packages(setting, wanted.image.is_some())
                .await?
        };
        // Output goes to a pipe, which Python would buffer. Bundles are shared, so even root must not add files to them.
        let env = ["PYTHONUNBUFFERED", "PYTHONDONTWRITEBYTECODE"];
        Ok(Dependencies {
            archive,
            constraints,
            env: env.map(|name| (name.to_owned(), "1".to_owned())).into(),
        })
    }

    /// Without third-party packages the bundle works with any Python, so no target is needed.
    async fn build_without_packages(
        &self,
        setting: Option<Version>,
        has_image: bool,
    ) -> Result<(Option<Archive>, Vec<String>), CliError> {
        let embeds = self.uses_quorate();
        let oldest = self
            .requires_python
            .oldest()
            .max(embeds.then_some(embedded::OLDEST_PYTHON));
        let constraints = match (setting, oldest) {
            (Some(version), _) => version.constraints(),
            (None, Some(oldest)) if !has_image => vec![format!("{}>={oldest}", version::FACT)],
            (None, _) => Vec::new(),
        };
        if !embeds && self.package.is_none() && !self.has_src {
            return Ok((None, constraints));
        }
        let (cache, key) = (Cache::open()?, self.cache_key(None, embeds, false));
        if let Some((archive, _)) = cache.get(&key) {
            return Ok((Some(archive), constraints));
        }
        let staging = cache.stage()?;
        layout::finish(self, &staging.bundle(), embeds).map_err(file_error(staging.path()))?;
        let (archive, _) = cache.put(&key, staging, Vec::new()).await?;
        Ok((Some(archive), constraints))
    }

    /// Prefers wheels for an old glibc, so that the bundle stays the same when the containers' distribution changes.
    async fn build_for(&self, exact: Target) -> Result<(Archive, Vec<String>), CliError> {
        let (cache, embeds, portable) = (Cache::open()?, self.uses_quorate(), exact.portable());
        let key = |target: &Target, by_pip: bool| self.cache_key(Some(target), embeds, by_pip);
        let cached = |by_pip: bool| {
            cache
                .get(&key(&portable, by_pip))
                .or_else(|| cache.get(&key(&exact, by_pip)))
        };
        if let Some(found) = cached(false) {
            return Ok(found);
        }
        // pip may have left out a conditional dependency, so its bundle is used only until uv is installed.
        let uv = tools::find_uv().await;
        let by_pip = uv.is_none();
        if by_pip && let Some(found) = cached(true) {
            return Ok(found);
        }
        let tools = Tools::find(exact.python, uv).await?;
        eprintln!(
            "installing the dependencies of {} for {portable}",
            self.source_name()
        );
        let (mut target, mut staging) = (&portable, cache.stage()?);
        let mut installed = install::run(self, target, &tools, &staging).await;
        if matches!(installed, Err(InstallError::NoWheel(_))) && exact != portable {
            (target, staging) = (&exact, cache.stage()?);
            installed = install::run(self, target, &tools, &staging).await;
        }
        installed.map_err(|(InstallError::NoWheel(error) | InstallError::Other(error))| error)?;
        let bundle = staging.bundle();
        let tags = layout::finish(self, &bundle, embeds).map_err(file_error(&bundle))?;
        match &tools.matching {
            Some(python) => layout::compile(python, &staging).await?,
            None => eprintln!(
                "note: Python {0} is not installed here, so the packages are not precompiled and will import more slowly; \
                 `uv python install {0}` installs it",
                target.python
            ),
        }
        cache
            .put(&key(target, by_pip), staging, target.constraints(&tags))
            .await
    }
}

/// The error for a failed operation on a file of the cache.
fn file_error(path: &Path) -> impl Fn(io::Error) -> CliError + use<> {
    let path = path.display().to_string();
    move |error| {
        CliError::local(
            format!("cannot prepare the Python dependencies in {path}: {error}"),
            "check the directory's permissions and the free space on its disk",
        )
    }
}
