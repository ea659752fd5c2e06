//! Builds the dependency bundle of a Python project on the client.
//!
//! [`PythonProject::detect`] reads the declared dependencies, and [`PythonProject::build`] installs them for the containers that will
//! run the agent. The result is what the project's own tool would install on such a container, without development groups.
//!
//! A package without a wheel is built here, and accepted only if it can run there. The package `quorate` comes from this binary and
//! never from an index. The same wheels always give the same archive.

mod cache;
mod embedded;
mod files;
mod folders;
mod indexes;
mod install;
mod layout;
mod locks;
mod project;
mod requirements;
mod target;
#[cfg(test)]
mod tests;
mod tools;
mod version;
mod wheels;

use std::{io, path::Path};

use self::{
    cache::Cache,
    folders::Folder,
    indexes::UserSettings,
    install::{Installation, Installer},
    project::Source,
    target::Target,
    tools::Tools,
    version::Version,
};
use super::bundles::pack::Archive;
use crate::{model::Constraints, terminal::error::CliError};

pub(crate) use self::{project::PythonProject, target::Inventory};

/// The settings of an agent that decide where it can run.
pub(crate) struct Wanted<'a> {
    pub constraints: &'a Constraints,
    pub image: Option<&'a str>,
    /// The `python` setting, such as `3.12`.
    pub python: Option<&'a str>,
}

/// A Python project's additions to its agent's spec.
pub(crate) struct Dependencies {
    /// `None` if the project needs nothing but its code.
    pub archive: Option<Archive>,
    /// Constraint terms that select the containers in which the archive works.
    pub constraints: Vec<String>,
    /// Defaults for the agent's environment.
    pub env: Vec<(String, String)>,
}

impl PythonProject {
    /// Returns the project's dependencies from the cache, or installs and packs them.
    pub(crate) async fn build(
        &self,
        cluster: &impl Inventory,
        wanted: &Wanted<'_>,
    ) -> Result<Dependencies, CliError> {
        let setting = wanted.python.map(Version::of_setting).transpose()?;
        for file in &self.unread {
            eprintln!("note: {file}");
        }
        let (archive, constraints) = if self.has_packages() {
            let target = self.target(cluster, wanted, setting).await?;
            let (archive, constraints) = self.build_for(target).await?;
            (Some(archive), constraints)
        } else {
            let mut version = setting;
            if let (None, Some((preferred, _))) = (setting, &self.preferred) {
                let found = self.target(cluster, wanted, None).await.ok();
                version = found.map(|target| target.python).filter(|one| one == preferred);
            }
            self.build_without_packages(version, wanted.image.is_some())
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

    async fn target(
        &self,
        cluster: &impl Inventory,
        wanted: &Wanted<'_>,
        setting: Option<Version>,
    ) -> Result<Target, CliError> {
        let preferred = self.preferred.filter(|_| setting.is_none());
        let version = preferred.map(|(version, _)| version);
        let target = target::choose(cluster, wanted, setting, version, &self.requires_python).await?;
        if let Some((version, file)) = preferred.filter(|(version, _)| *version != target.python) {
            eprintln!(
                "note: {file} asks for Python {version}, but no suitable container has it, so {} is used; \
                 `--image python:{version}-slim` runs that version",
                target.python
            );
        }
        Ok(target)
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
        let (cache, key) = (
            Cache::open()?,
            self.cache_key(None, &UserSettings::default(), embeds, false),
        );
        if let Some((archive, _)) = cache.get(&key) {
            return Ok((Some(archive), constraints));
        }
        let staging = cache.stage()?;
        layout::finish(self, &staging, None, &[], embeds).map_err(file_error(staging.path()))?;
        let (archive, _) = cache.put(&key, staging, Vec::new(), Vec::new()).await?;
        Ok((Some(archive), constraints))
    }

    async fn build_for(&self, exact: Target) -> Result<(Archive, Vec<String>), CliError> {
        let (cache, embeds, portable) = (Cache::open()?, self.uses_quorate(), exact.portable());
        let settings = UserSettings::read(&self.root);
        let key = |target: &Target, by_pip: bool| self.cache_key(Some(target), &settings, embeds, by_pip);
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
        match &self.source {
            Source::Uv(lock) => lock.check(&tools).await?,
            Source::Locked(lock) => lock.check(&self.root).await?,
            _ => {}
        }
        let installer = Installer {
            project: self,
            tools: &tools,
            settings: &settings,
            cache: &cache,
        };
        let Installation {
            staging,
            target,
            wheels,
        } = installer.run(&exact).await?;
        let folders = wheels.iter().filter_map(|wheel| wheel.folder.as_deref());
        let folders = folders.map(Folder::of).collect();
        layout::finish(self, &staging, Some(target.python), &wheels, embeds)
            .map_err(file_error(staging.path()))?;
        match &tools.matching {
            Some(python) => layout::compile(python, &staging).await?,
            None => eprintln!(
                "note: Python {0} is not installed here, so the packages are not precompiled and will import more slowly; \
                 `uv python install {0}` installs it",
                target.python
            ),
        }
        let tags: Vec<_> = wheels.into_iter().map(|wheel| wheel.platforms).collect();
        cache
            .put(&key(&target, by_pip), staging, target.constraints(&tags), folders)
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
