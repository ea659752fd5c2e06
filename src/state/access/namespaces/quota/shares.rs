//! A namespace's share of each limit of the whole cluster, so that one team cannot use up a limit for the others.
//!
//! The share is three quarters of what all others leave. It needs no setting, and adapts to the number of teams, like the dynamic
//! thresholds of a switch's shared buffer.

use super::messages::MIN_SHARE;
use crate::{
    MAX_KEY_MEMORY, State,
    access::namespaces::owned,
    bundles::MAX_BUNDLES,
    cluster::quota::{
        MAX_AGENTS, MAX_CONFIG_TOTAL_BYTES, MAX_INBOXES, MAX_SECRETS, MAX_SERVICES, MAX_SPEC_TOTAL_BYTES,
        MAX_SUBSCRIPTIONS_IN_ALL, Shared,
    },
    command::Rejection,
    model::{AgentId, AgentSpec, MAX_IMAGES, Namespace, NamespaceName, service_of_key},
};

const ALL: [Shared; 11] = [
    Shared::Agents,
    Shared::Replicas,
    Shared::SpecBytes,
    Shared::Images,
    Shared::Services,
    Shared::Bundles,
    Shared::ConfigBytes,
    Shared::Secrets,
    Shared::Inboxes,
    Shared::Subscriptions,
    Shared::KeyMemory,
];

/// The share of a `limit` for a namespace that has `own` of the `total`.
pub(super) fn share_of(limit: u64, total: u64, own: u64) -> u64 {
    let left = limit.saturating_sub(total.saturating_sub(own));
    left - left / 4
}

impl State {
    /// The unit of a limit, the cluster's usage, and the limit.
    fn shared_total(&self, shared: Shared) -> (&'static str, u64, u64) {
        let counted = |unit, count: usize, limit: usize| (unit, count as u64, limit as u64);
        match shared {
            Shared::Agents => counted("agents, including finished jobs", self.agents.len(), MAX_AGENTS),
            Shared::Replicas => counted("replicas", self.index.replicas, MAX_AGENTS),
            Shared::SpecBytes => ("bytes of specs", self.index.spec_bytes, MAX_SPEC_TOTAL_BYTES),
            Shared::Images => counted("different images", self.count_images(false, None), MAX_IMAGES),
            Shared::Services => counted(
                "agents with their own containers",
                self.count_images(true, None),
                MAX_SERVICES,
            ),
            Shared::Bundles => counted("bundles", self.bundles.len(), MAX_BUNDLES),
            Shared::ConfigBytes => ("bytes of configs", self.config_bytes, MAX_CONFIG_TOTAL_BYTES),
            Shared::Secrets => counted("secrets", self.secrets.len(), MAX_SECRETS),
            Shared::Inboxes => counted("inboxes", self.hub_totals().inboxes, MAX_INBOXES),
            Shared::Subscriptions => counted(
                "subscriptions",
                self.hub_totals().subscriptions,
                MAX_SUBSCRIPTIONS_IN_ALL,
            ),
            Shared::KeyMemory => (
                "bytes of memory for keys",
                self.key_usage().memory,
                MAX_KEY_MEMORY,
            ),
        }
    }

    /// A namespace's part of that usage. Some parts need a scan, so callers first check whether the limit is near.
    fn shared_part(&self, name: &NamespaceName, shared: Shared) -> u64 {
        let Some(held) = self.holdings(name.as_str()) else {
            return 0;
        };
        match shared {
            Shared::Agents => held.usage.agents,
            Shared::Replicas => held.usage.replicas,
            Shared::SpecBytes => held.spec_bytes,
            Shared::Images => self.count_images(false, Some(name)) as u64,
            Shared::Services => self.count_images(true, Some(name)) as u64,
            Shared::Bundles => held.bundles.len() as u64,
            Shared::ConfigBytes => held.config_bytes,
            Shared::Secrets => held.secrets,
            Shared::Inboxes => self.inboxes_of(name).count() as u64,
            Shared::Subscriptions => {
                let agents = owned(&self.index.agent_names, name, None);
                let mailboxes = agents.flat_map(|(_, id)| self.mailboxes_of(*id));
                let all = mailboxes.chain(self.inboxes_of(name));
                all.map(|(_, mailbox)| mailbox.subscriptions().count() as u64)
                    .sum()
            }
            Shared::KeyMemory => held.key_memory,
        }
    }

