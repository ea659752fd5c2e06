//! Applies the commands of operators and of the leader.

use std::sync::Arc;

use super::{
    super::{Work, send::seconds},
    KeyUsage, Record,
    commit::require_keyed,
};
use crate::{
    Decision, State,
    command::{KeyCommand, Outcome, Precondition, Rejection, Stored},
    model::{
        Agent, AgentId, Name, ObjectKind, Timestamp,
        hub::{Extent, HubError, HubErrorKind, Key, StateOwner, StateValue},
    },
};

fn rejection(error: HubError) -> Rejection {
    match error.kind {
        HubErrorKind::Quota => Rejection::Quota(error.detail),
        _ => Rejection::Busy(error.detail),
    }
}

impl State {
    pub(in crate::hub) fn decide_keys(&mut self, command: &KeyCommand, work: &mut Work) -> Decision {
        match command {
            KeyCommand::Put {
                agent,
                owner,
                state,
                stored,
                condition,
            } => {
                let agent = self.agent_of_state(agent, owner, condition)?;
                self.put_state(&agent, owner, state, stored.as_slice())
                    .map_err(rejection)
            }
            KeyCommand::Delete {
                agent,
                owner,
                condition,
            } => {
                let agent = self.agent_of_state(agent, owner, condition)?.id;
                self.update_timers(agent, owner, self.removal_of_timers(agent, owner));
                self.change_store(agent, |store| store.remove(owner));
                Ok(Outcome::Done)
            }
            KeyCommand::Fire(firings) => {
                self.fire(firings, work);
                self.publish_time();
                Ok(Outcome::Done)
            }
            KeyCommand::Pack {
                agent,
                stored,
                states,
            } => self.pack(*agent, stored, states),
            KeyCommand::Expire { agent, keys } => {
                self.expire(*agent, keys);
                Ok(Outcome::Done)
            }
        }
    }

    fn agent_of_state(
        &self,
        name: &Name,
        owner: &StateOwner,
        condition: &Precondition,
    ) -> Result<Arc<Agent>, Rejection> {
        let agent = self.find_agent(name).ok_or_else(|| Rejection::NotFound {
            kind: ObjectKind::Agent,
            name: name.to_string(),
        })?;
        let record = self.key_store(agent.id).and_then(|store| store.record(owner));
        condition.check(record.map(|record| record.version))?;
        Ok(agent.clone())
    }

    fn put_state(
        &mut self,
        agent: &Agent,
        owner: &StateOwner,
        state: &StateValue,
        stored: &[Stored],
    ) -> Result<Outcome, HubError> {
        require_keyed(agent, owner)?;
        self.check_blobs(agent, stored, Some(state))?;
        let store = self.key_store(agent.id);
        let old = store.and_then(|store| Some(KeyUsage::of_state(owner, &store.value(store.record(owner)?))));
        self.room_for_keys(agent, old.unwrap_or_default(), KeyUsage::of_state(owner, state))?;
        let (version, now, created) = (self.next_number(), self.now, old.is_none());
        self.change_store(agent.id, |store| store.put(owner, (version, now), state));
        Ok(Outcome::StatePut { version, created })
    }

    fn pack(&mut self, agent: AgentId, stored: &Stored, states: &[(StateOwner, u64, Extent)]) -> Decision {
        let is_known = self.key_store(agent).is_some();
        if stored.as_of < self.collected || !is_known {
            return Err(Rejection::Busy("the pack is no longer stored or needed".into()));
        }
        self.change_store(agent, |store| {
            for (owner, version, extent) in states {
                if let Some(record) = store.record(owner).filter(|record| record.version == *version) {
                    let stamp = (record.version, record.updated);
                    store.put(owner, stamp, &StateValue::Packed(stored.blob, *extent));
                }
            }
        });
        Ok(Outcome::Done)
    }

    /// Whether a key has been idle for its agent's `expire_seconds` at `now`, and has no timers, messages or dead letters.
    pub fn is_key_expired(
        &self,
        agent: &Agent,
        (owner, record): (&StateOwner, &Record),
        now: Timestamp,
    ) -> bool {
        let idle = agent.spec.key_policy().expire_seconds;
        let has_timers = || {
            self.key_store(agent.id)
                .is_some_and(|store| store.timers(owner).next().is_some())
        };
        let has_no_mail = |key| self.key_backlog(agent.id, key) == Default::default();
        idle > 0
            && now.since(record.updated) >= seconds(idle)
            && owner.key().is_some_and(has_no_mail)
            && !has_timers()
    }

    fn expire(&mut self, id: AgentId, keys: &[Key]) {
        let Some((agent, store)) = self.agent(id).zip(self.key_store(id)) else {
            return;
        };
        let mut owners: Vec<_> = keys.iter().cloned().map(StateOwner::Key).collect();
        owners.retain(|owner| {
            store
                .record(owner)
                .is_some_and(|record| self.is_key_expired(agent, (owner, record), self.now))
        });
        self.change_store(id, |store| owners.iter().for_each(|owner| store.remove(owner)));
    }
}
