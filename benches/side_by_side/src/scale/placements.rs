//! The placements of one runner: its list as it arrives, and the latest report of each.
//!
//! What shall run is running at once, and what shall not is stopped at once. A list that a real runner would refuse
//! ends the session here, too. Leases are left out: nothing stops by itself.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
};

use quorate_model::{
    AgentId, AgentState, Generation, PlacementId, Revision,
    session::{Assignment, ListChanges, PlacementReport},
};

use super::session::Failure;

/// What one start of a runner holds.
#[derive(Debug, Default)]
pub struct Placements {
    /// The specs that came in this session, and that no whole list has left out since.
    specs: BTreeSet<(AgentId, Generation)>,
    /// The list that is arriving, and its revision.
    parts: Vec<Assignment>,
    revision: Revision,
    /// The last whole list.
    whole: Vec<Assignment>,
    latest: BTreeMap<PlacementId, PlacementReport>,
    /// The number of the last report.
    reported: u64,
}

impl Placements {
    /// Forgets what arrived in the session before, and gives all that the next one is to be told.
    pub fn begin_session(&mut self) -> Vec<PlacementReport> {
        self.specs.clear();
        self.parts.clear();
        self.latest.values().cloned().collect()
    }

    /// A spec has arrived.
    pub fn spec(&mut self, agent: AgentId, generation: Generation) {
        self.specs.insert((agent, generation));
    }

    /// Takes a part of a list. Once the list is whole, it gives what is to be reported.
    ///
    /// # Errors
    /// The part is of another list, or the list names a spec that did not come.
    pub fn part(
        &mut self,
        revision: Revision,
        placements: Vec<Assignment>,
        last: bool,
    ) -> Result<Option<Vec<PlacementReport>>, Failure> {
        if !self.parts.is_empty() && self.revision != revision {
            return Err(Failure::Unexpected("a part of another list".to_owned()));
        }
        self.revision = revision;
        self.parts.extend(placements);
        if !last {
            return Ok(None);
        }
        let list = mem::take(&mut self.parts);
        let named: BTreeSet<_> = list
            .iter()
            .map(|one| (one.replica.agent, one.generation))
            .collect();
        if !named.is_subset(&self.specs) {
            return Err(Failure::Unexpected(
                "a list that names a spec that did not come".to_owned(),
            ));
        }
        self.specs = named;
        let news = self.follow(&list);
        self.whole = list;
        Ok(Some(news))
    }

    /// Returns the last whole list with changes applied.
    pub fn changed(&mut self, changes: ListChanges) -> Vec<Assignment> {
        changes.apply(mem::take(&mut self.whole))
    }

    /// Puts a whole list into effect, and gives the reports that are new.
    fn follow(&mut self, list: &[Assignment]) -> Vec<PlacementReport> {
        let mut before = mem::take(&mut self.latest);
        let mut news = Vec::new();
        for one in list {
            let known = before.remove(&one.placement).filter(|known| {
                (known.epoch, known.generation, known.state) == (one.epoch, one.generation, state_of(one))
            });
            let report = known.unwrap_or_else(|| {
                self.reported += 1;
                let report = report_of(one, self.reported);
                news.push(report.clone());
                report
            });
            self.latest.insert(one.placement, report);
        }
        news
    }
}

fn state_of(assigned: &Assignment) -> AgentState {
    match assigned.run {
        true => AgentState::Running,
        false => AgentState::Stopped,
    }
}

fn report_of(assigned: &Assignment, number: u64) -> PlacementReport {
    let reason = if assigned.run {
        "runs as process 4711"
    } else {
        "was stopped"
    };
    PlacementReport {
        placement: assigned.placement,
        replica: assigned.replica,
        epoch: assigned.epoch,
        generation: assigned.generation,
        state: state_of(assigned),
        exit_code: None,
        details: Default::default(),
        reason: reason.to_owned(),
        restarts: 0,
        number,
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::{PlacementRole, ReplicaId};

    use super::*;

    const AGENT: AgentId = AgentId(1);

    fn assigned(ordinal: u32, run: bool) -> Assignment {
        Assignment {
            placement: PlacementId(ordinal.into()),
            replica: ReplicaId {
                agent: AGENT,
                ordinal,
            },
            epoch: 5,
            generation: 1,
            role: PlacementRole::Active,
            run,
        }
    }

    fn told(reports: &[PlacementReport]) -> Vec<(u32, AgentState, u64)> {
        reports
            .iter()
            .map(|one| (one.replica.ordinal, one.state, one.number))
            .collect()
    }

    #[test]
    #[ignore = "make test-system: benchmarks"]
    fn a_whole_list_is_reported_and_then_only_what_changes() {
        use AgentState::{Running, Stopped};
        let mut held = Placements::default();
        held.spec(AGENT, 1);
        assert_eq!(held.part(7, vec![assigned(1, true)], false).unwrap(), None);
        let news = held.part(7, vec![assigned(2, true)], true).unwrap().unwrap();
        assert_eq!(told(&news), [(1, Running, 1), (2, Running, 2)]);
        let news = held.part(8, vec![assigned(1, true), assigned(2, false)], true);
        assert_eq!(told(&news.unwrap().unwrap()), [(2, Stopped, 3)]);
        assert_eq!(held.part(9, vec![assigned(1, true)], true).unwrap(), Some(vec![]));
        assert_eq!(told(&held.begin_session()), [(1, Running, 1)]);
    }

    #[test]
    #[ignore = "make test-system: benchmarks"]
    fn what_is_out_of_order_is_refused() {
        let mut held = Placements::default();
        held.spec(AGENT, 1);
        held.part(7, vec![assigned(1, true)], false).unwrap();
        held.part(8, vec![], true).unwrap_err();
        held.begin_session();
        held.part(9, vec![assigned(1, true)], true).unwrap_err();
    }
}
