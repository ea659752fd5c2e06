//! Applies an agent's `container` settings to the containers of its pool: networks, mounts, published ports and files.
//!
//! Every step may be repeated until the container has started. Named volumes are never removed.

use std::{collections::HashMap, io};

use bollard::{
    body_try_stream,
    models::{
        self, ContainerCreateBody, MountType, MountVolumeOptions, MountVolumeOptionsDriverConfig, PortBinding,
    },
    query_parameters::UploadToContainerOptionsBuilder,
};
use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt};
use tokio::sync::Mutex;

use super::{
    adoption::archive::Upload,
    connection::{error::CallError, timeouts::Step},
    pools::{PoolEngine, PoolError},
};
use crate::model::{
    BundleId, ContainerSpec, Mount, MountKind, Pool, ProjectSite, RESTORE_DIR, RESTORE_PENDING,
};

/// The content of a bundle, or `None` if the managers have lost it.
type Content = Option<BoxStream<'static, io::Result<Bytes>>>;

/// Whether a pool's containers have the machine's own network, which cannot be combined with others.
fn has_host_network(pool: &Pool) -> bool {
    pool.spec
        .network
        .as_ref()
        .is_some_and(|network| network.as_str() == "host")
}

impl PoolEngine {
    /// Adds the settings of a pool's agent to the request that creates a container.
    pub(super) async fn configure(
        &self,
        body: &mut ContainerCreateBody,
        pool: &Pool,
        site: &ProjectSite<'_>,
    ) -> Result<(), PoolError> {
        let Some(spec) = pool.container.as_deref() else {
            return Ok(());
        };
        // The engine would create a missing one.
        for Mount { source, .. } in spec.mounts.iter().filter(|one| one.kind == MountKind::External) {
            let step = Step::query("inspecting a volume");
            let call = self.connection.docker.inspect_volume(source);
            match self.connection.call(step, call).await {
                Err(error) if error.is_not_found() => {
                    return Err(PoolError::Engine(format!(
                        "the external volume `{source}` does not exist: run `docker volume create {source}` there"
                    )));
                }
                found => drop(found?),
            }
        }
        let kept = self
            .image_volumes(pool, body.image.as_deref().unwrap_or_default())
            .await?;
        let (paths, others): (Vec<_>, Vec<_>) = spec
            .mounts
            .iter()
            .chain(&kept)
            .partition(|one| one.kind == MountKind::Host);
        // Unlike a mount, a bind creates a missing directory, as Compose does.
        let bind = |one: &Mount| {
            format!(
                "{}:{}:{}",
                one.source,
                one.target,
                if one.read_only { "ro" } else { "rw" }
            )
        };
        let mut labels = HashMap::new();
        for one in others
            .iter()
            .filter(|one| one.seed.is_some() || is_restorable(one, site))
        {
            let volume = project_volume(one, site)?;
            if let Some(seeding) = self.begin_seeding(&volume).await? {
                labels.insert(volume, seeding);
            }
        }
        let host = body.host_config.get_or_insert_default();
        host.binds = Some(paths.into_iter().map(bind).collect());
        host.mounts = Some(
            others
                .into_iter()
                .map(|one| mount(one, site, &labels))
                .collect::<Result<_, _>>()?,
        );
        host.extra_hosts = Some(spec.extra_hosts.clone());
        host.cap_add = Some(spec.cap_add.clone());
        host.privileged = Some(spec.privileged);
        host.shm_size = i64::try_from(spec.shm_bytes)
            .ok()
            .filter(|bytes| *bytes > 0)
            .or(host.shm_size);
        if !has_host_network(pool) {
            let ports = port_bindings(spec);
            body.exposed_ports = Some(ports.keys().cloned().collect());
            host.port_bindings = Some(ports);
        }
        body.hostname.clone_from(&spec.hostname);
        body.user.clone_from(&spec.user);
        Ok(())
    }

    /// The project's volumes for the `VOLUME` paths of an image, if the spec asks for them.
    pub async fn image_volumes(&self, pool: &Pool, image: &str) -> Result<Vec<Mount>, PoolError> {
        let Some(spec) = pool.container.as_ref().filter(|spec| spec.keeps_image_volumes) else {
            return Ok(Vec::new());
        };
        let config = self.connection.inspect_image(image).await?.config;
        let paths = config
            .and_then(|config| config.volumes)
            .unwrap_or_default()
            .into_keys();
        let agent = pool.spec.service_agent().unwrap_or_default();
        Ok(spec.image_volumes(agent, paths))
    }

    /// Whether this engine has an image, and that has a `VOLUME` which may hold data.
    pub async fn has_volumes(&self, image: &str) -> Result<bool, PoolError> {
        let config = self.find_pinned(image).await?.and_then(|(_, found)| found.config);
        let paths = config.and_then(|config| config.volumes).unwrap_or_default();
        Ok(paths.keys().any(|path| !Mount::is_disposable(path)))
    }

