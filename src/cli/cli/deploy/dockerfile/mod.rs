//! Deploys a project from its Dockerfile, without a registry.
//!
//! The user's own `docker build` runs on this machine. The image's layers are uploaded as bundles, so an edit sends only the
//! layers that it changed. The leader then loads the image into the engines of the image policy.
//!
//! A project that can also run from a code bundle does so, unless the user asks for the Dockerfile or the agent already runs it.

mod build;
mod config;
mod layers;
mod service;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
};

use clap::Args;
use serde::Deserialize;
use serde_json::json;
use tokio::time::Instant;

use self::config::ImageConfig;
pub(in crate::cli) use self::{build::Scratch, service::BuiltImage};
use super::{
    DeployArgs, Deployment,
    commands::{Command, strict},
    files::Listing,
    infer::Sources,
    project::Project,
    release::Release,
    specs::{self, Draft, Overrides},
};
use crate::{
    cli::{CliError, output::bytes},
    client::Client,
    model::{AgentSpec, UPLOAD_REGISTRY, text::escaped},
};

const DOCKERFILE: &str = "Dockerfile";

/// The options that choose between a Dockerfile and a code bundle.
#[derive(Debug, Args)]
pub(super) struct DockerfileArgs {
    /// Build the project's Dockerfile, or this file in the project, and upload the image [default: only if no command is
    /// given or inferred]
    #[arg(long, value_name = "FILE", num_args = 0..=1, require_equals = true, default_missing_value = DOCKERFILE, conflicts_with = "image")]
    dockerfile: Option<PathBuf>,
    /// Upload the project's files even if it has a Dockerfile
    #[arg(long, conflicts_with = "dockerfile")]
    no_dockerfile: bool,
}

/// The key `dockerfile` of a project file.
#[derive(Debug, Clone, Deserialize)]
#[serde(
    untagged,
    expecting = "expected true, false, a file's name, or a table with `file`, `target` and `args`"
)]
pub(super) enum Setting {
    Enabled(bool),
    File(PathBuf),
    Table(Recipe),
}

/// The options of `docker build`.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(in crate::cli) struct Recipe {
    pub file: PathBuf,
    pub target: Option<String>,
    pub args: BTreeMap<String, String>,
}

impl Default for Recipe {
    fn default() -> Self {
        Self {
            file: DOCKERFILE.into(),
            target: None,
            args: BTreeMap::new(),
        }
    }
}

/// A deployment from a Dockerfile.
pub(super) struct Plan {
    recipe: Recipe,
    root: PathBuf,
    drafts: Vec<Draft>,
    release: Option<String>,
    /// Whether the user has not asked for it, and the project could also run from a code bundle.
    is_optional: bool,
}

/// The recipe that the user has asked for. `Some(None)` is a request not to use a Dockerfile.
fn requested(args: &DeployArgs, project: &Project) -> Option<Option<Recipe>> {
    let of_file = |file: &Path, recipe: Recipe| Recipe {
        file: file.to_owned(),
        ..recipe
    };
    let setting = project.settings.dockerfile.clone().map(|setting| match setting {
        Setting::Enabled(is_enabled) => is_enabled.then(Recipe::default),
        Setting::File(file) => Some(of_file(&file, Recipe::default())),
        Setting::Table(recipe) => Some(recipe),
    });
    match &args.dockerfile.dockerfile {
        Some(file) => Some(Some(of_file(file, setting.flatten().unwrap_or_default()))),
        None if args.dockerfile.no_dockerfile || args.spec.image.is_some() => Some(None),
        None => setting,
    }
}

/// The project's agents, with a placeholder for an image that the user has not named, and without an inferred command.
fn drafts(args: &DeployArgs, project: &Project) -> Result<Vec<Draft>, CliError> {
    let mut project = project.clone();
    project.spec.entry("image").or_insert(UPLOAD_REGISTRY.into());
    project.spec.entry("command").or_insert("".into());
    let sources = Sources {
        location: &project.location,
        dir: &project.location.root,
        listing: &Listing::default(),
    };
    let overrides = Overrides {
        name: args.name.as_ref(),
        port: args.port,
        flags: &args.spec,
        // An earlier cluster does not allow uploaded images.
        is_v3: true,
        source: Some(&super::git::source(&project.location)),
    };
    specs::drafts(&project, &sources, None, &overrides)
}

