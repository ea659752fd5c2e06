//! Decides whether a project is deployed from its Dockerfile, builds the image, and turns its layers into bundles.
//!
//! An existing agent keeps its kind of deployment until a flag asks for the other. A new project that can also run from a code
//! bundle does so, unless the user asks for the Dockerfile.

pub(crate) mod build;
pub(crate) mod config;
pub(crate) mod context;
pub(crate) mod layers;
mod platform;
mod service;

use std::path::{Component, Path, PathBuf};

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
    spec::overrides::dockerfile_option,
};
use crate::{model::UPLOAD_REGISTRY, terminal::error::CliError};

/// A deployment from a Dockerfile.
pub(crate) struct Plan {
    pub recipe: Recipe,
    pub root: PathBuf,
    pub drafts: Vec<Draft>,
    pub release: Option<String>,
    /// Whether the user has not asked for it, and the project runs from a code bundle instead.
    pub is_optional: bool,
}

/// The file that a flag has asked for, now or in an earlier deployment. `Some(None)` is a request not to use a Dockerfile.
fn flagged<'a>(options: Options<'a>, project: &'a Project) -> Option<Option<&'a Path>> {
    if options.dockerfile.is_some() || options.no_dockerfile || options.has_image {
        return Some(options.dockerfile);
    }
    let mut existing = project.existing.iter();
    let file = Path::new(existing.find_map(|spec| dockerfile_option(spec, options.unset))?);
    // The path comes from the cluster, which must not choose a file outside the project.
    let is_inside = file
        .components()
        .all(|part| matches!(part, Component::Normal(_) | Component::CurDir));
    is_inside.then(|| Some(file).filter(|file| !file.as_os_str().is_empty()))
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
    match flagged(options, project) {
        Some(file) => Some(file.map(|file| of_file(file, setting.flatten().unwrap_or_default()))),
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
    /// It is `None` if no Dockerfile may be used.
    pub fn of(options: Options<'_>, project: &Project) -> Result<Option<Self>, CliError> {
        let plan = Self::of_files(options, project)?;
        let built = project.existing.iter().find(|spec| spec.image_upload.is_some());
        let bundled = project.existing.iter().find(|spec| spec.bundles.is_some());
        if flagged(options, project).is_some() {
            return Ok(plan);
        }
        // The other kind has other paths, so the agent would start without its files.
        match (plan, built, bundled) {
            (Some(plan), Some(_), _) => Ok(Some(Self {
                is_optional: false,
                ..plan
            })),
            (None, Some(spec), _) => Err(CliError::usage(
                format!(
                    "agent {} was built from a Dockerfile, but the project no longer uses one",
                    spec.name
                ),
                "pass --dockerfile=FILE to build one, or --no-dockerfile to switch to the project's files",
            )),
            (Some(_), None, Some(spec)) if requested(options, project).is_some() => Err(CliError::usage(
                format!(
                    "agent {} runs from the project's files, but the project now sets `dockerfile`",
                    spec.name
                ),
                "pass --dockerfile to switch to the Dockerfile, or --no-dockerfile to stay",
            )),
            (Some(plan), None, Some(_)) => Ok(Some(Self {
                is_optional: true,
                ..plan
            })),
            (plan, ..) => Ok(plan),
        }
    }

    /// Decides as for a new agent.
    fn of_files(options: Options<'_>, project: &Project) -> Result<Option<Self>, CliError> {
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

    /// Whether the Dockerfile is used.
    pub fn is_certain(options: Options<'_>, project: &Project) -> Result<bool, CliError> {
        Ok(Self::of(options, project)?.is_some_and(|plan| !plan.is_optional))
    }
}
