//! Decides whether a project is deployed from its Dockerfile, builds the image, and turns its layers into bundles.
//!
//! A project that can also run from a code bundle does so, unless the user asks for the Dockerfile or the agent already runs it.

pub(crate) mod build;
pub(crate) mod config;
pub(crate) mod layers;
mod platform;
mod service;

use std::path::{Path, PathBuf};

pub(crate) use self::{build::Scratch, service::BuiltImage};
use super::{
    directory::{
        Project,
        files::Listing,
        git,
        recipe::{DOCKERFILE, Recipe, Setting},
    },
    drafts::{
        Draft,
        specs::{self, Overrides},
    },
    infer::Sources,
    options::Options,
};
use crate::{model::UPLOAD_REGISTRY, terminal::error::CliError};

/// A deployment from a Dockerfile.
pub(crate) struct Plan {
    pub recipe: Recipe,
    pub root: PathBuf,
    pub drafts: Vec<Draft>,
    pub release: Option<String>,
    /// Whether the user has not asked for it, and the project could also run from a code bundle.
    pub is_optional: bool,
}

/// The recipe that the user has asked for. `Some(None)` is a request not to use a Dockerfile.
fn requested(options: Options<'_>, project: &Project) -> Option<Option<Recipe>> {
    let of_file = |file: &Path, recipe: Recipe| Recipe {
        file: file.to_owned(),
        ..recipe
    };
    let setting = project.settings.dockerfile.clone().map(|setting| match setting {
        Setting::Enabled(is_enabled) => is_enabled.then(Recipe::default),
        Setting::File(file) => Some(of_file(&file, Recipe::default())),
        Setting::Table(recipe) => Some(recipe),
    });
    match options.dockerfile {
        Some(file) => Some(Some(of_file(file, setting.flatten().unwrap_or_default()))),
        None if options.no_dockerfile || options.has_image => Some(None),
        None => setting,
    }
}

/// The project's agents, with a placeholder for an image that the user has not named, and without an inferred command.
fn drafts(options: Options<'_>, project: &Project) -> Result<Vec<Draft>, CliError> {
    let mut project = project.clone();
    project.spec.entry("image").or_insert(UPLOAD_REGISTRY.into());
    project.spec.entry("command").or_insert("".into());
    let sources = Sources {
        location: &project.location,
        dir: &project.location.root,
        listing: &Listing::default(),
    };
    let overrides = Overrides {
        options,
        source: Some(&git::source(&project.location)),
    };
    specs::drafts(&project, &sources, None, &overrides)
}

/// Whether each agent has a command that is given, or that is inferred without a `Procfile` or a framework.
fn runs_from_bundle(project: &Project, drafts: &[Draft]) -> bool {
    let infer = || {
        let (location, dir) = (&project.location, &project.code_dir()?);
        let listing = &project.code(dir)?;
        let sources = Sources {
            location,
            dir,
            listing,
        };
        sources.find_program()
    };
    drafts.iter().all(|draft| !draft.spec.command.is_empty()) || matches!(infer(), Ok(Some(_)))
}

impl Plan {
    /// Decides from the files and the options alone. It is `None` if no Dockerfile may be used.
    pub fn of(options: Options<'_>, project: &Project) -> Result<Option<Self>, CliError> {
        let root = project.location.root.clone();
        let has_default = project.location.script.is_none() && root.join(DOCKERFILE).is_file();
        let (recipe, is_requested) = match requested(options, project) {
            Some(Some(recipe)) => (recipe, true),
            None if has_default => (Recipe::default(), false),
            _ => return Ok(None),
        };
        if !root.join(&recipe.file).is_file() {
            return Err(CliError::usage(
                format!("{} has no file {}", root.display(), recipe.file.display()),
                "name the Dockerfile relative to the project's directory, as in --dockerfile=docker/Dockerfile",
            ));
        }
        let drafts = drafts(options, project)?;
        let names_image = |draft: &Draft| draft.spec.image.as_deref() != Some(UPLOAD_REGISTRY);
        match (drafts.iter().any(names_image), is_requested) {
            (true, true) => Err(CliError::usage(
                "the project has both an `image` and a Dockerfile to build",
                "remove `image`, or pass --no-dockerfile",
            )),
            (true, false) => Ok(None),
            (false, _) => Ok(Some(Self {
                is_optional: !is_requested && runs_from_bundle(project, &drafts),
                recipe,
                root,
                drafts,
                release: project
                    .settings
                    .release
                    .clone()
                    .filter(|line| !line.trim().is_empty()),
            })),
        }
    }

    /// Whether the Dockerfile is used, whatever the cluster runs.
    pub fn is_certain(options: Options<'_>, project: &Project) -> Result<bool, CliError> {
        Ok(Self::of(options, project)?.is_some_and(|plan| !plan.is_optional))
    }
}
