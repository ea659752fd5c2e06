//! Which of a replica's changes to its image are kept, and which agents get containers of their own for that.

use std::{os::unix::ffi::OsStrExt, path::Path};

use crate::{AgentSpec, ContainerSpec, Mount, MountKind};

/// The file in an image pool's container with the `WORKDIR` of its image. It is empty if there is none.
pub const IMAGE_WORKDIR_FILE: &str = "/.quorate/workdir";

/// The start of the name that a directory of the container has in a save.
pub const IMAGE_FILES_PREFIX: &str = ".quorate-image.";

/// The name of the `WORKDIR` in a save.
pub const SAVED_WORKDIR: &str = ".quorate-image.workdir";

/// Whether a path of a save is in a directory of the container.
pub fn is_in_image(path: &Path) -> bool {
    path.as_os_str()
        .as_bytes()
        .starts_with(IMAGE_FILES_PREFIX.as_bytes())
}

impl AgentSpec {
    /// Whether it has an image, and `files.image` is on.
    pub fn has_kept_image(&self) -> bool {
        self.image.is_some() && self.files_policy().is_some_and(|files| files.image == Some(true))
    }

    /// Whether each replica has a container to itself.
    pub fn has_own_containers(&self) -> bool {
        self.container.is_some() || self.has_kept_image() && self.names_upload()
    }

    /// Whether its runners save what it writes below its `WORKDIR`.
    pub fn keeps_image_changes(&self) -> bool {
        self.has_kept_image() && self.has_own_containers()
    }

    /// Whether a mount is deleted with its container, and the runner saves the changes to it.
    pub fn keeps_changes_in(&self, mount: &Mount) -> bool {
        let is_listed = || {
            let mut listed = self.container.iter().flat_map(|one| &one.kept_paths);
            listed.any(|path| Path::new(path) == Path::new(&mount.target))
        };
        self.keeps_image_changes()
            && !mount.read_only
            && match mount.kind {
                MountKind::Empty => is_listed(),
                MountKind::Anonymous => is_listed() || !Mount::is_disposable(&mount.target),
                _ => false,
            }
    }

    /// The paths of the mounts and the single files whose changes the runner saves. Those of the image are not among them.
    pub fn kept_copies(&self) -> impl Iterator<Item = &str> {
        let listed = self.container.iter().flat_map(|one| &one.kept_paths);
        let mounted = self.mounts().iter().filter(|one| self.keeps_changes_in(one));
        listed
            .filter(|_| self.keeps_image_changes())
            .chain(mounted.map(|one| &one.target))
            .map(String::as_str)
    }

    /// The `container` that it gets if its image turns out to have a `VOLUME`.
    ///
    /// Each replica saves the anonymous volumes of its container. Volumes of the project would tie it to one engine, and their files
    /// would keep an owner that its next container may not give it.
    pub fn container_for_volumes(&self) -> Option<Box<ContainerSpec>> {
        let project = self.name.replace('.', "_").parse().ok()?;
        (self.has_kept_image() && self.container.is_none())
            .then(|| Box::new(ContainerSpec::of_project(project)))
    }

    /// Turns `files.image` on, unless the spec states it or has no use for it.
    pub fn keep_image(&mut self) {
        if let Some(files) = self
            .files
            .as_mut()
            .filter(|files| files.keep && self.image.is_some())
        {
            files.image.get_or_insert(true);
        }
    }

    /// Takes `files.image` from the agent's current spec, and the container that it got for its image's volumes.
    pub(crate) fn inherit_image(&mut self, current: &Self) {
        if let Some((own, theirs)) = self.files.as_mut().zip(current.files.as_ref()) {
            own.image = own.image.or(theirs.image);
        }
        if self.container.is_none() && current.container == self.container_for_volumes() {
            self.container.clone_from(&current.container);
        }
    }

    /// Whether it has a field of cluster version 5 that concerns its image.
    pub(crate) fn mentions_kept_image(&self) -> bool {
        self.files.iter().any(|files| files.image.is_some())
            || self.container.iter().any(|one| !one.kept_paths.is_empty())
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
    fn only_a_new_agent_of_a_finalized_cluster_keeps_its_changes_to_an_image() {
        let old = spec(json!({"image": "upload.invalid/app"}));
        for (version, keeps) in [(4, false), (5, true)] {
            let mut new = old.clone();
            new.add_defaults(version);
            assert_eq!(new.keeps_image_changes(), keeps);
            assert_eq!(new.service_id().is_some(), keeps);
            assert_eq!(new.since(), version);
            let mut next = spec(json!({"image": "upload.invalid/app", "files": {"exclude": ["tmp"]}}));
            next.inherit_defaults(&new);
            assert_eq!(next.keeps_image_changes(), keeps);
        }
    }

    #[test]
    fn an_update_keeps_the_container_that_an_agent_got_for_its_volumes() {
        let mut current = spec(json!({"image": "db:1", "files": {"image": true}}));
        assert!(!current.has_own_containers());
        current.container = current.container_for_volumes();
        let mut next = spec(json!({"image": "db:2", "replicas": 2}));
        next.inherit_defaults(&current);
        assert!(next.keeps_image_changes());
    }
}
