//! How full the limits on stored data are. Health, metrics and the dashboard all warn from this list.

use crate::{
    MAX_HUB_BYTES, MAX_KEY_MEMORY, State,
    bundles::MAX_BUNDLES,
    model::{
        MAX_BLOB_BYTES, MAX_STATE_DIR_BYTES, Name, Namespace, NamespaceName, hub::MailboxId,
        save::MAX_SAVE_BYTES,
    },
};

/// The used fraction of a limit at which warnings begin. The alert rules have the same number.
const WARN_AT: f64 = 0.8;

/// A limit at which writes are refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Limit {
    BlobQuota,
    Bundles,
    Hub,
    KeyMemory,
    StateDirectory,
    Checkpoint,
    Keys,
    StateBytes,
    Timers,
    MailboxMessages,
    MailboxBytes,
    /// The part of `blobs.quota` that the quotas of namespaces leave.
    UnreservedBlobs,
    /// The sum of those quotas. It is listed only if it exceeds `blobs.quota`.
    PromisedBlobs,
    /// Any quota of a namespace.
    NamespaceQuota,
    /// A namespace's share of any limit of the cluster.
    NamespaceShare,
}

impl Limit {
    pub const ALL: [Self; 15] = [
        Self::BlobQuota,
        Self::Bundles,
        Self::Hub,
        Self::KeyMemory,
        Self::StateDirectory,
        Self::Checkpoint,
        Self::Keys,
        Self::StateBytes,
        Self::Timers,
        Self::MailboxMessages,
        Self::MailboxBytes,
        Self::UnreservedBlobs,
        Self::PromisedBlobs,
        Self::NamespaceQuota,
        Self::NamespaceShare,
    ];

    /// Its label in metrics.
    pub fn label(self) -> &'static str {
        self.texts().0
    }

    /// The label, the unit and the remedy.
    fn texts(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Self::BlobQuota => (
                "blob_quota",
                "bytes of checkpoints, bundles and large states",
                "raise `blobs.quota` on the managers, or lower `checkpoint.keep`",
            ),
            Self::Bundles => ("bundles", "bundles", "delete agents that are no longer needed"),
            Self::Hub => (
                "hub",
                "bytes of messages",
                "`quorate hub mailbox --sort-by size` lists the mailboxes",
            ),
            Self::KeyMemory => (
                "key_memory",
                "bytes of memory for keys and timers",
                "delete keys that are no longer needed",
            ),
            Self::StateDirectory => (
                "state_directory",
                "bytes for its state directory",
                "a larger one cannot be saved, so move files elsewhere",
            ),
            Self::Checkpoint => (
                "checkpoint",
                "bytes for its checkpoint",
                "a larger one cannot be saved, so move data elsewhere",
            ),
            Self::Keys => ("keys", "keys", "raise `keys.max_keys`"),
            Self::StateBytes => ("state_bytes", "bytes of state", "raise `keys.max_bytes`"),
            Self::Timers => ("timers", "timers", "raise `keys.max_timers`"),
            Self::MailboxMessages => (
                "mailbox_messages",
                "messages",
                "check its receiver and dead letters, or raise `mailbox.max_messages`",
            ),
            Self::MailboxBytes => (
                "mailbox_bytes",
                "bytes",
                "check its receiver and dead letters, or raise `mailbox.max_bytes`",
            ),
            Self::UnreservedBlobs => (
                "unreserved_blobs",
                "bytes of blobs that are not reserved for namespaces",
                "raise `blobs.quota` on the managers, or lower a namespace's `blob_bytes`",
            ),
            Self::PromisedBlobs => (
                "promised_blobs",
                "bytes for the quotas `blob_bytes` of its namespaces",
                "one team can take the room of another, so raise `blobs.quota` on the managers, or lower those quotas",
            ),
            Self::NamespaceQuota => (
                "namespace_quota",
                "in its quota",
                "free some, or ask an admin to raise it with `quorate namespace update`",
            ),
            Self::NamespaceShare => (
                "namespace_share",
                "in its share of the cluster's",
                "delete those that are no longer needed",
            ),
        }
    }
}

#[derive(Debug, Clone, Copy)]
enum Owner<'a> {
    Cluster,
    Agent(&'a Name),
    Replica(&'a Name, u32),
    Mailbox(&'a MailboxId),
    /// A namespace, with the name of the quota or the unit of the share.
    Namespace(&'a NamespaceName, &'static str),
}

impl<'a> Owner<'a> {
    fn uses(self, limit: Limit, used: u64, max: u64) -> LimitUsage<'a> {
        LimitUsage {
            limit,
            owner: self,
            used,
            max,
        }
    }
}

/// One object's usage of one limit.
#[derive(Debug, Clone, Copy)]
pub struct LimitUsage<'a> {
    pub limit: Limit,
    owner: Owner<'a>,
    used: u64,
    max: u64,
}

