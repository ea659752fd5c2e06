//! The features that isolate agents from their runner and from each other.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::encoding::named::named;

/// The isolation features in effect for the agents in a container, as reported by its runner.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self")]
#[schema(as = Separation)]
pub struct Isolation {
    /// Whether each agent runs as a separate user, so that it cannot read, signal or trace the runner or other agents.
    #[serde(default)]
    pub own_users: bool,
    /// Whether agents run without any of the runner's privileges, and cannot gain any.
    #[serde(default)]
    pub unprivileged: bool,
    /// Whether system calls that agents do not need are blocked.
    #[serde(default)]
    pub filtered: bool,
    /// The reason why some features are not in effect; empty if all are.
    #[serde(default)]
    pub reason: String,
}

named!(
    Isolation,
    omit & ["own_users", "unprivileged", "filtered", "reason"]
);

impl Isolation {
    /// What holds, in words.
    pub fn words(&self) -> Vec<&'static str> {
        let all = [
            (self.own_users, "separate users"),
            (self.unprivileged, "no privileges"),
            (self.filtered, "system calls filtered"),
        ];
        let held = all.into_iter().filter(|(holds, _)| *holds);
        held.map(|(_, words)| words).collect()
    }
}

// Stored in logs and snapshots: add new variants at the end.
/// Whether a container's runner closes the ports of its agents.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum FirewallState {
    /// Only the runner and the replica itself can connect to a port that is not published.
    Active,
    /// The agents do not have users of their own, by which the firewall could tell them apart.
    SharedUsers,
    /// The runner may not install rules, and no engine has installed them for it.
    Unavailable,
    /// `agents.firewall` is false in the runner's configuration.
    Disabled,
    /// The runner should have rules, and cannot install them.
    Failed,
}

impl FirewallState {
    /// Why the ports are open, unless they are closed.
    pub fn gap(self) -> Option<&'static str> {
        match self {
            Self::Active => None,
            Self::SharedUsers => Some("its agents do not have their own users"),
            Self::Unavailable => Some("its runner lacks CAP_NET_ADMIN"),
            Self::Disabled => Some("`agents.firewall` is false in its runner's configuration"),
            Self::Failed => {
                Some("its runner cannot install the nftables table `inet quorate`; its log has the cause")
            }
        }
    }
}
