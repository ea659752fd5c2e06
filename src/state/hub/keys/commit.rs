//! Applies commits.

use std::{collections::BTreeSet, sync::Arc};

use smol_str::{SmolStr, ToSmolStr, format_smolstr};

use super::{
    super::{ResolvedCaller, Work, caller::MAX_RECIPIENTS},
    KeyUsage,
};
use crate::{
    State,
    command::Stored,
    model::{
        Agent,
        hub::{
            Commit, CommitResult, Disposition, FIRST_IN_NATS, HubCaller, HubError, HubErrorKind, Key,
            MAX_TIMERS_PER_OWNER, OwnerSnapshot, SendAck, Sender, StateOwner, StateValue, Timer,
        },
    },
};

/// The final value of each timer that a commit changes; `None` removes it.
pub(super) type TimerUpdates = Vec<(SmolStr, Option<Timer>)>;

/// Commits share the table of recent ids with messages, whose ids cannot contain a space.
fn recorded_id(commit: &Commit) -> SmolStr {
    format_smolstr!("c {}", commit.id)
}

pub(super) fn require_keyed(agent: &Agent, owner: &StateOwner) -> Result<(), HubError> {
    match owner.key().is_none() || agent.spec.keyed {
        true => Ok(()),
        false => Err(super::super::caller::not_keyed(agent)),
    }
}

impl State {
    /// The agent of a caller, and the owner that a call with `key` refers to.
    fn resolve_owner(
        &self,
        who: &ResolvedCaller,
        key: Option<&Key>,
    ) -> Result<(Arc<Agent>, StateOwner), HubError> {
        let replica = match who.sender {
            Sender::Replica(replica) => self.agent(replica.agent).map(|agent| (agent, replica.ordinal)),
            Sender::Cluster | Sender::Operator(_) | Sender::Webhook(_) => None,
        };
        let (agent, ordinal) =
            replica.ok_or_else(|| HubErrorKind::Invalid.because("only an agent has a state"))?;
        let owner = key.cloned().map_or(StateOwner::Replica(ordinal), StateOwner::Key);
        require_keyed(agent, &owner)?;
        Ok((agent.clone(), owner))
    }

    /// The state and the timers of one of the caller's keys, or of its replica.
    ///
    /// # Errors
    /// `Fenced`, and `Invalid` for a key of an agent that is not keyed.
    pub fn read_state(&self, caller: &HubCaller, key: Option<&Key>) -> Result<OwnerSnapshot, HubError> {
        let (agent, owner) = self.resolve_owner(&self.resolve_caller(caller)?, key)?;
        let snapshot = self.key_store(agent.id).map(|store| store.snapshot(&owner));
        Ok(snapshot.unwrap_or_default())
    }

    /// Checks what a commit demands of the state and of its messages, so that no blob is stored for one that will be rejected.
    ///
    /// # Errors
    /// The error that the commit would get now.
    pub fn would_commit(&self, caller: &HubCaller, commit: &Commit) -> Result<(), HubError> {
        let who = self.resolve_caller(caller)?;
        if self.accepted_before(who.sender, &recorded_id(commit)).is_some() {
            return Ok(());
        }
        let (agent, owner) = self.resolve_owner(&who, commit.key.as_ref())?;
        self.check_preconditions(&who, (&agent, &owner), commit)?;
        commit
            .send
            .iter()
            .try_for_each(|post| self.check_send(&who, &post.to))
    }

    pub(in crate::hub) fn commit(
        &mut self,
        who: &ResolvedCaller,
        commit: &Commit,
        stored: &[Stored],
        work: &mut Work,
    ) -> Result<CommitResult, HubError> {
        let result = |number, repeated, sent| CommitResult {
            id: commit.id.clone(),
            version: if commit.delete { 0 } else { number },
            repeated,
            sent,
        };
        let id = recorded_id(commit);
        if let Some(first) = self.accepted_before(who.sender, &id) {
            return Ok(result(first.number, true, Vec::new()));
        }
        work.spend(1 + commit.set_timers.len() + commit.cancel_timers.len());
        let (agent, owner) = self.resolve_owner(who, commit.key.as_ref())?;
        self.check_preconditions(who, (&agent, &owner), commit)?;
        self.check_blobs(&agent, stored, commit.state.as_ref())?;
        let timers = self.timer_updates(agent.id, &owner, commit);
        self.room_for_commit((&agent, &owner), commit, &timers)?;

        // Whether all messages fit shows only when they are sent. Nothing else can fail from here on.
        let before = (!commit.send.is_empty()).then(|| self.clone());
        let allowance = self.namespace_mailbox_bytes(&agent.spec.name);
        let number = self.next_number();
        let replied: BTreeSet<_> = commit.replied().collect();
        let acks: Vec<_> = commit
            .ack
            .iter()
            .copied()
            .filter(|one| !replied.contains(one))
            .collect();
        self.settle(who, &acks, &Disposition::Ack, work);
        work.spend(self.update_timers(agent.id, &owner, timers));
        let stamp = (number, self.now);
        self.change_store(agent.id, |store| match &commit.state {
            _ if commit.delete => store.remove(&owner),
            Some(state) => store.put(&owner, stamp, state),
            None => store.renew(&owner, stamp),
        });
        let sent = match self.send_committed(who, (&agent, &owner), commit, allowance, work) {
            Ok(sent) => sent,
            Err(refusal) => {
                before.into_iter().for_each(|before| *self = before);
                return Err(refusal);
            }
        };
        let (recipients, refused, repeated) = (0, 0, false);
        self.remember(
            who.sender,
            &SendAck {
                id,
                number,
                recipients,
                refused,
                repeated,
            },
        );
        self.hub.commits += 1;
        Ok(result(number, false, sent))
    }

