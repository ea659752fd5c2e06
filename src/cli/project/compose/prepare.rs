//! Builds the images and packs the files of services, and uploads them.
//!
//! Everything is built before anything is sent, so a failed build changes nothing.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde_json::json;

use super::{
    Service, files,
    health::health,
    keys::{Keys, Report},
    policy::Cluster,
    service::{Build, Request},
};
use crate::{
    model::{AgentSpec, BundleId, ContainerSpec, Mount, MountKind, Name},
    project::{
        bundles::{BundleStore, pack::Archive},
        dockerfile::BuiltImage,
    },
    terminal::error::CliError,
};

/// The objects of a project.
#[derive(Default)]
pub(crate) struct Prepared {
    /// The agents, each with the length of its longest chain of dependencies, in that order, and with the single files that it gets
    /// a writable copy of.
    pub agents: Vec<(AgentSpec, usize, Vec<String>)>,
    pub secrets: BTreeMap<Name, Bytes>,
}

/// Completes the specs of fitted services. Without a `store`, the cluster is not changed.
pub(super) async fn prepare(
    cluster: &Cluster,
    mut services: Vec<Service>,
    store: Option<&impl BundleStore>,
) -> Result<Prepared, CliError> {
    let (mut images, mut archives) = (Vec::<(Build, BuiltImage)>::new(), Vec::<Archive>::new());
    for Service { spec, request, .. } in &mut services {
        if let Some(container) = &mut spec.container {
            archives.extend(pack(request, container)?);
        }
        if let Some(build) = request
            .build
            .as_ref()
            .filter(|build| images.iter().all(|(built, _)| built != *build))
        {
            images.push((
                build.clone(),
                BuiltImage::build(&build.recipe, &build.context, cluster.architecture.as_deref()).await?,
            ));
        }
    }
    for (build, image) in &images {
        let upload = match store {
            Some(store) => Some(image.upload(store).await?),
            None => None,
        };
        for Service { spec, request, .. } in services
            .iter_mut()
            .filter(|one| one.request.build.as_ref() == Some(build))
        {
            let current = cluster.agents.get(&spec.name).map(AsRef::as_ref);
            image.assign(spec, upload.clone().map_or_else(|| image.preview(current), Ok)?)?;
            // Quorate restarts an unhealthy replica and Docker does not, so an image's check is used only where it is needed.
            if let Some(check) = image
                .healthcheck()
                .filter(|_| request.needs_health && spec.health.is_none())
            {
                let check = health(&mut Keys::new(
                    json!({"healthcheck": check}),
                    String::new(),
                    &mut Report::default(),
                ));
                spec.health = check.and_then(|mut check| {
                    check.as_object_mut()?.retain(|_, value| !value.is_null());
                    serde_json::from_value(check).ok()
                });
            }
        }
    }
    if let Some(store) = store {
        for archive in &archives {
            store.upload_archive("mounted files", archive).await?;
        }
    }
    let mut prepared = Prepared::default();
    for Service {
        spec, request, wave, ..
    } in services
    {
        let copied_files = request
            .files
            .into_iter()
            .filter(|one| one.is_writable && one.volume.is_none());
        prepared.secrets.extend(request.secret_values);
        prepared
            .agents
            .push((spec, wave, copied_files.map(|one| one.target).collect()));
    }
    Ok(prepared)
}

/// Packs a service's files and the seeds of its volumes, and names the archives in `container`.
fn pack(request: &Request, container: &mut ContainerSpec) -> Result<Vec<Archive>, CliError> {
    let mut archives = Vec::new();
    for seed in &request.seeds {
        let is_its = |one: &Mount| one.kind == MountKind::Volume && one.target == seed.target;
        if let Some(at) = container.mounts.iter().position(is_its) {
            let packed = files::pack(request, std::slice::from_ref(seed), &container.mounts)?;
            container.mounts[at].seed = Some(BundleId(packed.blob.id));
            archives.push(packed);
        }
    }
    if !request.files.is_empty() {
        let packed = files::pack(request, &request.files, &container.mounts)?;
        container.files = Some(BundleId(packed.blob.id));
        archives.push(packed);
    }
    Ok(archives)
}
