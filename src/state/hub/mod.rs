//! The replicated state of the hub (the message broker): mailboxes (the recipients' queues), dead letters (undeliverable messages),
//! and the ids of sent messages.
//!
//! ```text
//!  send ──> delayed ──> queued ──take──> taken ──ack──> gone
//!                        │  ^              │
//!            time to live│  └── requeued ──┤ nack, deadline, crash, move, lost response
//!                        v                 v
//!                     dead letter <── no attempt left          resend ──> queued
//! ```
//!
//! Guarantees:
//!
//! - Each delivery is a Raft log entry. Every manager therefore knows which receiver holds a message, and that any further delivery
//!   of it is a duplicate.
//! - Messages with the same ordering key are held by one receiver at a time, which gets no more of them until it has
//!   acknowledged or returned those it holds.
//! - A message leaves its mailbox only by an acknowledgement, by a purge or as a dead letter. The hub's counters account for every
//!   message that entered a mailbox: it is either still there or counted as having left.
//! - A log entry does a limited amount of [`Work`]. The remainder is requested again.
//!
//! The top-level `hub` module handles transient messages (which bypass the log) and receivers that wait for new messages.

mod caller;
mod capacity;
mod dead;
mod deduplication;
mod discard;
mod entry;
mod keys;
mod load;
mod mailbox;
mod position;
mod receive;
mod recovery;
mod replies;
mod retries;
mod send;
mod subscriptions;
mod timers;
mod withdraw;

use std::sync::Arc;

use imbl::{OrdMap, OrdSet, ordmap::DiffItem};
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use self::mailbox::{EntryEvent, MailboxEntry};
pub use self::{
    caller::ResolvedCaller,
    capacity::Usage,
    keys::{KeyStore, KeyUsage, MAX_KEY_MEMORY, PackUsage, Record},
    mailbox::Mailbox,
    position::{Position, Unsettled},
};
pub(super) use self::{deduplication::RecentMessageIds, discard::Discarded};
use super::{Decision, Index, State};
use crate::{
    command::{HubCommand, HubOp, HubOpResult, Outcome},
    model::{
        ObjectKind, ReplicaId, Tables, Timestamp,
        hub::{
            Address, HubCaller, HubError, HubResponse, LetterCounts, MailboxId, Message, OrderingKey, Sender,
        },
        named::named,
    },
};

/// What all mailboxes and dead letters may take together, in bytes.
pub const MAX_HUB_BYTES: u64 = 512 << 20;

/// The hub's single numbers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub(super) struct HubHead {
    /// The last number that was given to a message, a cursor or a dead letter.
    pub last_number: u64,
    counts: LetterCounts,
    /// Messages up to this number are older than the last recovery.
    #[serde(default)]
    recovered_number: u64,
    /// The time of the last recovery.
    #[serde(default)]
    recovered_at: Timestamp,
    /// The term of the last batch or tick, and the log time of the first one in that term.
    #[serde(default)]
    term: u64,
    #[serde(default)]
    term_since: Timestamp,
    /// The numbers of commits and of timer messages so far.
    #[serde(default)]
    commits: u64,
    #[serde(default)]
    firings: u64,
}

named!(
    HubHead,
    omit & [
        "recovered_number",
        "recovered_at",
        "term",
        "term_since",
        "commits",
        "firings"
    ]
);

/// What can be computed from the hub's tables.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct HubIndex {
    /// When something is next due in each mailbox.
    due: OrdSet<(Timestamp, MailboxId)>,
    /// When the ids of each sender are forgotten.
    quiet: OrdSet<(Timestamp, Sender)>,
    /// How many ids are kept.
    ids: usize,
    subscribers: OrdSet<(SmolStr, MailboxId)>,
    inboxes: usize,
    waiting: Usage,
    replies: Usage,
    /// Purged letters that are still in memory.
    purged: Usage,
    dead: Usage,
    dead_of: OrdMap<MailboxId, Usage>,
    /// The number of [losses](crate::model::hub::DeadLetter::is_loss) at each address.
    losses: OrdMap<Address, u64>,
    /// The other dead letters, which expire.
    failed_requests: OrdSet<u64>,
    /// The mailboxes that have a dead letter for missed broadcasts.
    overflowed: OrdSet<MailboxId>,
    dead_of_keys: OrdMap<MailboxId, keys::KeyBacklogs>,
    /// The dead letters that are timer firings, by mailbox, series and timer.
    dead_firings: OrdSet<(MailboxId, OrderingKey, SmolStr, u64)>,
    keys: keys::KeyIndex,
}

