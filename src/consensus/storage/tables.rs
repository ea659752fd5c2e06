//! Who waits for changes of which tables.
//!
//! There is one channel for each set of tables that somebody waits for, so that a change wakes nobody else. There are
//! as many sets as there are kinds of waiters, which is some ten, however many wait.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

use tokio::sync::watch;

use crate::model::{Revision, Tables};

/// The channels. Each holds the revision of the last change that it told of.
#[derive(Debug, Default)]
pub struct TableWatches(Mutex<BTreeMap<Tables, watch::Sender<Revision>>>);

impl TableWatches {
    /// Wakes after each change of one of these tables. Make it before you read the state: no change behind what was
    /// read is missed then.
    pub fn watch(&self, tables: Tables) -> watch::Receiver<Revision> {
        self.lock().entry(tables).or_default().subscribe()
    }

    /// Tells that these tables have changed, once the change can be read.
    pub fn tell(&self, touched: Tables, revision: Revision) {
        let watches = self.lock();
        let meant = watches.iter().filter(|(tables, _)| tables.meets(touched));
        meant.for_each(|(_, watch)| {
            watch.send_replace(revision);
        });
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Tables, watch::Sender<Revision>>> {
        // Nothing panics while it is held.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::ObjectKind;

    #[test]
    fn a_change_wakes_only_those_who_wait_for_its_table() {
        let watches = TableWatches::default();
        let mut configs = watches.watch(Tables::of(&[ObjectKind::Config]));
        let mut objects = watches.watch(Tables::OBJECTS);
        let woken = |watch: &mut watch::Receiver<Revision>| {
            let woken = watch.has_changed().unwrap();
            woken.then(|| *watch.borrow_and_update())
        };
        watches.tell(Tables::of(&[ObjectKind::Config]), 7);
        assert_eq!((woken(&mut configs), woken(&mut objects)), (Some(7), None));
        watches.tell(Tables::of(&[ObjectKind::Agent, ObjectKind::Placement]), 8);
        assert_eq!((woken(&mut configs), woken(&mut objects)), (None, Some(8)));
        watches.tell(Tables::default(), 9);
        assert_eq!((woken(&mut configs), woken(&mut objects)), (None, None));
        watches.tell(Tables::ALL, 10);
        assert_eq!((woken(&mut configs), woken(&mut objects)), (Some(10), Some(10)));
    }
}
