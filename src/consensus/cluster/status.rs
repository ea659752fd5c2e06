//! Derives the cluster's status and this manager's leadership from Raft's metrics.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use openraft::{Instant, ServerState, alias::InstantOf, async_runtime::watch::WatchReceiver};

use crate::{
    core::{Core, Route},
    handle::{Leadership, ManagerStatus, Status},
    model::{ManagerId, Revision, Versions},
    replication::requests::StatusRequest,
    types::{Raft, TypeConfig},
};

/// A manager that has acknowledged nothing to the leader for this long is not healthy.
pub(crate) const HEALTHY: Duration = Duration::from_secs(2);

/// How often the status is refreshed while the role does not change.
const REFRESH: Duration = Duration::from_millis(500);

/// The same while the status lacks the leader. A silent leader can return without a change of the role.
const REFRESH_UNSETTLED: Duration = Duration::from_millis(100);

/// Why this manager must not go on.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Halt {
    /// What is agreed on can't be followed any more, or not as this manager.
    #[error("{0}")]
    Consensus(String),
    /// What was written may not be kept.
    #[error("{0}")]
    Storage(String),
    /// What is agreed on needs a newer program. Its data are whole, and a newer one goes on with them.
    #[error("{0}")]
    Version(String),
}

/// Called when this manager must not go on; ends the process.
pub type Fatal = Arc<dyn Fn(Halt) + Send + Sync>;

/// What the leader knows of another manager.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Follower {
    pub healthy: bool,
    /// When the last message that it acknowledged was sent.
    pub heard: Option<InstantOf<TypeConfig>>,
    pub matched: Option<Revision>,
}

/// What the leader knows of the others; empty elsewhere.
pub(crate) fn followers(raft: &Raft) -> BTreeMap<ManagerId, Follower> {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let heard = metrics.heartbeat.iter().flatten();
    heard
        .map(|(id, at)| {
            let heard = at.as_deref().copied();
            let matched = metrics
                .replication
                .as_ref()
                .and_then(|r| r.get(id).cloned().flatten());
            (
                *id,
                Follower {
                    healthy: heard.is_some_and(|at| at.elapsed() < HEALTHY),
                    heard,
                    matched: matched.map(|log_id| log_id.index),
                },
            )
        })
        .collect()
}

/// Whether another manager is well, and what it is known to hold: nobody is well of whom that is not known. `known` is
/// what it held when it was last heard of. That it keeps, also when a new leader has yet to find out, or when it was away.
fn condition(
    leads: bool,
    follower: Option<&Follower>,
    known: Option<Revision>,
    applied_here: Revision,
) -> (bool, Option<Revision>) {
    let matched = follower.and_then(|follower| follower.matched);
    // All that is applied anywhere the leader has.
    let led = leads.then_some(applied_here);
    let holds = matched.or(known.max(led));
    let is_heard = leads || follower.is_some_and(|follower| follower.healthy);
    (is_heard && holds.is_some(), holds)
}

/// What this manager knows by itself.
pub(crate) fn look(core: &Core) -> Status {
    let followers = followers(&core.raft);
    let applied = core.shared.revision.load(Ordering::Acquire);
    let metrics = core.raft.metrics();
    let metrics = metrics.borrow_watched();
    let membership = metrics.membership_config.membership();
    // Raft remembers the last leader for ever; one that is silent leads nobody.
    let silent = core.silence() > HEALTHY;
    let leader = metrics
        .current_leader
        .filter(|leader| *leader == core.me.id || !silent);
    let versions = core.peers.versions();
    let known = core.shared.status.borrow().clone();
    let managers = membership.nodes().map(|(id, member)| {
        let me = *id == core.me.id;
        let before = known.managers.get(id).and_then(|before| before.applied);
        let (healthy, holds) = condition(leader == Some(*id), followers.get(id), before, applied);
        let status = ManagerStatus {
            id: *id,
            info: member.info.clone(),
            voter: membership.voter_ids().any(|voter| voter == *id),
            healthy: me || healthy,
            applied: if me { Some(applied) } else { holds },
            version: if me {
                Some(Versions::of_managers().highest())
            } else {
                versions.get(id).copied()
            },
            clock_ahead: core.clocks.ahead(*id),
        };
        (*id, status)
    });
    Status {
        id: core.me.id,
        leader,
        term: metrics.current_term,
        applied,
        managers: managers.collect(),
    }
}

