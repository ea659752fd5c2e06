//! The image policy, and the pools of the images that agents name.
//!
//! A spec is checked against the policy when it gets its image. An image that is disallowed later keeps its containers and their
//! agents, but gets no new containers. The leader proposes the creation and deletion of image pools, and apply checks them again.
//! Pools are looked up by image key, so each digest of a tag has its own pool.

use std::sync::Arc;

use crate::{
    Decision, Index, State,
    cluster::quota::{MAX_POOLS, MAX_SERVICES},
    command::{Outcome, Precondition, Rejection},
    model::{
        Agent, AgentId, AgentSpec, ContainerSpec, IMAGE_DIGEST_LABEL, ImagePolicy, ImageSettings, MAX_IMAGES,
        ONE_WRITER, Pool, PoolId, SERVICE_LABEL, image_pool_name, is_upload_key, repository, service_of_key,
        sha256_of, split_image_key,
    },
};

impl State {
    /// The most pools. Version 3 has room for the agents that need one each.
    pub(super) fn max_pools(&self) -> usize {
        MAX_POOLS + if self.is_v3() { MAX_SERVICES } else { 0 }
    }

    pub(super) fn set_image_policy(
        &mut self,
        policy: &Arc<ImagePolicy>,
        condition: &Precondition,
    ) -> Decision {
        condition.check(Some(self.images.version))?;
        self.knows_engines(&policy.engines)?;
        if self.images.policy.as_ref() == Some(policy) {
            return Ok(Outcome::Done);
        }
        let could_publish = self.may_publish();
        (self.images.policy, self.images.version) = (Some(policy.clone()), self.revision);
        if self.is_v5() && could_publish && !self.may_publish() {
            self.close_published_ports();
        }
        for pool in self.image_pools().cloned().collect::<Vec<_>>() {
            let spec = policy.pool_spec_with(
                pool.spec.name.clone(),
                &pool.spec.image_key(),
                pool.container.as_deref(),
            );
            self.update_pool((*pool).clone(), Arc::new(spec));
        }
        Ok(Outcome::Done)
    }

    pub(super) fn create_image_pool(&mut self, id: PoolId, key: &str) -> Decision {
        let (image, digest) = split_image_key(key);
        let is_needed = self.images_without_pool().any(|one| one == key);
        let policy = self.images.policy.as_ref().filter(|_| is_needed);
        let stem = service_of_key(key).unwrap_or(image);
        let Some((policy, name)) = policy.zip(image_pool_name(id, stem)) else {
            return Err(Rejection::Busy(format!("image `{image}` needs no new pool")));
        };
        let container = self.container_for(key).cloned().map(Arc::new);
        let spec = Arc::new(policy.pool_spec_with(name, key, container.as_deref()));
        self.has_room_for_pool(id, &spec)?;
        let digest = digest.map(|digest| format!("{}@{digest}", repository(image)));
        self.create_pool(id, &spec, digest, container)
    }

    pub(super) fn delete_unused_pool(&mut self, id: PoolId) -> Decision {
        let Some(pool) = self.unused_image_pools().find(|pool| pool.id == id).cloned() else {
            return Err(Rejection::Busy(format!("pool {id} is not an unused image pool")));
        };
        self.record_pinned_digest(&pool);
        self.delete_pool((*pool).clone(), "no agent uses its image");
        Ok(Outcome::Done)
    }

    /// Copies the digest that a pool resolved into the past generations that relied on it, so that a rollback gets the same image.
    fn record_pinned_digest(&mut self, pool: &Pool) {
        let key = pool.spec.image_key();
        let is_tag = matches!(split_image_key(&key), (image, None) if !image.contains('@'));
        let digest = pool
            .digest
            .as_deref()
            .and_then(|pinned| pinned.rsplit('@').next());
        let Some(digest) = digest.filter(|digest| self.is_v3() && is_tag && sha256_of(digest).is_some())
        else {
            return;
        };
        let relied = |spec: &AgentSpec| spec.image_key().as_ref() == Some(&key);
        let agents = self
            .agents
            .values()
            .filter(|agent| agent.history.iter().any(|past| relied(&past.spec)));
        for id in agents.map(|agent| agent.id).collect::<Vec<_>>() {
            self.change_agent(id, |agent| {
                for past in agent.history.iter_mut().filter(|past| relied(&past.spec)) {
                    let spec = Arc::make_mut(&mut past.spec);
                    spec.image_digest = Some(digest.to_owned());
                    // With a digest, the runner would start the image's command in its `WORKDIR` and no longer in the bundle.
                    if spec.bundles.is_some() && spec.command.is_empty() {
                        spec.working_dir.get_or_insert_with(|| ".".into());
                    }
                }
            });
        }
    }

