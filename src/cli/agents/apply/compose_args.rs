//! The options of `apply` and `diff` for Compose files, and the requests that fit a Compose project to the cluster.

use std::collections::BTreeMap;

use clap::Args;
use serde_json::json;

use super::source;
use crate::{
    CliError,
    agents::submit::permission::Permission,
    client::{Client, ClientError, types::Danger},
    model::AgentSpec,
    prefix::Prefix,
    project::{
        compose::{Cluster, ComposeOptions, Prepared, Services},
        drafts::files,
    },
    terminal::units::seconds,
};

/// The options for Compose files.
#[derive(Debug, Default, Args)]
pub struct ComposeArgs {
    /// Prefix of the agents' names [default: $COMPOSE_PROJECT_NAME, the file's `name`, or its directory]
    #[arg(short, long, value_name = "NAME", help_heading = "Compose")]
    project_name: Option<String>,
    /// Include the services of this profile (repeatable) [default: $COMPOSE_PROFILES]
    #[arg(long, value_name = "NAME", help_heading = "Compose")]
    profile: Vec<String>,
    /// Warn about keys that Quorate cannot honour, such as `devices`, instead of rejecting the file
    #[arg(long, help_heading = "Compose")]
    pub(crate) ignore_unsupported: bool,
    /// Also publish the ports that existing agents have not published so far
    #[arg(long, help_heading = "Compose")]
    publish: bool,
    /// Save the services' volumes, so that they are in backups and follow the project [default: for new services]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", help_heading = "Compose")]
    keep_files: Option<bool>,
    /// Start from the last saves on another engine when the engine with the volumes has been down this long, such as 5m; 0 never does
    #[arg(long, value_name = "TIME", value_parser = seconds, help_heading = "Compose")]
    move_after: Option<u64>,
    /// The namespace of the project, and of the spec files that are applied with it.
    #[arg(skip)]
    pub(crate) prefix: Prefix,
}

impl ComposeArgs {
    /// Adds the dangers that these options ask for.
    pub(super) fn extend(&self, permission: Permission) -> Permission {
        permission
            .with(Danger::Replace, self.project_name.is_some())
            .with_flags(self.publish.then(|| json!({"container": {"publish": []}})))
    }

    pub(super) fn options(&self) -> ComposeOptions {
        ComposeOptions {
            project_name: self.project_name.clone(),
            profile: self.profile.clone(),
            ignore_unsupported: self.ignore_unsupported,
            publish: self.publish,
            prefix: self.prefix.clone(),
        }
    }

    /// Fits the services to the cluster, and builds their images. With `uploads`, the images and files are also sent.
    pub(super) async fn prepare(
        &self,
        client: &Client,
        services: Services,
        uploads: bool,
    ) -> Result<Prepared, CliError> {
        if services.names().next().is_none() {
            return Ok(Prepared::default());
        }
        let cluster = read_cluster(client, &services).await?;
        let own = source::of(&services).await;
        source::report_undeclared(client, &services, own.as_ref().map(|own| own.source.as_str())).await;
        let mut prepared = self
            .options()
            .prepare(&cluster, services, uploads.then_some(client))
            .await?;
        if let Some(own) = &own {
            for (spec, ..) in &mut prepared.agents {
                source::label(spec, own);
            }
        }
        self.keep_volumes(&cluster, &mut prepared);
        Ok(prepared)
    }

    /// Sets the `files` of the services. An existing one is unchanged without a flag.
    fn keep_volumes(&self, cluster: &Cluster, prepared: &mut Prepared) {
        let is_asked = self.keep_files.is_some() || self.move_after > Some(0);
        let mut specs = Vec::from_iter(prepared.agents.iter_mut().map(|(spec, ..)| spec));
        for spec in &mut specs {
            let is_own = spec.files.is_some();
            let current = cluster.agents.get(&spec.name).map(|current| &**current);
            let needs_files = is_asked && files::may_have_volumes(spec);
            files::complete(spec, current, needs_files);
            if let Some(files) = &mut spec.files {
                files.keep = self.keep_files.filter(|_| !is_own).unwrap_or(files.keep);
                let seconds = self
                    .move_after
                    .map(|seconds| seconds.try_into().unwrap_or(u32::MAX));
                files.move_after_seconds = seconds.or(files.move_after_seconds);
            }
        }
        // Only a service that is alone in its file has no host name.
        let is_whole = specs
            .iter()
            .flat_map(|spec| &spec.container)
            .all(|one| one.aliases.is_empty());
        let is_held = |spec: &AgentSpec| {
            let mut stored = spec.clone();
            if !cluster.agents.contains_key(&spec.name) {
                stored.add_defaults(cluster.version);
            }
            stored.holds_direct_connections()
        };
        files::fit_volumes(&mut specs, is_whole, is_held)
            .iter()
            .for_each(|line| eprintln!("{line}"));
    }
}

async fn read_cluster(client: &Client, services: &Services) -> Result<Cluster, ClientError> {
    let images = client.image_policy().await?;
    let mut agents = BTreeMap::new();
    for name in services.names() {
        match client.agent(name).await {
            Err(error) if error.code() == Some("not_found") => {}
            found => drop(agents.insert(name.clone(), found?.spec)),
        }
    }
    Ok(Cluster {
        policy: images.policy,
        architecture: images.architecture,
        version: client.cluster_status().await?.version,
        agents,
    })
}
