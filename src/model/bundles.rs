//! Bundles: immutable archives of an agent's code or dependencies, named by their SHA-256.

use std::{collections::BTreeMap, fmt, str::FromStr, time::Duration};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use utoipa::ToSchema;

use crate::{
    Blob, BlobId, BlobIdError, Revision, SpecError, Timestamp,
    agents::spec::validation::{bounded, line, rule},
    digest::Digest,
    encoding::{named::named, schema::text_schema},
};

/// The largest bundle, in bytes, both as an archive and unpacked.
pub const MAX_BUNDLE_BYTES: u64 = 2 << 30;

/// The most files, directories and links in a bundle or a state directory.
pub const MAX_ARCHIVE_ENTRIES: usize = 200_000;

/// How long a bundle that no generation uses is retained after its last upload request.
pub const UNUSED_BUNDLE_RETENTION: Duration = Duration::from_secs(3600);

/// The most entries of the code that are bundles of their own.
pub const MAX_CODE_PARTS: usize = 32;

/// The longest path of such an entry.
pub const MAX_PART_PATH: usize = 200;

const MAX_KEPT_FILES: usize = 32;

/// A kept file's path becomes one file name, to which SQLite adds suffixes.
const MAX_KEPT_PATH: usize = 200;

/// The SHA-256 of a bundle's archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BundleId(pub BlobId);

text_schema!(
    BundleId,
    "The SHA-256 of a bundle, in hexadecimal.",
    "^[0-9a-f]{64}$",
    64
);

impl BundleId {
    /// The first 12 hexadecimal digits, for messages and tables.
    pub fn short(&self) -> String {
        format!("{:.12}", self.to_string())
    }
}

impl fmt::Display for BundleId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for BundleId {
    type Err = BlobIdError;

    fn from_str(text: &str) -> Result<Self, BlobIdError> {
        text.parse().map(Self)
    }
}

impl Serialize for BundleId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for BundleId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?
            .parse()
            .map_err(D::Error::custom)
    }
}

/// The bundles that an agent runs. They are unpacked once in its container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", deny_unknown_fields)]
pub struct Bundles {
    /// The agent's code. Its directory is the default working directory, and is named in `QUORATE_CODE_DIR`.
    pub code: BundleId,
    /// The agent's dependencies, whose directory is named in `QUORATE_DEPS_DIR`. The programs in its `bin` come first on
    /// `PATH`, and its `python` on `PYTHONPATH`. With a `pyvenv.cfg`, it is the replica's virtual environment.
    #[serde(default)]
    pub dependencies: Option<BundleId>,
    /// The git commit that the code came from, with `-dirty` appended if it had uncommitted changes. Changing only this field
    /// restarts nothing.
    #[serde(default)]
    #[schema(pattern = "^[0-9a-f]{7,64}(-dirty)?$")]
    pub git_commit: Option<String>,
    /// Whether each replica runs in a writable copy of the code. What it writes there is lost when it is updated or moved,
    /// unless `files` keeps it. Otherwise the code is read-only.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub writable: bool,
    /// Whether a release command has run for this code. Earlier code may not suit the data any more, so a failure during the
    /// rollout's probation is reported and not reverted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub released: bool,
    /// Paths in the writable copy that later code never replaces; the code only gives them their first content. Needs `writable`.
    /// Without `files`, each is a link to a file in the state directory, which needs `checkpoint.directory`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 32)]
    pub kept_files: Vec<String>,
    /// Large files and `node_modules` directories of the code that are bundles of their own, by their paths, so that a deploy need
    /// not transfer them again. Each has its entry at that path. It is added to `code` if that has the parent directory, and
    /// nothing at the path. Needs `writable`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub parts: BTreeMap<String, BundleId>,
}

named!(
    Bundles,
    omit & [
        "dependencies",
        "git_commit",
        "writable",
        "released",
        "kept_files",
        "parts"
    ]
);

impl Bundles {
    pub fn check_kept_file(path: &str) -> Result<(), SpecError> {
        line("bundles.kept_files", path)?;
        bounded("bundles.kept_files", path.len(), MAX_KEPT_PATH)?;
        rule(
            !path.contains('%') && path.split('/').all(|part| !matches!(part, "" | "." | "..")),
            "a kept file must have a relative path without `.`, `..` or `%`, such as `data/app.db`",
        )
    }
}

