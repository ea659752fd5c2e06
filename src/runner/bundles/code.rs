//! An agent's unpacked code: its bundle, and the large entries that are bundles of their own. Everything here blocks.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fs, io,
    path::{Path, PathBuf},
};

use crate::model::{BundleId, Bundles};

#[derive(Debug, Clone)]
pub(crate) struct Code {
    /// See [`Bundles::whole_code`].
    pub id: BundleId,
    root: PathBuf,
    /// The id and the directory of each part, by its path in the code.
    parts: BTreeMap<PathBuf, (BundleId, PathBuf)>,
}

impl Code {
    /// `directory` locates an unpacked bundle.
    pub(crate) fn of(bundles: &Bundles, directory: impl Fn(BundleId) -> PathBuf) -> Self {
        let root = directory(bundles.code);
        // A release command may have replaced the entry, and its output is in the code's own bundle.
        let parts = bundles
            .parts
            .iter()
            .filter(|(path, _)| root.join(path).symlink_metadata().is_err());
        Self {
            id: bundles.whole_code(),
            parts: parts
                .map(|(path, id)| (path.into(), (*id, directory(*id))))
                .collect(),
            root,
        }
    }

    /// Code without parts.
    #[cfg(test)]
    pub(crate) fn whole(id: BundleId, root: &Path) -> Self {
        Self {
            id,
            root: root.into(),
            parts: BTreeMap::new(),
        }
    }

    /// The bundle of an entry that has its own.
    pub(crate) fn part_at(&self, path: &Path) -> Option<BundleId> {
        self.parts.get(path).map(|(id, _)| *id)
    }

    /// Where an entry is unpacked.
    pub(crate) fn locate(&self, path: &Path) -> PathBuf {
        let part = path.ancestors().find_map(|one| self.parts.get(one));
        part.map_or(&self.root, |(_, dir)| dir).join(path)
    }

    /// The names in one of its directories.
    pub(crate) fn list(&self, dir: &Path) -> io::Result<Vec<OsString>> {
        let own = fs::read_dir(self.locate(dir))?.map(|entry| Ok(entry?.file_name()));
        let parts = self.parts.keys().filter(|path| path.parent() == Some(dir));
        let mut names = own
            .chain(parts.filter_map(|path| Some(Ok(path.file_name()?.to_owned()))))
            .collect::<io::Result<Vec<_>>>()?;
        names.sort();
        names.dedup();
        Ok(names)
    }
}