/// What the hub holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HubTotals {
    /// What has become of letters so far.
    pub counts: LetterCounts,
    /// The letters in mailboxes, those that receivers hold among them.
    pub waiting: Usage,
    /// The dead letters.
    pub dead: Usage,
    /// What counts against [`MAX_HUB_BYTES`].
    pub bytes: u64,
    /// How many subscriptions there are.
    pub subscriptions: usize,
    /// How many inboxes there are.
    pub inboxes: usize,
}

/// What one entry may still do, in letters that it touches and in KiB that it hands out. A step that was begun is finished.
struct Work(usize);

impl Work {
    /// Some milliseconds of apply.
    const ENTRY: usize = 4096;

    fn spend(&mut self, amount: usize) {
        self.0 = self.0.saturating_sub(amount);
    }

    fn is_done(&self) -> bool {
        self.0 == 0
    }
}

impl State {
    pub(super) fn decide_hub(&mut self, command: &HubCommand) -> Decision {
        let work = &mut Work(Work::ENTRY);
        match command {
            HubCommand::Batch(ops) => {
                self.note_leader();
                let answers = ops.iter().map(|(caller, op)| self.run(caller, op, work));
                Ok(Outcome::Errands(answers.collect()))
            }
            HubCommand::Tick => {
                self.note_leader();
                self.tick(work);
                Ok(Outcome::Done)
            }
            HubCommand::PutInbox {
                name,
                subscribe,
                policy,
            } => self.put_inbox(name, subscribe, *policy),
            HubCommand::DeleteInbox(name) => self.delete_inbox(name),
            HubCommand::Resend(numbers) => self.resend(numbers),
            HubCommand::Purge(numbers) => Ok(self.purge(numbers)),
            HubCommand::PurgeMailbox(address) => self.purge_mailbox(address),
            HubCommand::Keys(command) => self.decide_keys(command, work),
            // The audit has it from the proposal.
            HubCommand::NoteRefusal { .. } => Ok(Outcome::Done),
        }
    }

    fn run(&mut self, caller: &HubCaller, op: &HubOp, work: &mut Work) -> HubOpResult {
        if work.is_done() {
            return None;
        }
        let who = match self.resolve_caller(caller) {
            Ok(who) if who.is_outgoing && !matches!(op, HubOp::Send { .. }) => {
                return Some(Err(caller::stale(who.holder.epoch)));
            }
            Ok(who) => who,
            Err(error) => return Some(Err(error)),
        };
        let answer: Result<_, HubError> = match op {
            HubOp::Send { posts, stored } => Ok(HubResponse::Sent(self.send(&who, posts, *stored, work))),
            HubOp::Fetch(fetch) => Ok(HubResponse::Fetched(self.fetch(&who, fetch, work)?)),
            HubOp::Settle(numbers, verdict) => {
                Ok(HubResponse::Fetched(self.settle(&who, numbers, verdict, work)))
            }
            HubOp::OpenPositions {
                stream,
                mailboxes,
                next,
            } => {
                work.spend(mailboxes.len());
                self.open_positions(stream, mailboxes, *next);
                Ok(HubResponse::Sent(Default::default()))
            }
            HubOp::TakeFromNats(reading) => {
                self.take_from_nats(&who, reading, work).map(HubResponse::Fetched)
            }
            HubOp::Withdraw {
                cursor,
                lost,
                deferred,
            } => {
                work.spend(lost.len() + deferred.len());
                self.withdraw(&who, *cursor, lost, deferred);
                Ok(HubResponse::Fetched(Default::default()))
            }
            HubOp::Commit { commit, stored } => self
                .commit(&who, commit, stored, work)
                .map(HubResponse::Committed),
            HubOp::Cancel(id) => {
                work.spend(1);
                self.cancel_request(who.sender, id)
                    .map(|()| HubResponse::Sent(Default::default()))
            }
            HubOp::Subscribe { add, remove } => {
                work.spend(add.len() + remove.len());
                // All of them are indexed anew.
                let all = self.subscribe(&who, add, remove);
                all.inspect(|all| work.spend(all.len()))
                    .map(HubResponse::Subscribed)
            }
        };
        Some(answer)
    }

