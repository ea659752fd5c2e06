//! Resolves a tag to a digest. The engine talks to the registry; a manager never does.
//!
//! An image that was built on the engine takes precedence over the registry, as it does for `docker run`. A pulled one does not:
//! Quorate pulls by digest, so the engine's tag may be much older than the image that an agent runs. A failed request to the
//! registry says nothing about which of the two an image is.

use std::time::Duration;

use tokio::time::Instant;

use super::{
    Mark, familiar,
    keep::{KEPT_REGISTRY, former_tag_repository},
};
use crate::{
    connection::{responses::Image, timeouts::Step},
    model::{registry_of, repository, sha256_of},
    pools::{PoolEngine, PoolError, RegistryLogin},
};

/// The time limit of a registry while a deploy waits. A client may wait only 5 s for the whole request.
const REGISTRY: Duration = Duration::from_millis(3500);

/// The same while only a pool waits, and the most that a busy engine gets.
const REGISTRY_AT_MOST: Duration = Duration::from_secs(30);

/// A request to a registry gets this many times the duration of a local inspection in addition, which matters on a busy engine.
const SLOWDOWN: u32 = 10;

/// How an image got onto an engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Origin {
    /// It was built, imported or renamed there.
    Local,
    /// It was pulled from its repository, or pushed to it.
    Registry,
    Unknown,
}

/// The image that has a tag on the engine.
struct Tagged {
    /// `name@digest`, or its id.
    reference: String,
    origin: Origin,
    created: Option<String>,
}

impl Tagged {
    fn of(image: &str, found: Image) -> Option<Self> {
        let reference = own_digest(image, found.repo_digests.unwrap_or_default(), found.id.clone())?;
        let identity = found.identity.unwrap_or_default();
        let (pulls, builds) = (
            identity.pull.unwrap_or_default(),
            identity.build.unwrap_or_default(),
        );
        let is_pulled = pulls
            .iter()
            .any(|pull| familiar(&pull.repository) == familiar(repository(image)));
        let origin = match reference.split_once('@') {
            None => Origin::Local,
            // The containerd image store gives every image a digest, which is also its id.
            Some((_, digest)) if is_pulled || found.id.as_deref() != Some(digest) => Origin::Registry,
            Some(_) if pulls.is_empty() && builds.is_empty() => Origin::Unknown,
            Some(_) => Origin::Local,
        };
        Some(Self {
            reference,
            origin,
            created: found.created,
        })
    }

    fn digest(&self) -> &str {
        digest_of(&self.reference)
    }
}

/// A registry's response about a tag or a digest.
#[derive(Debug, PartialEq, Eq)]
enum Lookup {
    Found(String),
    Absent,
    Failed,
}

fn digest_of(reference: &str) -> &str {
    reference.rsplit_once('@').map_or(reference, |(_, digest)| digest)
}

/// Picks the reference to pin from what an engine reports. Every other engine will pull it, so it must not name another repository.
pub(super) fn own_digest(image: &str, repo_digests: Vec<String>, id: Option<String>) -> Option<String> {
    let is_of_repository = |pinned: &String| {
        pinned.split_once('@').is_some_and(|(name, digest)| {
            familiar(name) == familiar(repository(image)) && sha256_of(digest).is_some()
        })
    };
    let pinned = repo_digests.into_iter().find(is_of_repository);
    pinned.or(id.filter(|id| sha256_of(id).is_some()))
}

fn is_pulled_by_quorate(image: &Image) -> bool {
    Mark::all_of(image).any(|mark| registry_of(&mark.reference) != KEPT_REGISTRY)
}

/// Whether `earlier` has lost the tag `image` on this engine, so that the image with that tag is its successor.
fn has_lost_tag(earlier: &Image, image: &str) -> bool {
    let former = former_tag_repository(image);
    let is_nameless = earlier
        .repo_tags
        .iter()
        .chain(&earlier.repo_digests)
        .all(Vec::is_empty);
    is_nameless || Mark::all_of(earlier).any(|mark| repository(&mark.reference) == former)
}

impl PoolEngine {
    /// The digest of an image, which is pulled if the engine lacks it. One that came from no registry goes by its id.
    ///
    /// # Errors
    /// [`PoolError`].
    pub async fn digest(&self, image: &str, login: Option<&RegistryLogin>) -> Result<String, PoolError> {
        let chosen = match image.split_once('@') {
            Some((_, digest)) => Some(format!("{}@{digest}", repository(image))),
            None => self.choose(image, login, None, REGISTRY_AT_MOST).await?,
        };
        let pinned = if let Some(pinned) = chosen {
            self.provide(&pinned, login).await?;
            pinned
        } else {
            // Some engines cannot ask a registry for a digest. For the others, this finds out why the registry did not answer.
            self.pull(image, login).await?;
            self.tagged(image).await?.ok_or(PoolError::NoImage)?.reference
        };
        self.keep_image(image, &pinned).await;
        Ok(pinned)
    }

