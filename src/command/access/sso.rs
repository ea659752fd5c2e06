//! Commands for single sign-on: its rules, and the tokens that sign-ins create.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{
    command::{Operation, Precondition},
    model::{Name, SsoRuleSpec},
};

/// A change of single sign-on.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum SsoCommand {
    /// Creates or replaces a rule.
    PutRule {
        /// Its name.
        name: Name,
        /// Its conditions and the access that it gives.
        spec: Arc<SsoRuleSpec>,
        /// The expected version.
        condition: Precondition,
    },
}

impl SsoCommand {
    pub(super) fn operation(&self) -> Option<Operation<'_>> {
        todo!()
    }
}
