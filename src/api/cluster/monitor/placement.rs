//! The warnings of health about replicas that are not where they should be.

use std::time::Instant;

use crate::{api_types::Check, cluster::health::MAX_LISTED, plan, state::State};

/// A result is reused for this many times as long as it took, because it needs a scan of all agents.
const REUSE_FACTOR: u32 = 50;

/// The latest warnings.
#[derive(Default)]
pub(super) struct PlacementWarnings {
    checks: Vec<Check>,
    valid_until: Option<Instant>,
}

impl PlacementWarnings {
    pub(super) fn get(&mut self, state: &State) -> &[Check] {
        let began = Instant::now();
        if self.valid_until.is_none_or(|until| until <= began) {
            let warning = |detail| Check {
                name: "services".into(),
                healthy: true,
                detail,
                warning: true,
            };
            let details = misplaced(state).take(MAX_LISTED).chain(due_rebalance(state));
            self.checks = details.map(warning).collect();
            self.valid_until = Some(began + began.elapsed() * REUSE_FACTOR);
        }
        &self.checks
    }
}

fn misplaced(state: &State) -> impl Iterator<Item = String> {
    plan::misplaced(state).filter_map(|plan::Misplaced { placement, rule }| {
        Some(format!(
            "{}/{} is in container `{}` against its rules ({rule}), and moves when another container fits: {}",
            state.agent(placement.replica.agent)?.spec.name,
            placement.replica.ordinal,
            state.container_name(placement.container),
            rule.remedy()
        ))
    })
}

fn due_rebalance(state: &State) -> Option<String> {
    let first = plan::due_rebalance(state)?;
    Some(format!(
        "a rebalance is due: `quorate cluster rebalance` would move {}/{} from `{}` to `{}`; `--dry-run` lists all moves",
        state.agent(first.replica.agent)?.spec.name,
        first.replica.ordinal,
        state.container_name(first.from),
        state.container_name(first.to)
    ))
}
