//! Commands of operators and of the leader that change states and timers. Agents use [`HubOp::Commit`](super::HubOp::Commit).

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::{Precondition, Stored};
use crate::{
    AgentId, Name, Timestamp,
    hub::{Extent, Key, Occurrence, StateOwner, StateValue},
};

/// A change of states or timers.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum KeyCommand {
    /// Replaces a state, and creates its key if necessary.
    Put {
        /// The agent's name.
        agent: Name,
        /// The key or replica.
        owner: StateOwner,
        /// The new state.
        state: StateValue,
        /// The blob of a packed `state`.
        stored: Option<Stored>,
        /// A condition on the state's version.
        condition: Precondition,
    },
    /// Deletes a state and its timers, if they exist. Messages from other senders stay in the mailbox.
    Delete {
        /// The agent's name.
        agent: Name,
        /// The key or replica.
        owner: StateOwner,
        /// A condition on the state's version.
        condition: Precondition,
    },
    /// Fires timers. An empty list only advances log time.
    Fire(Vec<Firing>),
    /// Moves states into a pack. A state that has changed in the meantime is left alone.
    Pack {
        /// The agent.
        agent: AgentId,
        /// The pack.
        stored: Stored,
        /// Each state's owner, version and position in the pack.
        states: Vec<(StateOwner, u64, Extent)>,
    },
    /// Deletes those of the keys that have expired.
    Expire {
        /// The agent.
        agent: AgentId,
        /// The keys.
        keys: Vec<Key>,
    },
}

/// The leader's decision about one due timer. It is ignored if the timer has changed since.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Firing {
    /// The agent.
    pub agent: AgentId,
    /// The timer's owner.
    pub owner: StateOwner,
    /// The timer's name.
    pub name: SmolStr,
    /// The timer's `due` when the decision was made.
    pub seen: Timestamp,
    /// The timer's `serial` when the decision was made.
    pub serial: u64,
    /// The firing and the next due time.
    pub occurrence: Occurrence,
}
