//! Caches dependency bundles on the client, by a hash of everything that they were built from.
//!
//! An entry is a directory that appears by one rename, so concurrent and interrupted deploys never see half of one.

use std::{
    cmp::Reverse,
    env,
    ffi::OsString,
    fs::{self, DirBuilder, File},
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::{
    embedded, file_error,
    folders::Folder,
    indexes::UserSettings,
    layout,
    project::{PythonProject, Source},
    target::Target,
    version::Version,
};
use crate::{
    model::Blob,
    project::bundles::pack::{Archive, cache_dir, pack_directory},
    terminal::error::CliError,
};

/// How many bundles are kept. The least recently used are removed first.
const MAX_ENTRIES: usize = 16;

/// The age at which the staging directory of a killed deploy is removed.
const ABANDONED: Duration = Duration::from_secs(24 * 60 * 60);

const STAGING: &str = "staging-";
const ARCHIVE: &str = "bundle.tar.zst";
const ENTRY: &str = "entry.json";

pub(super) struct Cache(PathBuf);

#[derive(Serialize, Deserialize)]
struct Entry {
    blob: Blob,
    /// The archive's size and modification time, which reveal a later change without reading it.
    stamp: Option<(u64, SystemTime)>,
    constraints: Vec<String>,
    /// The directories that packages were built from. Only the installer knows them, so they are not in the key.
    folders: Vec<Folder>,
}

/// A temporary directory in the cache. It is removed when this value is dropped.
pub(super) struct Staging(pub(super) PathBuf);

impl Staging {
    pub(super) fn path(&self) -> &Path {
        &self.0
    }

    /// The directory that becomes the archive.
    pub(super) fn bundle(&self) -> PathBuf {
        self.0.join("bundle")
    }

    pub(super) fn site(&self, python: Option<Version>) -> PathBuf {
        self.bundle().join(layout::site_packages(python))
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        // A later deploy removes what is left.
        let _ = fs::remove_dir_all(&self.0);
    }
}

impl Cache {
    pub(super) fn open() -> Result<Self, CliError> {
        let dir = cache_dir()?.join("python");
        let created = fs::create_dir_all(&dir).and_then(|()| fs::canonicalize(&dir));
        created.map(Self).map_err(file_error(&dir))
    }

    /// The archive and its constraints. A damaged or outdated entry is removed.
    pub(super) fn get(&self, key: &str) -> Option<(Archive, Vec<String>)> {
        self.get_if(key, |entry| entry.folders.iter().all(Folder::is_unchanged))
    }

    fn get_if(&self, key: &str, is_current: impl Fn(&Entry) -> bool) -> Option<(Archive, Vec<String>)> {
        let dir = self.0.join(key);
        let (opened, path) = (File::open(&dir).ok()?, dir.join(ARCHIVE));
        let entry = fs::read(dir.join(ENTRY)).ok();
        let entry = entry.and_then(|bytes| serde_json::from_slice::<Entry>(&bytes).ok());
        let Some(Entry {
            blob, constraints, ..
        }) = entry.filter(|entry| entry.stamp == stamp(&path) && is_current(entry))
        else {
            let _ = fs::remove_dir_all(&dir);
            return None;
        };
        // The time only orders evictions.
        let _ = opened.set_modified(SystemTime::now());
        Some((Archive::new(File::open(path).ok()?, blob), constraints))
    }

    pub(super) fn stage(&self) -> Result<Staging, CliError> {
        let dir = self.0.join(format!("{STAGING}{:016x}", rand::random::<u64>()));
        // The installer's input can hold the password of an index.
        DirBuilder::new()
            .mode(0o700)
            .create(&dir)
            .map_err(file_error(&self.0))?;
        Ok(Staging(dir))
    }

    /// Packs the staged bundle and stores it.
    pub(super) async fn put(
        &self,
        key: &str,
        staging: Staging,
        constraints: Vec<String>,
        folders: Vec<Folder>,
    ) -> Result<(Archive, Vec<String>), CliError> {
        let (dir, failed) = (staging.path().join("entry"), file_error(&self.0));
        fs::create_dir(&dir).map_err(&failed)?;
        let (bundle, to) = (staging.bundle(), dir.join(ARCHIVE));
        let packed = tokio::task::spawn_blocking(move || pack_directory(&bundle, &to)).await;
        let blob = packed.map_err(|error| failed(error.into()))??;
        let entry = Entry {
            blob,
            stamp: stamp(&dir.join(ARCHIVE)),
            constraints,
            folders,
        };
        let json = serde_json::to_vec(&entry).map_err(|error| failed(error.into()))?;
        fs::write(dir.join(ENTRY), json).map_err(&failed)?;
        // The rename fails if a concurrent deploy stored the same key first. Its entry is used then.
        let renamed = fs::rename(&dir, self.0.join(key));
        let stored = self.get_if(key, |_| true);
        self.evict();
        stored.ok_or_else(|| failed(renamed.err().unwrap_or(std::io::ErrorKind::NotFound.into())))
    }

    fn evict(&self) {
        let dirs = fs::read_dir(&self.0).into_iter().flatten().flatten();
        let (staging, entries): (Vec<_>, Vec<_>) =
            dirs.partition(|dir| dir.file_name().to_string_lossy().starts_with(STAGING));
        let used = |dir: &PathBuf| stamp(dir).map(|(_, modified)| modified);
        let mut entries: Vec<_> = entries.iter().map(fs::DirEntry::path).collect();
        entries.sort_by_cached_key(|dir| Reverse(used(dir)));
        let is_abandoned = |dir: &PathBuf| used(dir).and_then(|at| at.elapsed().ok()) > Some(ABANDONED);
        let abandoned = staging.iter().map(fs::DirEntry::path).filter(is_abandoned);
        for dir in entries.into_iter().skip(MAX_ENTRIES).chain(abandoned) {
            // The next deploy tries again.
            let _ = fs::remove_dir_all(dir);
        }
    }
}

fn stamp(path: &Path) -> Option<(u64, SystemTime)> {
    let metadata = fs::metadata(path).ok()?;
    Some((metadata.len(), metadata.modified().ok()?))
}

impl PythonProject {
    /// Hashes the inputs of the bundle. The project's code and its deploy settings are not among them.
    pub(super) fn cache_key(
        &self,
        target: Option<&Target>,
        settings: &UserSettings,
        embeds: bool,
        by_pip: bool,
    ) -> String {
        let mut hash = Sha256::new();
        let mut add = |bytes: &[u8]| {
            hash.update((bytes.len() as u64).to_le_bytes());
            hash.update(bytes);
        };
        add(env!("CARGO_PKG_VERSION").as_bytes());
        add(layout::SITECUSTOMIZE.as_bytes());
        for (_, content) in embedded::FILES {
            add(content);
        }
        let package = self
            .package
            .as_ref()
            .map(|one| (&one.name, &one.version, &one.scripts));
        let declared = format!("{:?} {:?} {}", self.requirements, self.uv, self.manifest);
        add(format!("{settings:?} {:?} {}", self.indexes, self.requires_python).as_bytes());
        add(format!("{target:?} {embeds} {by_pip} {package:?} {declared}").as_bytes());
        add(format!("{:?}", variables(&declared)).as_bytes());
        let mut files = self.referenced.clone();
        files.push(self.root.join("uv.toml"));
        files.extend(local_wheels(&declared, &self.root));
        let links = self.uv.get("find-links").and_then(toml::Value::as_array);
        files.extend(
            links
                .into_iter()
                .flatten()
                .filter_map(|dir| Some(self.root.join(dir.as_str()?))),
        );
        match &self.source {
            Source::Uv(lock) => {
                add(lock.text.as_bytes());
                add(lock.project.as_bytes());
                files.extend((lock.dir != self.root).then(|| lock.dir.join("pyproject.toml")));
            }
            Source::Locked(lock) => add(format!("{lock:?}").as_bytes()),
            _ => {}
        }
        // Relative paths lead to other packages in another project.
        add(self.root.as_os_str().as_encoded_bytes());
        for file in files {
            let inside = fs::read_dir(&file).into_iter().flatten().flatten();
            let mut stamps: Vec<_> = inside.map(|entry| stamp(&entry.path())).collect();
            stamps.sort();
            add(format!("{:?} {stamps:?}", stamp(&file)).as_bytes());
        }
        let is_setting = |name: &str| name.starts_with("UV_") || name.starts_with("PIP_");
        let mut settings: Vec<_> = env::vars_os()
            .filter(|(name, _)| is_setting(&name.to_string_lossy()))
            .collect();
        settings.sort();
        add(format!("{settings:?}").as_bytes());
        data_encoding::HEXLOWER.encode(&hash.finalize())
    }
}

/// The values of the `${NAME}` variables in a text, which the installer substitutes.
pub(super) fn variables(text: &str) -> Vec<Option<OsString>> {
    let names = text.split("${").skip(1).filter_map(|rest| rest.split_once('}'));
    names.map(|(name, _)| env::var_os(name)).collect()
}

/// The wheel files that a text mentions. A file can be rebuilt without a change of its name.
fn local_wheels(text: &str, root: &Path) -> Vec<PathBuf> {
    let words = text.split([' ', '"', '\'', '@', ';', '[', '#']);
    let wheels = words.filter(|word| word.ends_with(".whl"));
    wheels
        .map(|word| root.join(word.trim_start_matches("file:")))
        .collect()
}
