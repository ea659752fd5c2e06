//! Keeps a manager's effective configuration up to date: the cluster's settings, below the manager's own.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::{sync::watch, time::sleep};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::peer_queries::Local;
use crate::{
    config::{LocalLayers, ManagerConfig},
    consensus::Consensus,
    model::{ObjectKind, READMIT_SETTING, Revision, SUSPENDED_SETTING, SettingsReport, Tables, error_chain},
    security::Keyring,
    state::State,
    task::spawn_boxed,
};

/// The pause before another attempt to unseal a value whose key has not arrived.
const RETRY: Duration = Duration::from_secs(1);

pub(super) struct SettingsFollower {
    pub own: ManagerConfig,
    /// `None` for a manager that a Rust program has configured. It runs with exactly that configuration.
    pub layers: Option<LocalLayers>,
    pub consensus: Consensus,
    pub keyring: Arc<Keyring>,
    pub local: Arc<Local>,
}

impl SettingsFollower {
    /// Follows the cluster's settings until `end`. The receiver starts with those of the current state.
    pub fn start(self, end: CancellationToken) -> watch::Receiver<Arc<ManagerConfig>> {
        let (sender, receiver) = watch::channel(Arc::new(self.own.clone()));
        let mut changes = self.consensus.watch(Tables::of(&[ObjectKind::Cluster]));
        let mut applied = self.apply(&sender);
        let following = async move {
            loop {
                match applied {
                    None => sleep(RETRY).await,
                    Some(version) => {
                        while self.version() == version {
                            if changes.changed().await.is_err() {
                                return;
                            }
                        }
                    }
                }
                applied = self.apply(&sender);
            }
        };
        spawn_boxed(end.run_until_cancelled_owned(following));
        receiver
    }

    fn version(&self) -> Revision {
        self.consensus.objects().settings().version
    }

    /// Publishes the effective configuration. Returns the version of the settings, or `None` if they cannot be read yet.
    fn apply(&self, sender: &watch::Sender<Arc<ManagerConfig>>) -> Option<Revision> {
        let state = Arc::clone(&self.consensus.objects());
        let version = state.settings().version;
        let Some(layers) = &self.layers else {
            let keys = state.settings().values.keys();
            self.report(SettingsReport {
                overridden: keys
                    .filter(|key| *key != READMIT_SETTING && *key != SUSPENDED_SETTING)
                    .cloned()
                    .collect(),
                ..SettingsReport::default()
            });
            return Some(version);
        };
        let mut report = SettingsReport {
            local: layers.storable_keys(),
            ..SettingsReport::default()
        };
        let stored = match self.unsealed(&state) {
            Ok(stored) => stored,
            Err(problem) => {
                report.problem = Some(problem);
                self.report(report);
                return None;
            }
        };
        let effective = layers.effective(&self.own, &stored);
        (report.overridden, report.problem) = (effective.overridden, effective.conflict);
        self.report(report);
        if **sender.borrow() != effective.config {
            info!(version, "applying the cluster's settings");
            sender.send_replace(Arc::new(effective.config));
        }
        Some(version)
    }

    fn report(&self, report: SettingsReport) {
        let previous = self.local.settings.swap(Arc::new(report.clone()));
        if let Some(problem) = report
            .problem
            .filter(|new| previous.problem.as_ref() != Some(new))
        {
            warn!(problem, "this manager cannot use some of the cluster's settings");
        }
    }

    fn unsealed(&self, state: &State) -> Result<BTreeMap<String, String>, String> {
        let text = |key: &str| {
            let secret = state.system_secret(key).ok_or(format!("`{key}` has no value"))?;
            let bytes = self.keyring.unseal(&secret.name, &secret.sealed);
            let bytes = bytes.map_err(|error| error_chain(&error))?;
            Ok::<_, String>(String::from_utf8_lossy(&bytes).into_owned())
        };
        let values = state.settings().values.iter();
        values
            .map(|(key, value)| Ok((key.clone(), value.clone().map_or_else(|| text(key), Ok)?)))
            .collect()
    }
}
