//! The containers of pools on an engine: their creation and their removal.
//!
//! Each call first looks what is there, so it may be repeated by any leader at any time. Nothing is removed that does not carry the
//! pool's label. As everywhere, an engine's own words go no further than the log.

use std::collections::HashMap;

use bollard::{
    models::{ContainerCreateBody, HealthConfig, HostConfig, Mount, MountType},
    query_parameters::{CreateContainerOptionsBuilder, RemoveContainerOptionsBuilder, StartContainerOptions},
};
use serde_json::json;
use tokio::sync::Mutex;
use zeroize::Zeroizing;

use super::{
    Endpoint, Program, PullFailure,
    adoption::{holder, inside::InsideError},
    connection::{calls::Connection, error::CallError, timeouts::Step},
    switches::ENABLE,
};
use crate::model::{
    EngineUrl, HOLD_SUBCOMMAND, POOL_LABEL, Pool, PoolId, ProjectSite, SHARED_NETWORK, Volume,
};

const DENIED: &str = "the engine denies the request: allow it in its authorization plugin or proxy; the leader's log has the response";
const PORT_TAKEN: &str = "a published port is in use on the engine's machine: stop the program that has it, or publish another port";
const BAD_LAYER: &str =
    "the engine cannot unpack the image, so a layer may be damaged: rebuild and deploy it";
const NO_SUBNET: &str = "the engine has no free subnet for a new network: run `docker network prune`, or extend its `default-address-pools`";

/// Why a pool's container is not there, or still is. It may have been done all the same.
#[derive(Debug, thiserror::Error)]
pub enum PoolError {
    /// The engine did not do it, or did not answer.
    #[error("{0}")]
    Engine(String),
    /// It lacks the image.
    #[error(
        "the image is missing and cannot be pulled: check the image name, and the registry login if it is private"
    )]
    NoImage,
    /// The password would be sent in the clear.
    #[error("the engine is reached over TCP without TLS, which would expose the registry password")]
    Exposed,
    /// Its disk is full.
    #[error("the engine's disk is full")]
    Full,
    /// It refuses the container.
    #[error(
        "cannot start the container: check the pool's `command`, `network`, `resources` and `volumes`, and the leader's log"
    )]
    Refused,
    /// The container has ended.
    #[error("the container exited before it had a runner: give the pool a `command` that keeps running")]
    Ended,
    /// A pull failed for another reason than a missing image.
    #[error("the image cannot be pulled: {0}")]
    Pull(PullFailure),
    /// The managers cannot read a file of an uploaded image.
    #[error("no reachable manager has an intact copy of the uploaded image: run `quorate deploy` again")]
    UploadLost,
    /// The engine refuses an uploaded image.
    #[error(
        "the engine cannot load the uploaded image, so a layer may be damaged: see the leader's log, then rebuild and deploy it"
    )]
    UploadDamaged,
}

impl From<CallError> for PoolError {
    fn from(error: CallError) -> Self {
        let words = error.told();
        match error {
            _ if error.is_full() => Self::Full,
            _ if error.is_denied() => Self::Engine(DENIED.into()),
            _ => Self::Engine(words),
        }
    }
}

fn install_error(error: InsideError) -> PoolError {
    match error {
        InsideError::Call(error) => error.into(),
        other => PoolError::Engine(other.to_string()),
    }
}

/// `USER:PASSWORD` for a registry.
pub type RegistryLogin = Zeroizing<String>;

/// One of a pool's containers, as its engine lists it.
pub(super) struct Listed {
    pub id: String,
    pub name: String,
    state: String,
}

/// An engine on which a pool keeps containers.
pub struct PoolEngine {
    pub(super) connection: Connection,
    pub(super) is_plain_tcp: bool,
    /// The id of the cluster, for the marks of its images.
    pub(super) cluster: String,
}

