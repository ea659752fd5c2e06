//! Who waits for a change of which mailboxes. A change wakes nobody else.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use tokio::sync::Notify;

use super::lock;
use crate::model::hub::MailboxId;

#[derive(Debug, Default)]
pub(super) struct Waiters(Mutex<BTreeMap<MailboxId, Vec<Arc<Notify>>>>);

/// One that waits, until it is dropped.
pub(super) struct Waiter<'a> {
    waiters: &'a Waiters,
    mailboxes: Vec<MailboxId>,
    woken: Arc<Notify>,
}

impl Waiters {
    /// Make it before you look at the mailboxes: no change behind what was seen is missed then.
    pub(super) fn enter(&self, mailboxes: Vec<MailboxId>) -> Waiter<'_> {
        let (woken, mut all) = (Arc::<Notify>::default(), lock(&self.0));
        for id in &mailboxes {
            all.entry(id.clone()).or_default().push(woken.clone());
        }
        Waiter {
            waiters: self,
            mailboxes,
            woken,
        }
    }

    pub(super) fn wake<'a>(&self, changed: impl IntoIterator<Item = &'a MailboxId>) {
        let all = lock(&self.0);
        if !all.is_empty() {
            let waiting = changed.into_iter().filter_map(|id| all.get(id));
            waiting.flatten().for_each(|one| one.notify_one());
        }
    }
}

impl Waiter<'_> {
    pub(super) fn mailboxes(&self) -> &[MailboxId] {
        &self.mailboxes
    }

    /// Waits until one of its mailboxes has changed since the last time.
    pub(super) async fn changed(&self) {
        self.woken.notified().await;
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let mut all = lock(&self.waiters.0);
        for id in &self.mailboxes {
            let Some(waiting) = all.get_mut(id) else { continue };
            waiting.retain(|other| !Arc::ptr_eq(other, &self.woken));
            if waiting.is_empty() {
                all.remove(id);
            }
        }
    }
}
