//! The hub's stats and the topology. They change with each message and each report, so nothing wakes the projection for them:
//! they are written with its tick, and less often where that would take more than a tenth of its time.

use std::{mem, sync::Arc};

use tokio::time::Instant;

use super::{
    items::Shapes,
    keys::SHOWN,
    writer::{BATCH_BYTES, BATCH_ITEMS, WriteError, Writer},
};
use crate::{
    consensus::Status,
    model::{ManagerId, Revision, Tables, hub::MailboxId},
    state::State,
    task::run_blocking,
};

/// The pause after a write is so many times as long as that write.
const REST: u32 = 9;

/// A verb of `lua/stats.lua`, a name, and JSON.
pub(super) type Step = (&'static str, String, Vec<u8>);

/// What the topology follows from: the last change of an object, and which managers vote and are well.
type Sources = (Revision, Vec<(ManagerId, bool, bool)>);

/// What Redis is known to show of them.
#[derive(Default)]
pub(super) struct Stats {
    mailboxes: Option<Arc<State>>,
    topology: Option<Sources>,
    not_before: Option<Instant>,
}

impl Stats {
    /// All is written anew the next time, which also mends what others have changed.
    pub fn forget(&mut self) {
        (self.mailboxes, self.topology) = (None, None);
    }

    /// Brings them to a state, unless it is too early for that.
    pub async fn write(
        &mut self,
        writer: &mut Writer,
        (state, status): (&Arc<State>, &Status),
        shapes: &Arc<dyn Shapes>,
    ) -> Result<(), WriteError> {
        let began = Instant::now();
        if self.not_before.is_some_and(|not_before| began < not_before) {
            return Ok(());
        }
        // A write that breaks off leaves nothing known.
        let (mailboxes, topology) = (self.mailboxes.take(), self.topology.take());
        let mut steps = Steps {
            writer,
            revision: state.revision(),
            waiting: Vec::new(),
            bytes: 0,
        };
        match mailboxes {
            Some(older) => steps.changed_mailboxes(state, &older, &**shapes).await?,
            None => steps.all_mailboxes(state, &**shapes).await?,
        }
        steps.add(("whole", "hub".into(), shapes.hub(state))).await?;
        let managers = status
            .managers
            .values()
            .map(|one| (one.id, one.voter, one.healthy));
        let sources = (state.tables().of(Tables::of(&SHOWN)), managers.collect());
        if topology.as_ref() != Some(&sources) {
            let (state, status, shapes) = (state.clone(), status.clone(), shapes.clone());
            let Ok(json) = run_blocking(move || shapes.topology(&state, &status)).await else {
                return Ok(());
            };
            steps.add(("whole", "topology".into(), json)).await?;
        }
        steps.write().await?;
        *self = Self {
            mailboxes: Some(state.clone()),
            topology: Some(sources),
            not_before: Some(Instant::now() + began.elapsed() * REST),
        };
        Ok(())
    }
}

/// Steps that go out together.
struct Steps<'a> {
    writer: &'a mut Writer,
    revision: Revision,
    waiting: Vec<Step>,
    bytes: usize,
}

fn mailbox(verb: &'static str, state: &State, id: &MailboxId, shapes: &dyn Shapes) -> Option<Step> {
    Some((
        verb,
        state.address_of(id)?.to_string(),
        shapes.mailbox(state, id)?,
    ))
}

impl Steps<'_> {
    async fn all_mailboxes(&mut self, state: &State, shapes: &dyn Shapes) -> Result<(), WriteError> {
        self.add(("clear", String::new(), Vec::new())).await?;
        let ids: Vec<_> = state.mailboxes(MailboxId::FIRST).map(|(id, _)| id).collect();
        for id in ids {
            if let Some(step) = mailbox("fill", state, id, shapes) {
                self.add(step).await?;
            }
        }
        self.add(("swap", String::new(), Vec::new())).await
    }

    async fn changed_mailboxes(
        &mut self,
        state: &State,
        older: &State,
        shapes: &dyn Shapes,
    ) -> Result<(), WriteError> {
        let (there, gone): (Vec<_>, Vec<_>) = state
            .changed_mailboxes(older)
            .partition(|id| state.mailbox(id).is_some());
        // These come first: a new agent may have the name of one that is gone.
        for id in gone {
            if let Some(address) = older.address_of(id) {
                self.add(("put", address.to_string(), Vec::new())).await?;
            }
        }
        for id in there {
            if let Some(step) = mailbox("put", state, id, shapes) {
                self.add(step).await?;
            }
        }
        Ok(())
    }

    async fn add(&mut self, step: Step) -> Result<(), WriteError> {
        self.bytes += step.2.len();
        self.waiting.push(step);
        if self.waiting.len() >= BATCH_ITEMS || self.bytes >= BATCH_BYTES {
            self.write().await?;
        }
        Ok(())
    }

    async fn write(&mut self) -> Result<(), WriteError> {
        self.bytes = 0;
        self.writer
            .stats(self.revision, &mem::take(&mut self.waiting))
            .await
    }
}