    /// Connects a created container to its networks, and unpacks its `files` and the seeds of new volumes.
    pub async fn equip(
        &self,
        pool: &Pool,
        name: &str,
        image: &str,
        site: &ProjectSite<'_>,
        read: &(dyn Fn(BundleId) -> Content + Sync),
        turn: &Mutex<()>,
    ) -> Result<(), PoolError> {
        let Some(spec) = pool.container.as_deref() else {
            return Ok(());
        };
        if !has_host_network(pool) {
            if let Some(home) = site.home.filter(|_| !spec.aliases.is_empty()) {
                let id = self.provide_network(&home.network, turn).await?;
                let address = self.fixed_address(&id, site.address).await?;
                self.connect(name, &id, spec, address).await?;
            }
            for network in &spec.networks {
                if self.find_network(network.as_str()).await?.is_none() {
                    return Err(PoolError::Engine(format!(
                        "the external network `{network}` does not exist: create it with `quorate engine network`"
                    )));
                }
                self.connect(name, network.as_str(), spec, None).await?;
            }
        }
        // A mount without a seed ends the seeding too, because its program is about to use the volume. But a reader cannot mark a
        // volume for its restore, so it leaves that to the writer.
        let of_image = self.image_volumes(pool, image).await?;
        let mut volumes = Vec::from_iter(spec.mounts.iter().chain(&of_image));
        volumes.retain(|one| one.kind == MountKind::Volume && !(one.read_only && is_restorable(one, site)));
        volumes.sort_by_key(|one| one.seed.is_none());
        for one in volumes {
            let unpack = async {
                if let Some(seed) = one.seed {
                    self.unpack(name, read(seed)).await?;
                }
                if is_restorable(one, site) {
                    self.unpack(name, Some(stream::iter([restore_mark(one)]).boxed()))
                        .await?;
                }
                Ok(())
            };
            self.finish_seeding(&project_volume(one, site)?, unpack, turn)
                .await?;
        }
        match spec.files {
            Some(files) => self.unpack(name, read(files)).await,
            None => Ok(()),
        }
    }

    async fn unpack(&self, name: &str, files: Content) -> Result<(), PoolError> {
        let lost = "no reachable manager has an intact copy of the mounted files: run `quorate apply` again";
        let body = body_try_stream(files.ok_or_else(|| PoolError::Engine(lost.into()))?);
        let options = UploadToContainerOptionsBuilder::new().path("/").build();
        let request = self
            .connection
            .docker
            .upload_to_container(name, Some(options), body);
        let step = Step::transfer("copying the mounted files");
        if let Err(error) = self.connection.call(step, request).await {
            if error.is_full() || matches!(error, CallError::TimedOut(_)) {
                return Err(error.into());
            }
            let why = PoolError::from(error);
            return Err(PoolError::Engine(format!(
                "cannot copy the mounted files, whose targets must not be in a read-only volume: {why}"
            )));
        }
        Ok(())
    }
}

fn port_bindings(spec: &ContainerSpec) -> models::PortMap {
    let mut all = models::PortMap::new();
    for one in &spec.publish {
        let port = format!("{}/{}", one.port, if one.udp { "udp" } else { "tcp" });
        all.entry(port)
            .or_default()
            .get_or_insert_default()
            .push(PortBinding {
                host_ip: one.host_ip.clone(),
                host_port: (one.host_port > 0).then(|| one.host_port.to_string()),
            });
    }
    all
}

/// The engine's name for a mount of kind `volume`.
fn project_volume(mount: &Mount, site: &ProjectSite<'_>) -> Result<String, PoolError> {
    let home = site
        .home
        .ok_or_else(|| PoolError::Engine("the project has no engine yet".into()))?;
    Ok(home.volume_name(mount))
}

fn is_restorable(mount: &Mount, site: &ProjectSite<'_>) -> bool {
    mount.kind == MountKind::Volume
        && (site.restorable.contains(&mount.source) || site.restorable.contains(&mount.volume_key()))
}

/// The archive that marks a volume as new, so that the runner restores it. The runner may be any user.
fn restore_mark(mount: &Mount) -> io::Result<Bytes> {
    let (mut upload, dir) = (
        Upload::new(),
        format!("{}/{RESTORE_DIR}/", mount.target.trim_end_matches('/')),
    );
    upload.directory(&dir, 0o777, 0)?;
    upload.file(&format!("{dir}{RESTORE_PENDING}"), &[])?;
    upload.into_bytes()
}

/// `labels` has the labels of new volumes, by their names on the engine.
fn mount(
    mount: &Mount,
    site: &ProjectSite<'_>,
    labels: &HashMap<String, HashMap<String, String>>,
) -> Result<models::Mount, PoolError> {
    let source = match mount.kind {
        MountKind::Volume => Some(project_volume(mount, site)?),
        _ => Some(mount.source.clone()).filter(|source| !source.is_empty()),
    };
    let driver = MountVolumeOptionsDriverConfig {
        name: Some("local".into()),
        options: Some(mount.driver_opts.clone().into_iter().collect()),
    };
    let options = MountVolumeOptions {
        // A reader's image must not decide the owner of a volume that its writer will restore.
        no_copy: Some(
            mount.kind == MountKind::Empty
                || mount.seed.is_some()
                || mount.read_only && is_restorable(mount, site),
        ),
        labels: source.as_ref().and_then(|name| labels.get(name)).cloned(),
        driver_config: (!mount.driver_opts.is_empty()).then_some(driver),
        ..Default::default()
    };
    let is_volume = mount.kind != MountKind::Tmpfs;
    Ok(models::Mount {
        typ: Some(if is_volume {
            MountType::VOLUME
        } else {
            MountType::TMPFS
        }),
        source,
        target: Some(mount.target.clone()),
        read_only: Some(mount.read_only),
        volume_options: is_volume.then_some(options),
        ..Default::default()
    })
}
