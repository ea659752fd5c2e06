//! Deleting and purging mailboxes.
//!
//! A mailbox can hold a million letters, which is too many for one log entry. So one entry detaches all of them in a
//! [`Discarded`] batch, after which none is delivered. That entry and later ticks dispose of the batch piece by piece: they make the
//! dead letters, send the receipts and release the payloads.

use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::{
    HubIndex, Usage, Work,
    mailbox::{EntryEvent, MailboxEntry},
};
use crate::{
    Decision, Index, State,
    command::{Outcome, Rejection},
    model::{
        AgentId, Name, ObjectKind, ReplicaId,
        hub::{Address, DeadReason, Key, MailboxId, OrderingKey},
    },
    store::table,
};

/// The number of discarded letters that one entry disposes of.
const PER_ENTRY: usize = 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Cause {
    /// The letters become dead letters, and count as waiting until then.
    Removed,
    /// The letters are dropped, and have been counted as purged.
    Purged,
}

/// Letters that were detached from their mailbox.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Discarded {
    mailbox: MailboxId,
    /// The address cannot be looked up once the agent is deleted.
    address: Option<Address>,
    cause: Cause,
    #[serde(deserialize_with = "table::read")]
    letters: OrdMap<u64, MailboxEntry>,
}

impl Discarded {
    pub(super) fn add_to(&self, index: &mut Index) {
        for MailboxEntry { message, .. } in self.letters.values() {
            let total = index.hub.total_for(self.cause);
            *total = *total + Usage::of(message);
            if let Some(blob) = message.post.blob {
                index.name_blob(blob);
            }
        }
    }
}

impl HubIndex {
    fn total_for(&mut self, cause: Cause) -> &mut Usage {
        match cause {
            Cause::Removed => &mut self.waiting,
            Cause::Purged => &mut self.purged,
        }
    }
}

impl State {
    /// Removes the mailboxes of an agent that is about to be deleted.
    pub(crate) fn drop_mailboxes(&mut self, agent: AgentId) {
        let work = &mut self.work_for_removal();
        // A receipt for a letter of one may make another one.
        while let Some(id) = { self.mailboxes_of(agent).next().map(|(id, _)| id.clone()) } {
            self.remove_mailbox(&id, work);
        }
    }

    /// One entry can delete many agents, so the dead letters that it has made already are subtracted.
    pub(super) fn work_for_removal(&self) -> Work {
        if !self.is_v2() {
            return Work(usize::MAX);
        }
        let newest = self.dead_letters.values().rev().take(PER_ENTRY);
        Work(PER_ENTRY - newest.take_while(|dead| dead.at == self.now).count())
    }

    /// Removes a mailbox while its owner is still known. Its letters become dead letters.
    pub(super) fn remove_mailbox(&mut self, id: &MailboxId, work: &mut Work) {
        self.set_subscriptions(id, Arc::default(), Arc::default());
        self.change_mailbox(id, |mailbox, _| mailbox.positions.clear());
        // Its own receipts may come back to it.
        while self.mailbox(id).is_some_and(|one| one.usage().messages > 0) {
            let batch = self.detach(id, None, Cause::Removed);
            self.dispose(batch, work);
        }
        self.mailboxes.remove(id);
    }

    pub(super) fn purge_mailbox(&mut self, address: &Address) -> Decision {
        let mut ids = self.mailboxes_at(address).ok_or_else(|| Rejection::NotFound {
            kind: ObjectKind::Mailbox,
            name: address.to_string(),
        })?;
        ids.retain(|id| self.mailbox(id).is_some_and(|one| one.usage().messages > 0));
        // All are detached first, so that no receipt for this purge is purged.
        let batches: Vec<_> = ids
            .iter()
            .map(|id| self.detach(id, address.key(), Cause::Purged))
            .collect();
        let (mut total, work) = (0, &mut Work(PER_ENTRY));
        for batch in batches {
            let count = batch.letters.len() as u64;
            self.change_mailbox(&batch.mailbox, |mailbox, _| {
                mailbox.counts.dead_lettered += count;
                mailbox.counts.purged += count;
            });
            self.dispose(batch, work);
            total += count;
        }
        self.hub.counts.dead_lettered += total;
        self.hub.counts.purged += total;
        Ok(Outcome::MailboxPurged(total))
    }

