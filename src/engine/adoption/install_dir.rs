//! Finds the directories of a container into which a program can be copied so that it runs there.

use std::path::Path;

use crate::{connection::responses::Inspection, model::KEPT_FILES_ROOT};

/// Directories that are tried in one container.
const MOST_DIRS: usize = 8;

/// A directory that may take the binary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct InstallDir {
    pub path: String,
    /// Only a program inside can write there: what the engine unpacks would not be seen.
    pub by_shell: bool,
    /// The volume that is mounted there.
    pub volume: Option<String>,
    /// Whether [`KEPT_FILES_ROOT`] is in the same file system, and not in a mount that may be somebody else's.
    pub takes_kept_files: bool,
}

/// The directories that may take the binary, the best one first. None where nothing may be written.
pub(super) fn install_dirs(found: &Inspection) -> Vec<InstallDir> {
    let host = found.host_config.clone().unwrap_or_default();
    if host.readonly_rootfs != Some(true) {
        let mounts = found
            .mounts
            .iter()
            .flatten()
            .filter_map(|mount| mount.destination.as_ref());
        let mut points = mounts.chain(host.tmpfs.iter().flatten().map(|(path, _)| path));
        let root = InstallDir {
            takes_kept_files: !points.any(|point| Path::new(KEPT_FILES_ROOT).starts_with(point)),
            path: "/".into(),
            by_shell: false,
            volume: None,
        };
        return vec![root];
    }
    let volumes = found.mounts.iter().flatten().filter(|mount| {
        // What is bound is somebody's own directory on the engine's machine.
        mount.kind.as_deref() == Some("volume") && mount.writable == Some(true)
    });
    let mut volumes: Vec<_> = volumes
        // Without its name nobody could say who else has it.
        .filter_map(|mount| mount.destination.clone().zip(mount.name.clone()))
        .map(|(path, volume)| InstallDir {
            path,
            by_shell: false,
            volume: Some(volume),
            takes_kept_files: false,
        })
        .collect();
    // Without being asked engines mount it so that nothing in it can run.
    let runs = |options: &str| {
        let mut options = options.split(',');
        options.clone().any(|option| option == "exec") && options.all(|option| option != "ro")
    };
    let mut mounted: Vec<_> = host
        .tmpfs
        .unwrap_or_default()
        .into_iter()
        .filter(|(_, options)| runs(options))
        .map(|(path, _)| InstallDir {
            path,
            by_shell: true,
            volume: None,
            takes_kept_files: false,
        })
        .collect();
    volumes.sort_by(|a, b| a.path.cmp(&b.path));
    mounted.sort_by(|a, b| a.path.cmp(&b.path));
    volumes.append(&mut mounted);
    volumes.truncate(MOST_DIRS);
    volumes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn inspected(json: serde_json::Value) -> Inspection {
        serde_json::from_value(json).unwrap()
    }

    fn paths(json: serde_json::Value) -> Vec<String> {
        let found = install_dirs(&inspected(json));
        found.into_iter().map(|dir| dir.path).collect()
    }

    #[test]
    fn a_read_only_root_leaves_volumes_and_what_may_run_in_memory() {
        let mount = |kind: &str, at: &str, rw| serde_json::json!({"Type": kind, "Name": at, "Destination": at, "RW": rw});
        assert_eq!(paths(serde_json::json!({})), ["/"]);
        let read_only = serde_json::json!({
            "HostConfig": {
                "ReadonlyRootfs": true,
                "Tmpfs": {"/t": "", "/run": "rw,exec", "/ro": "exec,ro"},
            },
            "Mounts": [
                mount("volume", "/v2", true), mount("volume", "/v1", true),
                mount("volume", "/v0", false), mount("bind", "/b", true),
            ],
        });
        assert_eq!(paths(read_only), ["/v1", "/v2", "/run"]);
        assert!(paths(serde_json::json!({"HostConfig": {"ReadonlyRootfs": true}})).is_empty());
    }
}