/// Explains an error from the creation or the start of a container.
pub(super) fn of_making(error: CallError) -> PoolError {
    if let CallError::Refused { words, .. } = &error {
        let causes = [
            ("port is already allocated", PORT_TAKEN),
            // The containerd image store may unpack an image only for its first container.
            ("wrong diff id", BAD_LAYER),
            ("address already in use", PORT_TAKEN),
            ("non-overlapping IPv4 address pool", NO_SUBNET),
            ("address pools have been fully subnetted", NO_SUBNET),
            (
                "no matching entries in",
                "the image does not have the user or group in `user`",
            ),
        ];
        if let Some((_, cause)) = causes.iter().find(|(theirs, _)| words.contains(theirs)) {
            return PoolError::Engine((*cause).into());
        }
    }
    let answered = error.status().is_some() && !error.is_transient() && !error.is_denied();
    match PoolError::from(error) {
        PoolError::Engine(_) if answered => PoolError::Refused,
        other => other,
    }
}

impl PoolEngine {
    /// Connects to the engine that is meant.
    ///
    /// # Errors
    /// When it can't be reached.
    pub async fn open(endpoint: &Endpoint) -> Result<Self, PoolError> {
        let connection = Connection::open(endpoint).await?;
        let is_plain_tcp = matches!(endpoint.url, EngineUrl::Tcp(_));
        Ok(Self {
            connection,
            is_plain_tcp,
            cluster: String::new(),
        })
    }

    /// Whether the latest call has failed only because the engine was unavailable. Its outcome is then unknown.
    pub fn was_interrupted(&self) -> bool {
        self.connection.was_interrupted()
    }

    pub(super) async fn list(&self, pool: PoolId, name: Option<&str>) -> Result<Vec<Listed>, CallError> {
        let (mut all, owner) = (Vec::new(), pool.to_string());
        let filters = json!({"label": [format!("{POOL_LABEL}={owner}")], "name": Vec::from_iter(name)});
        let listing = self.connection.list_with(filters, |one| {
            let is_ours = one
                .labels
                .is_some_and(|labels| labels.get(POOL_LABEL) == Some(&owner));
            let called = super::observed::own_name(one.names);
            let called = called.trim_start_matches('/');
            let id = one
                .id
                .filter(|id| id.len() <= 128 && id.bytes().all(|byte| byte.is_ascii_alphanumeric()));
            if let Some(id) =
                id.filter(|_| is_ours && called.len() <= 63 && name.is_none_or(|name| name == called))
            {
                let state = one.state.filter(|state| state.len() <= 16).unwrap_or_default();
                all.push(Listed {
                    id,
                    name: called.to_owned(),
                    state,
                });
            }
            Ok(())
        });
        listing.await.map(|()| all)
    }

    /// Sees to it that one of a pool's containers is there and runs.
    ///
    /// # Errors
    /// [`PoolError`].
    pub async fn make(
        &self,
        pool: &Pool,
        number: u64,
        digest: &str,
        login: Option<&RegistryLogin>,
    ) -> Result<(), PoolError> {
        self.make_with(pool, number, digest, login, None).await
    }

    /// As [`Self::make`], with the static binary that an image pool needs to keep its containers running.
    ///
    /// # Errors
    /// [`PoolError`].
    pub async fn make_with(
        &self,
        pool: &Pool,
        number: u64,
        digest: &str,
        login: Option<&RegistryLogin>,
        program: Option<&Program>,
    ) -> Result<(), PoolError> {
        let name = pool.member_name(number);
        if !self
            .create(
                pool,
                &name,
                digest,
                login,
                &ProjectSite::default(),
                &Mutex::default(),
            )
            .await?
        {
            return Ok(());
        }
        self.install(pool, &name, digest, login, program).await?;
        self.start(&name).await
    }

    /// Creates a container unless it exists. Returns whether it has yet to be started.
    pub async fn create(
        &self,
        pool: &Pool,
        name: &str,
        digest: &str,
        login: Option<&RegistryLogin>,
        site: &ProjectSite<'_>,
        turn: &Mutex<()>,
    ) -> Result<bool, PoolError> {
        if let Some(found) = self.list(pool.id, Some(name)).await?.pop() {
            return match found.state.as_str() {
                "exited" | "dead" => Err(PoolError::Ended),
                state => Ok(state == "created"),
            };
        }
        let mut body = body(pool, &self.provide(digest, login).await?);
        self.keep_image(&pool.spec.image, digest).await;
        self.configure(&mut body, pool, site).await?;
        if pool
            .spec
            .network
            .as_ref()
            .is_none_or(|name| name.as_str() == SHARED_NETWORK)
        {
            body.host_config.get_or_insert_default().network_mode = self.provide_shared_network(turn).await?;
        }
        let options = CreateContainerOptionsBuilder::new().name(name).build();
        let step = Step::change("creating a container");
        let call = self.connection.docker.create_container(Some(options), body);
        match self.connection.call(step, call).await {
            // The previous leader is creating it. The next attempt finds it, if it belongs to the pool.
            Err(error) if error.status() == Some(409) => Ok(false),
            made => made.map(|_| true).map_err(of_making),
        }
    }

