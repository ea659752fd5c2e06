//! Which features a container's runner has, judged by its version.

use crate::Capabilities;

impl Capabilities {
    /// Whether the runner is older than version 0.2, and so has no bundles, state directories or images. A container that has
    /// no runner yet will get a current one.
    pub fn has_old_runner(&self) -> bool {
        self.runner.starts_with("0.1.")
    }

    /// Whether the runner is of version 0.3 or later, which measures each agent's resource usage and keeps unsaved state directories.
    pub fn is_0_3_or_later(&self) -> bool {
        !self.has_old_runner() && !self.runner.starts_with("0.2.")
    }

    /// Whether the runner is of version 0.4 or later, which reads and writes incremental saves.
    pub fn is_0_4_or_later(&self) -> bool {
        self.is_0_3_or_later() && !self.runner.starts_with("0.3.")
    }

    /// Whether the runner is of version 0.5 or later.
    pub fn is_0_5_or_later(&self) -> bool {
        self.is_0_4_or_later() && !self.runner.starts_with("0.4.")
    }
}
