//! Explains why a state directory is too large to be saved, without reading its files. Everything here blocks.

use std::{
    cmp::Reverse,
    fs::File,
    path::{Path, PathBuf},
};

use rustix::fs::FileType;

use super::scan::{MAX_DEPTH, Scanner};
use crate::{
    files::{disk::nofollow, kept::scope::Scope},
    model::{
        save::{MAX_SAVE_BYTES, MAX_SAVE_ENTRIES},
        text::byte_size,
    },
    save_format::Totals,
};

/// The number of files that a message names.
const NAMED: usize = 3;

/// The size of a directory. Entries that cannot be read are left out.
#[derive(Default)]
pub(crate) struct Survey {
    totals: Totals,
    /// Whether it has more than a state directory.
    has_places: bool,
    has_hard_links: bool,
    largest: Vec<(Reverse<u64>, PathBuf)>,
    /// The directory with the most entries of its own, and their number.
    fullest: (usize, PathBuf),
}

impl Survey {
    pub(crate) fn of(scanner: &Scanner) -> Self {
        let mut survey = Self {
            has_places: scanner.scope.places().next().is_some(),
            ..Self::default()
        };
        if let Ok(root) = nofollow::open_root(&scanner.root) {
            survey.add(&scanner.scope, &root, Path::new(""));
        }
        survey
    }

    fn add(&mut self, scope: &Scope, dir: &File, path: &Path) {
        let names = scope.list(dir, path).unwrap_or_default();
        if names.len() > self.fullest.0 {
            self.fullest = (names.len(), Path::new(".").join(path));
        }
        for name in names {
            let path = path.join(name);
            let name = scope.locate(&path);
            let Ok(Some((kind, stat))) = nofollow::stat(dir, &name) else {
                continue;
            };
            let is_dir = kind == FileType::Directory;
            if scope.excludes(&path, is_dir)
                || !is_dir && scope.is_original(dir, &path, &stat).unwrap_or(false)
            {
                continue;
            }
            self.totals.entries += 1;
            self.totals.names += path.as_os_str().len();
            match kind {
                FileType::Symlink => self.totals.names += stat.st_size as usize,
                FileType::RegularFile => {
                    self.has_hard_links |= stat.st_nlink > 1;
                    self.totals.bytes = self.totals.bytes.saturating_add(stat.st_size as u64);
                    self.largest.push((Reverse(stat.st_size as u64), path));
                    self.largest.sort_unstable();
                    self.largest.truncate(NAMED);
                }
                FileType::Directory
                    if path.components().count() <= MAX_DEPTH
                        && self.totals.entries <= 2 * MAX_SAVE_ENTRIES =>
                {
                    if let Ok(Some((dir, _))) = nofollow::open(dir, &name, kind)
                        && !scope.is_cache(&dir, &path)
                    {
                        self.add(scope, &dir, &path);
                    }
                }
                _ => {}
            }
        }
    }

    /// The limit that the directory exceeds, and the way out.
    pub(crate) fn excess(&self) -> Option<String> {
        let problem = if self.totals.bytes > MAX_SAVE_BYTES {
            let links = if self.has_hard_links {
                ", where each name of a hard link counts"
            } else {
                ""
            };
            format!(
                "the files exceed the limit of 10 GiB{links}; {}",
                self.largest_files()
            )
        } else {
            let fullest = shortened(&self.fullest.1);
            format!(
                "it has more than a million entries, or their paths exceed 128 MiB; most are in {fullest:?}"
            )
        };
        let otherwise = match self.has_places {
            true => "list them in `files.exclude` or `files.exclude_volumes`",
            false => "move them out of the directory",
        };
        (!self.totals.fit())
            .then(|| format!("{problem}; delete some with `quorate agent exec`, or {otherwise}"))
    }

    pub(crate) fn largest_files(&self) -> String {
        let files = self
            .largest
            .iter()
            .map(|(Reverse(size), path)| format!("{:?} ({})", shortened(path), byte_size(*size)));
        format!("its largest files: {}", files.collect::<Vec<_>>().join(", "))
    }
}

/// The end of a path. A replica's whole reason has 512 characters.
pub(super) fn shortened(path: &Path) -> String {
    let path = path.to_string_lossy();
    match path.char_indices().nth_back(40) {
        Some((at, _)) if at > 0 => format!("…{}", &path[at..]),
        _ => path.into_owned(),
    }
}
