//! Which files follow a replica besides its state directory: those beside its code, in its home, and in its volumes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    AgentKind, AgentSpec, ConflictSide, Handover, Mount, MountKind, SpecError,
    agents::spec::validation::{bounded, line, rule, within},
    encoding::named::named,
};

const MAX_ENTRIES: usize = 64;
const MAX_ENTRY_BYTES: usize = 200;

/// Where a replica sees its kept files and its bundles, in every container. It is the real directory on a machine with the default
/// `data_dir`. Programs record paths below it, so it must never change.
pub const KEPT_FILES_ROOT: &str = "/var/lib/quorate/runner/agents";

/// The file in an image pool's container with the `VOLUME` paths of its image, as a JSON array.
pub const IMAGE_VOLUMES_FILE: &str = "/.quorate/volumes.json";

/// The directory at the top of a new volume into which the runner unpacks the volume's save.
pub const RESTORE_DIR: &str = ".quorate-restore";

/// The file in [`RESTORE_DIR`] that exists until the volume is restored. Only a volume that has it is ever overwritten.
pub const RESTORE_PENDING: &str = "pending";

/// Whether the files that a program writes follow its replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", default, deny_unknown_fields)]
pub struct FilesPolicy {
    /// Saves what each replica writes beside its code, in the home directory that its runner creates, and in its project's volumes.
    /// The files outlive restarts, updates, moves and the loss of a machine.
    pub keep: bool,
    /// With an `image`, a replica in a container of its own also saves what it writes below its `WORKDIR` and in anonymous volumes.
    /// It gets such a container if the image was uploaded or has a `VOLUME`. The managers turn this on for a new agent, and an update
    /// that omits it leaves it unchanged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<bool>,
    /// The private home is `$HOME` also under a runner that does not switch users. The managers turn this on for a new agent without
    /// an `image`, and an update that omits it leaves it unchanged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub home: Option<bool>,
    /// Files beside the code, below the `WORKDIR` and in the home directory that are not saved, as the patterns of a `.gitignore` file.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 64)]
    pub exclude: Vec<String>,
    /// Files that are saved, but for which `sync` does not hold output, as the patterns of a `.gitignore` file. With `sync_by_default`,
    /// the default is each `*.log` that the program neither maps nor has open for both reading and writing.
    /// No pattern matches a log that is named by a number, such as LevelDB's.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(max_items = 64)]
    pub logs: Option<Vec<String>>,
    /// The paths of volumes that are not saved. They tie the project to its engine.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 64)]
    pub exclude_volumes: Vec<String>,
    /// How long a replica waits for the engine with its volumes before its project moves to another one. If any of the project's
    /// agents with volumes has 0, the project waits for an admin. The default is 300 if `sync` holds the agent's direct
    /// connections, and otherwise 0, as it is if the engine could not install the rules for that.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(maximum = 31536000)]
    pub move_after_seconds: Option<u32>,
    /// The version that stays when a deploy changes a file that the replica has changed too, by the path of the file or of one of its
    /// directories. A later spec keeps the entries that it omits.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub prefer: BTreeMap<String, ConflictSide>,
}

named!(
    FilesPolicy,
    omit & [
        "image",
        "home",
        "exclude",
        "logs",
        "exclude_volumes",
        "move_after_seconds",
        "prefer"
    ]
);

impl Default for FilesPolicy {
    fn default() -> Self {
        Self {
            keep: true,
            image: None,
            home: None,
            exclude: Vec::new(),
            logs: None,
            exclude_volumes: Vec::new(),
            move_after_seconds: None,
            prefer: BTreeMap::new(),
        }
    }
}

impl FilesPolicy {
    /// The policy of `--keep-files=false`.
    pub fn off() -> Box<Self> {
        Box::new(Self {
            keep: false,
            ..Self::default()
        })
    }
}

impl AgentSpec {
    /// Its `files`, unless they are turned off.
    pub fn files_policy(&self) -> Option<&FilesPolicy> {
        self.files.as_deref().filter(|files| files.keep)
    }

    pub fn keeps_files(&self) -> bool {
        self.files_policy().is_some()
    }

    /// Whether its checkpoints are saves that the runner takes.
    pub fn has_saves(&self) -> bool {
        self.has_state_dir() || self.keeps_files()
    }

    pub fn keeps_code(&self) -> bool {
        self.keeps_files() && self.has_writable_code()
    }

