//! Pulls images, and explains a registry's refusals. The engine talks to the registry; a manager never does.

use std::{
    collections::HashMap,
    hash::{BuildHasher as _, RandomState},
    time::Duration,
};

use bollard::{
    auth::DockerCredentials, errors::Error as Bollard, models::CreateImageInfo,
    query_parameters::CreateImageOptionsBuilder,
};
use futures::{StreamExt as _, stream::BoxStream};
use tokio::time::{Instant, timeout_at};

use super::digest_in;
use crate::{
    connection::{error::CallError, responses::Image, timeouts::Step},
    model::{UPLOAD_REGISTRY, registry_of, repository, sha256_of, text::sanitize},
    pools::{PoolEngine, PoolError, RegistryLogin},
};

/// How long a pull may make no progress. The engine keeps the layers that have arrived for the next attempt.
const STALL: Duration = Duration::from_secs(600);

/// The most layers whose progress is tracked.
const MAX_LAYERS: usize = 1_024;

/// Why a pull failed. The engine's own text goes only to the manager's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PullFailure {
    /// The registry limits the rate of pulls.
    #[error("the registry's rate limit is reached: wait, or add a login for the registry")]
    RateLimit,
    /// The image has no build for the engine.
    #[error("it has no build for the engine's platform: use an image for that architecture")]
    Platform,
    /// The registry wants a login, or another one.
    #[error("the registry requires a login, or rejects this one: check the secret with its `USER:PASSWORD`")]
    Login,
    /// The TLS handshake with the registry failed.
    #[error(
        "the engine does not trust the registry's certificate, or the registry has no TLS: check the engine's settings"
    )]
    Tls,
    /// The registry does not respond.
    #[error("the engine cannot reach the registry: check its name, and the engine's network and proxy")]
    Unreachable,
    /// A checksum does not match.
    #[error("a layer in the registry is damaged: push the image again")]
    Damaged,
    /// It has stalled.
    #[error("the pull made no progress for 10 minutes; it continues with the layers that have arrived")]
    Slow,
    /// Any other cause.
    #[error("the leader's log has the engine's error")]
    Other,
    /// The registry responds with status 500, 502, 503 or 504.
    #[error("the registry reports a server error: wait, or check its status")]
    ServerError,
}

/// The phrases of Docker, containerd and Podman for each cause. The first match counts. `None` is an image that does not exist.
const CAUSES: [(&str, Option<PullFailure>); 9] = [
    (
        "500 internal server|502 bad gateway|service unavailable|504 gateway time",
        Some(PullFailure::ServerError),
    ),
    (
        "toomanyrequests|too many requests|rate limit",
        Some(PullFailure::RateLimit),
    ),
    (
        "no matching manifest|no match for platform|cannot be used on this platform|no image found in",
        Some(PullFailure::Platform),
    ),
    (
        "verification failed|unexpected commit digest|digest did not match",
        Some(PullFailure::Damaged),
    ),
    // containerd adds that the repository may not exist.
    ("no basic auth credentials", Some(PullFailure::Login)),
    // Docker Hub does not tell a private repository from a missing one.
    (
        "does not exist|manifest unknown|not found|no such repository",
        None,
    ),
    (
        "unauthorized|authentication required|denied|forbidden",
        Some(PullFailure::Login),
    ),
    (
        "x509|certificate|http response to https client",
        Some(PullFailure::Tls),
    ),
    (
        "dial tcp|no such host|connection re|timeout|deadline exceeded|unreachable",
        Some(PullFailure::Unreachable),
    ),
];

pub(super) fn pull_error(image: &str, error: impl Into<CallError>) -> PoolError {
    let error: CallError = error.into();
    let is_full = error.is_full();
    let words = match error {
        CallError::Refused { words, .. } if !is_full => words,
        other => return other.into(),
    };
    tracing::warn!(image, detail = sanitize(&words, 500), "cannot pull an image");
    let words = words.to_lowercase();
    let matches = |phrases: &str| phrases.split('|').any(|phrase| words.contains(phrase));
    match CAUSES.iter().find(|(phrases, _)| matches(phrases)) {
        Some((_, cause)) => cause.map_or(PoolError::NoImage, PoolError::Pull),
        None => PoolError::Pull(PullFailure::Other),
    }
}

