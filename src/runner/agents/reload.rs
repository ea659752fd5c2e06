//! Passes changed configs and secrets to a running process.

use super::{lifecycle::Lifecycle, placement::DesiredPlacement};
use crate::{
    blocking,
    model::{ChangePolicy, ProcessSignal},
};

impl Lifecycle<'_> {
    /// Replaces the files of inputs that have changed. Those whose change is a restart stay as the process found them.
    pub(super) async fn refresh(&mut self, latest: &DesiredPlacement) {
        let (before, mut signal) = (self.setup.record.inputs.clone(), false);
        let live = latest
            .spec
            .inputs()
            .filter(|(_, how)| how.on_change() != ChangePolicy::Restart);
        for (key, how) in live.collect::<Vec<_>>() {
            let name = key.to_string();
            let value = latest
                .inputs
                .get(&key)
                .filter(|value| before.get(&name) != Some(&value.version));
            let Some(value) = value.cloned() else { continue };
            let (files, version) = (self.setup.files.clone(), value.version);
            if let Err(error) = blocking(move || files.write(&key, &value)).await {
                tracing::warn!(replica = %self.actor.replica, %error, "cannot update the file of {name}; it still has the old value");
                continue;
            }
            let signals = how.on_change() == ChangePolicy::Signal;
            // The signal waits for the first passed check. Until then the version is not recorded, so a new runner sends it too.
            if !signals || self.setup.record.healthy {
                self.setup.record.inputs.insert(name, version);
                signal |= signals;
            }
        }
        if signal {
            self.notify(ProcessSignal::Hup);
        }
        if self.setup.record.inputs != before {
            self.save().await;
        }
    }
}
