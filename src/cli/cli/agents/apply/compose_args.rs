//! The options of `apply` and `diff` for Compose files, and the requests that fit a Compose project to the cluster.

use std::collections::BTreeMap;

use clap::Args;

use super::source;
use crate::{
    cli::CliError,
    client::{Client, ClientError},
    prefix::Prefix,
    project::compose::{Cluster, ComposeOptions, Prepared, Services},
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
    pub(in crate::cli) ignore_unsupported: bool,
    /// Also publish the ports that existing agents have not published so far
    #[arg(long, help_heading = "Compose")]
    publish: bool,
    /// The namespace of the project, and of the spec files that are applied with it.
    #[arg(skip)]
    pub(in crate::cli) prefix: Prefix,
}

impl ComposeArgs {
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
        source::report_undeclared(client, &services, own.as_deref()).await;
        let mut prepared = self
            .options()
            .prepare(&cluster, services, uploads.then_some(client))
            .await?;
        if let Some(own) = &own {
            for (spec, ..) in &mut prepared.agents {
                source::label(spec, own);
            }
        }
        Ok(prepared)
    }
}

async fn read_cluster(client: &Client, services: &Services) -> Result<Cluster, ClientError> {
    let is_v3 = client.cluster_status().await?.version >= 3;
    let policy = match is_v3 {
        true => client.image_policy().await?.policy,
        false => None,
    };
    let mut agents = BTreeMap::new();
    for name in services.names() {
        match client.agent(name).await {
            Err(error) if error.code() == Some("not_found") => {}
            found => drop(agents.insert(name.clone(), found?.spec)),
        }
    }
    Ok(Cluster {
        is_v3,
        policy,
        agents,
    })
}
