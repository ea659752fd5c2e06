//! How good a container is for an agent that fits, by the agent's strategy. A new strategy is a variant of
//! [`Strategy`], and a function here.

use super::fleet::Host;
use crate::model::Strategy;

/// The smaller one is chosen; of equals, the container with the smaller id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::plan) struct Score(u64, u64);

/// What `host` is worth to agents of this strategy.
pub(in crate::plan) fn score(strategy: Strategy, host: &Host<'_>) -> Score {
    match strategy {
        // Who else is there counts before this; see `choice`.
        Strategy::LeastLoaded | Strategy::Affinity | Strategy::Spread => least_loaded(host),
        Strategy::ResourceFit => resource_fit(host),
        Strategy::RoundRobin => Score(host.turn(), 0),
        Strategy::CapabilityMatch => capability_match(host),
    }
}

/// The smallest share in use, then the fewest agents.
fn least_loaded(host: &Host<'_>) -> Score {
    Score(host.load().share, host.load().agents)
}

/// The largest share in use, then the most agents.
fn resource_fit(host: &Host<'_>) -> Score {
    Score(u64::MAX - host.load().share, u64::MAX - host.load().agents)
}

/// The fewest capabilities, then the smallest share in use.
fn capability_match(host: &Host<'_>) -> Score {
    let container = host.offer().container;
    let found = container.assessment.as_ref();
    let capabilities = found.map_or(0, |found| found.declared.len() + found.interpreters.len());
    Score(
        container.capacity().gpus.saturating_add(capabilities as u64),
        host.load().share,
    )
}
