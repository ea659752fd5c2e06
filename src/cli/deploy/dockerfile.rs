//! Deploys a project from its Dockerfile, without a registry.
//!
//! The user's own `docker build` runs on this machine. The image's layers are uploaded as bundles, so an edit sends only the
//! layers that it changed. The leader then loads the image into the engines of the image policy.

use std::{path::PathBuf, sync::Arc};

use clap::Args;
use serde_json::json;
use tokio::time::Instant;

use super::Deployment;
use crate::{
    CliError,
    agents::apply::quota::reordered,
    client::Client,
    model::{AgentSpec, text::escaped},
    output::bytes,
    project::{
        directory::{Project, recipe::DOCKERFILE},
        dockerfile::{Plan, Scratch, build, config::ImageConfig, layers},
        drafts::{Draft, env_files, release::Release},
        infer::commands::{Command, strict},
    },
};

/// The options that choose between a Dockerfile and a code bundle.
#[derive(Debug, Args)]
pub(super) struct DockerfileArgs {
    /// Build the project's Dockerfile, or this file in the project, and upload the image [default: as the agent was
    /// deployed; for a new one, only if no command is given or inferred]
    #[arg(long, value_name = "FILE", num_args = 0..=1, require_equals = true, default_missing_value = DOCKERFILE, conflicts_with = "image")]
    pub dockerfile: Option<PathBuf>,
    /// Upload the project's files even if it has a Dockerfile
    #[arg(long, conflicts_with = "dockerfile")]
    pub no_dockerfile: bool,
}

impl Plan {
    /// The plan for a project that is to be deployed from its Dockerfile.
    pub(super) fn choose(deployment: &Deployment<'_>, project: &Project) -> Result<Option<Self>, CliError> {
        let plan = Self::of(deployment.args.options(), project)?;
        if plan.as_ref().is_some_and(|plan| plan.is_optional) {
            eprintln!(
                "the project runs from its files, so its Dockerfile is not used; pass --dockerfile to build it"
            );
            return Ok(None);
        }
        Ok(plan)
    }

    pub(super) async fn deploy(
        mut self,
        deployment: &Deployment<'_>,
        project: &Project,
        began: Instant,
    ) -> Result<(), CliError> {
        let (client, is_dry_run) = (&deployment.context.client, deployment.args.dry_run);
        if self.root.join("Procfile").is_file() {
            eprintln!("the Dockerfile is built, so the Procfile is not read; pass --no-dockerfile to use it");
        }
        // A dry run needs no cluster.
        let architecture = match is_dry_run {
            true => None,
            false => check_policy(client).await?,
        };
        let scratch = Scratch::new()?;
        let image = Arc::new(build::run(&self.recipe, &self.root, architecture.as_deref(), &scratch).await?);
        let config = ImageConfig::of(&image)?;
        for draft in &mut self.drafts {
            config.complete(draft)?;
            if let Some(warning) = env_files::outside_image(&self.root, &self.recipe, draft) {
                eprintln!("warning: {}", escaped(&warning));
            }
            for (field, value) in &draft.inferred {
                eprintln!("inferred {field}: {}", escaped(value));
            }
        }
        Box::pin(deployment.keep_volumes(&mut self.drafts)).await?;
        if is_dry_run {
            let size = bytes(image.layers.iter().map(|layer| layer.bytes).sum());
            self.drafts.iter().try_for_each(|Draft { spec, .. }| {
                let (name, layers) = (&spec.name, image.layers.len());
                let text =
                    format!("agent {name} would be deployed with an image of {layers} layer(s) ({size})");
                let data = json!({"name": name, "dry_run": true, "files": [], "spec": spec});
                deployment.context.output.print_result(&text, &data)
            })?;
            let drafts = Vec::from_iter(&self.drafts);
            super::plan::check_overrides(project, &drafts)?;
            return Box::pin(deployment.order_within_quota(&drafts, None))
                .await
                .map(drop);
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
        let declared = Vec::from_iter(&mut self.drafts);
        let leftovers = deployment.group(project, declared).await?;
        if let Some(release) = &mut release {
            config.assign(&mut release.job)?;
            assign(&mut release.job);
            release.entry_point = Some(config.entry_point());
            release.recall(client, Vec::from_iter(&mut self.drafts)).await?;
        }
        let drafts = Vec::from_iter(&self.drafts);
        let order = Box::pin(deployment.order_within_quota(&drafts, release.as_ref())).await?;
        let reviewed = Box::pin(deployment.review(&drafts, drafts.len())).await?;
        if reviewed.starts_anew
            && let Some(release) = release
        {
            release
                .run(client, Vec::from_iter(&mut self.drafts), deployment.args)
                .await?;
        }
        let agents = self.drafts.iter().zip(reviewed.agents).collect();
        for (draft, approved) in reordered(agents, &order) {
            deployment
                .roll_out(draft, approved, None, std::mem::take(&mut sent), began)
                .await?;
        }
        leftovers.report();
        Ok(())
    }
}

/// Checks that uploads are allowed, which the managers do only after the build and the upload. Returns the architecture to build for.
async fn check_policy(client: &Client) -> Result<Option<String>, CliError> {
    let images = client.image_policy().await?;
    if images.policy.is_some_and(|policy| !policy.uploads.is_none()) {
        return Ok(images.architecture);
    }
    Err(CliError::local(
        "the project is built from its Dockerfile, but the cluster does not allow uploaded images",
        "an admin allows them with `quorate pool images --uploads as-image-user`; to upload the project's files \
         instead, pass --no-dockerfile",
    ))
}
