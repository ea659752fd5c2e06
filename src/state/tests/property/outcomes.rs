//! Counts the outcomes that the property test of all commands has to reach.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
};

use super::{invariants::unkeyed, keys};
use crate::{command::ClusterCommand, tests::*};

/// The number of times that each required outcome occurred. Runs that reach too few of them fail.
#[derive(Debug, Default)]
pub(super) struct Reached {
    placed: AtomicU64,
    together: AtomicU64,
    fenced: AtomicU64,
    lost: AtomicU64,
    reported: AtomicU64,
    replayed: AtomicU64,
    taken_over: AtomicU64,
    /// A verdict that only the breaker refused.
    held: AtomicU64,
    settled: AtomicU64,
    /// A placement that only a cordon refused.
    cordoned: AtomicU64,
    /// An adoption with a token.
    adopted: AtomicU64,
    /// Replicas of one agent placed side by side.
    several: AtomicU64,
    /// A start of a runner that did not get the place of another one.
    kept_out: AtomicU64,
    /// A container that was stopped in order and forgotten.
    forgotten: AtomicU64,
    /// The outcomes of commits, timers, schedules and sleep.
    keys: RefCell<BTreeMap<&'static str, u64>>,
}

impl Reached {
    pub(super) fn note(&self, before: &State, after: &State, command: &Command, reply: &Reply) {
        let count = |counter: &AtomicU64, happened: bool| {
            counter.fetch_add(u64::from(happened), Ordering::Relaxed);
        };
        keys::count_outcomes(&mut self.keys.borrow_mut(), (before, after), command, reply);
        let done = reply.result.is_ok();
        count(
            &self.placed,
            matches!(reply.result, Ok(Outcome::Placed { made: 1.., .. })),
        );
        count(&self.replayed, reply.replayed);
        let kept_out = matches!(reply.result, Ok(Outcome::NotAdmitted { .. }));
        count(&self.kept_out, kept_out);
        let busy = |state: &State| {
            state
                .containers(None)
                .filter(|c| state.placed(c.id).is_some())
                .count()
        };
        let crowd =
            |c: &&std::sync::Arc<Container>| after.placed(c.id).is_some_and(|p| p.placements.len() > 1);
        count(&self.together, after.containers(None).any(|c| crowd(&c)));
        let freed = busy(after) < busy(before);
        match command {
            Command::Container(ContainerCommand::Judge { fenced, state, .. }) if done => {
                count(&self.fenced, *fenced && freed);
                count(&self.lost, !fenced && *state == ContainerState::Lost);
            }
            Command::Agent(AgentCommand::Report { .. }) => {
                count(&self.reported, !before.agents.ptr_eq(&after.agents));
            }
            Command::Container(ContainerCommand::Enroll { id, .. }) => {
                let taken = after.containers.len() == before.containers.len();
                count(
                    &self.taken_over,
                    taken && matches!(reply.result, Ok(Outcome::Enrolled(got)) if got == *id),
                );
            }
            Command::Container(ContainerCommand::Judge { state, .. }) if *state == ContainerState::Lost => {
                let open = before.breaker().open.is_some();
                let mut closed = before.clone();
                closed.breaker.open = None;
                let (revision, term) = (after.revision(), after.term());
                let counts =
                    |state: &mut State| state.apply(revision, term, &unkeyed(command)).result.is_ok();
                count(&self.held, open && counts(&mut closed));
            }
            Command::Agent(AgentCommand::Place(bindings)) => {
                let kept_out = |binding: &Binding| {
                    before
                        .replica(binding.replica)
                        .is_some_and(|r| r.epoch == binding.after && r.active.is_none())
                        && before
                            .container(binding.container)
                            .is_some_and(|c| c.state == ContainerState::Ready && c.cordoned.is_some())
                };
                count(&self.cordoned, bindings.iter().any(kept_out));
                let several = after
                    .agents(None)
                    .any(|agent| after.placements_of(agent.id).count() > 1);
                count(&self.several, several);
            }
            Command::Container(ContainerCommand::Adopt { token, .. }) => {
                count(&self.adopted, done && token.is_some());
            }
            Command::Container(ContainerCommand::Forget { .. }) => {
                count(&self.forgotten, after.containers.len() < before.containers.len());
            }
            Command::Cluster(ClusterCommand::CloseBreaker { .. } | ClusterCommand::LiftBreaker { .. }) => {
                count(&self.settled, done);
            }
            _ => {}
        }
    }

    /// Whether each outcome has occurred 20 times. The error has all counts.
    pub(super) fn coverage(&self) -> std::result::Result<(), String> {
        let all = [
            &self.placed,
            &self.together,
            &self.fenced,
            &self.lost,
            &self.reported,
            &self.replayed,
            &self.taken_over,
            &self.held,
            &self.settled,
            &self.cordoned,
            &self.adopted,
            &self.several,
            &self.kept_out,
            &self.forgotten,
        ];
        let enough = all.iter().all(|n| n.load(Ordering::Relaxed) >= 20);
        let enough = enough && self.keys.borrow().values().all(|n| *n >= 20);
        println!("{self:?}");
        enough.then_some(()).ok_or_else(|| format!("{self:?}"))
    }
}
