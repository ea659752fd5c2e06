//! The volumes and other file systems in the containers of an agent that has `container` settings.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    BundleId, Grant, MAX_CONTAINER_ENTRIES, NetworkName, SpecError,
    agents::spec::validation::{bounded, line, rule},
    encoding::named::named,
};

/// A file system that is mounted in an agent's container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", deny_unknown_fields)]
pub struct Mount {
    /// The type of the mount.
    pub kind: MountKind,
    /// The volume's name, or the path on the engine's machine. It is empty for the other kinds.
    #[serde(default)]
    pub source: String,
    /// The absolute path in the container.
    pub target: String,
    /// Whether it is mounted read-only.
    #[serde(default)]
    pub read_only: bool,
    /// Options for the `local` driver, used when the volume is created. Needs the grant `host-paths`.
    #[serde(default)]
    pub driver_opts: BTreeMap<String, String>,
    /// Whether only one process may use it, which limits the agent to one replica.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub exclusive: bool,
    /// A tar archive that is unpacked at `/` when the volume is new, before any program uses it. Needs the grant `image-user`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seed: Option<BundleId>,
}

named!(Mount, omit & []);

// Stored in logs and snapshots: add new variants at the end.
/// The kind of a mount.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum MountKind {
    /// A volume of this cluster and project. It is created if necessary, and never deleted.
    Volume,
    /// A volume with exactly this name, which is created if necessary. Needs the grant `external`.
    Named,
    /// A volume with exactly this name, which must exist. Needs the grant `external`.
    External,
    /// A path on the engine's machine. Needs the grant `host-paths`.
    Host,
    /// A volume that starts with the image's files at the target, and is deleted with the container.
    Anonymous,
    /// A volume that starts empty, and is deleted with the container.
    Empty,
    /// A file system in memory.
    Tmpfs,
}

impl Mount {
    /// The names of directories that conventionally hold packages, build output or temporary files.
    pub const DISPOSABLE: &str = "node_modules .venv venv vendor __pycache__ .next .nuxt .svelte-kit .angular .cache build dist target tmp";

    pub fn of(kind: MountKind, source: &str, target: &str) -> Self {
        Self {
            kind,
            source: source.to_owned(),
            target: target.to_owned(),
            read_only: false,
            driver_opts: BTreeMap::new(),
            exclusive: false,
            seed: None,
        }
    }

    /// The project's volume for a path that an agent mounts without a name, or that is a `VOLUME` of its image.
    pub fn unnamed_volume(agent: &str, target: &str) -> Self {
        let mut hash = crate::digest::Digest::default();
        hash.update(target.trim_end_matches('/').as_bytes());
        let name = format!("{agent}-{:.8}", hash.finish().id.to_string());
        Self {
            exclusive: true,
            ..Self::of(MountKind::Volume, &name, target)
        }
    }

    /// Its name, or `AGENT-*` for an unnamed volume. A project records the volumes of an image under that key, because only the engine
    /// knows their paths.
    pub fn volume_key(&self) -> String {
        match self.source.rsplit_once('-') {
            Some((agent, _)) if Self::unnamed_volume(agent, &self.target).source == self.source => {
                Self::unnamed_key(agent)
            }
            _ => self.source.clone(),
        }
    }

    pub fn unnamed_key(agent: &str) -> String {
        format!("{agent}-*")
    }

    /// Whether a path is one of [`Self::DISPOSABLE`]. An unnamed volume there is not kept, because it would hide the files of the
    /// next image.
    pub fn is_disposable(target: &str) -> bool {
        let name = target.trim_end_matches('/').rsplit('/').next();
        Self::DISPOSABLE.split(' ').any(|known| Some(known) == name)
    }

    /// Whether its data outlives the container.
    pub fn is_persistent(&self) -> bool {
        match self.kind {
            MountKind::Volume | MountKind::Named | MountKind::External => true,
            MountKind::Host => !self.read_only,
            MountKind::Anonymous | MountKind::Empty | MountKind::Tmpfs => false,
        }
    }

    pub fn needed_grants(&self) -> impl Iterator<Item = Grant> + use<> {
        let is_external = matches!(self.kind, MountKind::Named | MountKind::External);
        let is_host = self.kind == MountKind::Host || !self.driver_opts.is_empty();
        let needed = [
            (is_external, Grant::External),
            (is_host, Grant::HostPaths),
            (self.seed.is_some(), Grant::ImageUser),
        ];
        needed.into_iter().filter_map(|(is, grant)| is.then_some(grant))
    }

    pub(super) fn check(&self) -> Result<(), SpecError> {
        line("container.mounts.source", &self.source)?;
        let (is_valid, text) = match self.kind {
            MountKind::Volume | MountKind::Named | MountKind::External => (
                self.source.parse::<NetworkName>().is_ok(),
                "a volume's name must have up to 128 letters, digits, `.`, `_` and `-`, and start with a letter or digit",
            ),
            MountKind::Host => (
                self.source.starts_with('/') && !self.source.contains(':') && !self.target.contains(':'),
                "a mount of kind `host` needs an absolute `source`, and paths without `:`",
            ),
            MountKind::Anonymous | MountKind::Empty | MountKind::Tmpfs => (
                self.source.is_empty(),
                "a mount of kind `anonymous`, `empty` or `tmpfs` has no `source`",
            ),
        };
        rule(is_valid, text)?;
        rule(
            self.seed.is_none() || self.kind == MountKind::Volume && !self.read_only,
            "only a writable mount of kind `volume` can have a `seed`",
        )?;
        bounded(
            "container.mounts.driver_opts",
            self.driver_opts.len(),
            MAX_CONTAINER_ENTRIES,
        )?;
        let mut texts = self.driver_opts.iter().flat_map(|(key, value)| [key, value]);
        texts.try_for_each(|text| line("container.mounts.driver_opts", text))
    }
}