    /// Without `files.image`, a service that runs from its image keeps only volumes.
    pub fn keeps_home(&self) -> bool {
        self.keeps_files() && (self.container.is_none() || self.bundles.is_some() || self.has_kept_image())
    }

    /// Whether its private home replaces that of the runner's user. An image may have installed packages in its user's home.
    pub fn has_private_home(&self) -> bool {
        self.image.is_none() && self.files_policy().is_some_and(|files| files.home == Some(true))
    }

    /// Whether all of its kept files outlive its container.
    pub fn keeps_only_volumes(&self) -> bool {
        self.keeps_files() && !self.keeps_home() && !self.has_state_dir()
    }

    /// Whether the runner saves one of its mounts, or a volume of its image.
    pub fn saves_volume(&self, mount: &Mount) -> bool {
        let is_it = |path: &String| std::path::Path::new(path) == std::path::Path::new(&mount.target);
        mount.kind == MountKind::Volume
            && !mount.read_only
            && mount.driver_opts.is_empty()
            && self
                .files_policy()
                .is_some_and(|files| !files.exclude_volumes.iter().any(is_it))
    }

    pub fn mounts(&self) -> &[Mount] {
        self.container.as_ref().map_or(&[], |one| &one.mounts)
    }

    /// Whether it is the job that runs the release command of `service`.
    pub fn is_release_of(&self, service: &Self) -> bool {
        self.kind == AgentKind::Job && self.name.strip_suffix("-release") == Some(service.name.as_str())
    }

    /// Whether it writes to a volume of another agent's project. That agent's release command does not count.
    pub fn also_writes(&self, other: &Self, volume: &Mount) -> bool {
        let [own, theirs] = [self, other].map(|spec| spec.container.as_ref().map(|one| &one.project));
        let writes = |one: &Mount| (one.kind, &one.source) == (volume.kind, &volume.source) && !one.read_only;
        own == theirs
            && self.name != other.name
            && !self.is_release_of(other)
            && self.mounts().iter().any(writes)
    }

    /// Takes `files` and `sync` from the agent's current spec, unless this one has its own or cannot keep files. Omitting a field
    /// must not make a program lose data.
    pub fn inherit_files(&mut self, current: &Self) {
        self.sync = self.sync.or(current.sync);
        self.inherit_history(current);
        match (&mut self.files, &current.files) {
            (Some(own), Some(theirs)) => {
                own.move_after_seconds = own.move_after_seconds.or(theirs.move_after_seconds);
                // Without an empty list, the default would stop waiting for files that are data.
                if own.logs.is_none() && theirs.logs.as_ref().is_some_and(Vec::is_empty) {
                    own.logs = Some(Vec::new());
                }
                own.inherit_choices(theirs);
            }
            (None, _) if self.handover == Handover::Cold => self.files.clone_from(&current.files),
            _ => {}
        }
    }

    /// Whether it has a field of cluster version 5 that concerns its files.
    pub(crate) fn mentions_files_of_v5(&self) -> bool {
        self.conflict_choices().next().is_some()
            || self.mentions_kept_image()
            || self.has_code_parts()
            || self
                .files
                .iter()
                .any(|files| files.home.is_some() || files.logs.is_some())
    }

    /// The part of `files` whose change restarts the process.
    pub(crate) fn saved_scope(&self) -> Option<[&[String]; 2]> {
        self.files_policy()
            .map(|files| [&files.exclude[..], &files.exclude_volumes[..]])
    }

    pub(crate) fn check_files(&self) -> Result<(), SpecError> {
        let Some(files) = &self.files else {
            return Ok(());
        };
        files.check_choices()?;
        for (field, list) in [
            ("files.exclude", &files.exclude[..]),
            ("files.logs", files.logs.as_deref().unwrap_or_default()),
            ("files.exclude_volumes", &files.exclude_volumes),
        ] {
            bounded(field, list.len(), MAX_ENTRIES)?;
            for entry in list {
                line(field, entry)?;
                bounded(field, entry.len(), MAX_ENTRY_BYTES)?;
            }
        }
        rule(
            files.exclude_volumes.iter().all(|path| path.starts_with('/')),
            "`files.exclude_volumes` takes the absolute paths at which the volumes are mounted",
        )?;
        rule(
            !files.keep || self.handover == Handover::Cold,
            "`files.keep` cannot be combined with `handover = \"standby\"`, because files are restored before the process starts: \
             pass `--keep-files=false`",
        )?;
        within(
            "files.move_after_seconds",
            files.move_after_seconds.unwrap_or(0),
            0..=365 * 86_400,
        )
    }
}
