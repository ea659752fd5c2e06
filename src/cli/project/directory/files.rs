//! Selects the files of a bundle: ignore rules, `include`, and the credentials that are left out. Everything here blocks.
//!
//! The `ignore` crate's own walker is not used, because it cannot find an included file inside an ignored directory.

use std::{
    fs::{self, Metadata},
    io,
    os::unix::fs::MetadataExt,
    path::{Component, Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use ignore::gitignore::{Gitignore, GitignoreBuilder};

use crate::{
    archive::link_stays_inside,
    model::MAX_ARCHIVE_ENTRIES,
    project::credentials::{Guess, is_cluster_directory},
    terminal::error::CliError,
};

/// Later files override earlier ones.
const IGNORE_FILES: [&str; 2] = [".gitignore", ".quorateignore"];

/// Files that no agent needs. `quorate.toml` is here so that a change of `replicas` restarts nothing.
const NEVER_NEEDED: &str = ".git .hg .svn .jj .gitignore .quorateignore /quorate.toml /.quorate/serve.py __pycache__/ \
    .mypy_cache/ .pytest_cache/ .ruff_cache/ .tox/ .nox/ .adk/ .langgraph_api/ .DS_Store .*.sw[a-p] *~ .#*";

/// A directory with one of these is a virtual environment or a cache.
const MARKERS: [&str; 3] = ["pyvenv.cfg", "conda-meta", "CACHEDIR.TAG"];

const WILDCARDS: [char; 4] = ['*', '?', '[', '{'];

/// The deepest directory. A path in a bundle has at most 1024 bytes, so this limit only ends a cycle of followed links.
const MAX_DEPTH: usize = 512;

/// The metadata that changes when a file is written to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Stamp {
    pub bytes: u64,
    modified: (i64, i64),
    /// Unlike the modification time, no program can set it. But some shared folders do not update it.
    changed: (i64, i64),
    inode: u64,
    mode: u32,
}

impl Stamp {
    pub fn of(metadata: &Metadata) -> Self {
        Self {
            bytes: metadata.len(),
            modified: (metadata.mtime(), metadata.mtime_nsec()),
            changed: (metadata.ctime(), metadata.ctime_nsec()),
            inode: metadata.ino(),
            mode: metadata.mode(),
        }
    }

    pub fn changed(self) -> SystemTime {
        let (seconds, nanos) = self.changed.max(self.modified);
        UNIX_EPOCH + Duration::new(seconds.clamp(0, u32::MAX.into()) as u64, nanos as u32)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Kind {
    Directory,
    File(Stamp),
    Link(PathBuf),
}

/// An entry of a bundle. Its path is relative.
#[derive(Debug, Clone)]
pub(crate) struct Entry {
    pub path: PathBuf,
    pub kind: Kind,
}

impl Entry {
    pub fn bytes(&self) -> u64 {
        match self.kind {
            Kind::File(stamp) => stamp.bytes,
            Kind::Directory | Kind::Link(_) => 0,
        }
    }
}

/// The result of a selection.
#[derive(Debug, Default, Clone)]
pub(crate) struct Listing {
    /// A time before the first entry was read.
    pub began: Option<SystemTime>,
    /// Sorted by path, so a directory comes before its contents.
    pub entries: Vec<Entry>,
    /// The files that were left out because they look like credentials.
    pub credentials: Vec<PathBuf>,
    /// The files that were left out because they are a cluster's credentials. They are found when the bundle is packed.
    pub cluster_credentials: Vec<PathBuf>,
    /// The files that the user has listed by their names.
    pub named: Vec<PathBuf>,
    /// The entries of `include` that match nothing.
    pub unmatched: Vec<String>,
}

impl Listing {
    pub fn has(&self, path: impl AsRef<Path>) -> bool {
        let found = self
            .entries
            .binary_search_by(|entry| entry.path.as_path().cmp(path.as_ref()));
        found.is_ok()
    }

    /// The paths of the files and links.
    pub fn files(&self) -> impl Iterator<Item = &Path> {
        let files = self.entries.iter().filter(|entry| entry.kind != Kind::Directory);
        files.map(|entry| entry.path.as_path())
    }
}

/// Which files are selected in addition to those in `include`.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Scope<'a> {
    /// Those that the ignore files do not exclude.
    Project,
    /// All files. `.gitignore` does not apply, because it usually excludes what a build writes.
    BuildOutput,
    /// The file with this name.
    Script(&'a Path),
}

/// An entry of `include`.
struct Include {
    text: String,
    glob: Gitignore,
    is_used: bool,
}

impl Include {
    fn new(text: &str) -> Result<Self, CliError> {
        let invalid = |why: &str| {
            let next = "write a path or a glob inside the project, such as \"data/*.json\"";
            CliError::usage(format!("`include` has the entry `{text}`, which {why}"), next)
        };
        let path = text.trim_start_matches("./");
        let is_inside = Path::new(path)
            .components()
            .all(|part| matches!(part, Component::Normal(_)));
        if path.is_empty() || !is_inside {
            return Err(invalid("is not a relative path inside the project"));
        }
        Ok(Self {
            text: path.to_owned(),
            glob: globs([format!("/{path}").as_str()]).map_err(|_| invalid("is not a valid glob"))?,
            is_used: false,
        })
    }

    /// Whether it could match something inside `dir`.
    fn reaches_into(&self, dir: &Path) -> bool {
        let mut parts = self.text.split_terminator('/');
        for name in dir {
            match parts.next() {
                Some("**") => return true,
                Some(part) if name == part || part.contains(WILDCARDS) => {}
                _ => return false,
            }
        }
        parts.next().is_some()
    }
}

/// Git ignores case on macOS, where `secrets/` must therefore also hide `Secrets/`.
fn rule_builder(dir: &Path) -> GitignoreBuilder {
    let mut builder = GitignoreBuilder::new(dir);
    // This setter cannot fail.
    let _ = builder.case_insensitive(cfg!(target_os = "macos"));
    builder
}

pub(in crate::project) fn globs<'a>(
    lines: impl IntoIterator<Item = &'a str>,
) -> Result<Gitignore, ignore::Error> {
    let mut builder = rule_builder(".".as_ref());
    for line in lines {
        builder.add_line(None, line)?;
    }
    builder.build()
}

/// How the parent directory decides about an entry.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Parent {
    Normal,
    Included,
    Ignored,
}

struct Walk<'a> {
    root: &'a Path,
    /// `None` selects everything.
    scope: Option<Scope<'a>>,
    includes: Vec<Include>,
    /// The ignore files of the current directory and of those above it, outermost first.
    rules: Vec<Gitignore>,
    never_needed: Gitignore,
    credentials: Guess,
    listing: Listing,
}

