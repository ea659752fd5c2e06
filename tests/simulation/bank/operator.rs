//! The operators of the bank. They deploy and update it, and send it bursts of transfers.

use std::{ops::Range, sync::Arc, time::Duration};

use quorate_consensus::Consensus;
use quorate_model::{
    AgentSpec, Revision, TokenId,
    command::{AgentCommand, AgentEdit, Command, HubOp, Precondition},
    hub::{HubCaller, OutgoingMessage},
};
use quorate_state::State;
use rand::{RngExt, rngs::StdRng};
use serde_json::json;
use tokio::time::sleep;

use super::{BANK, NAME, Transfer, call, propose};
use crate::{agents, world::Shared};

/// Operators are active only during these milliseconds of each `PERIOD`, so that the bank can fall asleep in between.
const BURST: Range<u64> = 1_000..2_500;
const PERIOD: u64 = 5_000;

/// The longest pause of an operator, in milliseconds.
const PAUSE: u64 = 600;

/// The operator of one manager.
pub async fn operate(world: Shared, consensus: Consensus, mut rng: StdRng) {
    let mut unanswered: Option<OutgoingMessage> = None;
    loop {
        let state = Arc::clone(&consensus.objects());
        if let Some(command) = agents::prepare(&state).or_else(|| prepare(&state, &mut rng)) {
            propose(&world, &consensus, command).await;
            sleep(Duration::from_millis(rng.random_range(1..=10))).await;
            continue;
        }
        let is_active = !world.borrow().quiet && BURST.contains(&(world.borrow().now % PERIOD));
        if is_active && rng.random_bool(0.03) {
            let update = AgentCommand::Change {
                id: BANK,
                change: AgentEdit::Update(spec(&mut rng)),
                condition: Precondition::Any,
            };
            propose(&world, &consensus, Command::Agent(update)).await;
        } else if is_active {
            let post = unanswered.take().unwrap_or_else(|| start_chain(&world, &mut rng));
            let (token, posts, stored) = (TokenId(1), vec![post.clone()], Revision::MAX);
            let caller = HubCaller::Operator { token, inbox: None };
            let answer = call(&world, &consensus, caller, HubOp::Send { posts, stored }).await;
            unanswered = answer.is_none().then_some(post);
        }
        sleep(Duration::from_millis(rng.random_range(1..=PAUSE))).await;
    }
}

/// The next step towards a deployed bank.
fn prepare(state: &State, rng: &mut StdRng) -> Option<Command> {
    state.agent(BANK).is_none().then(|| {
        let (id, spec) = (BANK, spec(rng));
        Command::Agent(AgentCommand::Deploy { id, spec })
    })
}

/// A transfer without money, which makes an account pass some of its own on.
fn start_chain(world: &Shared, rng: &mut StdRng) -> OutgoingMessage {
    let mut world = world.borrow_mut();
    let bank = world.agents().bank.as_mut().expect("a run with the bank");
    let (id, amount, hops) = (bank.next_id(), 0, 3);
    Transfer { id, amount, hops }.to_any_account(rng)
}

/// A spec that differs from all earlier ones. No message runs out of attempts.
fn spec(rng: &mut StdRng) -> Arc<AgentSpec> {
    let spec = json!({
        "name": NAME,
        "command": "/bin/true",
        "args": [rng.random::<u32>().to_string()],
        "keyed": true,
        "replicas": 3,
        "autoscale": {"min": 0, "target": 3},
        "sleep_after_seconds": 1,
        "mailbox": {"ack_seconds": 1, "max_attempts": 1000},
        "update": {"settle_seconds": 0},
    });
    Arc::new(serde_json::from_value(spec).unwrap())
}
