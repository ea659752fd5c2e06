//! Commands about secrets. Values are sealed before they are proposed.

use serde::{Deserialize, Serialize};

use crate::{Name, Revision, Sealed, command::Precondition};

/// A change of a secret.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum SecretCommand {
    /// Makes a secret, or gives it another value.
    Put {
        /// Which secret.
        name: Name,
        /// Its value.
        sealed: Sealed,
        /// What must hold before.
        condition: Precondition,
    },
    /// Deletes a secret that no agent names.
    Delete {
        /// Which secret.
        name: Name,
        /// What must hold before.
        condition: Precondition,
    },
    /// Keeps the same value under another key.
    Reseal {
        /// Which secret.
        name: Name,
        /// The version that was sealed again; a later one refuses the command.
        version: Revision,
        /// Its value.
        sealed: Sealed,
    },
}