/// Lists the selected files in `root`, which must be a canonical path.
pub(crate) fn select(root: &Path, scope: Scope<'_>, include: &[String]) -> Result<Listing, CliError> {
    if !matches!(scope, Scope::Script(_)) && is_cluster_directory(root) {
        return Err(holds_cluster(root));
    }
    let mut walk = Walk::new(root, Some(scope));
    walk.includes = include
        .iter()
        .map(|text| Include::new(text))
        .collect::<Result<_, _>>()?;
    if matches!(scope, Scope::Project) {
        walk.read_outer_rules()?;
    }
    let parent = match scope {
        Scope::Script(_) => Parent::Ignored,
        Scope::Project | Scope::BuildOutput => Parent::Normal,
    };
    walk.directory(Path::new(""), parent)?;
    let unused = walk.includes.into_iter().filter(|include| !include.is_used);
    walk.listing.unmatched = unused.map(|include| include.text).collect();
    Ok(walk.listing)
}

/// Lists all files, directories and links in `root`.
pub(crate) fn everything(root: &Path) -> Result<Vec<Entry>, CliError> {
    let mut walk = Walk::new(root, None);
    walk.directory(Path::new(""), Parent::Included)?;
    Ok(walk.listing.entries)
}

pub(in crate::project) fn holds_cluster(dir: &Path) -> CliError {
    CliError::usage(
        format!("{dir:?} has the keys of a Quorate cluster, which must not be uploaded"),
        "keep the project's files in another directory than the cluster's",
    )
}

