//! The next save of a directory while it is being read: the changed entries, and a copy of their new blocks.
//!
//! The program continues after a cut, so the blocks are kept in a [`Spool`].

use std::{
    collections::{BTreeMap, HashMap, HashSet, hash_map},
    io, mem,
    path::{Path, PathBuf},
    sync::Arc,
};

use super::spool::{Origin, Spool};
use crate::{
    model::save::MAX_BATCHED_BYTES,
    save_format::{BlockId, Entry, HOLE, Layout, Template, Tree, block_id},
};

/// A tree, and how it differs from the latest save.
pub(crate) struct Draft {
    tree: Tree,
    /// The saved state of each entry that differs.
    saved_entries: BTreeMap<Arc<Path>, Option<Entry>>,
    /// How often the latest save uses each block.
    saved_blocks: HashMap<BlockId, u32>,
    spool: Spool,
    spool_path: PathBuf,
    /// Set while the managers have an empty save in place of the tree. It has the blocks that they lack.
    withheld: Option<HashMap<BlockId, Vec<u8>>>,
    /// Whether the last delta has the entries that were withheld.
    ends_withholding: bool,
}

impl Draft {
    /// Begins with the tree of the latest save. New blocks go to a file without a name in `scratch`.
    pub(crate) fn new(tree: Tree, scratch: &Path) -> Self {
        let mut saved_blocks = HashMap::new();
        for id in tree.entries().flat_map(|(_, entry)| entry.blocks()) {
            *saved_blocks.entry(*id).or_default() += 1;
        }
        let spool_path = scratch.join(format!("spool.{:016x}", rand::random::<u64>()));
        Self {
            tree,
            saved_entries: BTreeMap::new(),
            saved_blocks,
            spool: Spool::default(),
            spool_path,
            withheld: None,
            ends_withholding: false,
        }
    }

    pub(crate) fn tree(&self) -> &Tree {
        &self.tree
    }

    pub(crate) fn has_changes(&self) -> bool {
        !self.saved_entries.is_empty()
    }

    /// The paths whose entries differ from the latest save.
    pub(crate) fn changed(&self) -> impl Iterator<Item = &Arc<Path>> {
        self.saved_entries.keys()
    }

    /// An entry of the latest save.
    pub(crate) fn saved(&self, path: &Path) -> Option<&Entry> {
        self.saved_entries
            .get(path)
            .map_or_else(|| self.tree.get(path), Option::as_ref)
    }

    /// Returns a block's id, and copies the block unless it is known. `previous` is the draft's block at the same position.
    pub(super) fn add_block(
        &mut self,
        block: &[u8],
        previous: Option<&BlockId>,
        origin: &Origin<'_>,
    ) -> io::Result<BlockId> {
        let id = block_id(block);
        if Some(&id) != previous && id != HOLE && !self.saved_blocks.contains_key(&id) {
            self.spool.add(id, block, Some(origin), &self.spool_path)?;
        }
        Ok(id)
    }

    /// Sets or removes an entry. Returns whether that changed it.
    pub(crate) fn set(&mut self, path: &Arc<Path>, entry: Option<Entry>) -> bool {
        if self.tree.get(path) == entry.as_ref() {
            return false;
        }
        let old = self.tree.set(path.clone(), entry);
        if self.saved_entries.entry(path.clone()).or_insert(old).as_ref() == self.tree.get(path) {
            self.saved_entries.remove(path);
        }
        true
    }

    /// Whether the managers' latest save has no entry, or there is none.
    pub(crate) fn follows_empty_save(&self) -> bool {
        let is_new = |path: &Arc<Path>| self.saved_entries.contains_key(path);
        self.withheld.is_some()
            || self.saved_entries.values().all(Option::is_none)
                && self.tree.entries().all(|(path, _)| is_new(path))
    }

    /// Whether the replica has written nothing, and has no bundle either.
    pub(crate) fn is_bare(&self) -> bool {
        self.withheld.as_ref().is_some_and(HashMap::is_empty)
    }

