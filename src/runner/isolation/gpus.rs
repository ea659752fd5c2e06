//! Which placement has which of the container's GPUs. Managers count them; the runner chooses among them.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::model::PlacementId;

/// The variable that limits which GPUs a CUDA program sees.
pub(crate) const VISIBLE: &str = "CUDA_VISIBLE_DEVICES";

/// The devices that the runner itself is limited to, if it is. An invalid entry such as `-1` ends the list.
pub(crate) fn visible() -> Option<Vec<String>> {
    // `all` is not valid here, but is often copied from `NVIDIA_VISIBLE_DEVICES`.
    let list = std::env::var(VISIBLE).ok().filter(|list| list != "all")?;
    let is_device =
        |name: &&str| name.parse::<u32>().is_ok() || name.starts_with("GPU-") || name.starts_with("MIG-");
    Some(
        list.split(',')
            .map(str::trim)
            .take_while(is_device)
            .map(str::to_owned)
            .collect(),
    )
}

/// The value of [`VISIBLE`] that selects these of the runner's GPUs.
pub(crate) fn devices(indexes: &[usize]) -> String {
    let visible = visible().unwrap_or_default();
    let device = |index: &usize| visible.get(*index).cloned().unwrap_or_else(|| index.to_string());
    indexes.iter().map(device).collect::<Vec<_>>().join(",")
}

/// The holder of each GPU, by index. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Gpus(Arc<Mutex<Vec<Option<PlacementId>>>>);

impl Gpus {
    pub(crate) fn new(count: u64) -> Self {
        Self(Arc::new(Mutex::new((0..count).map(|_| None).collect())))
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Option<PlacementId>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.lock().is_empty()
    }

    /// Gives a placement so many that nobody else has, or none at all.
    pub(crate) fn take(&self, id: PlacementId, count: u64) -> Option<Vec<usize>> {
        let mut holders = self.lock();
        let free = (0..holders.len()).filter(|index| holders[*index].is_none());
        let taken: Vec<_> = free.take(usize::try_from(count).ok()?).collect();
        (taken.len() as u64 == count).then(|| {
            taken.iter().for_each(|index| holders[*index] = Some(id));
            taken
        })
    }

    /// Notes those that an earlier start of the runner has given away.
    pub(crate) fn note(&self, id: PlacementId, indexes: &[usize]) {
        let mut holders = self.lock();
        let given = holders
            .iter_mut()
            .enumerate()
            .filter(|(index, _)| indexes.contains(index));
        given.for_each(|(_, holder)| *holder = Some(id));
    }

    pub(crate) fn release(&self, id: PlacementId) {
        for holder in self.lock().iter_mut() {
            holder.take_if(|holder| *holder == id);
        }
    }
}