impl LimitUsage<'_> {
    /// The used fraction. It exceeds 1 if the limit was lowered.
    pub fn ratio(&self) -> f64 {
        self.used as f64 / self.max.max(1) as f64
    }

    /// Whether it needs a warning.
    pub fn is_near(&self) -> bool {
        self.ratio() >= WARN_AT
    }

    /// The name of the agent or namespace, or the address of the mailbox.
    pub fn name(&self, state: &State) -> Option<String> {
        match self.owner {
            Owner::Cluster => None,
            Owner::Agent(name) | Owner::Replica(name, _) => Some(name.to_string()),
            Owner::Mailbox(id) => state.address_of(id).map(|address| address.to_string()),
            Owner::Namespace(name, _) => Some(name.to_string()),
        }
    }

    /// The text of the warning.
    pub fn describe(&self, state: &State) -> String {
        let owner = match self.owner {
            Owner::Cluster => "the cluster".to_owned(),
            Owner::Agent(name) => format!("agent `{name}`"),
            Owner::Replica(name, ordinal) => format!("replica {name}/{ordinal}"),
            Owner::Mailbox(_) => format!("mailbox `{}`", self.name(state).unwrap_or_default()),
            Owner::Namespace(name, _) => format!("namespace `{name}`"),
        };
        let ((_, unit, remedy), percent) = (self.limit.texts(), (100.0 * self.ratio()).floor());
        let unit = match (self.owner, self.limit) {
            (Owner::Namespace(_, field), Limit::NamespaceQuota) => format!("{unit} `{field}`"),
            (Owner::Namespace(_, objects), _) => format!("{unit} {objects}"),
            _ => unit.to_owned(),
        };
        format!(
            "{owner} uses {} of {} {unit} ({percent} %): {remedy}",
            self.used, self.max
        )
    }
}

impl State {
    /// The usage of every limit, given `blobs.quota`. This scans the replicas with checkpoints, the agents with keys, and all mailboxes.
    pub fn limit_usage(&self, quota: u64) -> impl Iterator<Item = LimitUsage<'_>> {
        let cluster = [
            Owner::Cluster.uses(Limit::BlobQuota, self.blob_bytes(), quota),
            Owner::Cluster.uses(Limit::Bundles, self.bundles.len() as u64, MAX_BUNDLES as u64),
            // The last quarter is reserved for nearly empty mailboxes.
            Owner::Cluster.uses(Limit::Hub, self.hub_totals().bytes, MAX_HUB_BYTES / 4 * 3),
            Owner::Cluster.uses(Limit::KeyMemory, self.key_usage().memory, MAX_KEY_MEMORY),
        ];
        let saved = self.checkpoints.iter().filter_map(move |(replica, all)| {
            let (spec, bytes) = (&self.agents.get(&replica.agent)?.spec, all.last()?.blob.bytes);
            let owner = Owner::Replica(&spec.name, replica.ordinal);
            (replica.ordinal <= spec.replicas).then(|| match spec.has_saves() {
                true if self.needs_runner_0_4(*replica) => {
                    owner.uses(Limit::StateDirectory, bytes, MAX_SAVE_BYTES)
                }
                true => owner.uses(Limit::StateDirectory, bytes, MAX_STATE_DIR_BYTES),
                false => owner.uses(Limit::Checkpoint, bytes, MAX_BLOB_BYTES),
            })
        });
        let keys = self.key_stores().flat_map(|(agent, store)| {
            let (owner, used, policy) = (
                Owner::Agent(&agent.spec.name),
                store.usage(),
                agent.spec.key_policy(),
            );
            [
                owner.uses(Limit::Keys, used.keys, policy.max_keys.into()),
                owner.uses(Limit::StateBytes, used.bytes, policy.max_bytes),
                owner.uses(Limit::Timers, used.timers, policy.max_timers.into()),
            ]
        });
        // Mailboxes of replies evict their oldest entries, and refuse nothing.
        let limited = self
            .mailboxes
            .iter()
            .filter(|(id, _)| !matches!(id, MailboxId::Replies(_)));
        let mailboxes = limited.flat_map(move |(id, mailbox)| {
            let (owner, used, policy) = (
                Owner::Mailbox(id),
                mailbox.usage() + self.dead_letters_of(id),
                mailbox.policy,
            );
            [
                owner.uses(Limit::MailboxMessages, used.messages, policy.max_messages.into()),
                owner.uses(Limit::MailboxBytes, used.bytes, policy.max_bytes.into()),
            ]
        });
        let promised = self.promised_blob_bytes();
        let reserved = match self.unreserved_blobs(quota) {
            Some((used, size)) => Some(Owner::Cluster.uses(Limit::UnreservedBlobs, used, size)),
            None => (promised > quota).then(|| Owner::Cluster.uses(Limit::PromisedBlobs, promised, quota)),
        };
        let namespaces = self.namespaces().flat_map(move |one| self.namespace_limits(one));
        let shared = cluster.into_iter().chain(reserved).chain(namespaces);
        shared.chain(saved).chain(keys).chain(mailboxes)
    }

    /// The usage of a namespace's quotas, and of its shares of the limits that are at least half used.
    pub fn namespace_limits<'a>(&'a self, namespace: &'a Namespace) -> impl Iterator<Item = LimitUsage<'a>> {
        let owner = move |what| Owner::Namespace(&namespace.name, what);
        let quotas = self.quota_usage(namespace).into_iter();
        let quotas = quotas
            .filter_map(move |(field, used, max)| Some(owner(field).uses(Limit::NamespaceQuota, used, max?)));
        let shares = self.share_usage(namespace);
        quotas.chain(shares.map(move |(unit, used, max)| owner(unit).uses(Limit::NamespaceShare, used, max)))
    }
}
