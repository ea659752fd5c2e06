//! Stores each sender's recent message ids, so that a duplicate gets the same response as the original.
//!
//! From cluster version 5, the ids of operators and of the gateway's idempotency keys also have a checksum of their message, so that
//! another message with the same id is rejected and not silently dropped.

use std::{sync::Arc, time::Duration};

use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::{HubIndex, Work};
use crate::{
    State,
    model::{
        Timestamp,
        hub::{HubError, HubErrorKind, MessageKind, OutgoingMessage, SendAck, Sender},
    },
    store::table,
};

const KEEP_FOR: Duration = Duration::from_secs(3600);
/// Of one sender. It pushes out only its own.
const KEEP_AT_MOST: usize = 100_000;
/// Of all senders: about 150 MB of memory. Above it no sender's ids become more, but for those of the last call.
const KEEP_IN_ALL: usize = 1_000_000;
const KEEP_AT_LEAST: usize = crate::model::hub::MAX_BATCH;

/// The ids of one sender that are kept for longer than [`KEEP_FOR`].
const KEEP_OLD: usize = 10_000;

/// The senders of webhooks retry with pauses of hours.
fn keep_for(sender: Sender) -> Duration {
    match sender {
        Sender::Webhook(_) => 24 * KEEP_FOR,
        _ => KEEP_FOR,
    }
}

/// The checksum of a message's address and payload, if a repeat must have the same.
///
/// A replica that handles a message again may compute another payload, and the senders of webhooks change bodies between attempts.
fn checksum(sender: Sender, post: &OutgoingMessage) -> Option<u32> {
    let has_key = || post.kind == MessageKind::Request || post.headers.contains_key("idempotency-key");
    let is_checked = match sender {
        Sender::Operator(_) => true,
        Sender::Webhook(_) => has_key(),
        _ => false,
    };
    is_checked.then(|| {
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(post.to.to_string().as_bytes());
        hasher.update(&[0]);
        hasher.update(
            post.blob
                .as_ref()
                .map_or(&post.payload[..], |blob| &blob.id.0[..]),
        );
        hasher.finalize()
    })
}

/// The ids of one sender.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RecentMessageIds {
    /// Log time of the last one.
    last: Timestamp,
    /// The number of each message, and how many mailboxes took and refused it.
    #[serde(deserialize_with = "table::read")]
    answers: OrdMap<SmolStr, (u64, u32, u32)>,
    #[serde(deserialize_with = "table::read")]
    by_number: OrdMap<u64, (SmolStr, Timestamp)>,
}

impl HubIndex {
    pub(super) fn note_seen(&mut self, sender: Sender, seen: &RecentMessageIds) {
        self.quiet.insert((seen.last.after(keep_for(sender)), sender));
        self.ids += seen.answers.len();
    }
}

impl State {
    /// The answer that the first message with this id has got.
    pub(super) fn accepted_before(&self, sender: Sender, id: &SmolStr) -> Option<SendAck> {
        let (number, recipients, refused) = *self.sent.get(&sender)?.answers.get(id)?;
        Some(SendAck {
            id: id.clone(),
            number,
            recipients,
            refused,
            repeated: true,
        })
    }

    /// Returns the `first` answer to a message's id, unless that answer was for another message.
    pub(super) fn repeat(
        &self,
        sender: Sender,
        post: &OutgoingMessage,
        first: SendAck,
    ) -> Result<SendAck, HubError> {
        let stored = self.sent_checksums.get(&(sender, first.number));
        if stored
            .zip(checksum(sender, post))
            .is_some_and(|(stored, given)| *stored != given)
        {
            return Err(HubErrorKind::IdReused.because(
                "this id or idempotency key was used for another message, so nothing was sent: use a new one",
            ));
        }
        Ok(first)
    }

