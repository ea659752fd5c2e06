//! Takes back letters whose payload a manager could not read. That costs no attempt, and delays only their own series.

use super::{
    Mailbox, ResolvedCaller,
    mailbox::{EntryEvent, Hold, Stage},
    send::seconds,
};
use crate::{
    State,
    model::{Timestamp, hub::DeadReason},
};

/// The delay before a retry doubles with each delivery, up to this.
const MAX_DELAY_SECONDS: u32 = 30;

impl Mailbox {
    /// The hold on a letter, if the answer with this cursor took it and it has not been given back since.
    fn hold_of_answer(&self, cursor: u64, number: u64) -> Option<Hold> {
        let letter = self
            .letter(number)
            .filter(|letter| letter.stage == Stage::Taken)?;
        self.hold(letter.message.series)
            .filter(|hold| hold.cursor == cursor)
    }

    fn defer(&mut self, number: u64, mut hold: Hold, now: Timestamp) {
        let Some(letter) = self.change(number, |letter| letter.stage = Stage::Queued) else {
            return;
        };
        let series = letter.message.series;
        hold.out -= 1;
        if hold.out == 0 {
            let delay = 2_u32.saturating_pow(letter.deliveries).min(MAX_DELAY_SECONDS);
            (hold.by, hold.cursor, hold.until) = (None, 0, now.after(seconds(delay)));
        }
        self.set_hold(series, Some(hold));
    }
}

impl State {
    pub(super) fn withdraw(&mut self, who: &ResolvedCaller, cursor: u64, lost: &[u64], deferred: &[u64]) {
        let now = self.now;
        for id in &who.mailboxes {
            if self.mailbox(id).is_none() {
                continue;
            }
            self.change_mailbox(id, |mailbox, fates| {
                for &number in lost {
                    if mailbox.hold_of_answer(cursor, number).is_some() {
                        mailbox.end(number, EntryEvent::Dead(DeadReason::PayloadLost), fates);
                    }
                }
                // In reverse, so that the first letter of a series determines its delay.
                for &number in deferred.iter().rev() {
                    if let Some(hold) = mailbox.hold_of_answer(cursor, number) {
                        mailbox.defer(number, hold, now);
                    }
                }
            });
        }
    }
}