    /// Unlike [`Self::recipients`], this includes stopped agents, and replicas that were removed by scaling down.
    fn mailboxes_at(&self, address: &Address) -> Option<Vec<MailboxId>> {
        let name = address.name()?;
        let (id, is_known) = match (address, self.find_agent(name)) {
            (Address::Agent(_), Some(agent)) => {
                return Some(self.mailboxes_of(agent.id).map(|(id, _)| id.clone()).collect());
            }
            (Address::Key(..), Some(agent)) => (MailboxId::Agent(agent.id), agent.spec.keyed),
            (&Address::Replica(_, ordinal), Some(agent)) => {
                let replica = ReplicaId {
                    agent: agent.id,
                    ordinal,
                };
                (MailboxId::Replica(replica), ordinal <= agent.spec.replicas)
            }
            (Address::Agent(_) | Address::Inbox(_), _) => (MailboxId::Inbox(name.clone()), false),
            _ => return None,
        };
        (is_known || self.mailbox(&id).is_some()).then(|| vec![id])
    }

    /// Detaches the letters of a mailbox, or only those for one key.
    fn detach(&mut self, id: &MailboxId, key: Option<&Key>, cause: Cause) -> Discarded {
        let (usage, letters) = self.change_mailbox(id, |mailbox, _| {
            let before = mailbox.usage();
            let Some(key) = key else {
                return (before, mailbox.take_letters());
            };
            mailbox.set_hold(OrderingKey::of_key(key), None);
            let numbers: Vec<_> = mailbox.keys().numbers(key).collect();
            let letters = numbers
                .into_iter()
                .filter_map(|number| Some((number, mailbox.take_out(number)?)));
            let letters: OrdMap<u64, MailboxEntry> = letters.collect();
            (before - mailbox.usage(), letters)
        });
        let total = self.index.hub.total_for(cause);
        *total = *total + usage;
        Discarded {
            mailbox: id.clone(),
            address: self.address_of(id),
            cause,
            letters,
        }
    }

    /// Disposes of as many letters as `work` allows, and queues the rest behind the other batches.
    fn dispose(&mut self, mut batch: Discarded, work: &mut Work) {
        let numbers: Vec<u64> = batch.letters.keys().take(work.0).copied().collect();
        let letters: Vec<_> = numbers
            .iter()
            .filter_map(|number| batch.letters.remove(number))
            .collect();
        let total = self.index.hub.total_for(batch.cause);
        *total = letters
            .iter()
            .fold(*total, |left, letter| left - Usage::of(&letter.message));
        let (address, offered) = (batch.address.as_ref(), self.letters_offered());
        for letter in letters {
            match batch.cause {
                Cause::Removed => {
                    EntryEvent::Dead(DeadReason::MailboxRemoved).count(&letter, &mut self.hub.counts);
                    self.keep_dead(&batch.mailbox, address, letter, DeadReason::MailboxRemoved);
                }
                Cause::Purged => {
                    self.send_receipt(address, &letter.message, "failed", "purged");
                    self.fail_request(&letter, None);
                    self.forget_payload(&letter.message);
                }
            }
        }
        work.spend(numbers.len() + (self.letters_offered() - offered) as usize);
        if !batch.letters.is_empty() {
            let place = self.next_number();
            self.discarded.insert(place, batch);
        }
        self.touch(ObjectKind::Message);
    }

    pub(super) fn dispose_discarded(&mut self) {
        let work = &mut Work(PER_ENTRY);
        while !work.is_done()
            && let Some(place) = self.discarded.get_min().map(|(place, _)| *place)
            && let Some(batch) = self.discarded.remove(&place)
        {
            self.dispose(batch, work);
        }
    }

    /// Whether letters of a deleted mailbox have yet to become dead letters. `name` selects one agent or inbox.
    pub fn has_pending_dead_letters(&self, name: Option<&Name>) -> bool {
        self.discarded.values().any(|batch| {
            let owner = batch.address.as_ref().and_then(Address::name);
            batch.cause == Cause::Removed && (name.is_none() || name == owner)
        })
    }
}
