//! What survives a deployment, a rollback and a revert.

mod cluster;
mod overrides;
mod whole_spec;

use super::*;

#[test]
fn a_project_is_reviewed_despite_fields_of_a_newer_manager() {
    let spec: AgentSpec = serde_json::from_value(json!({"name": "web", "command": "true"})).unwrap();
    let mut wanted = json!(spec);
    wanted["later"] = json!(1);
    let submission = Submission {
        source: Source::Project(spec.clone(), Inputs::default()),
        if_version: None,
        current: None,
        wanted,
        spec: spec.clone(),
    };
    assert_eq!(submission.known_spec(), Some(spec));
}