    /// Checks the image of a new agent, or a changed image.
    pub(crate) fn check_image(&self, spec: &AgentSpec) -> Result<(), Rejection> {
        let Some(image) = &spec.image_key() else {
            return Ok(());
        };
        if let Some(why) = self.refusal(image, spec.container.as_deref()) {
            return Err(Rejection::Busy(why));
        }
        self.check_replica_count(spec)?;
        let (users, is_service) = (&self.index.image_users, spec.has_own_containers());
        let alike = |key: &&String| service_of_key(key).is_some() == is_service;
        let earlier = self
            .find_agent(&spec.name)
            .and_then(|known| known.spec.image_key());
        let earlier = earlier.as_ref().filter(alike).and_then(|key| users.get(key));
        let frees_one = self.is_v3() && earlier.is_some_and(|agents| agents.len() == 1);
        let limit = if is_service { MAX_SERVICES } else { MAX_IMAGES };
        if users.keys().filter(alike).count() < limit || users.contains_key(image) || frees_one {
            return Ok(());
        }
        Err(Rejection::Quota(match is_service {
            true => format!(
                "the cluster has reached its limit of {limit} agents with their own containers: remove one first"
            ),
            false => format!(
                "the cluster has reached its limit of {limit} different images: remove the agents of one first"
            ),
        }))
    }

    /// The `container` settings in an image key that a current spec or a pool has.
    fn container_for(&self, key: &str) -> Option<&ContainerSpec> {
        service_of_key(key)?;
        match self.index.image_users.get(key) {
            Some(users) => self.agent(*users.get_min()?)?.spec.container.as_deref(),
            None => self.image_pool(key)?.container.as_deref(),
        }
    }

    fn image_refusal(&self, key: &str) -> Option<String> {
        let pool = service_of_key(key).and_then(|_| self.image_pool(key));
        if pool.is_some_and(|pool| self.would_share_volumes(pool)) {
            return Some(ONE_WRITER.into());
        }
        self.refusal(key, self.container_for(key))
    }

    /// Why the policy does not allow an image with these settings.
    fn refusal(&self, key: &str, container: Option<&ContainerSpec>) -> Option<String> {
        let mut needed = container.into_iter().flat_map(ContainerSpec::needed_grants);
        if let Some(policy) = &self.images.policy
            && let Some(grant) = needed.find(|grant| !policy.has_grant(*grant))
        {
            return Some(format!(
                "`container` needs the grant `{0}`: an admin can give it with `quorate pool images --grant {0}`",
                grant.as_str()
            ));
        }
        if is_upload_key(key) {
            let policy = self.images.policy.as_ref();
            return policy.is_none_or(|policy| policy.uploads.is_none()).then(|| {
                "uploaded images are not allowed: an admin can allow them with `quorate pool images --uploads`".into()
            });
        }
        let (image, _) = split_image_key(key);
        match &self.images.policy {
            Some(policy) if policy.allows(image) => None,
            Some(_) => Some(format!(
                "image `{image}` is not allowed: `quorate pool images` shows the allowed patterns, which an admin can change"
            )),
            None => Some(format!(
                "image `{image}` is not allowed, because the cluster has no image policy: an admin can set one with \
                 `quorate pool images --allow PATTERN`"
            )),
        }
    }

    /// The image policy, with its version.
    pub fn image_settings(&self) -> &ImageSettings {
        &self.images
    }

    /// The image pools that are not being deleted.
    fn image_pools(&self) -> impl Iterator<Item = &Arc<Pool>> {
        self.pools()
            .filter(|pool| pool.spec.is_for_image() && !pool.deleted)
    }

    pub fn image_pool(&self, key: &str) -> Option<&Arc<Pool>> {
        let wanted = (split_image_key(key), service_of_key(key));
        self.image_pools().find(|pool| {
            let label = |key| pool.spec.labels.get(key);
            (
                (pool.spec.image.as_str(), label(IMAGE_DIGEST_LABEL)),
                label(SERVICE_LABEL),
            ) == wanted
        })
    }

    /// The uploaded image of a pool, from the spec of its agent.
    pub fn uploaded_image(&self, pool: &Pool) -> Option<&crate::model::UploadedImage> {
        let users = self.index.image_users.get(&pool.spec.image_key())?;
        self.agent(*users.get_min()?)?.spec.image_upload.as_deref()
    }

    /// The allowed images that agents name and that have no pool yet, as far as the cluster has room for pools.
    pub fn images_without_pool(&self) -> impl Iterator<Item = &str> {
        let images = self.index.image_users.keys().map(String::as_str);
        images
            .filter(|image| self.image_pool(image).is_none() && self.image_refusal(image).is_none())
            .take(self.max_pools().saturating_sub(self.pools.len()))
    }

