//! Which placement has which of the container's GPUs. Managers count them; the runner chooses among them.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::model::PlacementId;

/// The holder of each GPU, by index. Cheap to clone.
#[derive(Debug, Clone)]
pub(super) struct Gpus(Arc<Mutex<Vec<Option<PlacementId>>>>);

impl Gpus {
    pub(super) fn new(count: u64) -> Self {
        Self(Arc::new(Mutex::new((0..count).map(|_| None).collect())))
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Option<PlacementId>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Gives a placement so many that nobody else has, or none at all.
    pub(super) fn take(&self, id: PlacementId, count: u64) -> Option<Vec<usize>> {
        let mut holders = self.lock();
        let free = (0..holders.len()).filter(|index| holders[*index].is_none());
        let taken: Vec<_> = free.take(usize::try_from(count).ok()?).collect();
        (taken.len() as u64 == count).then(|| {
            taken.iter().for_each(|index| holders[*index] = Some(id));
            taken
        })
    }

    /// Notes those that an earlier start of the runner has given away.
    pub(super) fn note(&self, id: PlacementId, indexes: &[usize]) {
        let mut holders = self.lock();
        let given = holders
            .iter_mut()
            .enumerate()
            .filter(|(index, _)| indexes.contains(index));
        given.for_each(|(_, holder)| *holder = Some(id));
    }

    pub(super) fn release(&self, id: PlacementId) {
        for holder in self.lock().iter_mut() {
            holder.take_if(|holder| *holder == id);
        }
    }
}