    fn check_preconditions(
        &self,
        who: &ResolvedCaller,
        (agent, owner): (&Agent, &StateOwner),
        commit: &Commit,
    ) -> Result<(), HubError> {
        for number in commit.ack.iter().copied().chain(commit.replied()) {
            self.check_held(who, number, owner.key())?;
        }
        let record = self.key_store(agent.id).and_then(|store| store.record(owner));
        match (commit.if_version, record.map_or(0, |record| record.version)) {
            (Some(expected), current) if expected != current => Err(HubErrorKind::VersionMismatch.because(format!(
                "the state has version {current}, not {expected}, so nothing was changed: read the state again and repeat the work"
            ))),
            _ => Ok(()),
        }
    }

    /// Unlike a plain acknowledgement, a commit is not accepted late: another handler may be working on the message by then.
    fn check_held(&self, who: &ResolvedCaller, number: u64, key: Option<&Key>) -> Result<(), HubError> {
        match self.held_letter(who, number).map(|letter| letter.message.post.to.key()) {
            Some(Some(receiver)) if key != Some(receiver) => Err(HubErrorKind::Invalid.because(format!(
                "message {number} was sent to a key: set `key` in the commit to the message's `key`"
            ))),
            Some(_) => Ok(()),
            None if number >= FIRST_IN_NATS => Err(HubErrorKind::Invalid.because(format!(
                "message {number} is stored in JetStream, and cannot be part of a commit: acknowledge it separately"
            ))),
            None => Err(HubErrorKind::NotHeld.because(format!(
                "this process does not hold message {number}, so nothing was changed: it was already settled, or its \
                 `ack_seconds` have passed and it will be delivered again"
            ))),
        }
    }

    /// Checks that the managers still have the blobs, and that the one of `state` fits the quota.
    pub(super) fn check_blobs(
        &self,
        agent: &Agent,
        stored: &[Stored],
        state: Option<&StateValue>,
    ) -> Result<(), HubError> {
        for one in stored {
            if one.as_of < self.collected {
                return Err(
                    HubErrorKind::Unavailable.because("the data was uploaded too long ago: try again")
                );
            }
            if matches!(state, Some(StateValue::Packed(blob, _)) if *blob == one.blob) {
                let bytes = one.blob.weight();
                self.room_for_blobs(bytes, one.quota)
                    .and_then(|()| self.room_without_quota(&agent.spec.name, bytes, one.quota))
                    .map_err(|why| HubErrorKind::Quota.because(why.to_string()))?;
            }
        }
        Ok(())
    }

    fn room_for_commit(
        &self,
        (agent, owner): (&Agent, &StateOwner),
        commit: &Commit,
        timers: &TimerUpdates,
    ) -> Result<(), HubError> {
        if commit.delete {
            return Ok(());
        }
        let store = self.key_store(agent.id);
        let current = store.and_then(|store| Some(store.value(store.record(owner)?)));
        let state = commit.state.as_ref().or(current.as_ref());
        let mut new = KeyUsage::of_state(owner, state.unwrap_or(&StateValue::Null));
        let mut old = current
            .as_ref()
            .map(|state| KeyUsage::of_state(owner, state))
            .unwrap_or_default();
        for (name, timer) in timers {
            let usage = |timer: Option<&Timer>| {
                timer
                    .map(|one| KeyUsage::of_timer(owner, name, one))
                    .unwrap_or_default()
            };
            old = old + usage(store.and_then(|store| store.timer(owner, name)));
            new = new + usage(timer.as_ref());
        }
        if new.timers > old.timers {
            let count =
                store.map_or(0, |store| store.timers(owner).count()) + (new.timers - old.timers) as usize;
            if count > MAX_TIMERS_PER_OWNER {
                return Err(HubErrorKind::Quota.because(format!(
                    "a key or a replica can have at most {MAX_TIMERS_PER_OWNER} timers: cancel some, or spread them over keys"
                )));
            }
        }
        self.room_for_keys(agent, old, new)
    }

    fn send_committed(
        &mut self,
        who: &ResolvedCaller,
        (agent, owner): (&Agent, &StateOwner),
        commit: &Commit,
        allowance: u64,
        work: &mut Work,
    ) -> Result<Vec<SendAck>, HubError> {
        let (mut sent, mut recipients) = (Vec::with_capacity(commit.send.len()), 0);
        if commit.send.is_empty() {
            return Ok(sent);
        }
        let sender = ResolvedCaller {
            from: owner.address(&agent.spec.name).to_smolstr(),
            key: owner.key().cloned(),
            allowance,
            ..who.clone()
        };
        for post in &commit.send {
            work.spend(1);
            let accepted = self.accept(&sender, post, work)?;
            recipients += (accepted.recipients + accepted.refused) as usize;
            if recipients > MAX_RECIPIENTS {
                return Err(HubErrorKind::Quota.because(format!(
                    "the messages of one commit can reach at most {MAX_RECIPIENTS} mailboxes"
                )));
            }
            sent.push(accepted);
        }
        Ok(sent)
    }
}
