//! The program that the bank's replicas run.
//!
//! A process fetches a few messages, and ends the handling of each with a commit. It calls through the session of its runner, and
//! repeats an unanswered commit with the same id, also through the next manager. Sometimes it crashes, loses a response, or stalls
//! until its messages go to another replica. Its runner reports when it becomes idle, and when it is no longer idle.

use std::{collections::VecDeque, time::Duration};

use quorate_consensus::Consensus;
use quorate_model::{
    PlacementId, ProcessActivity, Revision,
    command::{AgentCommand, Command, HubOp, SleepCommand},
    hub::{
        Commit, Fetch, HubCaller, HubError, HubResponse, Message, MissedPolicy, StateValue, TimerSpec,
        TimerStart,
    },
};
use rand::{RngExt, rngs::StdRng};
use tokio::time::sleep;

use super::{Account, Bank, Transfer, call, propose};
use crate::{
    agents::Agents,
    plant::Plant,
    runners::Session,
    world::{Shared, World},
};

/// The pause between two calls of a process.
const PAUSE: Duration = Duration::from_millis(10);

/// The delays of timers, in milliseconds. During the last one the bank can fall asleep, so that the timer has to wake it.
const DELAYS: [u64; 4] = [0, 30, 300, 3_000];

/// The length of a stall, in milliseconds. It is longer than the bank's `ack_seconds`.
const STALL: u64 = 1_300;

/// The memory of one process.
#[derive(Default)]
pub struct Handler {
    /// The time at which the process started, which identifies it.
    pub started: u64,
    /// The cursor of the last response to a fetch.
    cursor: u64,
    /// The commits that have not been answered.
    commits: VecDeque<Commit>,
    stalled_until: u64,
    /// The time of its last response from the hub.
    active_at: u64,
}

impl Handler {
    pub fn new(started: u64) -> Self {
        Self {
            started,
            active_at: started,
            ..Self::default()
        }
    }
}

/// Runs the bank's processes in a container, until the session of its runner is over.
pub async fn run(world: &Shared, consensus: &Consensus, session: Session) -> Option<()> {
    loop {
        sleep(PAUSE).await;
        let processes = world.borrow_mut().agents().runners.callers(session)?;
        for (placement, caller) in processes {
            let report = activity(&mut world.borrow_mut(), consensus, (session, placement));
            if let Some(report) = report {
                propose(world, consensus, Command::Agent(AgentCommand::Sleep(report))).await;
            }
            let op = next_op(&mut world.borrow_mut(), consensus, (session, placement), &caller);
            let Some(op) = op else { continue };
            let Some(answer) = submit(world, consensus, caller, op).await else {
                continue;
            };
            answered(&mut world.borrow_mut(), (session, placement), answer);
        }
    }
}

/// The report of a process's activity, if the manager's state does not show it yet.
fn activity(
    world: &mut World,
    consensus: &Consensus,
    (session, id): (Session, PlacementId),
) -> Option<SleepCommand> {
    let (now, state) = (world.now, consensus.objects());
    let (handler, placement) = (world.agents().runners.handler(session, id)?, state.placement(id)?);
    let quiet = Duration::from_millis(now - handler.active_at);
    let activity = ProcessActivity {
        idle: handler.commits.is_empty() && quiet >= state.spec_of(placement)?.idle_time(),
        ..ProcessActivity::default()
    };
    (placement.activity.unwrap_or_default() != activity).then_some(SleepCommand::Activity {
        container: placement.container,
        placement: id,
        activity,
    })
}

fn next_op(
    world: &mut World,
    consensus: &Consensus,
    (session, placement): (Session, PlacementId),
    caller: &HubCaller,
) -> Option<HubOp> {
    let now = world.now;
    let Agents { rng, runners, .. } = world.agents();
    let handler = runners.handler(session, placement);
    let handler = handler.filter(|handler| handler.stalled_until <= now)?;
    if let Some(commit) = handler.commits.front() {
        let (commit, stored) = (Box::new(commit.clone()), Vec::new());
        return Some(HubOp::Commit { commit, stored });
    }
    let (state, after) = (consensus.objects(), Some(handler.cursor));
    let has_mail = state.has_mail(&state.resolve_caller(caller).ok()?, after);
    has_mail.then(|| {
        let (ack, max) = (Vec::new(), rng.random_range(1..=3));
        HubOp::Fetch(Fetch { ack, max, after })
    })
}