/// Whether each agent has a command that is given, or that version 0.2 infers.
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
    fn of(args: &DeployArgs, project: &Project) -> Result<Option<Self>, CliError> {
        let root = project.location.root.clone();
        let has_default = project.location.script.is_none() && root.join(DOCKERFILE).is_file();
        let (recipe, is_requested) = match requested(args, project) {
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
        let drafts = drafts(args, project)?;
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
    pub(super) fn is_certain(args: &DeployArgs, project: &Project) -> Result<bool, CliError> {
        Ok(Self::of(args, project)?.is_some_and(|plan| !plan.is_optional))
    }

    /// The plan for a project that is to be deployed from its Dockerfile.
    pub(super) async fn choose(
        deployment: &Deployment<'_>,
        project: &Project,
    ) -> Result<Option<Self>, CliError> {
        let Some(plan) = Self::of(deployment.args, project)? else {
            return Ok(None);
        };
        if !plan.is_optional {
            return Ok(Some(plan));
        }
        for draft in &plan.drafts {
            match deployment.context.client.agent(&draft.spec.name).await {
                Ok(agent) if agent.spec.image_upload.is_some() => return Ok(Some(plan)),
                // A dry run of a code bundle needs no cluster.
                Err(error) if error.code() != Some("not_found") && !deployment.args.dry_run => {
                    return Err(error.into());
                }
                _ => {}
            }
        }
        eprintln!("the project has a command, so its Dockerfile is not used; pass --dockerfile to build it");
        Ok(None)
    }

    pub(super) async fn deploy(
        mut self,
        deployment: &Deployment<'_>,
        began: Instant,
    ) -> Result<(), CliError> {
        let (client, is_dry_run) = (&deployment.context.client, deployment.args.dry_run);
        if self.root.join("Procfile").is_file() {
            eprintln!("the Dockerfile is built, so the Procfile is not read; pass --no-dockerfile to use it");
        }
        if !is_dry_run {
            check_policy(client).await?;
        }
        let scratch = Scratch::new()?;
        let image = Arc::new(build::run(&self.recipe, &self.root, &scratch).await?);
        let config = ImageConfig::of(&image)?;
        for draft in &mut self.drafts {
            config.complete(draft)?;
            for (field, value) in &draft.inferred {
                eprintln!("inferred {field}: {}", escaped(value));
            }
        }
        if is_dry_run {
            let size = bytes(image.layers.iter().map(|layer| layer.bytes).sum());
            return self.drafts.iter().try_for_each(|Draft { spec, .. }| {
                let (name, layers) = (&spec.name, image.layers.len());
                let text =
                    format!("agent {name} would be deployed with an image of {layers} layer(s) ({size})");
                let data = json!({"name": name, "dry_run": true, "files": [], "spec": spec});
                deployment.context.output.print_result(&text, &data)
            });
        }
        // An unused upload expires, so it can precede the question. The comparison needs its digest.
        let (mut upload, mut sent) = layers::upload(client, image, &config.layers, &scratch).await?;
        // The line runs as written, because the image has its own tools.
        let command = self
            .release
            .map(|line| Command::of(vec!["sh".into(), "-c".into(), strict(&line)]));
        let mut release = Release::of(&self.drafts[0], command)?;
        upload.released = release.is_some();
        let assign = |spec: &mut AgentSpec| {
            (spec.image_digest, spec.image_upload) = (Some(upload.digest()), Some(Box::new(upload.clone())));
        };
        self.drafts.iter_mut().for_each(|draft| assign(&mut draft.spec));
        if let Some(release) = &mut release {
            config.assign(&mut release.job)?;
            assign(&mut release.job);
            release.recall(client, Vec::from_iter(&mut self.drafts)).await?;
        }
        if deployment
            .review(&Vec::from_iter(&self.drafts), self.drafts.len())
            .await?
            && let Some(release) = release
        {
            release
                .run(client, Vec::from_iter(&mut self.drafts), deployment.args.wait)
                .await?;
        }
        for draft in self.drafts {
            deployment
                .roll_out(&draft, None, std::mem::take(&mut sent), began)
                .await?;
        }
        Ok(())
    }
}

/// The managers check this too, but only after the build and the upload.
async fn check_policy(client: &Client) -> Result<(), CliError> {
    let policy = match client.image_policy().await {
        Err(error) if error.status() == Some(404) => None,
        found => found?.policy,
    };
    if policy.is_some_and(|policy| !policy.uploads.is_none()) {
        return Ok(());
    }
    Err(CliError::local(
        "the project is built from its Dockerfile, but the cluster does not allow uploaded images",
        "an admin allows them with `quorate pool images --uploads as-image-user`; to upload the project's files \
         instead, pass --no-dockerfile",
    ))
}
