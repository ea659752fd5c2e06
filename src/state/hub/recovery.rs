//! The hub after a recovery or a restore.
//!
//! The lost cluster may have delivered any message that is older than the recovery: from a mailbox, as a resent dead letter, or
//! from JetStream. The state records where those messages end, and the manager that delivers one marks it as a duplicate. The
//! letters themselves do not change, so their receipts and attempts are not affected.

use std::collections::BTreeSet;

use crate::{
    State,
    model::{
        Timestamp,
        hub::{Delivery, FIRST_IN_NATS, MailboxId},
    },
};

impl State {
    /// Continues message numbers after `last_number`, and takes back the messages that receivers hold. That costs no attempt.
    pub(crate) fn recover_hub(&mut self, last_number: u64, now: Timestamp) {
        self.hub.last_number = self.hub.last_number.max(last_number);
        (self.hub.recovered_number, self.hub.recovered_at) = (self.hub.last_number, now);
        for placement in self.placements.clone().values() {
            self.release_letters(placement.replica, false);
        }
        let mailboxes = self.mailboxes.clone();
        for (id, inbox) in mailboxes
            .iter()
            .filter(|(id, _)| matches!(id, MailboxId::Inbox(_)))
        {
            let all: BTreeSet<_> = inbox.messages().map(|message| message.series).collect();
            for series in all {
                if inbox.hold(series).is_some_and(|hold| hold.by.is_some()) {
                    self.change_mailbox(id, |inbox, fates| inbox.give_back(series, None, fates));
                }
            }
            self.release_positions(id, 0, false);
        }
    }

    /// Marks the messages that are older than the last recovery as duplicates.
    pub fn mark_recovered(&self, deliveries: &mut [Delivery]) {
        for delivery in deliveries {
            let is_older = match delivery.message.number {
                FIRST_IN_NATS.. => delivery.message.at < self.hub.recovered_at,
                number => number <= self.hub.recovered_number,
            };
            if is_older {
                delivery.deliveries = delivery.deliveries.max(2);
            }
        }
    }
}
