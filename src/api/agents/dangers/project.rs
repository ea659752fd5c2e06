//! The danger of replacing the agent of another project that has the same name.

use super::Change;
use crate::api_types::{Danger, DangerReport, other_source};

pub(super) fn replaced(change: &Change<'_>) -> Option<DangerReport> {
    let source = other_source(change.current, change.next)?;
    let name = &change.current.name;
    let detail =
        format!("the change would replace agent {name} of another project, {source}, and take over its data");
    let advice = "choose another name with --name, or --project-name for a Compose file";
    Some(DangerReport::new(Danger::Replace, detail, advice))
}
