//! Counts the restarts of replicas, and retries those that keep crashing.
//!
//! A runner restarts a process that crashes, and gives up after three crashes in five minutes. The replica is then moved, after a
//! delay that doubles each time. After five moves it is in a crash loop. A service is still retried, because the cause may be
//! temporary, such as a database that is down. A job waits for an operator.

use std::{sync::Arc, time::Duration};

use crate::{
    State,
    model::{Agent, AgentKind, AgentState, Desired, MigrationCause, Placement, PlacementRole, ReplicaId},
};

/// The consecutive moves after which a replica is in a crash loop.
const MOVES: u8 = 5;
/// The delay before the first move. It continues the runner's own backoff.
const FIRST_DELAY: Duration = Duration::from_secs(4);
const LONGEST_DELAY: Duration = Duration::from_secs(60);
const LONGEST_DELAY_IN_LOOP: Duration = Duration::from_secs(5 * 60);
/// Moves that are further apart are not consecutive.
const CONSECUTIVE: Duration = Duration::from_secs(30 * 60);

impl State {
    /// Records the end of a process that its runner does not restart.
    pub(super) fn note_end(&mut self, known: &Arc<Placement>, mut seen: Placement, exit_code: Option<u8>) {
        let (now, reasons) = (self.now, self.reasons());
        let is_service = |agent: &Arc<Agent>| agent.spec.kind == AgentKind::Service;
        let never_gives_up = self.is_v3() && self.agents.get(&known.replica.agent).is_some_and(is_service);
        self.change_replica(known.replica, |replica| {
            if seen.state != AgentState::CrashLoop {
                (replica.ended, replica.exit_code) = (Some(seen.state), exit_code);
                return;
            }
            if now.since(replica.move_at) > CONSECUTIVE {
                replica.moves = 0;
            }
            let longest = if replica.moves < MOVES {
                seen.state = AgentState::Failed;
                LONGEST_DELAY
            } else if never_gives_up || planted!(CrashesForEver) {
                LONGEST_DELAY_IN_LOOP
            } else {
                replica.ended = Some(AgentState::CrashLoop);
                seen.reason += &format!("; it was moved {MOVES} times: update or restart the agent");
                return;
            };
            let delay = longest.min(FIRST_DELAY * 2u32.saturating_pow(replica.moves.into()));
            (replica.moves, replica.move_at) = (replica.moves.saturating_add(1), now.after(delay));
            seen.reason += &reasons.rescheduling_suffix(delay.as_secs());
        });
        if seen.state == AgentState::CrashLoop || seen.state == AgentState::Failed {
            self.avoid_after_crash(known);
        }
        self.replace_placement(known, seen);
        self.close_run(known.replica.agent);
    }

    /// Whether a placement is that of a crashed service, in whose files `agent exec` can run a command.
    pub fn is_repairable(&self, placement: &Placement) -> bool {
        let container = self.containers.get(&placement.container);
        matches!(placement.state, AgentState::Failed | AgentState::CrashLoop)
            && placement.role == PlacementRole::Active
            && self
                .spec_of(placement)
                .is_some_and(|spec| spec.has_saves() && !spec.is_job())
            && container.is_some_and(|one| one.capabilities.is_0_5_or_later())
    }

    /// Records when a replica was restarted. Returns the replica if the report shows that it fails repeatedly, or for good.
    pub(crate) fn note_restarts(&mut self, known: &Placement, seen: &Placement) -> Option<ReplicaId> {
        if !self.is_v3() || seen.role != PlacementRole::Active || !self.shall_run(known) {
            return None;
        }
        let (now, restarted) = (self.now, seen.restarts > known.restarts);
        if restarted || seen.state == AgentState::CrashLoop {
            self.change_replica(known.replica, |replica| replica.restarted_at = now);
        }
        let crashed = restarted && seen.state == AgentState::Starting && seen.details.last_exit != Some(0);
        let has_failed = matches!(seen.state, AgentState::Failed | AgentState::CrashLoop);
        (has_failed || crashed && seen.restarts >= 2).then_some(known.replica)
    }

    /// The restarts that a replica keeps when this placement ends. A crash, a move and a lost container keep the count. A stop,
    /// an update and a restart by an operator reset it: clients take any restart after such a change for its failure.
    pub(crate) fn restarts_after(&self, ending: &Placement) -> u32 {
        let id = ending.replica;
        let agent = self.agents.get(&id.agent).filter(|_| self.is_v3());
        let agent = agent.filter(|agent| agent.wants(id.ordinal) && !agent.is_outdated(ending));
        let Some(replica) = agent.and_then(|agent| agent.replica(id.ordinal)) else {
            return 0;
        };
        let is_moving = self.index.moving.contains_key(&id)
            && self
                .last_migration(id)
                .is_some_and(|one| one.cause != MigrationCause::Update);
        let (keeps, is_retried) = match ending.is_terminal() {
            true => (replica.moves > 0, replica.ended.is_none()),
            false => (!ending.leaving || is_moving || ending.displaced.is_some(), false),
        };
        let own = ending.restarts.saturating_add(is_retried.into());
        if keeps {
            replica.earlier_restarts.saturating_add(own)
        } else {
            0
        }
    }

    /// Retries the services that were left in a crash loop before cluster version 3.
    pub(crate) fn retry_abandoned_services(&mut self) {
        let is_abandoned = |agent: &&Arc<Agent>| {
            agent.spec.kind == AgentKind::Service
                && agent.desired == Desired::Running
                && agent
                    .replicas
                    .iter()
                    .any(|one| one.ended == Some(AgentState::CrashLoop))
        };
        let abandoned = self.agents.values().filter(is_abandoned).map(|agent| agent.id);
        for id in abandoned.collect::<Vec<_>>() {
            self.revive(id, |state| state == AgentState::CrashLoop);
        }
    }
}