    /// Copies the program that keeps the container of an image pool running.
    pub async fn install(
        &self,
        pool: &Pool,
        name: &str,
        digest: &str,
        login: Option<&RegistryLogin>,
        program: Option<&Program>,
    ) -> Result<(), PoolError> {
        if !pool.spec.is_for_image() {
            return Ok(());
        }
        let program =
            program.ok_or_else(|| PoolError::Engine("adoption is disabled on the leader".into()))?;
        let (image, container) = (self.provide(digest, login).await?, pool.container.as_deref());
        let installed = holder::install(&self.connection, name, &image, program, container).await;
        installed.map_err(install_error)
    }

    pub async fn start(&self, name: &str) -> Result<(), PoolError> {
        let started = self
            .connection
            .docker
            .start_container(name, None::<StartContainerOptions>);
        self.connection
            .call(Step::change("starting a container"), started)
            .await
            .map(drop)
            .map_err(of_making)
    }

    /// Removes those of a pool's containers whose names are `unwanted`, with the volumes that only they have.
    ///
    /// # Errors
    /// When one may still be there.
    pub async fn remove(&self, pool: PoolId, unwanted: impl Fn(&str) -> bool) -> Result<(), PoolError> {
        for one in self
            .list(pool, None)
            .await?
            .iter()
            .filter(|one| unwanted(&one.name))
        {
            let options = RemoveContainerOptionsBuilder::new().force(true).v(true).build();
            let step = Step::change("removing a container");
            let call = self.connection.docker.remove_container(&one.id, Some(options));
            match self.connection.call(step, call).await {
                Err(error) if !error.is_not_found() => return Err(error.into()),
                _ => {}
            }
        }
        Ok(())
    }
}

fn body(pool: &Pool, image: &str) -> ContainerCreateBody {
    let (spec, owner) = (&pool.spec, pool.id.to_string());
    let labels = spec
        .labels
        .iter()
        .chain([(ENABLE, "true"), (POOL_LABEL, owner.as_str())]);
    let limit = |amount: u64| i64::try_from(amount).ok().filter(|amount| *amount > 0);
    let entrypoint = match spec.is_for_image() {
        true => vec![holder::BINARY.to_owned(), HOLD_SUBCOMMAND.to_owned()],
        false => spec.command.clone(),
    };
    ContainerCreateBody {
        image: Some(image.to_owned()),
        entrypoint: (!entrypoint.is_empty()).then_some(entrypoint),
        // The image's health check would fail until an agent runs, and an unhealthy container gets no agents.
        healthcheck: spec.is_for_image().then(|| HealthConfig {
            test: Some(vec!["NONE".into()]),
            ..Default::default()
        }),
        env: Some(
            spec.env
                .iter()
                .map(|(key, value)| format!("{key}={value}"))
                .collect(),
        ),
        labels: Some(
            labels
                .map(|(key, value)| (key.into(), value.into()))
                .collect::<HashMap<_, _>>(),
        ),
        host_config: Some(HostConfig {
            nano_cpus: limit(spec.resources.cpu_millis.saturating_mul(1_000_000)),
            memory: limit(spec.resources.memory_bytes),
            shm_size: limit(spec.shm_bytes),
            network_mode: spec.network.as_ref().map(ToString::to_string),
            mounts: (!spec.volumes.is_empty()).then(|| spec.volumes.iter().map(mount).collect()),
            ..Default::default()
        }),
        ..Default::default()
    }
}

fn mount(volume: &Volume) -> Mount {
    Mount {
        typ: Some(if volume.is_bind() {
            MountType::BIND
        } else {
            MountType::VOLUME
        }),
        source: volume.source.clone(),
        target: Some(volume.target.clone()),
        read_only: Some(volume.read_only),
        ..Default::default()
    }
}
