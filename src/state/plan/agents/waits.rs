//! Why agents wait, found out when somebody reads them.
//!
//! The answer changes with every container, so it is not kept in the log. It costs a look at each container. Agents that
//! ask for the same share that look, and one reader gets a bounded number of them.

use std::{collections::BTreeMap, sync::Arc};

use super::{choice::is_particular, filter_summary::FilterSummary};
use crate::{
    State,
    fit::{FeasibilityChecker, FilterFailure, Needs},
    model::{Agent, Constraints, MAX_REPLICAS, NamespaceName, text::sanitize},
};

/// Filters and terms that are tried for one reader, about: some milliseconds. The first agent is always looked at.
const CHECKS: usize = 100_000;

/// Characters of a reason at most, as of those that the state keeps.
const LONGEST: usize = 512;

/// Why the replicas of an agent have no container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Wait {
    /// A container could take one of them now.
    Fits,
    /// None can.
    Refused {
        /// What the filters said of all containers.
        why: Arc<str>,
        /// What an operator can do.
        remedy: &'static str,
    },
    /// Too many others were looked at before.
    Unknown,
}

/// Answers one reader of one state.
#[derive(Debug)]
pub struct Waits<'a> {
    state: &'a State,
    known: BTreeMap<(Needs<'a>, Option<&'a NamespaceName>), Wait>,
    spent: usize,
}

impl<'a> Waits<'a> {
    /// Nothing is looked at before it is asked for.
    pub fn new(state: &'a State) -> Self {
        Self {
            state,
            known: BTreeMap::new(),
            spent: 0,
        }
    }

    /// Why a replica of this agent would wait now.
    pub fn of(&mut self, agent: &'a Agent) -> Wait {
        let spec = &agent.spec;
        let company = spec.anti_affinity.len()
            + spec.ports.len()
            + spec.depends_on.len()
            + agent.withdrawn.len()
            + usize::from(spec.has_saves() && is_particular(self.state, agent))
            + usize::from(spec.container.is_some() || spec.image.is_some() && spec.replicas > 1);
        let namespace = self.state.namespace_of(&spec.name).map(|one| &one.name);
        let shared = (company == 0).then(|| (Needs::of(spec), namespace));
        if let Some(known) = shared.and_then(|needs| self.known.get(&needs)) {
            return known.clone();
        }
        if self.spent >= CHECKS {
            return Wait::Unknown;
        }
        self.spent += self.state.counts().containers * (1 + spec.constraints.len() + company);
        // The replicas that it keeps away from are counted first.
        self.spent += spec.anti_affinity.len() * MAX_REPLICAS as usize;
        let wait = self.look(agent);
        self.known.extend(shared.map(|needs| (needs, wait.clone())));
        wait
    }

    fn look(&self, agent: &'a Agent) -> Wait {
        let (mut applicant, mut refusals) = (
            FeasibilityChecker::of(self.state, agent),
            FilterSummary::default(),
        );
        if let Some(waiting) = agent.replica_ids().find(|id| self.state.is_pending(*id)) {
            applicant = applicant.for_replica(waiting);
        }
        if let Err(why) = applicant.dependencies() {
            let (why, remedy) = (why.to_string().into(), why.remedy());
            return Wait::Refused { why, remedy };
        }
        for container in self.state.containers(None) {
            match applicant.check(container) {
                Ok(()) => return Wait::Fits,
                Err(why) => refusals.add(why),
            }
        }
        let image = agent.spec.image_key();
        if let Some(why) = image.and_then(|image| self.state.image_obstacle(&image)) {
            return Wait::Refused {
                why: sanitize(&why, LONGEST).into(),
                remedy: "`quorate pool ls` shows the pools of all images",
            };
        }
        let (mut why, mut remedy) = (refusals.reason(), refusals.remedy());
        if let Some(selector) = self
            .unmet_selector(agent)
            .filter(|one| !why.contains(one.as_str()))
        {
            why += &format!("; its namespace may use only containers that match `{selector}`");
            remedy = FilterFailure::OutsideNamespace { selector }.remedy();
        }
        Wait::Refused {
            why: sanitize(&why, LONGEST).into(),
            remedy,
        }
    }

    /// The selector of an agent's namespace, if no container for the agent's image matches it. No filter reports it when there is no
    /// such container at all, although it may be the reason that a pool creates none.
    fn unmet_selector(&self, agent: &Agent) -> Option<&'a Constraints> {
        let (state, image) = (self.state, agent.spec.image.as_deref());
        let namespace = state.namespace_of(&agent.spec.name)?;
        // A selector that needs no label or fact is not in the way.
        state.failing_term(namespace, image.is_some(), |_| None::<&str>)?;
        let mut alike = state.containers(None).filter(|one| one.reserved_image() == image);
        let is_unmet = alike.all(|one| state.excluding_term(namespace, one).is_some());
        is_unmet.then_some(&namespace.spec.containers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{fixture::StateFixture, model::AgentId};

    #[test]
    fn a_reader_gets_a_bounded_number_of_looks_and_equal_agents_share_one() {
        let mut bench = StateFixture::default();
        bench.ready_with(1, "zone=b", 900);
        for (n, constraints) in [(1, "zone=a"), (2, "zone=a"), (3, "zone=b")] {
            bench.waiting(n, constraints, 100);
        }
        let agent = |n| bench.state.agent(AgentId(n)).unwrap();
        assert_eq!(Waits::new(&bench.state).of(agent(3)), Wait::Fits);
        let mut waits = Waits::new(&bench.state);
        waits.spent = CHECKS - 1;
        let first = waits.of(agent(1));
        assert!(matches!(first, Wait::Refused { .. }), "{first:?}");
        assert_eq!((waits.of(agent(2)), waits.of(agent(3))), (first, Wait::Unknown));
    }
}
