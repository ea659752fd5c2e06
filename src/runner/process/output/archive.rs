//! The logs of placements that have left this container. The oldest go when there are too many.

use std::{
    collections::VecDeque,
    fs,
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
};

use super::{CURRENT, ROTATED};

pub(super) const MOST_LOGS: usize = 256;
const MOST_BYTES: u64 = 64 << 20;

/// Directories with their sizes, oldest first. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Archive(Arc<Mutex<VecDeque<(PathBuf, u64)>>>);

impl Archive {
    /// Takes a log that nobody writes any more. Blocks.
    pub fn keep(&self, dir: PathBuf) {
        let sizes = [CURRENT, ROTATED].map(|name| fs::metadata(dir.join(name)).map_or(0, |file| file.len()));
        let mut kept = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        kept.extend(dir.exists().then(|| (dir, sizes.iter().sum())));
        while (kept.len() > MOST_LOGS || kept.iter().map(|(_, size)| size).sum::<u64>() > MOST_BYTES)
            && let Some((oldest, _)) = kept.pop_front()
        {
            if let Err(error) = fs::remove_dir_all(&oldest) {
                tracing::warn!(dir = %oldest.display(), %error, "cannot remove an old log");
            }
        }
    }
}