    /// The image pools that no current spec names, and in which no replica of an earlier generation still runs.
    pub fn unused_image_pools(&self) -> impl Iterator<Item = &Arc<Pool>> {
        self.image_pools().filter(|pool| {
            let mut containers = pool
                .members
                .keys()
                .filter_map(|number| self.pool_container(pool, *number));
            !self.index.image_users.contains_key(&pool.spec.image_key())
                && containers.all(|one| self.is_idle(one.id))
        })
    }

    /// Whether a pool belongs to earlier `container` settings, so that no new replica will use it.
    pub fn is_earlier_service(&self, pool: &Pool) -> bool {
        pool.container.is_some() && !self.index.image_users.contains_key(&pool.spec.image_key())
    }

    /// Whether the policy lets a pool create containers. It does not restrict an admin's own pools.
    pub fn may_create_containers(&self, pool: &Pool) -> bool {
        !pool.spec.is_for_image() || self.image_refusal(&pool.spec.image_key()).is_none()
    }

    /// How many containers a pool may add. Image pools share one maximum.
    pub fn pool_room(&self, pool: &Pool) -> usize {
        if !pool.spec.is_for_image() {
            return pool.room();
        }
        if !self.may_create_containers(pool) {
            return 0;
        }
        let taken: usize = self.image_pools().map(|pool| pool.staying().count()).sum();
        // One more lets a rollout leave an image that no spec names any more.
        let is_superseded = |other: &Arc<Pool>| {
            other.staying().next().is_some() && !self.index.image_users.contains_key(&other.spec.image_key())
        };
        let surge = usize::from(self.is_v3() && self.image_pools().any(is_superseded));
        pool.room()
            .min((pool.spec.max as usize + surge).saturating_sub(taken))
    }

    /// Why the agents of an image have no further container yet. It is `None` if the pool could simply add one.
    pub fn image_obstacle(&self, key: &str) -> Option<String> {
        if let Some(why) = self.image_refusal(key) {
            return Some(why);
        }
        let (image, _) = split_image_key(key);
        let Some(pool) = self.image_pool(key) else {
            return Some(match self.pools.len() < self.max_pools() {
                true => format!("a pool is being created for image `{image}`"),
                false => format!(
                    "image `{image}` needs a pool, but the cluster is at its limit of {} pools",
                    self.max_pools()
                ),
            });
        };
        let is_awaited = |number| {
            self.pool_container(pool, number)
                .is_none_or(|one| one.waits_for_runner())
        };
        if let Some(why) = &pool.trouble {
            Some(format!("cannot create a container for image `{image}`: {why}"))
        } else if pool.staying().any(is_awaited) {
            Some(format!("a container is being created for image `{image}`"))
        } else {
            let max = pool.spec.max;
            let full = (self.pool_room(pool) == 0)
                .then(|| format!("the image policy's maximum of {max} container(s) is reached"));
            let causes: Vec<_> = self.oversized_agent(pool).into_iter().chain(full).collect();
            (!causes.is_empty()).then(|| format!("{} (see `quorate pool images`)", causes.join("; ")))
        }
    }

    /// Names an agent of an image pool that needs more than any of its containers may have, and that limit.
    fn oversized_agent(&self, pool: &Pool) -> Option<String> {
        let users = self.index.image_users.get(&pool.spec.image_key())?;
        users.iter().find_map(|id| {
            let spec = &self.agent(*id)?.spec;
            let granted = spec.resources.at_most(pool.spec.resources);
            let limit = if granted.cpu_millis < spec.resources.cpu_millis {
                format!("{}m CPU", granted.cpu_millis)
            } else if granted.memory_bytes < spec.resources.memory_bytes {
                format!("{} MiB", granted.memory_bytes >> 20)
            } else {
                return None;
            };
            // All agents of the image show this text, also those of other namespaces.
            let namespace = |id: &AgentId| Some(&self.namespace_of(&self.agent(*id)?.spec.name)?.name);
            let own = namespace(id);
            let agent = match self.namespaces.is_empty() || users.iter().all(|other| namespace(other) == own)
            {
                true => format!("agent `{}`", spec.name),
                false => "an agent".to_owned(),
            };
            Some(format!(
                "{agent} needs more than the image policy's limit of {limit} per container"
            ))
        })
    }
}

impl Index {
    pub(crate) fn note_image(&mut self, agent: &Agent) {
        if let Some(image) = agent.spec.image_key() {
            self.image_users.entry(image).or_default().insert(agent.id);
        }
    }

    pub(crate) fn forget_image(&mut self, agent: &Agent) {
        if let Some(image) = &agent.spec.image_key()
            && let Some(users) = self.image_users.get_mut(image)
        {
            users.remove(&agent.id);
            if users.is_empty() {
                self.image_users.remove(image);
            }
        }
    }
}
