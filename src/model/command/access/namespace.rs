//! Commands for namespaces.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{
    NamespaceName, NamespaceSpec,
    command::{Operation, Precondition},
};

/// A change of a namespace.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum NamespaceCommand {
    /// Creates a namespace, or replaces its settings.
    Put {
        /// Its name.
        name: NamespaceName,
        /// Its settings.
        spec: Arc<NamespaceSpec>,
        /// The expected version.
        condition: Precondition,
    },
    /// Deletes a namespace that no token and no rule names. Its objects stay.
    Delete {
        /// Its name.
        name: NamespaceName,
        /// The expected version.
        condition: Precondition,
    },
}

impl NamespaceCommand {
    pub(super) fn operation(&self) -> Operation<'_> {
        let (id, name) = match self {
            Self::Put { name, .. } => ("namespaces.put", name),
            Self::Delete { name, .. } => ("namespaces.delete", name),
        };
        Operation {
            id,
            object: None,
            name: Some(name.as_name()),
        }
    }
}