    /// The digest that a tag has now, as `sha256:HEX`. It pulls nothing. `previous` is the digest of the agent's last deploy.
    /// The result is `None` if the engine cannot tell.
    pub async fn resolve(
        &self,
        image: &str,
        login: Option<&RegistryLogin>,
        previous: Option<&str>,
    ) -> Result<Option<String>, PoolError> {
        let chosen = self.choose(image, login, previous, REGISTRY).await?;
        Ok(chosen.map(|reference| digest_of(&reference).to_owned()))
    }

    /// Chooses between the engine's image and the registry's, and returns a pinned reference.
    async fn choose(
        &self,
        image: &str,
        login: Option<&RegistryLogin>,
        previous: Option<&str>,
        within: Duration,
    ) -> Result<Option<String>, PoolError> {
        let began = Instant::now();
        let local = match self.tagged(image).await? {
            Some(local) if local.origin == Origin::Local => return Ok(Some(local.reference)),
            other => other,
        };
        let within = REGISTRY_AT_MOST.min(within + began.elapsed() * SLOWDOWN);
        let pin = |digest: &str| format!("{}@{digest}", repository(image));
        let (local, lookup) = match (local, self.ask_registry(image, login, within).await) {
            (Some(local), Lookup::Found(digest))
                if local.origin == Origin::Registry || local.digest() == digest =>
            {
                return Ok(Some(pin(&digest)));
            }
            (Some(local), lookup) => (local, lookup),
            (None, Lookup::Found(digest)) => return Ok(Some(pin(&digest))),
            (None, _) => return Ok(None),
        };
        let current = match previous {
            Some(previous) => self.find_pinned(&pin(previous)).await?.map(|(_, found)| found),
            None => None,
        };
        let pulled = current.as_ref().filter(|current| is_pulled_by_quorate(current));
        if let Lookup::Found(digest) = &lookup {
            // The registry lacks a local build, but it may also have deleted an old image.
            let is_outdated = pulled.is_some_and(|pulled| local.created < pulled.created);
            match self.ask_registry(&local.reference, login, within).await {
                Lookup::Absent if !is_outdated => return Ok(Some(local.reference)),
                Lookup::Failed if previous.is_some() => {}
                _ => return Ok(Some(pin(digest))),
            }
        }
        // The name of a local build, such as `app`, usually refers to a repository that Docker Hub does not have.
        let is_local_name =
            lookup == Lookup::Absent && local.origin == Origin::Unknown && registry_of(image) == "docker.io";
        let is_usable = match previous {
            None => true,
            // The agent keeps its image either way, but the user is warned if the tag may have moved in the registry.
            Some(previous) if previous == local.digest() => lookup == Lookup::Absent,
            Some(_) if is_local_name && pulled.is_none() => true,
            Some(_) => current
                .as_ref()
                .is_some_and(|current| has_lost_tag(current, image)),
        };
        Ok(is_usable.then_some(local.reference))
    }

    async fn tagged(&self, image: &str) -> Result<Option<Tagged>, PoolError> {
        let invalid = || PoolError::Engine("the engine reported no valid digest for the image".into());
        let found = self.find(image).await?;
        found
            .map(|found| Tagged::of(image, found).ok_or_else(invalid))
            .transpose()
    }

    async fn ask_registry(&self, image: &str, login: Option<&RegistryLogin>, within: Duration) -> Lookup {
        let Ok(credentials) = self.credentials(login) else {
            return Lookup::Failed;
        };
        let step = Step::query("querying the registry").within(within);
        let request = self.connection.docker.inspect_registry_image(image, credentials);
        let error = match self.connection.call(step, request).await {
            Ok(found) => {
                let digest = found.descriptor.digest.filter(|one| sha256_of(one).is_some());
                return digest.map_or(Lookup::Failed, Lookup::Found);
            }
            Err(error) => error,
        };
        tracing::warn!(
            image,
            detail = error.detail(),
            "cannot ask the registry for the digest of a tag"
        );
        // Docker Hub denies access to a repository that does not exist.
        let is_hub = registry_of(image) == "docker.io";
        match error.status() {
            Some(404) => Lookup::Absent,
            Some(403) if is_hub => Lookup::Absent,
            Some(401) if is_hub && login.is_none() => Lookup::Absent,
            _ => Lookup::Failed,
        }
    }
}
