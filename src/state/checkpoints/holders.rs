//! Names the agents that hold the most room on the managers, for the messages about saves that do not fit.

use std::{cmp::Reverse, collections::BTreeSet};

use crate::{
    State,
    bundles::pinned_by,
    model::{Agent, text::byte_size},
};

/// The agents that health names, and those that a refusal names. A replica's whole reason has 512 characters.
const NAMED_IN_HEALTH: usize = 5;
const NAMED_IN_REFUSAL: usize = 2;

const REMEDY: &str =
    "delete unneeded files with `quorate agent exec`, or unneeded agents with `quorate agent rm`";

impl State {
    /// The size of an agent's saves, bundles and states of keys. A bundle counts for each agent that uses it.
    fn held_bytes(&self, agent: &Agent) -> u64 {
        let bundles = BTreeSet::from_iter(pinned_by(agent));
        let bundles = bundles.into_iter().filter_map(|id| Some(self.bundle(id)?.bytes));
        let keys = self.key_store(agent.id).map_or(0, |store| store.usage().bytes);
        self.checkpoint_bytes(agent.id) + keys + bundles.sum::<u64>()
    }

    /// Lists the largest of the agents that are visible. The others are mentioned without names, if they count and hold more.
    fn list_holders(
        &self,
        count: usize,
        is_visible: impl Fn(&Agent) -> bool,
        others_count: bool,
    ) -> Option<String> {
        let mut holders = Vec::new();
        let mut rest = 0;
        for agent in self.agents(None) {
            if is_visible(agent) {
                holders.push((Reverse(self.held_bytes(agent)), &agent.spec.name));
            } else if others_count {
                rest += self.held_bytes(agent);
            }
        }
        holders.retain(|(bytes, _)| bytes.0 > 0);
        holders.sort_unstable();
        let is_rest_larger = rest > holders.iter().map(|(bytes, _)| bytes.0).sum::<u64>();
        let named = holders.iter().take(count);
        let mut named =
            Vec::from_iter(named.map(|(bytes, name)| format!("`{name}` ({})", byte_size(bytes.0))));
        if is_rest_larger {
            named.insert(0, "other namespaces (see `quorate cluster health`)".into());
        }
        (!named.is_empty()).then(|| format!("the most room is held by {}: {REMEDY}", named.join(", ")))
    }

    /// The largest holders in the cluster, and how to free their room. It visits all blobs.
    pub fn describe_holders(&self) -> Option<String> {
        self.list_holders(NAMED_IN_HEALTH, |_| true, false)
    }

    /// The same for an agent whose save was refused. Its program and its team read this, so it names only agents of its namespace.
    pub fn describe_holders_to(&self, refused: &Agent) -> Option<String> {
        let namespace = |agent: &Agent| self.namespace_of(&agent.spec.name).map(|one| &one.name);
        let own = namespace(refused);
        // The room of a namespace with a quota is reserved for it.
        let has_quota = self
            .namespace_of(&refused.spec.name)
            .is_some_and(|one| one.spec.quota.blob_bytes.is_some());
        self.list_holders(NAMED_IN_REFUSAL, |agent| namespace(agent) == own, !has_quota)
    }
}
