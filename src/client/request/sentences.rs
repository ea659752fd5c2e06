//! Fills in the fields that a manager of 0.4.0 sends only as sentences. Any manager may answer during a rolling upgrade.

use crate::{
    api_types::{AgentView, EventView},
    model::sentences,
};

pub(crate) fn complete_agent(mut agent: AgentView) -> AgentView {
    for replica in &mut agent.replicas {
        let implied = sentences::read(replica.state, &replica.reason);
        replica.not_listening |= implied.not_listening;
        if replica.files_notes.is_empty() {
            replica.files_notes = implied.files_notes;
        }
    }
    agent
}

pub(crate) fn complete_event(event: &mut EventView) {
    event.restore_cancelled |= sentences::is_cancelled_restore(event.event, &event.reason);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::model::Timestamp;

    #[test]
    fn a_cancelled_restore_from_a_manager_of_0_4_0_is_recognised() {
        let is_cancelled = |reason: &str| {
            let sent = json!({
                "id": "7.0", "at": Timestamp::default(), "kind": "agent", "object": null, "name": "db", "event": "failed", "reason": reason,
            });
            let mut event = serde_json::from_value(sent).unwrap();
            complete_event(&mut event);
            event.restore_cancelled
        };
        assert!(is_cancelled(
            "replica 1 was not restored, because its volumes have writes that are in no save"
        ));
        assert!(!is_cancelled("replica 1 exited with status 1"));
    }
}
