//! What managers hold in memory beside the state, as the API asks for it.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::BoxFuture;

use crate::{
    model::{ContainerId, ManagerId, Neighbours, SampleHistory, SettingsReport, Timestamp},
    peers::PeerResponses,
};

/// Asks this manager, and the others, for what is not in the state.
pub trait PeerQueries: Send + Sync {
    /// The samples that some managers hold of a container, from a moment on; this one may be among them.
    fn samples_of(
        &self,
        managers: BTreeSet<ManagerId>,
        container: ContainerId,
        since: Timestamp,
    ) -> BoxFuture<'_, PeerResponses<SampleHistory>>;
    /// What this manager sees of its neighbours.
    fn neighbours_here(&self) -> Neighbours;
    /// What the others see.
    fn neighbours_of_others(&self) -> BoxFuture<'_, PeerResponses<Neighbours>>;
    /// How the configuration of each manager that responds, including this one, relates to the cluster's settings.
    fn settings_reports(&self) -> BoxFuture<'_, BTreeMap<ManagerId, SettingsReport>> {
        Box::pin(async { BTreeMap::new() })
    }
    /// The architecture of the binary that this manager installs in containers.
    fn runner_architecture(&self) -> Option<&'static str> {
        None
    }
    /// Whether this manager cannot use some of the cluster's settings.
    fn has_settings_problem(&self) -> bool {
        false
    }
    /// Why this manager cannot adopt containers although its settings enable that.
    fn adoption_problem(&self) -> Option<String> {
        None
    }
}
