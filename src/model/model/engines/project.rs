//! What the cluster records about the projects of agents with `container` settings, and what its policy grants to them.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::{Name, encoding::named::named};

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
    #[doc(hidden)]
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
    /// The name of the project's network on the engine. Its volumes are named `NETWORK.VOLUME`.
    pub network: String,
    /// Whether it has stored data on the engine. Only an admin can then move it.
    pub has_volumes: bool,
}

named!(ProjectHome, omit & []);