fn unreadable(path: &Path, error: &io::Error) -> CliError {
    let next = "check its permissions, or list it in .quorateignore";
    CliError::local(format!("cannot read {path:?}: {error}"), next)
}

impl<'a> Walk<'a> {
    fn new(root: &'a Path, scope: Option<Scope<'a>>) -> Self {
        let built_in = |list: &str| {
            let lines = list.split_whitespace().filter(|_| scope.is_some());
            globs(lines).unwrap_or_else(|_| Gitignore::empty())
        };
        Self {
            root,
            scope,
            includes: Vec::new(),
            rules: Vec::new(),
            never_needed: built_in(NEVER_NEEDED),
            credentials: Guess::new(),
            listing: Listing {
                began: Some(SystemTime::now()),
                ..Listing::default()
            },
        }
    }

    /// Reads the ignore files between the top of the git repository and the root. They are dropped if they exclude the root
    /// itself, as they do for `quorate deploy ./dist`.
    fn read_outer_rules(&mut self) -> Result<(), CliError> {
        let dirs: Vec<_> = self.root.ancestors().collect();
        let top = dirs.iter().position(|dir| dir.join(".git").exists()).unwrap_or(0);
        self.read_files(dirs[top], &[".git/info/exclude"])?;
        for pair in dirs[..=top].windows(2).rev() {
            self.read_rules(pair[1])?;
            if self.is_ignored(pair[0], true) {
                self.rules.clear();
                break;
            }
        }
        Ok(())
    }

    fn read_rules(&mut self, dir: &Path) -> Result<(), CliError> {
        let names = match self.scope {
            Some(Scope::Project) => &IGNORE_FILES[..],
            Some(Scope::BuildOutput) => &IGNORE_FILES[1..],
            Some(Scope::Script(_)) | None => &[],
        };
        self.read_files(dir, names)
    }

    fn read_files(&mut self, dir: &Path, names: &[&str]) -> Result<(), CliError> {
        for file in names
            .iter()
            .map(|name| dir.join(name))
            .filter(|file| file.is_file())
        {
            let text = fs::read(&file).map_err(|error| unreadable(&file, &error))?;
            let mut builder = rule_builder(dir);
            for line in String::from_utf8_lossy(&text)
                .trim_start_matches('\u{feff}')
                .lines()
            {
                // Git also skips a line that is not a valid pattern.
                let _ = builder.add_line(None, line);
            }
            let invalid =
                |error| CliError::usage(format!("{file:?} is invalid: {error}"), "fix its patterns");
            self.rules.push(builder.build().map_err(invalid)?);
        }
        Ok(())
    }

    fn is_ignored(&self, full: &Path, is_dir: bool) -> bool {
        let mut verdicts = self.rules.iter().rev().map(|rules| rules.matched(full, is_dir));
        verdicts
            .find(|verdict| !verdict.is_none())
            .is_some_and(|verdict| verdict.is_ignore())
    }

    fn directory(&mut self, dir: &Path, parent: Parent) -> Result<(), CliError> {
        let (full, outer_rules) = (self.root.join(dir), self.rules.len());
        if self.listing.entries.len() > MAX_ARCHIVE_ENTRIES || dir.iter().count() > MAX_DEPTH {
            return Err(CliError::usage(
                format!(
                    "{:?} has more than {MAX_ARCHIVE_ENTRIES} files or {MAX_DEPTH} levels of directories",
                    self.root
                ),
                "list the files that the agent does not need in .quorateignore",
            ));
        }
        let names = fs::read_dir(&full).and_then(|all| all.map(|entry| Ok(entry?.file_name())).collect());
        let mut names: Vec<_> = match names {
            Err(error) if error.kind() == io::ErrorKind::NotFound && full != self.root => Vec::new(),
            names => names.map_err(|error| unreadable(&full, &error))?,
        };
        names.sort_unstable();
        if parent == Parent::Normal {
            self.read_rules(&full)?;
        }
        for name in names {
            self.entry(dir.join(name), parent)?;
        }
        self.rules.truncate(outer_rules);
        Ok(())
    }