    /// Remembers the id of an accepted message, with its checksum.
    pub(super) fn remember_post(&mut self, sender: Sender, post: &OutgoingMessage, accepted: &SendAck) {
        if self.is_v5()
            && let Some(checksum) = checksum(sender, post)
        {
            self.sent_checksums.insert((sender, accepted.number), checksum);
        }
        self.remember(sender, accepted);
    }

    pub(super) fn remember(&mut self, sender: Sender, accepted: &SendAck) {
        let (now, index) = (self.now, &mut self.index.hub);
        let seen = Arc::make_mut(self.sent.entry(sender).or_default());
        if seen.last != now || seen.answers.is_empty() {
            index.quiet.remove(&(seen.last.after(keep_for(sender)), sender));
            index.quiet.insert((now.after(keep_for(sender)), sender));
            seen.last = now;
        }
        index.ids -= seen.answers.len();
        let SendAck {
            id,
            number,
            recipients,
            refused,
            ..
        } = accepted;
        seen.answers.insert(id.clone(), (*number, *recipients, *refused));
        seen.by_number.insert(*number, (id.clone(), now));
        let is_crowded = index.ids + seen.answers.len() > KEEP_IN_ALL;
        let bound = if is_crowded { KEEP_AT_LEAST } else { KEEP_AT_MOST };
        // Two for each new one, so that they become fewer, and no entry takes long.
        for _ in 0..2 {
            if let Some((number, (id, at))) = seen.by_number.get_min().cloned()
                && (seen.by_number.len() > bound
                    || now.since(at) >= keep_for(sender)
                    || seen.by_number.len() > KEEP_OLD && now.since(at) >= KEEP_FOR)
            {
                seen.by_number.remove(&number);
                seen.answers.remove(&id);
                self.sent_checksums.remove(&(sender, number));
            }
        }
        index.ids += seen.answers.len();
    }

    pub(super) fn forget_quiet_senders(&mut self, work: &mut Work) {
        let index = &mut self.index.hub;
        while let Some((due, sender)) = index.quiet.get_min().copied()
            && due <= self.now
            && !work.is_done()
        {
            index.quiet.remove(&(due, sender));
            let seen = self.sent.remove(&sender).unwrap_or_default();
            for number in seen.by_number.keys() {
                self.sent_checksums.remove(&(sender, *number));
            }
            let ids = seen.answers.len();
            index.ids -= ids;
            work.spend(ids);
        }
    }
}

#[cfg(test)]
mod tests {
    use smol_str::ToSmolStr;

    use super::*;
    use crate::model::TokenId;

    fn remember(state: &mut State, token: u64, numbers: impl Iterator<Item = usize>) {
        for number in numbers {
            let accepted = SendAck {
                id: number.to_smolstr(),
                number: number as u64,
                recipients: 1,
                refused: 0,
                repeated: false,
            };
            state.remember(Sender::Operator(TokenId(token)), &accepted);
        }
    }

    fn knows(state: &State, token: u64, number: usize) -> bool {
        let sender = Sender::Operator(TokenId(token));
        state.accepted_before(sender, &number.to_smolstr()).is_some()
    }

    #[test]
    fn a_sender_pushes_out_only_its_own_ids() {
        let mut state = State::default();
        remember(&mut state, 1, 0..1);
        remember(&mut state, 2, 0..=KEEP_AT_MOST);
        assert!(knows(&state, 1, 0) && !knows(&state, 2, 0) && knows(&state, 2, 1));
        assert_eq!(state.index.hub.ids, KEEP_AT_MOST + 1);
    }

    #[test]
    fn in_a_crowded_cluster_a_sender_keeps_the_ids_of_its_last_call() {
        let mut state = State::default();
        remember(&mut state, 1, 0..2 * KEEP_AT_LEAST);
        state.index.hub.ids += KEEP_IN_ALL;
        remember(&mut state, 1, 2 * KEEP_AT_LEAST..4 * KEEP_AT_LEAST);
        assert!(!knows(&state, 1, 3 * KEEP_AT_LEAST - 1) && knows(&state, 1, 3 * KEEP_AT_LEAST));
    }
}