/// Keeps the status of the handle current.
pub(crate) async fn run(core: Arc<Core>) {
    let mut changes = core.watch_role();
    loop {
        let plain = look(&core);
        if plain.leader.is_some() {
            core.shared.noted.led();
        }
        // A change of leader is told at once; the rest may wait for the leader's view.
        core.shared.status.send_if_modified(|known| {
            let changed = (known.leader, known.term) != (plain.leader, plain.term);
            if changed {
                known.clone_from(&plain);
            }
            changed
        });
        let status = with_leaders_view(&core, plain).await;
        core.shared.metrics.show(&status, unapplied(&core));
        core.shared.status.send_if_modified(|known| {
            let changed = *known != status;
            *known = status;
            changed
        });
        let leader = core.shared.status.borrow().leader;
        let is_settled = leader.is_some() && leader == core.leader();
        let pause = if is_settled { REFRESH } else { REFRESH_UNSETTLED };
        if let Ok(Err(_)) = tokio::time::timeout(pause, changes.changed()).await {
            return;
        }
    }
}

/// How many entries this manager holds and has not applied.
fn unapplied(core: &Core) -> u64 {
    let last = core.raft.metrics().borrow_watched().last_log_index;
    last.unwrap_or_default()
        .saturating_sub(core.shared.revision.load(Ordering::Acquire))
}

/// Only the leader hears from everybody: elsewhere its view of the others is added, when it answers.
async fn with_leaders_view(core: &Core, mut status: Status) -> Status {
    let Route::There(links) = core.route() else {
        return status;
    };
    if let Ok(view) = links
        .questions
        .ask(&StatusRequest(core.rooms.own()), REFRESH / 2)
        .await
    {
        for (id, manager) in &mut status.managers {
            if *id != core.me.id
                && let Some(seen) = view.managers.get(id)
            {
                manager.healthy = seen.healthy;
                manager.applied = seen.applied;
            }
        }
    }
    status
}

/// Announces leadership once everything committed before it is applied here, and its end at once.
pub(crate) async fn run_leadership(core: Arc<Core>) {
    let mut changes = core.watch_role();
    loop {
        let term = {
            let metrics = core.raft.server_metrics();
            let metrics = metrics.borrow_watched();
            (metrics.state == ServerState::Leader).then_some(metrics.vote.leader_id.term)
        };
        let announced = core.shared.leadership.borrow().map(|l| l.term);
        if announced.is_some() && announced != term {
            core.shared.leadership.send_replace(None);
        }
        // Where it is not confirmed: look again soon, unless something changes before.
        if let Some(term) = term.filter(|term| announced != Some(*term))
            && confirm(&core).await
            && still_leads(&core, term)
        {
            core.shared.leadership.send_replace(Some(Leadership { term }));
        }
        let waits = term.is_some() && core.shared.leadership.borrow().is_none();
        tokio::select! {
            biased;
            changed = changes.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(REFRESH), if waits => {}
        }
    }
}

fn still_leads(core: &Core, term: u64) -> bool {
    let metrics = core.raft.metrics();
    let metrics = metrics.borrow_watched();
    metrics.state == ServerState::Leader && metrics.current_term == term
}

/// Whether a quorum confirms this leader. Waits until it has applied what is committed now, or until its role changes.
///
/// The wait has no timeout: under load, each new attempt would wait for a later index, and never catch up.
pub(crate) async fn confirm(core: &Core) -> bool {
    let mut role = core.watch_role();
    if !matches!(core.route(), Route::Here) {
        return false;
    }
    let Ok(index) = core.read_index(REFRESH).await else {
        return false;
    };
    let mut applied = core.shared.applied.subscribe();
    tokio::select! {
        biased;
        reached = applied.wait_for(|now| *now >= index) => reached.is_ok(),
        _ = role.changed() => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn heard(matched: Option<Revision>) -> Follower {
        Follower {
            healthy: true,
            heard: None,
            matched,
        }
    }

    /// One that had just come back was shown as healthy, and what it held as unknown.
    #[test]
    fn nobody_is_healthy_of_whom_nothing_is_known() {
        assert_eq!(condition(false, Some(&heard(None)), None, 9), (false, None));
        assert_eq!(condition(false, Some(&heard(None)), Some(5), 9), (true, Some(5)));
        assert_eq!(
            condition(false, Some(&heard(Some(7))), Some(5), 9),
            (true, Some(7))
        );
        assert_eq!(condition(false, None, Some(5), 9), (false, Some(5)));
        assert_eq!(condition(true, None, None, 9), (true, Some(9)));
        assert_eq!(condition(true, None, Some(12), 9), (true, Some(12)));
    }
}
