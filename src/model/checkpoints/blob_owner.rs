//! The objects that need a blob.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{AgentId, BundleId, Name, Revision, hub::Address};

/// An object whose data is stored in a blob.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BlobOwner {
    /// A checkpoint.
    Checkpoint {
        /// The agent's id.
        agent: AgentId,
        /// The agent's name.
        name: Name,
        /// The replica's ordinal.
        replica: u32,
        /// The checkpoint's version.
        version: Revision,
    },
    /// A message in a mailbox.
    Message {
        /// The mailbox.
        address: Address,
        /// The message's number.
        number: u64,
    },
    /// A dead letter.
    DeadLetter {
        /// The mailbox that it came from.
        address: Address,
        /// The dead letter's number.
        number: u64,
    },
    /// A bundle.
    Bundle {
        /// The bundle's id.
        id: BundleId,
        /// The id and name of an agent that uses it.
        agent: Option<(AgentId, Name)>,
    },
    /// The states of some keys or replicas of one agent.
    States {
        /// The agent's id.
        agent: AgentId,
        /// The agent's name.
        name: Name,
    },
}

impl fmt::Display for BlobOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Checkpoint {
                name,
                replica,
                version,
                ..
            } => write!(f, "checkpoint {version} of {name}/{replica}"),
            Self::Message { address, number } => write!(f, "the payload of message {number} for {address}"),
            Self::DeadLetter { address, number } => {
                write!(f, "the payload of dead letter {number} for {address}")
            }
            Self::States { name, .. } => write!(f, "the state of some keys or replicas of {name}"),
            Self::Bundle { id, agent: None } => write!(f, "bundle {}", id.short()),
            Self::Bundle {
                id,
                agent: Some((_, name)),
            } => write!(f, "bundle {} of {name}", id.short()),
        }
    }
}
