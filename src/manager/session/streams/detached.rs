//! Stream connections without a session. They keep calls going while a runner moves to another manager, or there is no quorum.
//!
//! A connection is detached if its session has closed, or if the runner opened it for calls only. It takes new streams until the
//! container has a new session. After that its calls may finish, and the runner closes it.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, SystemTime},
};

use tokio::time::{Instant, sleep};

use super::Claim;
use crate::{
    model::{ContainerId, Revision},
    session::{Core, Refusal},
    wire::streams::Mux,
};

/// The time between two checks of whether a connection may stay open.
const CHECK: Duration = Duration::from_millis(250);

/// How long calls may continue after the container has a new session. It covers the longest response timeout.
const FINISH: Duration = crate::http::proxy::GATEWAY_IDLE;

/// The detached connections that take new streams.
#[derive(Debug, Default)]
pub(super) struct Detached(Mutex<BTreeMap<ContainerId, Arc<Mux>>>);

struct Entry<'a> {
    all: &'a Detached,
    container: ContainerId,
    mux: &'a Arc<Mux>,
}

impl Detached {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<ContainerId, Arc<Mux>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn get(&self, container: ContainerId) -> Option<Arc<Mux>> {
        self.lock().get(&container).cloned()
    }

    pub(super) fn len(&self) -> usize {
        self.lock().len()
    }

    fn enter<'a>(&'a self, container: ContainerId, mux: &'a Arc<Mux>) -> Entry<'a> {
        self.lock().insert(container, mux.clone());
        Entry {
            all: self,
            container,
            mux,
        }
    }
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        let mut all = self.all.lock();
        if all
            .get(&self.container)
            .is_some_and(|mux| Arc::ptr_eq(mux, self.mux))
        {
            all.remove(&self.container);
        }
    }
}

/// Checks by this manager's last state that a runner may carry calls. Returns the revision of its last session.
pub(super) fn authorize(core: &Core, claim: &Claim) -> Result<Revision, Refusal> {
    let state = core.consensus.objects();
    let pin = state.runner_pin(claim.container);
    let is_trusted = pin.is_some_and(|pin| pin.key == claim.key && !pin.quarantined)
        && claim.not_after > SystemTime::now()
        && !core.allowances.of(claim.container).is_kept_out();
    let container = state.container(claim.container);
    let container = container.filter(|one| is_trusted && one.holds(claim.boot) && one.cut_off.is_none());
    let refusal =
        || Refusal::for_now("this runner needs a session: its container was fenced, replaced or removed");
    container.map(|one| one.connected).ok_or_else(refusal)
}

/// Offers a connection for new streams until there is a session after revision `opened`. Returns why it must be closed.
pub(super) async fn keep(core: &Core, claim: &Claim, mux: &Arc<Mux>, opened: Revision) -> String {
    let (mut entry, mut replaced_at) = (None, None);
    loop {
        match authorize(core, claim) {
            Err(refusal) => return refusal.reason,
            Ok(latest) if latest <= opened => {
                entry.get_or_insert_with(|| core.streams.detached.enter(claim.container, mux));
            }
            Ok(_) if replaced_at.get_or_insert_with(Instant::now).elapsed() < FINISH => entry = None,
            Ok(_) => return "the runner has a new session".into(),
        }
        sleep(CHECK).await;
    }
}