    /// As [`Self::take_delta`], but the delta is empty, and the next one has the whole tree. The latest save must be empty.
    pub(crate) fn withhold(&mut self) -> io::Result<Delta> {
        let spool = mem::take(&mut self.spool);
        let withheld = self.withheld.get_or_insert_default();
        self.ends_withholding = false;
        for id in self.tree.entries().flat_map(|(_, entry)| entry.blocks()) {
            if let Some(size) = spool.size_of(id) {
                let mut block = vec![0; size];
                spool.read(id, &mut block)?;
                withheld.insert(*id, block);
            }
        }
        Ok(Delta::default())
    }

    /// Takes the changes. [`Self::commit`] or [`Self::discard`] must follow before the draft is changed again.
    pub(crate) fn take_delta(&mut self) -> io::Result<Delta> {
        let mut spool = mem::take(&mut self.spool);
        for (id, block) in self.withheld.iter().flatten() {
            spool.add(*id, block, None, &self.spool_path)?;
        }
        self.ends_withholding = true;
        let changes: BTreeMap<&Arc<Path>, Option<&Entry>> = match self.withheld {
            Some(_) => self.tree.entries().map(|(path, _)| (path, None)).collect(),
            None => self
                .saved_entries
                .iter()
                .map(|(path, saved)| (path, saved.as_ref()))
                .collect(),
        };
        let mut layout = Layout::default();
        let mut added = HashSet::new();
        // The spool may also have blocks that a later read of their file has replaced.
        for id in changes
            .keys()
            .filter_map(|path| self.tree.get(path))
            .flat_map(Entry::blocks)
        {
            if let Some(size) = spool.size_of(id).filter(|_| added.insert(id)) {
                layout.add_block(*id, size);
            }
        }
        layout.end_segment_over(MAX_BATCHED_BYTES as usize);
        for (path, saved) in changes {
            layout.add_change(path, saved, self.tree.get(path));
        }
        let segments = layout
            .finish()
            .into_iter()
            .map(|header| header.template())
            .collect::<io::Result<_>>()?;
        Ok(Delta { segments, spool })
    }

    /// Records that the tree is now the latest save.
    pub(crate) fn commit(&mut self) {
        if self.ends_withholding {
            self.withheld = None;
        }
        for (path, saved) in mem::take(&mut self.saved_entries) {
            let [old, new] =
                [saved.as_ref(), self.tree.get(&path)].map(|entry| entry.map_or(&[][..], Entry::blocks));
            for at in (0..old.len().max(new.len())).filter(|at| old.get(*at) != new.get(*at)) {
                if let Some(id) = new.get(at) {
                    *self.saved_blocks.entry(*id).or_default() += 1;
                }
                // A fold may drop a block that no file uses, so a later delta has to carry it again.
                match old.get(at).map(|id| self.saved_blocks.entry(*id)) {
                    Some(hash_map::Entry::Occupied(last)) if *last.get() == 1 => drop(last.remove()),
                    Some(entry) => drop(entry.and_modify(|count| *count -= 1)),
                    None => {}
                }
            }
        }
    }

    /// Goes back to the latest save, and frees the copied blocks. Returns the paths that had changed.
    pub(crate) fn discard(&mut self) -> Vec<Arc<Path>> {
        self.spool = Spool::default();
        let restore = |(path, saved): (Arc<Path>, _)| {
            self.tree.set(path.clone(), saved);
            path
        };
        mem::take(&mut self.saved_entries)
            .into_iter()
            .map(restore)
            .collect()
    }
}

/// The segments that lead from one save to the next.
#[derive(Default)]
pub(crate) struct Delta {
    segments: Vec<Template>,
    spool: Spool,
}

impl Delta {
    pub(crate) fn sizes(&self) -> Vec<usize> {
        self.segments.iter().map(Template::size).collect()
    }

    /// The bytes of one segment. Blocks.
    pub(crate) fn segment(&self, at: usize) -> io::Result<Vec<u8>> {
        self.segments[at].fill(|id, block| self.spool.read(id, block))
    }
}
