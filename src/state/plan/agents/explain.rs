//! Why a container was or was not chosen for an agent.

use std::fmt;

use serde::Serialize;

use super::{
    choice::{CandidateRank, Choice},
    fleet::Host,
    load::Load,
};
use crate::{
    State,
    fit::FilterFailure,
    model::{Agent, Container, ContainerId},
};

/// What speaks for or against one container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "verdict", rename_all = "snake_case")]
pub enum Verdict<'a> {
    /// The agent is placed here.
    Here,
    /// It could take the agent now.
    Fits {
        /// How full it is.
        load: Load,
    },
    /// It can't, for this reason.
    #[serde(untagged)]
    Refused(FilterFailure<'a>),
}

impl fmt::Display for Verdict<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Here => f.write_str("the agent is placed here"),
            Self::Fits { load } => write!(
                f,
                "fits: {}.{} % in use, {} {}",
                load.share / 10_000,
                load.share / 1_000 % 10,
                load.agents,
                if load.agents == 1 { "agent" } else { "agents" }
            ),
            Self::Refused(why) => why.fmt(f),
        }
    }
}

impl Verdict<'_> {
    /// Whether the agent is there, or could be.
    pub fn fits(&self) -> bool {
        matches!(self, Self::Here | Self::Fits { .. })
    }
}

/// For every container, why it would or would not get the agent now: the one that has it, then those that
/// could, in the order in which they would be chosen, then the others by id.
pub fn explain<'a>(state: &'a State, agent: &'a Agent) -> Vec<(ContainerId, Verdict<'a>)> {
    let waiting = agent.replica_ids().find(|id| state.is_pending(*id));
    let choice = Choice::of(state, agent, waiting.and_then(|id| agent.replica(id.ordinal)));
    let choice = match waiting {
        Some(id) => choice.for_replica(id),
        None => choice,
    };
    let is_held = agent
        .rollout
        .as_ref()
        .is_some_and(|rollout| rollout.obstacle.is_some());
    // While a replica waits, the question is why its fellows' containers do not take it.
    let homes: Vec<_> = state
        .placements_of(agent.id)
        .filter(|_| waiting.is_none() && !is_held)
        .map(|placement| placement.container)
        .collect();
    let mut weighed: Vec<_> = state
        .containers(None)
        .map(|container| {
            let here = homes.contains(&container.id);
            let (rank, verdict) = weigh(state, &choice, container, here);
            (rank, container.id, verdict)
        })
        .collect();
    weighed.sort_unstable_by_key(|(rank, id, _)| (*rank, *id));
    weighed
        .into_iter()
        .map(|(_, id, verdict)| (id, verdict))
        .collect()
}

/// In which order containers are told.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Here,
    Fits(CandidateRank),
    Refused,
}

fn weigh<'a>(
    state: &'a State,
    choice: &Choice<'a>,
    container: &'a Container,
    here: bool,
) -> (Rank, Verdict<'a>) {
    if here {
        return (Rank::Here, Verdict::Here);
    }
    match choice.weigh(container) {
        Ok(merit) => (
            Rank::Fits(merit),
            Verdict::Fits {
                load: Host::of(state, container).load(),
            },
        ),
        Err(why) => (Rank::Refused, Verdict::Refused(why)),
    }
}
