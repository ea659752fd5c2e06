//! Completes the `files` of a project's agents, and describes the result.
//!
//! The managers' defaults decide whether a new agent keeps its files. The program's source code is never searched, because a wrong
//! guess would lose data.

use crate::model::{AgentSpec, Handover, MOVE_AFTER_SECONDS, Mount, MountKind, Versions, text::escaped};

/// Gives a draft the settings that the managers would, because its exclusions, its release command and its notices depend on them.
/// If another setting `needs_files`, an agent that has never stated `files` gets them too.
pub(crate) fn complete(spec: &mut AgentSpec, current: Option<&AgentSpec>, needs_files: bool) {
    let is_stated = spec.files.is_some();
    let needs_files = needs_files || spec.is_sync() && !spec.has_state_dir();
    match current {
        Some(current) => spec.inherit_defaults(current),
        // Every cluster accepts these. The managers add the others.
        None => spec.add_defaults(Versions::FLOOR),
    }
    if needs_files && spec.handover == Handover::Cold {
        spec.files.get_or_insert_default();
    }
    // An exclusion that was removed from the project must not keep its files out of the saves.
    if let Some(files) = spec.files.as_mut().filter(|_| !is_stated) {
        files.exclude.clear();
        files.logs = None;
        files.exclude_volumes.clear();
    }
}

/// Whether an agent has a volume that could be saved, or its image may have one.
pub(crate) fn may_have_volumes(spec: &AgentSpec) -> bool {
    spec.mounts()
        .iter()
        .any(|one| one.kind == MountKind::Volume && !one.read_only)
        || spec.container.as_ref().is_some_and(|one| one.keeps_image_volumes)
}

/// Completes the `files` of agents that are deployed together. They may be a part of their project unless `is_whole`.
/// `is_held` tells whether the managers will hold a service's direct connections. Returns a line about each of their volumes.
pub(crate) fn fit_volumes(
    specs: &mut [&mut AgentSpec],
    is_whole: bool,
    is_held: impl Fn(&AgentSpec) -> bool,
) -> Vec<String> {
    let (all, mut lines) = (
        Vec::from_iter(specs.iter().map(|spec| AgentSpec::clone(spec))),
        Vec::new(),
    );
    for (spec, own) in specs.iter_mut().zip(&all) {
        let is_shared =
            |mount: &Mount| own.replicas > 1 || all.iter().any(|other| other.also_writes(own, mount));
        if let Some(files) = spec
            .files
            .as_mut()
            .filter(|files| files.keep && may_have_volumes(own))
        {
            let shared = own
                .mounts()
                .iter()
                .filter(|one| own.saves_volume(one) && is_shared(one));
            files.exclude_volumes.extend(shared.map(|one| one.target.clone()));
            // Without `sync`, several services would each go back to their own last save, so a person decides.
            files.move_after_seconds = files
                .move_after_seconds
                .or((is_whole && all.len() == 1 && !own.may_overlap()).then_some(MOVE_AFTER_SECONDS));
        }
        let stated = spec.files_policy().and_then(|files| files.move_after_seconds);
        let move_after = stated.or(is_held(spec).then_some(MOVE_AFTER_SECONDS));
        for mount in own
            .mounts()
            .iter()
            .filter(|one| one.is_persistent() && !one.read_only)
        {
            let obstacle = match () {
                () if mount.kind != MountKind::Volume || !mount.driver_opts.is_empty() => {
                    Some("it is not the project's own")
                }
                () if is_shared(mount) => Some("it has several writers"),
                () if !own.keeps_files() => Some("pass --keep-files to change that"),
                () => (!own.saves_volume(mount)).then_some("it is excluded"),
            };
            let result = match (obstacle, move_after) {
                (Some(why), _) => format!("is not saved, and ties the project to its engine: {why}"),
                (None, None | Some(0)) => {
                    "is saved; with `--move-after 5m`, the project leaves a failed engine by itself".into()
                }
                (None, Some(seconds)) => {
                    format!("is saved; if its engine is down for {seconds} s, it can move to another one")
                }
            };
            lines.push(format!(
                "volume {} of agent {} {result}",
                escaped(&mount.target),
                own.name
            ));
        }
    }
    lines
}

/// One line about the files beside an agent's code.
pub(crate) fn describe(spec: &AgentSpec) -> String {
    let name = &spec.name;
    if spec.keeps_files() {
        let code = if spec.keeps_code() {
            "beside its code and "
        } else {
            ""
        };
        if spec.schedule.is_some() {
            return format!(
                "each run of job {name} starts with the files that the last one left {code}in its private home"
            );
        }
        let risk = match spec.is_sync() {
            true => "its responses and messages wait until those files are saved",
            false if spec.may_overlap() => "if its machine dies, the last second or so can be lost",
            false => "if its machine dies, the last second or so can be lost; --sync prevents that",
        };
        return format!("agent {name} keeps the files that it writes {code}in its private home; {risk}");
    }
    let but = if spec.kept_files().is_empty() {
        ""
    } else {
        ", except its `keep_files`,"
    };
    format!(
        "agent {name} loses the files that it writes beside its code and in its private home{but} at a restart, an update or a move; --keep-files keeps them"
    )
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn service(name: &str, mounts: Value) -> AgentSpec {
        let fields = json!({"name": name, "image": "a", "files": {}, "container": {"project": "shop", "mounts": mounts}});
        serde_json::from_value(fields).unwrap()
    }

    #[test]
    fn only_a_volume_with_one_writer_is_saved_and_only_a_single_service_moves_by_default() {
        let mount = |name: &str, read_only| json!({"kind": "volume", "source": name, "target": format!("/{name}"), "read_only": read_only});
        let mut web = service("web", json!([mount("static", false), mount("shared", false)]));
        let (mut alone, mut proxy) = (
            web.clone(),
            service("proxy", json!([mount("static", true), mount("shared", false)])),
        );
        let lines = fit_volumes(&mut [&mut web, &mut proxy], true, |_| false);
        assert!(
            lines[0].contains("/static of agent web is saved") && lines[1].contains("several writers"),
            "{lines:?}"
        );
        assert_eq!(
            json!(web.files),
            json!({"keep": true, "exclude_volumes": ["/shared"]})
        );
        fit_volumes(&mut [&mut alone], true, |_| false);
        assert_eq!(
            json!(alone.files),
            json!({"keep": true, "move_after_seconds": 300})
        );
    }
}
