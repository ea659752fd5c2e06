//! The conditions under which `sync` can keep its promise: nothing that Quorate delivered is forgotten.

use crate::{AgentSpec, ContainerSpec, MountKind, save::WentBack};

/// The default of `files.logs`.
const LOGS: &str = "*.log";

/// How long a project waits for its engine by default. A reboot fits in.
pub const MOVE_AFTER_SECONDS: u32 = 300;

impl AgentSpec {
    /// Whether the runner holds the agent's output until its files are saved.
    ///
    /// The default is not written into `sync`, because it must give way when the agent becomes `at_least_once`, for example. A spec
    /// that asks for both is refused.
    pub fn is_sync(&self) -> bool {
        self.sync
            .unwrap_or_else(|| self.has_default_sync() && self.why_sync_is_impossible().is_none())
    }

    fn has_default_sync(&self) -> bool {
        self.sync_by_default == Some(true)
    }

    /// Whether its runner relays the connections that reach its container directly, so that they wait for saves too.
    pub fn holds_direct_connections(&self) -> bool {
        let is_reachable = |one: &ContainerSpec| {
            !one.publish.is_empty() || !one.aliases.is_empty() || !one.networks.is_empty()
        };
        self.has_default_sync() && self.container.as_deref().is_some_and(is_reachable) && self.is_sync()
    }

    /// Whether the connections to the ports that it publishes on its machine should wait for saves. That needs a runner with a firewall.
    pub fn holds_published_ports(&self) -> bool {
        !self.published().is_empty() && self.is_sync()
    }

    /// Whether a job's success is reported only after a save.
    pub fn holds_job_result(&self) -> bool {
        self.is_job() && self.is_sync()
    }

    /// Whether a job runs again if that save is interrupted. It would repeat its effects outside, so by default its outcome is unknown
    /// instead.
    pub fn repeats_unsaved_job(&self) -> bool {
        self.is_job() && self.sync == Some(true)
    }

    /// How long its project waits for a failed engine before it moves, in seconds. Zero means for ever.
    pub fn move_after_seconds(&self) -> u32 {
        let stated = self.files_policy().and_then(|files| files.move_after_seconds);
        stated
            .or(self.holds_direct_connections().then_some(MOVE_AFTER_SECONDS))
            .unwrap_or(0)
    }

    /// Whether its last save certainly has everything that it has acknowledged. Otherwise its disk may have the only copy.
    ///
    /// `is_relayed` says whether its runner holds the ports that it publishes on its machine. A service's UDP traffic is never held. And
    /// a program that serves nobody, such as a bot, acknowledges its work on connections of its own.
    pub fn saves_all_acknowledged(&self, is_relayed: bool) -> bool {
        let serves = self.expose.is_some() || !self.ports.is_empty() || self.keyed || self.mailbox.is_some();
        // Apply calls this, so the result must not change for a spec of cluster version 4.
        self.is_sync()
            && (serves || self.sync.is_some())
            && (is_relayed || self.published().is_empty())
            && !self.holds_direct_connections()
    }

    /// The patterns of the files for which its output does not wait.
    pub fn log_patterns(&self) -> Vec<&str> {
        match self.files.as_ref().and_then(|files| files.logs.as_ref()) {
            _ if !self.is_sync() => Vec::new(),
            Some(listed) => listed.iter().map(String::as_str).collect(),
            None => Vec::from_iter(self.has_default_sync().then_some(LOGS)),
        }
    }

    /// Whether those patterns are only the default's guess.
    pub fn has_default_logs(&self) -> bool {
        self.files.as_ref().is_none_or(|files| files.logs.is_none())
    }

    /// Describes a replica's start from a save, as a clause whose subject is the replica.
    pub fn describe_going_back(&self, went_back: WentBack) -> String {
        let clause = went_back.describe();
        let logs = self.log_patterns();
        // Apply stores this in an event. No spec of cluster version 4 has logs.
        if !went_back.sync || went_back.saved_at.is_none() || logs.is_empty() {
            return clause;
        }
        format!(
            "{clause}, except the last writes to any logs (`{}`)",
            logs.join("`, `")
        )
    }

    /// Why the spec cannot have the `sync` that it asks for. Call it after `files` and `sync` have been inherited from the current spec.
    pub fn sync_obstacle(&self) -> Option<String> {
        self.sync.filter(|is_on| *is_on)?;
        Some(format!(
            "agent `{}` cannot have `sync`: {}, or pass `--sync=false`",
            self.name,
            self.why_sync_is_impossible()?
        ))
    }

    fn why_sync_is_impossible(&self) -> Option<String> {
        let mut mounts = self.mounts().iter();
        let unsaved = mounts.find(|one| {
            one.is_persistent() && !one.read_only && one.kind != MountKind::Host && !self.saves_volume(one)
        });
        let has_volumes = self.mounts().iter().any(|one| self.saves_volume(one))
            || self.container.as_ref().is_some_and(|one| one.keeps_image_volumes);
        Some(if self.may_overlap() {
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
        })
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
            assert!(!spec(fields.clone()).is_sync());
            fields["sync_by_default"] = json!(true);
            assert_eq!(spec(fields.clone()).sync_obstacle(), None);
            assert_eq!(spec(fields.clone()).is_sync(), obstacle.is_none(), "{fields}");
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
    fn a_new_agent_has_sync_and_a_stored_one_keeps_its_meaning() {
        let created = |fields| {
            let mut spec = spec(fields);
            spec.add_defaults(5);
            spec
        };
        let new = created(json!({}));
        assert!(new.is_sync() && !new.saves_all_acknowledged(true));
        assert!(created(json!({"expose": {}})).saves_all_acknowledged(false));
        assert_eq!(new.log_patterns(), ["*.log"]);
        assert!(!created(json!({"sync": false})).is_sync());
        assert!(created(json!({"files": {"logs": []}})).log_patterns().is_empty());
        assert!(spec(json!({"sync": true, "files": {}})).log_patterns().is_empty());
        let published = created(json!({"ports": [80], "publish": [80]}));
        assert!(published.saves_all_acknowledged(true) && !published.saves_all_acknowledged(false));
    }

    #[test]
    fn a_service_of_a_project_moves_by_default_only_while_it_has_sync() {
        let data = json!([{"kind": "volume", "source": "data", "target": "/data"}]);
        let container = json!({"project": "p", "aliases": ["db"], "mounts": data});
        let mut db = spec(json!({"files": {}, "sync_by_default": true, "container": container}));
        let id = db.service_id();
        assert_eq!(db.move_after_seconds(), 300);
        db.sync = Some(false);
        assert_eq!(db.move_after_seconds(), 0);
        assert_ne!(db.service_id(), id);
    }

    #[test]
    fn an_update_keeps_an_empty_list_of_logs_but_not_patterns() {
        for (logs, inherited) in [(json!([]), vec![]), (json!(["out/**"]), vec!["*.log"])] {
            let current = spec(json!({"sync_by_default": true, "files": {"logs": logs}}));
            for mut next in [json!({"files": {}}), json!({"files": {"exclude": ["tmp"]}})].map(spec) {
                next.sync_by_default = Some(true);
                next.inherit_files(&current);
                assert_eq!(next.log_patterns(), inherited);
            }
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