    fn next_number(&mut self) -> u64 {
        self.hub.last_number += 1;
        self.hub.last_number
    }

    /// Changes a mailbox, which is made if there is none, and does all that follows from what became of its letters.
    fn change_mailbox<T>(
        &mut self,
        id: &MailboxId,
        change: impl FnOnce(&mut Mailbox, &mut Vec<(EntryEvent, MailboxEntry)>) -> T,
    ) -> T {
        let fresh = (!self.mailboxes.contains_key(id)).then(|| Mailbox::new(self.policy_of(id)));
        let entry = self.mailboxes.entry(id.clone());
        let mailbox = Arc::make_mut(entry.or_insert_with(|| Arc::new(fresh.unwrap_or_default())));
        let (was_due, used, mut fates) = (mailbox.due(), mailbox.usage(), Vec::new());
        let changed = change(mailbox, &mut fates);
        mailbox.version = self.revision;
        let (is_replies, index) = (matches!(id, MailboxId::Replies(_)), &mut self.index.hub);
        for (fate, letter) in fates.iter().filter(|_| !is_replies) {
            fate.count(letter, &mut mailbox.counts);
            fate.count(letter, &mut self.hub.counts);
        }
        let total = if is_replies {
            &mut index.replies
        } else {
            &mut index.waiting
        };
        *total = *total + mailbox.usage() - used;
        if mailbox.due() != was_due {
            was_due.and_then(|due| index.due.remove(&(due, id.clone())));
            index.due.extend(mailbox.due().map(|due| (due, id.clone())));
        }
        let left = mailbox.usage();
        if is_replies && left.messages == 0 {
            self.mailboxes.remove(id);
        }
        self.count_mailbox(id, used.bytes, left.bytes);
        self.touch(ObjectKind::Message);
        if let MailboxId::Agent(agent) | MailboxId::Replica(ReplicaId { agent, .. }) = id {
            self.index.sleep.recheck(*agent);
        }
        fates
            .into_iter()
            .for_each(|(fate, letter)| self.follow(id, fate, letter));
        changed
    }

    fn follow(&mut self, id: &MailboxId, fate: EntryEvent, letter: MailboxEntry) {
        match fate {
            EntryEvent::Accepted => self.name_payload(&letter.message),
            EntryEvent::Resent => {
                self.name_payload(&letter.message);
                self.reopen_request(&letter.message);
            }
            EntryEvent::Delivered if letter.deliveries > 1 => {}
            EntryEvent::Delivered => self.confirm(id, &letter.message, "delivered"),
            EntryEvent::Acknowledged => {
                self.forget_payload(&letter.message);
                self.confirm(id, &letter.message, "acknowledged");
                self.close_request(&letter.message);
            }
            EntryEvent::Dead(_) if matches!(id, MailboxId::Replies(_)) => {
                self.forget_payload(&letter.message)
            }
            EntryEvent::Dead(reason) => self.keep_dead(id, self.address_of(id).as_ref(), letter, reason),
        }
    }

    fn name_payload(&mut self, message: &Message) {
        if let Some(blob) = message.post.blob {
            self.index.name_blob(blob);
            self.touch(ObjectKind::Checkpoint);
        }
    }

    fn forget_payload(&mut self, message: &Message) {
        if let Some(blob) = message.post.blob {
            self.index.unname_blob(blob);
            self.touch(ObjectKind::Checkpoint);
        }
    }

    /// Wakes those who wait for such objects. Commands of the hub are too frequent to compare the state with what it was.
    fn touch(&mut self, kind: ObjectKind) {
        self.tables.note(Tables::of(&[kind]), self.revision);
    }

