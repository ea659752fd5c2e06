//! What happens as log time passes: deadlines, delays and times to live end.
//!
//! A missed acknowledgement deadline costs an attempt, unless the cluster may have kept the receiver from acknowledging.

use std::time::Duration;

use super::{Work, caller::Holder, send::seconds};
use crate::{
    State,
    model::{
        ContainerState, Timestamp,
        hub::{MailboxId, OUTAGE_DELAY, Sender},
    },
};

/// How long the default retention of messages and dead letters is suspended after a change of leader. The cluster may have been off
/// for all of their lifetime.
const GRACE: Duration = Duration::from_secs(3600);

impl State {
    /// The end of the current leader's [`GRACE`].
    pub(super) fn retention_resumes_at(&self) -> Timestamp {
        match self.is_v4() {
            true => self.hub.term_since.after(GRACE),
            false => Timestamp::default(),
        }
    }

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
            if self.is_v4() {
                self.note_leader();
            }
            if self.is_v2() {
                self.release_interrupted(id, work);
            }
            let (offered, retries) = (self.letters_offered(), self.retries(id));
            self.change_mailbox(id, |mailbox, fates| {
                while !work.is_done()
                    && let Some(touched) = mailbox.step(retries, fates)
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

    /// Makes the entry's log time visible to the leader's loops. A state is published only if its entry has touched a table.
    pub(crate) fn publish_time(&mut self) {
        self.touch(crate::model::ObjectKind::Message);
    }

    /// Records a change of leader. Every entry that can start or end a hold calls this first.
    pub(super) fn note_leader(&mut self) {
        if self.is_v2() && self.hub.term != self.term {
            (self.hub.term, self.hub.term_since) = (self.term, self.now);
        }
    }

    /// Ends the overdue holds that a failure of the cluster has affected, without counting an attempt.
    fn release_interrupted(&mut self, id: &MailboxId, work: &mut Work) {
        let Some(mailbox) = self.mailbox(id) else {
            return;
        };
        let is_interrupted = |(by, until): (Holder, Timestamp)| {
            let spans_election = until.before(seconds(mailbox.policy.ack_seconds)) < self.hub.term_since;
            spans_election || self.now.since(until) >= OUTAGE_DELAY || self.is_disconnected(by.who)
        };
        let overdue = mailbox.overdue(self.now, work.0);
        let series: Vec<_> = overdue
            .filter(|(_, hold)| hold.by.is_some_and(|by| is_interrupted((by, hold.until))))
            .map(|(series, _)| (series, false))
            .collect();
        let positions = mailbox
            .positions
            .values()
            .filter_map(|position| position.holder());
        let positions: Vec<_> = positions
            .filter(|held| held.1 <= self.now && is_interrupted(*held))
            .collect();
        work.spend(self.give_back(id, series));
        self.free_positions(id, |position| {
            positions.contains(&position.holder()?).then_some(false)
        });
    }

    fn is_disconnected(&self, receiver: Sender) -> bool {
        let Sender::Replica(replica) = receiver else {
            return false;
        };
        let container = self.active(replica).and_then(|one| self.container(one.container));
        container.is_some_and(|one| one.state != ContainerState::Ready)
    }

    /// The log time at which a [`Tick`](crate::command::HubCommand::Tick) will next have something to do.
    pub fn hub_due(&self) -> Option<Timestamp> {
        let index = &self.index.hub;
        let mailbox = index.due.get_min().map(|(due, _)| *due);
        let sender = index.quiet.get_min().map(|(due, _)| *due);
        let discarded = (!self.discarded.is_empty()).then_some(self.now);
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
