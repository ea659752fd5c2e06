//! The control loops that start migrations, and advance log time when a deadline is due. Apply performs every step.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep};

use super::{CurrentSettings, StateHandle, log_clock::LogClock};
use crate::{
    command::{AgentCommand, Command, ControllerKind, MigrationCommand},
    model::{MigrationCause, ObjectKind, Rebalance, Tables},
    plan,
    state::State,
    task::run_blocking,
};

/// Between two looks, at least.
const PERIOD: Duration = Duration::from_millis(100);

/// Between two scans of all agents for misplaced replicas, at least. No index has them.
const SCAN: Duration = Duration::from_secs(2);

/// While nothing has changed for this long, there is only one scan in this time. It finds the moves whose waiting time has ended.
const IDLE: Duration = Duration::from_secs(20);

/// A rebalance ends when budgets have let it begin nothing for so long.
const STUCK: Duration = Duration::from_secs(600);

/// Carries out drains, handovers and requested rebalances.
pub(super) async fn run<R: StateHandle>(replica: R) {
    let mut applied = replica.watch(Tables::of(&[
        ObjectKind::Container,
        ObjectKind::Migration,
        ObjectKind::Agent,
    ]));
    let mut clock = LogClock::new();
    let mut rest = PERIOD;
    loop {
        sleep(rest).await;
        applied.mark_unchanged();
        let state = replica.state();
        let began = Instant::now();
        let is_calm = state.moving().next().is_none() && state.rebalance().is_none();
        if is_calm && state.draining().next().is_none() && !state.awaits_handovers() {
            drop(state);
            let _ = applied.changed().await;
            continue;
        }
        let state = state.at(clock.now(&state, replica.wall()));
        let Ok(commands) = run_blocking(move || look(&state)).await else {
            return;
        };
        // Plans take a tenth of a processor at most, however long something stays in the way.
        rest = PERIOD.max(began.elapsed() * 9);
        propose(&replica, commands).await;
    }
}

/// Repairs broken placement rules, and evens out the load. It is a loop of its own, because its scans must not delay a drain.
pub(super) async fn maintain<R: StateHandle>(replica: R, settings: CurrentSettings) {
    let mut applied = replica.watch(Tables::of(&[
        ObjectKind::Container,
        ObjectKind::Agent,
        ObjectKind::Cluster,
    ]));
    let mut clock = LogClock::new();
    let mut rest = SCAN;
    let [mut changed, mut scanned, mut weighed] = [Instant::now(); 3];
    loop {
        sleep(rest).await;
        let began = Instant::now();
        if applied.borrow_and_update().has_changed() {
            changed = began;
        }
        if changed.elapsed() >= IDLE && scanned.elapsed() < IDLE {
            continue;
        }
        scanned = began;
        let config = settings.borrow().rebalance.clone();
        let weighs = !config.every.is_zero() && weighed.elapsed() >= config.every;
        if weighs {
            weighed = began;
        }
        let state = replica.state();
        let state = state.at(clock.now(&state, replica.wall()));
        let planned = run_blocking(move || {
            let mut moves = plan::repairs(&state);
            // The loads are not final while repairs are yet to begin.
            if weighs && moves.is_empty() {
                moves = plan::automatic_moves(&state, config.max_moves as usize);
            }
            Vec::from_iter(moves.into_iter().map(Command::Migration))
        });
        let Ok(commands) = planned.await else {
            return;
        };
        // Scans take a twentieth of a processor at most.
        rest = SCAN.max(began.elapsed() * 19);
        propose(&replica, commands).await;
    }
}

async fn propose<R: StateHandle>(replica: &R, commands: Vec<Command>) {
    let proposed = commands
        .into_iter()
        .map(|command| replica.propose(ControllerKind::Migrate, command));
    if let Some(error) = join_all(proposed).await.into_iter().find_map(Result::err) {
        tracing::warn!(%error, "a migration step was not confirmed");
    }
}

/// What is to be proposed now.
fn look(state: &State) -> Vec<Command> {
    let mut commands = plan::handovers(state);
    commands.extend(plan::drains(state));
    if let Some(rebalance) = state.rebalance() {
        commands.extend(go_on(state, rebalance));
    }
    let tick = state.moves_are_due(state.now());
    let tick = tick.then(|| Command::Agent(AgentCommand::Advance(Vec::new())));
    commands.into_iter().map(Command::Migration).chain(tick).collect()
}

/// The next wave of a rebalance. It is planned after the last one, whose moves may have failed.
fn go_on(state: &State, rebalance: Rebalance) -> Vec<MigrationCommand> {
    if state.moving().any(|one| one.cause == MigrationCause::Rebalance) {
        return Vec::new();
    }
    let moves = plan::rebalance(state, rebalance.moves_left as usize).moves;
    if moves.is_empty() || state.now().since(rebalance.stepped_at) >= STUCK {
        return vec![MigrationCommand::Rebalance { max_moves: 0 }];
    }
    let mut supposed = state.clone();
    let begins = moves.into_iter().map(MigrationCommand::Begin);
    begins
        .filter(|begin| supposed.simulate(&Command::Migration(begin.clone())).is_ok())
        .collect()
}