async fn submit(
    world: &Shared,
    consensus: &Consensus,
    caller: HubCaller,
    mut op: HubOp,
) -> Option<Result<HubResponse, HubError>> {
    let posts = match &mut op {
        HubOp::Commit { commit, .. } if world.borrow().plant == Plant::CommitSplit => {
            std::mem::take(&mut commit.send)
        }
        _ => Vec::new(),
    };
    let answer = call(world, consensus, caller.clone(), op).await?;
    if answer.is_ok() && !posts.is_empty() {
        let stored = Revision::MAX;
        call(world, consensus, caller, HubOp::Send { posts, stored }).await;
    }
    Some(answer)
}

fn answered(
    world: &mut World,
    (session, placement): (Session, PlacementId),
    answer: Result<HubResponse, HubError>,
) {
    let now = world.now;
    let Agents {
        rng, runners, bank, ..
    } = world.agents();
    let Some((handler, bank)) = runners.handler(session, placement).zip(bank.as_mut()) else {
        return;
    };
    handler.active_at = now;
    match answer {
        // The response is lost.
        _ if rng.random_bool(0.05) => {}
        Ok(HubResponse::Fetched(fetched)) => {
            handler.cursor = fetched.cursor.unwrap_or(handler.cursor);
            let commits = fetched
                .deliveries
                .iter()
                .map(|one| handle(&one.message, bank, rng));
            handler.commits.extend(commits);
            match rng.random_range(0..25) {
                0 => *handler = Handler::new(now),
                1 => handler.stalled_until = now + STALL,
                _ => {}
            }
        }
        Ok(HubResponse::Committed(result)) => {
            bank.confirmed.push((result.id.to_string(), result.version));
            handler.commits.pop_front();
        }
        // After a refusal the message is delivered again.
        _ => drop(handler.commits.pop_front()),
    }
}

/// Credits a transfer, and at random cancels a timer and passes money on by messages and timers.
fn handle(message: &Message, bank: &mut Bank, rng: &mut StdRng) -> Commit {
    let state = message.state.as_ref().expect("a message to a key has its state");
    let (received, mut account) = (
        Transfer::parse(&message.post.payload),
        Account::parse(&state.value),
    );
    account.balance += received.amount;
    account.timers.remove(&received.id);
    let mut commit = Commit {
        id: bank.next_id().into(),
        key: message.post.to.key().cloned(),
        if_version: Some(state.version),
        ack: vec![message.number],
        ..Commit::default()
    };
    if rng.random_bool(0.15)
        && let Some((name, amount)) = account.timers.pop_first()
    {
        account.balance += amount;
        commit.cancel_timers.push(name.into());
    }
    for _ in 0..rng.random_range(0..=received.hops) {
        let transfer = Transfer {
            id: bank.next_id(),
            amount: rng.random_range(0..=account.balance / 2),
            hops: received.hops - 1,
        };
        account.balance -= transfer.amount;
        if rng.random_bool(0.7) {
            commit.send.push(transfer.to_any_account(rng));
            continue;
        }
        commit.set_timers.push(TimerSpec {
            name: transfer.id.as_str().into(),
            start: Some(TimerStart::After(DELAYS[rng.random_range(0..DELAYS.len())])),
            repeat: None,
            missed: MissedPolicy::Merge,
            payload: Some(transfer.to_json().into()),
        });
        account.timers.insert(transfer.id, transfer.amount);
    }
    commit.state = Some(StateValue::Inline(
        serde_json::to_string(&account).unwrap().into(),
    ));
    commit.check().expect("a runner would accept it");
    commit
}