impl crate::AgentSpec {
    pub fn has_writable_code(&self) -> bool {
        self.bundles.as_ref().is_some_and(|bundles| bundles.writable)
    }

    pub fn kept_files(&self) -> &[String] {
        self.bundles.as_ref().map_or(&[], |bundles| &bundles.kept_files)
    }

    pub(crate) fn check_kept_files(&self) -> Result<(), SpecError> {
        self.check_code_parts()?;
        let paths = self.kept_files();
        bounded("bundles.kept_files", paths.len(), MAX_KEPT_FILES)?;
        paths.iter().try_for_each(|path| Bundles::check_kept_file(path))?;
        rule(
            paths.is_empty() || self.has_writable_code() && self.has_saves(),
            "kept files need writable code, and a state directory or `files`: keep both, or deploy with `keep_files = []`",
        )
    }

    pub fn has_code_parts(&self) -> bool {
        self.bundles
            .as_ref()
            .is_some_and(|bundles| !bundles.parts.is_empty())
    }

    fn check_code_parts(&self) -> Result<(), SpecError> {
        let Some(bundles) = &self.bundles else {
            return Ok(());
        };
        bounded("bundles.parts", bundles.parts.len(), MAX_CODE_PARTS)?;
        for path in bundles.parts.keys() {
            line("bundles.parts", path)?;
            bounded("bundles.parts", path.len(), MAX_PART_PATH)?;
            rule(
                path.split('/').all(|name| !matches!(name, "" | "." | "..")),
                "`bundles.parts` takes relative paths without `.` or `..`, such as `node_modules`",
            )?;
        }
        rule(
            bundles.parts.is_empty() || bundles.writable,
            "`bundles.parts` needs `bundles.writable`",
        )
    }

    pub fn is_released(&self) -> bool {
        self.bundles.as_ref().is_some_and(|bundles| bundles.released)
            || self.image_upload.as_ref().is_some_and(|upload| upload.released)
    }
}

impl Bundles {
    /// The ids of the code, its parts and the dependencies, each once.
    pub fn ids(&self) -> impl Iterator<Item = BundleId> + use<> {
        let mut all = Vec::from_iter([Some(self.code), self.dependencies].into_iter().flatten());
        for id in self.parts.values() {
            if !all.contains(id) {
                all.push(*id);
            }
        }
        all.into_iter()
    }

    /// Identifies the code with its parts. Without any, it is `code`.
    pub fn whole_code(&self) -> BundleId {
        if self.parts.is_empty() {
            return self.code;
        }
        let mut digest = Digest::default();
        digest.update(self.code.to_string().as_bytes());
        for (path, id) in &self.parts {
            digest.update(format!("\n{id} {path}").as_bytes());
        }
        BundleId(digest.finish().id)
    }
}

/// A bundle that the managers store, or the part of one that has been uploaded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Bundle {
    /// The size of the whole archive.
    pub bytes: u64,
    /// The archive's bytes, in order. The last part is added only after the SHA-256 of the whole has been verified.
    pub parts: Vec<Blob>,
    /// The revision at which `parts` last changed.
    pub version: Revision,
    /// The log time of the last upload request.
    pub touched_at: Timestamp,
    /// Whether an agent has used it since that request, so that no deploy is waiting for it.
    #[serde(default)]
    pub deployed: bool,
}

named!(Bundle, omit & ["deployed"]);

impl Bundle {
    /// The number of bytes that have been uploaded.
    pub fn received(&self) -> u64 {
        self.parts.iter().map(|part| part.bytes).sum()
    }

    /// Whether all bytes have been uploaded.
    pub fn is_complete(&self) -> bool {
        self.received() == self.bytes
    }
}

/// A rollout's request that a placement's runner fetch the next generation's bundles before the placement is stopped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Prefetch {
    /// The revision at which the rollout started.
    pub rollout: Revision,
    /// The bundles to fetch.
    pub bundles: Vec<BundleId>,
    /// The runner's report, once it has made one.
    #[serde(default)]
    pub result: Option<Result<(), String>>,
}

named!(Prefetch, omit & ["result"]);
