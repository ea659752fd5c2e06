//! The flags that allow a dangerous change. The managers decide which changes are dangerous.
//!
//! These flags are no part of a spec, so they hold for one command.

use clap::Args;
use serde_json::Value;

use crate::client::{
    Client, ClientError,
    types::{Danger, DangerReport},
};

/// The flags of the commands that change the number of replicas.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct DataArgs {
    /// Allow a change that drops or deletes files that a replica has written
    #[arg(long)]
    discard_data: bool,
    /// Allow a second replica of an agent that has written data; each replica has its own files
    #[arg(long)]
    separate_files: bool,
}

/// The flags of the commands that replace a spec.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct AllowArgs {
    /// Allow a change that removes an agent's token or signature check, or publishes a new port
    #[arg(long)]
    allow_public: bool,
    #[command(flatten)]
    data: DataArgs,
}

impl DataArgs {
    pub(crate) fn permission(self) -> Permission {
        Permission::default()
            .with(Danger::DiscardData, self.discard_data)
            .with(Danger::SeparateFiles, self.separate_files)
    }
}

impl AllowArgs {
    pub(crate) fn permission(self) -> Permission {
        self.data.permission().with(Danger::Public, self.allow_public)
    }
}

/// The dangers that a command line accepts.
#[derive(Debug, Clone, Default)]
pub(crate) struct Permission {
    dangers: Vec<Danger>,
    /// The parts of a spec that the command line itself sets.
    patches: Vec<Value>,
}

impl Permission {
    pub(crate) fn with(mut self, danger: Danger, is_allowed: bool) -> Self {
        self.dangers.extend(is_allowed.then_some(danger));
        self
    }

    /// Also accepts the access that these flags ask for, as `--public` does.
    pub(crate) fn with_flags(mut self, patches: impl IntoIterator<Item = Value>) -> Self {
        self.patches.extend(patches);
        self
    }

    pub(crate) fn allows(&self, danger: Danger) -> bool {
        self.dangers.contains(&danger)
    }

    fn covers(&self, report: &DangerReport) -> bool {
        let is_set = |field: &String| {
            let pointer = format!("/{}", field.replace('.', "/"));
            self.patches.iter().any(|patch| patch.pointer(&pointer).is_some())
        };
        self.allows(report.danger) || report.danger == Danger::Public && report.fields.iter().all(is_set)
    }

    /// Makes a request, and repeats it with the dangers that the managers report and the command line accepts. Only a report tells
    /// whether the flags ask for all of the new access.
    pub(crate) async fn send<T>(
        &self,
        client: &Client,
        request: impl AsyncFn(&Client) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let mut allowed = Vec::new();
        loop {
            let result = request(&client.allowing(&allowed)).await;
            let mut reports = result
                .as_ref()
                .err()
                .map(ClientError::dangers)
                .unwrap_or_default();
            reports.retain(|report| self.covers(report) && !allowed.contains(&report.danger));
            if reports.is_empty() {
                return result;
            }
            allowed.extend(reports.iter().map(|report| report.danger));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_flag_allows_only_the_access_that_it_asks_for() {
        let public = Permission::default().with_flags([json!({"expose": {"auth": "none"}})]);
        for (fields, expected) in [("expose.auth", true), ("expose.auth expose.signature", false)] {
            let report = DangerReport {
                fields: fields.split(' ').map(str::to_owned).collect(),
                ..DangerReport::new(Danger::Public, String::new(), "")
            };
            assert_eq!(public.covers(&report), expected, "{fields}");
        }
        assert!(!public.covers(&DangerReport::new(Danger::DiscardData, String::new(), "")));
    }
}