    /// Whether the user listed this very entry, and whether without wildcards. Only that overrides [`NEVER_NEEDED`] and the
    /// rules for credentials.
    fn is_listed(&mut self, path: &Path, is_dir: bool) -> (bool, bool) {
        let is_script = matches!(self.scope, Some(Scope::Script(name)) if name == path);
        let (mut is_listed, mut is_named) = (is_script, is_script);
        let is_needed = || {
            !self
                .never_needed
                .matched_path_or_any_parents(path, is_dir)
                .is_ignore()
        };
        for include in &mut self.includes {
            let is_literal = !include.text.contains(WILDCARDS);
            if include.glob.matched(path, is_dir).is_ignore() && (is_literal || is_needed()) {
                (include.is_used, is_listed) = (true, true);
                is_named |= is_literal;
            }
        }
        (is_listed, is_named)
    }

    fn entry(&mut self, path: PathBuf, parent: Parent) -> Result<(), CliError> {
        let full = self.root.join(&path);
        let failed = |error| unreadable(&full, &error);
        let mut metadata = match fs::symlink_metadata(&full) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            metadata => metadata.map_err(failed)?,
        };
        let (is_listed, is_named) = self.is_listed(&path, metadata.is_dir() || metadata.is_symlink());
        let is_selected = is_listed || !self.is_left_out(&path, &full, metadata.is_dir(), parent);
        let mut link = None;
        if is_selected && metadata.is_symlink() {
            let target = fs::read_link(&full).map_err(failed)?;
            let is_script = matches!(self.scope, Some(Scope::Script(_)));
            if is_listed && (is_script || !link_stays_inside(&path, &target)) {
                metadata = fs::metadata(&full).map_err(failed)?;
            } else {
                link = Some(Kind::Link(target));
            }
        }
        if metadata.is_dir() && (is_selected || !self.includes.is_empty()) && is_cluster_directory(&full) {
            return if is_named {
                Err(holds_cluster(&full))
            } else {
                Ok(())
            };
        }
        if metadata.is_dir() {
            let inner = match (is_listed, is_selected) {
                (true, _) => Parent::Included,
                (false, true) => parent,
                (false, false) => Parent::Ignored,
            };
            return self.subdirectory(path, inner);
        }
        // Sockets, pipes and devices have no content to bundle.
        let kind = link.or_else(|| metadata.is_file().then(|| Kind::File(Stamp::of(&metadata))));
        let Some(kind) = kind.filter(|_| is_selected) else {
            return Ok(());
        };
        if is_named {
            self.listing.named.push(path.clone());
        } else if self.scope.is_some() && self.credentials.matches(self.root, &path, metadata.is_file()) {
            self.listing.credentials.push(path);
            return Ok(());
        }
        self.listing.entries.push(Entry { path, kind });
        Ok(())
    }

    fn subdirectory(&mut self, path: PathBuf, inner: Parent) -> Result<(), CliError> {
        if inner == Parent::Ignored && !self.includes.iter().any(|include| include.reaches_into(&path)) {
            return Ok(());
        }
        self.listing.entries.push(Entry {
            path: path.clone(),
            kind: Kind::Directory,
        });
        let count = self.listing.entries.len();
        self.directory(&path, inner)?;
        if inner == Parent::Ignored && self.listing.entries.len() == count {
            self.listing.entries.pop();
        }
        Ok(())
    }

    fn is_left_out(&self, path: &Path, full: &Path, is_dir: bool, parent: Parent) -> bool {
        let is_marked = || MARKERS.iter().any(|name| full.join(name).exists());
        parent == Parent::Ignored
            || parent == Parent::Normal && self.is_ignored(full, is_dir)
            || self.never_needed.matched(path, is_dir).is_ignore()
            || is_dir && self.scope.is_some() && is_marked()
    }
}
