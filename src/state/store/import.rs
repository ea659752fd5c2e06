//! Builds a state from objects that were converted from an older release's data.

use std::sync::Arc;

use super::touched::TableRevisions;
use crate::{
    State,
    cluster::events::Events,
    command::{IdempotencyKey, Reply},
    model::{
        Agent, Breaker, Config, Container, Engine, Event, EventId, Finding, JoinToken, ManagerId, Placement,
        Revision, Scan, Timestamp, Token, TrustedCa,
    },
};

/// The tables of [`State`] that an older release had.
#[derive(Default)]
pub struct Import {
    pub revision: Revision,
    pub term: u64,
    pub now: Timestamp,
    pub cluster_id: String,
    pub next_manager: ManagerId,
    pub allocated: Vec<(ManagerId, u64)>,
    pub configs: Vec<Config>,
    pub containers: Vec<Container>,
    pub agents: Vec<Agent>,
    /// In the order of their ids.
    pub placements: Vec<Placement>,
    pub engines: Vec<Engine>,
    pub tokens: Vec<Token>,
    pub join_tokens: Vec<JoinToken>,
    /// Oldest first.
    pub answers: Vec<(IdempotencyKey, Timestamp, Reply)>,
    pub breaker: Breaker,
    pub scans: Vec<Scan>,
    pub findings: Vec<Finding>,
    /// Oldest first.
    pub events: Vec<Event>,
    pub events_floor: EventId,
}

impl State {
    /// The state with these objects, trusting the CA with this fingerprint. [`State::check`] says whether it is sound.
    pub fn import(from: Import, ca: [u8; 32]) -> Self {
        let mut state = Self {
            revision: from.revision,
            term: from.term,
            tables: TableRevisions::all(from.revision),
            now: from.now,
            cluster_id: from.cluster_id,
            next_manager: from.next_manager,
            allocated: from.allocated.into_iter().collect(),
            breaker: from.breaker,
            events: Events::imported(from.events, from.events_floor),
            ..Self::default()
        };
        state.authority.version = from.revision;
        state.authority.cas.push(TrustedCa {
            fingerprint: ca,
            since: from.now,
        });
        for it in from.configs {
            state.configs.insert(it.name.clone(), Arc::new(it));
        }
        for it in from.containers {
            state.containers.insert(it.id, Arc::new(it));
        }
        for it in from.agents {
            state.agents.insert(it.id, Arc::new(it));
        }
        for it in from.placements {
            state.next_placement.0 = it.id.0 + 1;
            state.placements.insert(it.id, Arc::new(it));
        }
        for it in from.engines {
            state.engines.insert(it.id, Arc::new(it));
        }
        for it in from.tokens {
            state.tokens.insert(it.id, Arc::new(it));
        }
        for it in from.join_tokens {
            state.join_tokens.insert(it.id, Arc::new(it));
        }
        for it in from.scans {
            state.scans.insert(it.id, Arc::new(it));
        }
        for it in from.findings {
            state.findings.insert(it.address, Arc::new(it));
        }
        for (key, at, reply) in &from.answers {
            state.answers.remember(key, reply, *at);
        }
        state.config_bytes = state.config_bytes_counted();
        state.index = state.compute_index();
        state
    }
}