/// Reads the progress of a pull. Returns whether it has finished, as opposed to stalled.
pub(super) async fn follow(
    mut progress: BoxStream<'_, Result<CreateImageInfo, Bollard>>,
) -> Result<bool, Bollard> {
    let (hasher, mut layers) = (RandomState::new(), HashMap::new());
    let mut deadline = Instant::now() + STALL;
    while let Ok(next) = timeout_at(deadline, progress.next()).await {
        let Some(line) = next.transpose()? else {
            return Ok(true);
        };
        // A line that repeats the previous state of its layer is no progress.
        let state = hasher.hash_one((
            line.status,
            line.progress_detail.and_then(|detail| detail.current),
        ));
        if layers.len() < MAX_LAYERS && layers.insert(hasher.hash_one(line.id), state) != Some(state) {
            deadline = Instant::now() + STALL;
        }
    }
    Ok(false)
}

impl PoolEngine {
    /// Makes sure that the engine has a pinned image, and returns a reference to it.
    pub async fn provide(&self, pinned: &str, login: Option<&RegistryLogin>) -> Result<String, PoolError> {
        if let Some((reference, _)) = self.find_pinned(pinned).await? {
            return Ok(reference);
        }
        self.pull_pinned(pinned, login).await?;
        Ok(pinned.to_owned())
    }

    pub(super) async fn find(&self, reference: &str) -> Result<Option<Image>, CallError> {
        match self.connection.inspect_image(reference).await {
            Err(error) if error.is_not_found() => Ok(None),
            found => found.map(Some),
        }
    }

    /// A local image is pinned as `name@id`, which no engine resolves once its tag has moved. So the id is tried too.
    pub(crate) async fn find_pinned(&self, pinned: &str) -> Result<Option<(String, Image)>, CallError> {
        let id = pinned.split_once('@').map(|(_, id)| id);
        for reference in [pinned].into_iter().chain(id) {
            if let Some(found) = self.find(reference).await? {
                return Ok(Some((reference.to_owned(), found)));
            }
        }
        // In the classic image store, `docker rmi` of a tag also drops the digest, and only the mark still has it.
        let marks = match self.list_marks().await {
            Err(error) if error.is_transient() => return Err(error),
            listed => listed.unwrap_or_default(),
        };
        let Some(mark) = marks
            .into_iter()
            // An upload may belong to another namespace, so it never stands in for a named image.
        .filter(|mark| registry_of(&mark.reference) != UPLOAD_REGISTRY)
.find(|mark| Some(mark.digest) == digest_in(pinned))
        else {
            return Ok(None);
        };
        let found = self.find(&mark.reference).await?;
        Ok(found.map(|found| (mark.reference, found)))
    }

    pub(super) fn credentials(
        &self,
        login: Option<&RegistryLogin>,
    ) -> Result<Option<DockerCredentials>, PoolError> {
        if login.is_some() && self.is_plain_tcp {
            return Err(PoolError::Exposed);
        }
        let login = login.and_then(|login| login.trim_end().split_once(':'));
        Ok(login.map(|(user, password)| DockerCredentials {
            username: Some(user.to_owned()),
            password: Some(password.to_owned()),
            ..Default::default()
        }))
    }

    /// Pulls `name@digest`, which moves no tag, and marks the image.
    async fn pull_pinned(&self, pinned: &str, login: Option<&RegistryLogin>) -> Result<(), PoolError> {
        self.pull(pinned, login).await?;
        let Some(digest) = pinned.split_once('@').and_then(|(_, digest)| sha256_of(digest)) else {
            return Ok(());
        };
        // The engine drops the digest together with the last tag of the same repository.
        if let Err(error) = self.add_mark(pinned, repository(pinned), digest).await {
            let detail = error.detail();
            tracing::warn!(
                image = pinned,
                detail,
                "cannot tag an image, so it will not be removed"
            );
        }
        Ok(())
    }

    pub(super) async fn pull(&self, image: &str, login: Option<&RegistryLogin>) -> Result<(), PoolError> {
        let credentials = self.credentials(login)?;
        // Without a tag or a digest the engine would pull all tags.
        let tag = if repository(image) == image { "latest" } else { "" };
        let options = CreateImageOptionsBuilder::new()
            .from_image(image)
            .tag(tag)
            .build();
        let docker = &self.connection.docker;
        let progress = docker.create_image(Some(options), None, credentials);
        let pulled = self
            .connection
            .call(Step::transfer("pulling the image"), follow(progress.boxed()));
        match pulled.await {
            Ok(true) => Ok(()),
            Ok(false) => Err(PoolError::Pull(PullFailure::Slow)),
            Err(error) => Err(pull_error(image, error)),
        }
    }
}