    /// The address that stands for this mailbox alone.
    pub fn address_of(&self, id: &MailboxId) -> Option<Address> {
        let agent = || Some(self.owner(id)?.spec.name.clone());
        match id {
            MailboxId::Agent(_) => agent().map(Address::Agent),
            MailboxId::Replica(replica) => Some(Address::Replica(agent()?, replica.ordinal)),
            MailboxId::Inbox(name) => Some(Address::Inbox(name.clone())),
            MailboxId::Replies(_) => None,
        }
    }

    /// A mailbox. That of an agent or a replica is made with its first message or subscription.
    pub fn mailbox(&self, id: &MailboxId) -> Option<&Arc<Mailbox>> {
        self.mailboxes.get(id)
    }

    /// The mailboxes of agents, of replicas and of operators, by their ids, from `first` on.
    pub fn mailboxes(&self, first: MailboxId) -> impl Iterator<Item = (&MailboxId, &Arc<Mailbox>)> {
        let all = self.mailboxes.range(first..);
        all.take_while(|(id, _)| !matches!(id, MailboxId::Replies(_)))
    }

    /// A state of nothing but these mailboxes, for [`Self::changed_mailboxes`].
    #[must_use]
    pub fn only_mailboxes(&self) -> Self {
        let mailboxes = self.mailboxes.clone();
        Self {
            mailboxes,
            ..Self::default()
        }
    }

    /// The mailboxes that are not what they were in an earlier state. It takes as long as there are changes.
    pub fn changed_mailboxes<'a>(&'a self, earlier: &'a Self) -> impl Iterator<Item = &'a MailboxId> {
        earlier.mailboxes.diff(&self.mailboxes).map(|item| match item {
            DiffItem::Add(id, _) | DiffItem::Remove(id, _) | DiffItem::Update { new: (id, _), .. } => id,
        })
    }

    pub(super) fn index_hub(&self, index: &mut Index) {
        for (id, mailbox) in &self.mailboxes {
            let hub = &mut index.hub;
            hub.due.extend(mailbox.due().map(|due| (due, id.clone())));
            let subscriptions = mailbox
                .subscriptions()
                .map(|one| (SmolStr::from(one.as_str()), id.clone()));
            hub.subscribers.extend(subscriptions);
            hub.inboxes += usize::from(matches!(id, MailboxId::Inbox(_)));
            match id {
                MailboxId::Replies(_) => hub.replies = hub.replies + mailbox.usage(),
                _ => hub.waiting = hub.waiting + mailbox.usage(),
            }
            let blobs = mailbox.messages().filter_map(|message| message.post.blob);
            blobs.for_each(|blob| index.name_blob(blob));
        }
        self.index_keys(index);
        self.discarded.values().for_each(|batch| batch.add_to(index));
        for dead in self.dead_letters.values() {
            index.hub.note_dead(dead);
            dead.message
                .post
                .blob
                .into_iter()
                .for_each(|blob| index.name_blob(blob));
        }
        self.sent
            .iter()
            .for_each(|(sender, seen)| index.hub.note_seen(*sender, seen));
    }

    /// The first invariant of the hub that does not hold.
    pub(super) fn hub_violation(&self) -> Option<String> {
        let HubTotals {
            counts,
            waiting,
            dead,
            ..
        } = self.hub_totals();
        if counts.accepted + counts.resent != waiting.messages + counts.acknowledged + counts.dead_lettered
            || counts.dead_lettered != dead.messages + counts.resent + counts.purged
        {
            return Some(format!("the letters do not add up: {:?}", self.hub_totals()));
        }
        if let Some(violation) = self.key_violation() {
            return Some(violation);
        }
        let is_wrong = |id: &MailboxId, mailbox: &Mailbox| {
            !mailbox.is_sound() || !matches!(id, MailboxId::Replies(_)) && self.address_of(id).is_none()
        };
        let (id, _) = self
            .mailboxes
            .iter()
            .find(|(id, mailbox)| is_wrong(id, mailbox))?;
        Some(format!(
            "mailbox {id:?} has outlived its agent, or contradicts itself"
        ))
    }
}
