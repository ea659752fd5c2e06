//! What happens as log time passes: deadlines, delays and times to live end.

use super::Work;
use crate::{
    model::{Millis, hub::MailboxId},
    state::State,
};

impl State {
    pub(super) fn tick(&mut self, work: &mut Work) {
        while let Some((due, id)) = self.index.hub.due.get_min().cloned()
            && due <= self.now
            && !work.is_done()
        {
            self.catch_up(&id, work);
        }
        self.dispose_discarded();
        self.forget_dead_letters(work);
        self.forget_quiet_senders(work);
    }

    /// Does what is due in a mailbox, as far as there is work left, and says whether that was all.
    pub(super) fn catch_up(&mut self, id: &MailboxId, work: &mut Work) -> bool {
        let now = self.now;
        let is_due = |state: &Self| {
            state
                .mailbox(id)
                .and_then(|one| one.due())
                .is_some_and(|due| due <= now)
        };
        if is_due(self) {
            let offered = self.letters_offered();
            self.change_mailbox(id, |mailbox, fates| {
                while !work.is_done()
                    && let Some(touched) = mailbox.step(now, fates)
                {
                    work.spend(touched.max(1));
                }
            });
            if self.is_v2() {
                work.spend((self.letters_offered() - offered) as usize);
            }
        }
        !is_due(self)
    }

    /// The log time at which a [`Tick`](crate::command::HubCommand::Tick) will next have something to do.
    pub fn hub_due(&self) -> Option<Millis> {
        let index = &self.index.hub;
        let mailbox = index.due.get_min().map(|(due, _)| *due);
        let sender = index.quiet.get_min().map(|(due, _)| *due);
        let discarded = (!self.hub.discarded.is_empty()).then_some(self.now);
        [mailbox, sender, discarded, self.dead_letters_due()]
            .into_iter()
            .flatten()
            .min()
    }

    /// The number of letters that mailboxes have accepted or refused. Its growth measures the work for receipts and events.
    pub(super) fn letters_offered(&self) -> u64 {
        self.hub.counts.accepted + self.hub.counts.refused
    }
}
