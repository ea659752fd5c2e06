//! The conditions under which `sync` can keep its promise: nothing that Quorate delivered is forgotten.

use crate::{AgentSpec, MountKind};

impl AgentSpec {
    /// Whether the runner holds the agent's output until its files are saved.
    pub fn is_sync(&self) -> bool {
        self.sync == Some(true)
    }

    /// Why the spec cannot have `sync`. Call it after `files` and `sync` have been inherited from the current spec.
    pub fn sync_obstacle(&self) -> Option<String> {
        if !self.is_sync() {
            return None;
        }
        let mut mounts = self.mounts().iter();
        let unsaved = mounts.find(|one| {
            one.is_persistent() && !one.read_only && one.kind != MountKind::Host && !self.saves_volume(one)
        });
        let has_volumes = self.mounts().iter().any(|one| self.saves_volume(one))
            || self.container.as_ref().is_some_and(|one| one.keeps_image_volumes);
        let why = if self.may_overlap() {
            "two copies of an `at_least_once` replica can run at once, and only one of them is saved; make it exclusive".into()
        } else if !self.has_saves() {
            "it keeps no files; pass `--keep-files` or `--state-dir`".into()
        } else if let Some(mount) = unsaved {
            format!(
                "its volume {:?} is not saved; a saved volume belongs to the project, has one writer, and is not excluded",
                mount.target
            )
        } else if self.keeps_only_volumes() && !has_volumes {
            "a service that runs from its image keeps only its volumes, and it has none; add one".into()
        } else {
            return None;
        };
        Some(format!(
            "agent `{}` cannot have `sync`: {why}, or pass `--sync=false`",
            self.name
        ))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn spec(mut fields: Value) -> AgentSpec {
        fields["name"] = json!("app");
        serde_json::from_value(fields).unwrap()
    }

    #[test]
    fn sync_needs_an_exclusive_agent_whose_data_is_saved() {
        let service = |mounts: Value, excluded: &[&str]| json!({"files": {"exclude_volumes": excluded}, "container": {"project": "p", "mounts": mounts}});
        let data = json!([{"kind": "volume", "source": "data", "target": "/data"}]);
        for (mut fields, obstacle) in [
            (json!({"files": {}}), None),
            (json!({"checkpoint": {"directory": true}}), None),
            (service(data.clone(), &[]), None),
            (json!({}), Some("keeps no files")),
            (json!({"files": {"keep": false}}), Some("keeps no files")),
            (
                json!({"files": {}, "on_disconnect": "at_least_once"}),
                Some("two copies"),
            ),
            (service(data, &["/data"]), Some("\"/data\" is not saved")),
            (service(json!([]), &[]), Some("it has none")),
        ] {
            assert_eq!(spec(fields.clone()).sync_obstacle(), None);
            fields["sync"] = json!(true);
            let found = spec(fields).sync_obstacle();
            assert_eq!(found.is_some(), obstacle.is_some(), "{found:?}");
            assert!(
                found
                    .iter()
                    .zip(obstacle)
                    .all(|(found, part)| found.contains(part)),
                "{found:?}"
            );
        }
    }

    #[test]
    fn an_update_keeps_sync_unless_it_turns_it_off() {
        let current = spec(json!({"sync": true, "files": {}}));
        for (fields, is_sync) in [(json!({}), true), (json!({"sync": false}), false)] {
            let mut next = spec(fields);
            next.inherit_files(&current);
            assert_eq!((next.is_sync(), next.runs_as(&current)), (is_sync, is_sync));
        }
    }
}