    /// Counts the image keys with or without `container` settings: all of them, or those that only one namespace uses.
    fn count_images(&self, are_services: bool, only: Option<&NamespaceName>) -> usize {
        let is_own = |name: &NamespaceName, id: &AgentId| {
            self.agent(*id).is_some_and(|agent| name.owns(&agent.spec.name))
        };
        let all = self.index.image_users.iter();
        all.filter(|(key, _)| service_of_key(key).is_some() == are_services)
            .filter(|(_, users)| only.is_none_or(|name| users.iter().all(|id| is_own(name, id))))
            .count()
    }

    /// Checks that the namespace that owns `name` may take `more` of a limit.
    pub(crate) fn check_share(&self, name: &str, shared: Shared, more: u64) -> Result<(), Rejection> {
        let Some(namespace) = self.namespace_of(name).filter(|_| more > 0 && self.is_v4()) else {
            return Ok(());
        };
        let (unit, total, limit) = self.shared_total(shared);
        // It fits even if the namespace has all of the total.
        if total.saturating_add(more) <= share_of(limit, 0, 0) {
            return Ok(());
        }
        let own = self.shared_part(&namespace.name, shared);
        let (then, share) = (own.saturating_add(more), share_of(limit, total, own));
        if then <= share {
            return Ok(());
        }
        Err(Rejection::Quota(format!(
            "namespace `{}` would have {then} {unit}, but its share of the cluster's limit of {limit} is {share}: delete some first",
            namespace.name
        )))
    }

    /// Checks the shares for the spec of a new agent, or for one that replaces `current`.
    pub(super) fn check_agent_shares(
        &self,
        current: Option<&AgentSpec>,
        spec: &AgentSpec,
    ) -> Result<(), Rejection> {
        let replicas = spec
            .replicas
            .saturating_sub(current.map_or(0, |old| old.replicas));
        // An update also drops an old generation, and a namespace at its share must still be able to shrink.
        let bytes = spec.bytes().saturating_sub(current.map_or(0, AgentSpec::bytes));
        self.check_share(&spec.name, Shared::Agents, current.is_none().into())?;
        self.check_share(&spec.name, Shared::Replicas, replicas.into())?;
        self.check_share(&spec.name, Shared::SpecBytes, bytes)?;

        let users = &self.index.image_users;
        let is_service = spec.has_own_containers();
        let earlier = current.filter(|old| old.has_own_containers() == is_service);
        let earlier = earlier
            .and_then(AgentSpec::image_key)
            .and_then(|key| users.get(&key));
        let adds_one = spec.image_key().is_some_and(|key| !users.contains_key(&key))
            && earlier.is_none_or(|agents| agents.len() > 1);
        let shared = if is_service {
            Shared::Services
        } else {
            Shared::Images
        };
        self.check_share(&spec.name, shared, adds_one.into())
    }

    /// The unit, the usage and the size of a namespace's share of each limit that is at least half used.
    pub(crate) fn share_usage<'a>(
        &'a self,
        namespace: &'a Namespace,
    ) -> impl Iterator<Item = (&'static str, u64, u64)> + use<'a> {
        let name = &namespace.name;
        let shares = ALL.into_iter().filter_map(move |shared| {
            let (unit, total, limit) = self.shared_total(shared);
            let own = (total >= limit / 2).then(|| self.shared_part(name, shared))?;
            Some((unit, own, share_of(limit, total, own)))
        });
        let messages = self.namespace_mailbox_bytes(name.as_str());
        let has_share = namespace.spec.quota.mailbox_bytes.is_none() && messages > MIN_SHARE / 2;
        shares.chain(has_share.then(|| ("bytes of messages", messages, self.share_of_hub(messages))))
    }
}
