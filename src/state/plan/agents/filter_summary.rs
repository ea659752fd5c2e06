//! Summarizes the filter results of all containers in one sentence that explains why a replica is pending.

use super::fleet::Fleet;
use crate::fit::{self, FilterFailure, Needs};

/// The number of containers that each filter rejected.
#[derive(Debug, Clone, Default)]
pub(in crate::plan) struct FilterSummary<'a>(Vec<(FilterFailure<'a>, usize)>);

impl<'a> FilterSummary<'a> {
    /// Counts one more.
    pub(in crate::plan) fn add(&mut self, why: FilterFailure<'a>) {
        for (known, count) in &mut self.0 {
            if known.merge(&why) {
                *count += 1;
                return;
            }
        }
        self.0.push((why, 1));
    }

    fn total(&self) -> usize {
        self.0.iter().map(|(_, count)| count).sum()
    }

    /// Why nothing fits, once all containers are counted.
    pub(in crate::plan) fn reason(&self) -> String {
        let closed = |(why, _): &(FilterFailure<'_>, usize)| {
            matches!(
                why,
                FilterFailure::NotReady { .. }
                    | FilterFailure::Cordoned { .. }
                    | FilterFailure::Drained
                    | FilterFailure::Unhealthy
                    | FilterFailure::DiskFull
            )
        };
        match self.0.as_slice() {
            [] => "no container has joined yet".into(),
            [(FilterFailure::NotReady { .. }, _)] => format!("no container is ready: {}", self.sentence()),
            all if all.iter().all(closed) => format!("no container accepts agents: {}", self.sentence()),
            [(_, 1)] => format!("1 container: {}", self.sentence()),
            _ => format!("{} containers: {}", self.total(), self.sentence()),
        }
    }

    /// What to do about the containers that came furthest in the pipeline.
    pub(super) fn remedy(&self) -> &'static str {
        let furthest = self.0.iter().map(|(why, _)| why).max();
        furthest.map_or(
            "start a runner with a token from `quorate cluster join-token create`",
            FilterFailure::remedy,
        )
    }

    /// Each filter in the order of the pipeline, with how many it refused.
    fn sentence(&self) -> String {
        let mut groups = self.0.clone();
        groups.sort_unstable();
        let parts: Vec<_> = groups.iter().map(|(why, count)| why.of_several(*count)).collect();
        parts.join(", ")
    }
}

/// Why agents that need this fit nowhere.
pub(in crate::plan) fn reason<'a>(needs: Needs<'a>, fleet: &Fleet<'a>) -> String {
    let mut refusals = fleet.closed().clone();
    for (_, host) in fleet.hosts() {
        let offer = host.offer();
        if let Err(why) = fit::suited(needs, offer)
            .and_then(|()| fit::left(needs, offer))
            .and_then(|()| fit::runner(needs, offer))
        {
            refusals.add(why);
        }
    }
    refusals.reason()
}
