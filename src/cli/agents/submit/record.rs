//! The record of a deployment, from which the next one learns the agent's overrides.
//!
//! It is added only when the spec is written, so that no comparison and no dry run sees it.

use serde_json::json;

use super::{Source, Submission};
use crate::{CliError, client::ClientError, model::LastDeploy};

impl Submission {
    /// Names the overrides that the agent keeps.
    pub(crate) fn report_overrides(&self) {
        let both = self.source.inputs().zip(self.agent());
        if let Some(line) = both.and_then(|(inputs, agent)| inputs.notice(&agent.spec)) {
            eprintln!("{line}");
        }
    }

    /// Like [`Self::report_overrides`], and fails if the change would lose a setting.
    pub(crate) fn check_overrides(&self) -> Result<(), CliError> {
        let Some(agent) = self.agent() else {
            return Ok(());
        };
        self.report_overrides();
        match (&self.source, self.source.inputs()) {
            (Source::Fields(_, fields), _) => fields.check_unset(&agent.spec),
            (_, Some(inputs)) => inputs.check(&agent.spec, &self.spec()),
            _ => Ok(()),
        }
    }

    /// The record to write. It is `None` if the agent's record stays.
    pub(super) fn record(&self) -> Option<LastDeploy> {
        let current = self.agent().map(|agent| &*agent.spec);
        let record = self.source.inputs()?.record(current, &self.spec());
        let stored = current.and_then(|spec| spec.last_deploy.as_deref());
        (stored != Some(&record)).then_some(record)
    }

    /// The JSON to send, with a record.
    pub(super) fn wanted_with(&self, record: Option<&LastDeploy>) -> serde_json::Value {
        let mut wanted = self.wanted.clone();
        if let Some(record) = record {
            wanted["last_deploy"] = json!(record);
        }
        wanted
    }
}

/// Whether a cluster may have refused a spec only because it cannot store a record before cluster version 5.
pub(super) fn is_too_new(error: &ClientError) -> bool {
    matches!(error.code(), Some("not_finalized" | "unknown_field"))
}
