//! Resolves tags to digests, and pulls images. The engine talks to the registry; a manager never does.

use std::time::Duration;

use bollard::{
    auth::DockerCredentials,
    errors::Error as Bollard,
    query_parameters::{CreateImageOptionsBuilder, TagImageOptionsBuilder},
};
use futures::TryStreamExt as _;
use tokio::time::timeout;

use super::Mark;
use crate::{
    engine::{
        connection::{error::CallError, responses::Image},
        pools::{PoolEngine, PoolError, RegistryLogin, changed},
    },
    model::{repository, sha256_of, text::sanitize},
};

/// The time limit of a pull. The engine keeps the layers that have arrived for the next attempt.
const PULL: Duration = Duration::from_secs(600);

/// The time limit of a registry while a deploy waits. Clients allow 5 s for the whole request.
const RESOLVE: Duration = Duration::from_millis(3500);

/// The same while only a pool waits.
const RESOLVE_FOR_POOL: Duration = Duration::from_secs(30);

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
    /// It did not finish in time.
    #[error("the pull did not finish within 10 minutes; it continues with the layers that have arrived")]
    Slow,
    /// Any other cause.
    #[error("the leader's log has the engine's error")]
    Other,
}

/// The phrases of Docker, containerd and Podman for each cause. The first match counts. `None` is an image that does not exist.
const CAUSES: [(&str, Option<PullFailure>); 7] = [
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
    // Docker Hub does not tell a private repository from a missing one.
    (
        "does not exist|manifest unknown|not found|no such repository",
        None,
    ),
    (
        "unauthorized|no basic auth credentials|authentication required|denied|forbidden",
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

/// Once a pull has begun, the engine reports an error inside the body of its 200.
pub(super) fn pull_error(image: &str, error: Bollard) -> PoolError {
    let words = match error {
        Bollard::DockerStreamError { error } => error,
        error => match CallError::from(error) {
            CallError::Refused { words, .. } => words,
            other => return other.into(),
        },
    };
    tracing::warn!(image, detail = sanitize(&words, 500), "cannot pull an image");
    let words = words.to_lowercase();
    if words.contains("no space left") {
        return PoolError::Full;
    }
    let matches = |phrases: &str| phrases.split('|').any(|phrase| words.contains(phrase));
    match CAUSES.iter().find(|(phrases, _)| matches(phrases)) {
        Some((_, cause)) => cause.map_or(PoolError::NoImage, PoolError::Pull),
        None => PoolError::Pull(PullFailure::Other),
    }
}

/// A repository as an engine writes it: without the default registry and its default namespace.
fn familiar(repository: &str) -> &str {
    let name = repository.strip_prefix("docker.io/").unwrap_or(repository);
    name.strip_prefix("library/").unwrap_or(name)
}

/// Picks the reference to pin from what an engine reports. Every other engine will pull it, so it must not name another repository.
fn own_digest(image: &str, repo_digests: Vec<String>, id: Option<String>) -> Option<String> {
    let is_of_repository = |pinned: &String| {
        pinned.split_once('@').is_some_and(|(name, digest)| {
            familiar(name) == familiar(repository(image)) && sha256_of(digest).is_some()
        })
    };
    let pinned = repo_digests.into_iter().find(is_of_repository);
    pinned.or(id.filter(|id| sha256_of(id).is_some()))
}

impl PoolEngine {
    /// The digest of an image, which is pulled if the engine lacks it. One that came from no registry goes by its id.
    ///
    /// # Errors
    /// [`PoolError`].
    pub async fn digest(&self, image: &str, login: Option<&RegistryLogin>) -> Result<String, PoolError> {
        let local = self.local_digest(image).await?;
        let is_built_here = self.is_built_here(image, local.as_deref(), login).await?;
        let wanted = match image.split_once('@') {
            Some((_, digest)) => Some(digest.to_owned()),
            None if is_built_here => None,
            None => self.ask_registry(image, login, RESOLVE_FOR_POOL).await,
        };
        if let Some(digest) = wanted {
            let pinned = format!("{}@{digest}", repository(image));
            if self.find(&pinned).await?.is_none() {
                self.pull_pinned(&pinned, login).await?;
            }
            return Ok(pinned);
        }
        if let Some(local) = local {
            return Ok(local);
        }
        // Some engines cannot ask a registry for a digest. For the others, this finds out why the registry did not answer.
        self.pull(image, login).await?;
        self.local_digest(image).await?.ok_or(PoolError::NoImage)
    }

    /// The digest that a tag has now, as `sha256:HEX`. It pulls nothing. `previous` is the digest of the agent's last deploy.
    /// The result is `None` if the engine cannot tell.
    ///
    /// An image that was built on the engine takes precedence over the registry, as it does for `docker run`.
    #[doc(hidden)]
    pub async fn resolve(
        &self,
        image: &str,
        login: Option<&RegistryLogin>,
        previous: Option<&str>,
    ) -> Result<Option<String>, PoolError> {
        let local = self.local_digest(image).await?;
        if self.is_built_here(image, local.as_deref(), login).await? {
            return Ok(local
                .as_deref()
                .and_then(|local| local.rsplit('@').next())
                .map(str::to_owned));
        }
        if let Some(digest) = self.ask_registry(image, login, RESOLVE).await {
            return Ok(Some(digest));
        }
        let local = local.as_deref().and_then(|local| local.split_once('@'));
        let Some((_, local)) = local.filter(|(_, digest)| sha256_of(digest).is_some()) else {
            return Ok(None);
        };
        // Quorate pulls by digest, so the engine's tag may be older than the image that it has brought.
        if let Some(previous) = previous {
            let found = self
                .find_pinned(&format!("{}@{previous}", repository(image)))
                .await?;
            let is_marked = |tags: Vec<String>| tags.iter().any(|tag| Mark::parse(tag).is_some());
            if found.is_none_or(|(_, found)| found.repo_tags.is_some_and(is_marked)) {
                return Ok(None);
            }
        }
        Ok(Some(local.to_owned()))
    }

    /// Whether the engine's image with the digest `local` came from no registry.
    ///
    /// The containerd image store gives every image a digest, which is also its id. Only the registry can tell there.
    async fn is_built_here(
        &self,
        image: &str,
        local: Option<&str>,
        login: Option<&RegistryLogin>,
    ) -> Result<bool, PoolError> {
        let Some((pinned, (_, digest))) = local.zip(local.and_then(|local| local.split_once('@'))) else {
            return Ok(local.is_some());
        };
        let id = self.find(image).await?.and_then(|found| found.id);
        Ok(id.as_deref() == Some(digest) && self.ask_registry(pinned, login, RESOLVE).await.is_none())
    }

    /// Makes sure that the engine has a pinned image, and returns a reference to it.
    #[doc(hidden)]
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
    async fn find_pinned(&self, pinned: &str) -> Result<Option<(String, Image)>, CallError> {
        let id = pinned.split_once('@').map(|(_, id)| id);
        for reference in [pinned].into_iter().chain(id) {
            if let Some(found) = self.find(reference).await? {
                return Ok(Some((reference.to_owned(), found)));
            }
        }
        Ok(None)
    }

    /// `name@digest` of an image that the engine has, or its id if it came from no registry.
    async fn local_digest(&self, image: &str) -> Result<Option<String>, PoolError> {
        let Some(found) = self.find(image).await? else {
            return Ok(None);
        };
        let digest = own_digest(image, found.repo_digests.unwrap_or_default(), found.id);
        let invalid = || PoolError::Engine("the engine reported no valid digest for the image".into());
        digest.map(Some).ok_or_else(invalid)
    }

    async fn ask_registry(
        &self,
        image: &str,
        login: Option<&RegistryLogin>,
        within: Duration,
    ) -> Option<String> {
        let docker = &self.connection.docker;
        let asked = timeout(
            within,
            docker.inspect_registry_image(image, self.credentials(login).ok()?),
        );
        let detail = match asked.await {
            Ok(Ok(found)) => return found.descriptor.digest.filter(|one| sha256_of(one).is_some()),
            Ok(Err(error)) => CallError::from(error).detail(),
            Err(_) => format!("no response within {within:?}"),
        };
        tracing::warn!(image, detail, "cannot ask the registry for the digest of a tag");
        None
    }

    fn credentials(&self, login: Option<&RegistryLogin>) -> Result<Option<DockerCredentials>, PoolError> {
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
        let options = TagImageOptionsBuilder::new()
            .repo(repository(pinned))
            .tag(&Mark::tag(&self.cluster, digest))
            .build();
        if let Err(error) = changed(self.connection.docker.tag_image(pinned, Some(options))).await {
            let detail = error.detail();
            tracing::warn!(
                image = pinned,
                detail,
                "cannot tag an image, so it will not be removed"
            );
        }
        Ok(())
    }

    async fn pull(&self, image: &str, login: Option<&RegistryLogin>) -> Result<(), PoolError> {
        let credentials = self.credentials(login)?;
        // Without a tag or a digest the engine would pull all tags.
        let tag = if repository(image) == image { "latest" } else { "" };
        let options = CreateImageOptionsBuilder::new()
            .from_image(image)
            .tag(tag)
            .build();
        let docker = &self.connection.docker;
        let progress = docker.create_image(Some(options), None, credentials);
        let pulled = timeout(PULL, progress.try_for_each(async |_| Ok(()))).await;
        let pulled = pulled.map_err(|_| PoolError::Pull(PullFailure::Slow))?;
        pulled.map_err(|error| pull_error(image, error))
    }
}

#[cfg(test)]
mod tests {
    use super::own_digest;

    #[test]
    fn an_engine_cannot_name_another_repository() {
        let digest = format!("sha256:{}", "ab".repeat(32));
        let (own, other) = (format!("app@{digest}"), format!("other.example/x@{digest}"));
        let pick = |listed: &str, id: &str| {
            own_digest("docker.io/library/app:1", vec![listed.into()], Some(id.into()))
        };
        assert_eq!(pick(&own, &digest).as_ref(), Some(&own));
        assert_eq!(pick(&other, &digest).as_ref(), Some(&digest));
        assert_eq!(pick(&other, &other), None);
        assert_eq!(pick(&format!("app@{other}"), "sha256:"), None);
    }
}
