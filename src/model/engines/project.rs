//! What the cluster records about the projects of agents with `container` settings, and what its policy grants to them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Mount, Name, encoding::named::named};

// Stored in logs and snapshots: add new variants at the end.
/// A permission for the `container` settings of agents.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Grant {
    /// Run as any user of the container, and replace any file in it.
    ImageUser,
    /// Publish ports on the engine's machine.
    Publish,
    /// Use any volume or network of the engine.
    External,
    /// Mount any path of the engine's machine. This amounts to root access to that machine.
    HostPaths,
    /// Run privileged containers, and add capabilities. This amounts to root access to the engine's machine.
    Privileges,
}

impl Grant {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::ImageUser => "image-user",
            Self::Publish => "publish",
            Self::External => "external",
            Self::HostPaths => "host-paths",
            Self::Privileges => "privileges",
        }
    }
}

/// The engine on which a project's containers run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self")]
pub struct ProjectHome {
    /// The engine's name.
    pub engine: Name,
    /// The id that the engine reported. Another engine with the same name does not have the volumes.
    pub engine_id: Option<String>,
    /// The name of the project's network on the engine. Its volumes are named `NETWORK.VOLUME`, or `NETWORK.VOLUME.INCARNATION`.
    pub network: String,
    /// Whether it has stored data on the engine.
    pub has_volumes: bool,
    /// The agents whose volumes are saved, and follow the project to another engine.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub saved: BTreeSet<Name>,
    /// The agents that have yet to restore their volumes after a move.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub restoring: BTreeSet<Name>,
    /// The incarnation of each volume that has moved. `AGENT-*` stands for the unnamed volumes of an agent.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub incarnations: BTreeMap<String, u64>,
    /// For each agent with a fixed address on the network, the number of that address.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub addresses: BTreeMap<String, u8>,
}

named!(
    ProjectHome,
    omit & ["saved", "restoring", "incarnations", "addresses"]
);

impl ProjectHome {
    /// The engine's name for a mount of kind `volume`.
    pub fn volume_name(&self, mount: &Mount) -> String {
        let Self {
            network,
            incarnations,
            ..
        } = self;
        let incarnation = incarnations
            .get(&mount.source)
            .max(incarnations.get(&mount.volume_key()));
        let suffix = incarnation.map(|number| format!(".{number}"));
        format!("{network}.{}{}", mount.source, suffix.unwrap_or_default())
    }
}

/// The place of a new container in its project.
#[derive(Debug, Default)]
pub struct ProjectSite<'a> {
    pub home: Option<&'a ProjectHome>,
    /// The names or [keys](Mount::volume_key) of the volumes that are restored from a save if they are new.
    pub restorable: BTreeSet<String>,
    /// See [`PoolMember::address`](crate::PoolMember::address).
    pub address: u8,
}
