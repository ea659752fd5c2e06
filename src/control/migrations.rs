//! The control loop that starts automatic migrations, and advances log time when a deadline is due. Apply performs every step.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep, sleep_until};

use super::{StateHandle, log_clock::LogClock};
use crate::{
    command::{AgentCommand, Command, ControllerKind, MigrationCommand},
    model::{MigrationCause, ObjectKind, Rebalance, Tables},
    plan,
    state::State,
    task::run_blocking,
};

/// Between two looks, at least.
const PERIOD: Duration = Duration::from_millis(100);

/// Between two scans for replicas outside their namespace's selector. No index has them, and no watched table changes with a selector.
const SCAN: Duration = Duration::from_secs(2);

/// A rebalance ends when budgets have let it begin nothing for so long.
const STUCK: Duration = Duration::from_secs(600);

/// Whether the leader rebalances by itself.
#[derive(Debug, Clone, Copy, Default)]
pub struct Rebalancing {
    /// How often it looks; zero for never.
    pub every: Duration,
    /// How many replicas it moves each time, at most.
    pub max_moves: u32,
}

pub(super) async fn run<R: StateHandle>(replica: R, rebalancing: Rebalancing) {
    let mut applied = replica.watch(Tables::of(&[
        ObjectKind::Container,
        ObjectKind::Migration,
        ObjectKind::Agent,
    ]));
    let (mut clock, mut weighed, mut rest) = (LogClock::new(), Instant::now(), PERIOD);
    let by_itself = !rebalancing.every.is_zero();
    let mut scanned = Instant::now();
    loop {
        sleep(rest).await;
        applied.mark_unchanged();
        let (state, began) = (replica.state(), Instant::now());
        let weighs = by_itself && weighed.elapsed() >= rebalancing.every;
        let is_calm = state.moving().next().is_none() && state.rebalance().is_none();
        let is_scan_due = scanned.elapsed() >= SCAN;
        scanned = if is_scan_due { began } else { scanned };
        let scans = is_scan_due && state.has_namespace_selectors();
        if is_calm && !weighs && !scans && state.draining().next().is_none() && !state.awaits_handovers() {
            drop(state);
            tokio::select! {
                _ = applied.changed() => {}
                () = sleep_until(weighed + rebalancing.every), if by_itself => {}
                () = sleep_until(scanned + SCAN) => {}
            }
            continue;
        }
        weighed = if weighs { began } else { weighed };
        let wanted = (weighs && is_calm).then_some(rebalancing.max_moves);
        let state = state.at(clock.now(&state, replica.wall()));
        let Ok(commands) = run_blocking(move || look(&state, wanted, scans)).await else {
            return;
        };
        // Plans take a tenth of a processor at most, however long something stays in the way.
        rest = PERIOD.max(began.elapsed() * 9);
        let proposed = commands
            .into_iter()
            .map(|command| replica.propose(ControllerKind::Migrate, command));
        if let Some(error) = join_all(proposed).await.into_iter().find_map(Result::err) {
            tracing::warn!(%error, "a migration step was not confirmed");
        }
    }
}

/// What is to be proposed now. With `wanted` a rebalance of so many moves is begun, if it would move anything.
/// With `scans`, it also moves the replicas that their namespace's selector excludes.
fn look(state: &State, wanted: Option<u32>, scans: bool) -> Vec<Command> {
    let mut commands = plan::handovers(state);
    commands.extend(plan::drains(state));
    if scans {
        commands.extend(plan::selector_moves(state));
    }
    match (state.rebalance(), wanted) {
        (Some(rebalance), _) => commands.extend(go_on(state, rebalance)),
        (None, Some(max_moves)) if !plan::rebalance(state, 1).moves.is_empty() => {
            commands.push(MigrationCommand::Rebalance { max_moves });
        }
        (None, _) => {}
    }
    let tick = state.moves_are_due(state.now());
    let tick = tick.then(|| Command::Agent(AgentCommand::Advance(Vec::new())));
    commands.into_iter().map(Command::Migration).chain(tick).collect()
}

/// The next wave of a rebalance. A replica that is being moved counts in two containers, so a wave is planned after the last.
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
