//! The bank: a keyed agent that exercises commits, timers, sleep and autoscaling.
//!
//! Each key is an account. A transfer moves money to an account, either as a message or as the payload of a timer. Handlers choose
//! at random what to do with the money (`handler`), so a repeated delivery never yields the same commit. Operators start new chains
//! of transfers and update the spec (`operator`).
//!
//! A model follows the committed log. After each entry the total is unchanged, the balances and the open transfers are those of
//! the model, and no timer has fired early by log time. At the end every transfer has arrived and every replica is asleep.

pub mod handler;
pub mod operator;

use std::{collections::BTreeMap, time::Duration};

use quorate_consensus::Consensus;
use quorate_model::{
    AgentId, Timestamp,
    command::{Command, HubCommand, HubOp, Outcome, Principal, Reply},
    hub::{
        Address, Commit, CommitResult, HubCaller, HubError, HubResponse, Key, MailboxId, Message,
        OutgoingMessage, StateOwner, StateValue, TimerStart,
    },
};
use quorate_state::State;
use rand::{RngExt, rngs::StdRng};
use serde::{Deserialize, Serialize};

use crate::{messages::require, oracle::Verdict, world::Shared};

pub const BANK: AgentId = AgentId(1);
const NAME: &str = "bank";
const ACCOUNTS: [&str; 5] = ["ann", "bob", "eu/cy", "d@n", "eve"];
const OPENING_BALANCE: u64 = 1_000;

/// The bank's events in a run, counted.
#[derive(Debug, Default, Clone, Copy, Serialize, Deserialize)]
pub struct BankCounts {
    pub commits: u64,
    pub repeated: u64,
    pub refused: u64,
    pub redelivered: u64,
    pub fired: u64,
    pub cancelled: u64,
    /// How often the last replica fell asleep, a sleeping bank woke, and a bank that was awake got more replicas.
    pub slept: u64,
    pub woken: u64,
    pub scaled_up: u64,
}

/// The payload of a message or a timer.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Transfer {
    /// Also the id of its message, or the name of its timer.
    id: String,
    amount: u64,
    /// The greatest length of the chain of transfers that may follow it.
    hops: u32,
}

impl Transfer {
    fn parse(json: &[u8]) -> Self {
        serde_json::from_slice(json).expect("the bank has no other payloads")
    }

    fn to_json(&self) -> String {
        serde_json::to_string(self).unwrap()
    }

    fn to_any_account(&self, rng: &mut StdRng) -> OutgoingMessage {
        let key = ACCOUNTS[rng.random_range(0..ACCOUNTS.len())];
        let to = Address::Key(NAME.parse().unwrap(), key.parse().unwrap());
        OutgoingMessage::new(self.id.as_str(), to, self.to_json())
    }
}

/// The state of a key.
#[derive(Debug, Serialize, Deserialize)]
struct Account {
    balance: u64,
    /// The amounts of the timers that the account has set and not yet handled, by name.
    timers: BTreeMap<String, u64>,
}

impl Account {
    fn parse(state: &StateValue) -> Self {
        match state {
            StateValue::Inline(json) => serde_json::from_str(json).expect("only handlers write states"),
            _ => Self {
                balance: OPENING_BALANCE,
                timers: BTreeMap::new(),
            },
        }
    }
}

/// A transfer that was accepted and has not arrived.
struct Open {
    to: Key,
    transfer: Transfer,
    /// The due time of its timer, until that has fired.
    due: Option<Timestamp>,
}

/// The model of the bank.
#[derive(Default)]
pub struct Bank {
    pub counts: BankCounts,
    /// The last number that was used in an id.
    last_id: u64,
    balances: BTreeMap<Key, u64>,
    open: BTreeMap<String, Open>,
    /// The version that each commit has set, according to the log and according to the responses that handlers received.
    versions: BTreeMap<String, u64>,
    confirmed: Vec<(String, u64)>,
}

impl Bank {
    fn next_id(&mut self) -> String {
        self.last_id += 1;
        format!("t{}", self.last_id)
    }

    /// Takes the next committed command, with the states on both sides of it.
    pub fn take(&mut self, command: &Command, reply: &Reply, before: &State, after: &State) -> Verdict {
        if let (Command::Hub(HubCommand::Batch(ops)), Ok(Outcome::Errands(answers))) =
            (command, &reply.result)
        {
            for ((_, op), answer) in ops.iter().zip(answers) {
                let answer = answer.as_ref().ok_or_else(|| format!("{op:?} was not applied"))?;
                self.follow(op, answer, (before, after))?;
            }
        }
        let (was, is) = (awake(before), awake(after));
        self.counts.slept += u64::from(was > 0 && is == 0);
        self.counts.woken += u64::from(was == 0 && is > 0 && before.agent(BANK).is_some());
        self.counts.scaled_up += u64::from(was > 0 && is > was);
        self.check_firings(after)?;
        self.compare(after)
    }

    fn follow(
        &mut self,
        op: &HubOp,
        answer: &Result<HubResponse, HubError>,
        states: (&State, &State),
    ) -> Verdict {
        match (op, answer) {
            (HubOp::Send { posts, .. }, Ok(HubResponse::Sent(sent))) => {
                let new = posts.iter().zip(&sent.accepted).filter(|(_, ack)| !ack.repeated);
                new.for_each(|(post, _)| self.open_message(post));
            }
            (HubOp::Fetch(_), Ok(HubResponse::Fetched(fetched))) => {
                let again = fetched.deliveries.iter().filter(|one| one.deliveries > 1);
                self.counts.redelivered += again.count() as u64;
            }
            (HubOp::Commit { commit, .. }, Ok(HubResponse::Committed(result))) => {
                return self.commit(commit, result, states);
            }
            (HubOp::Commit { .. }, Err(_)) => self.counts.refused += 1,
            (_, Err(_)) => {}
            _ => return Err(format!("{op:?} is answered with {answer:?}")),
        }
        Ok(())
    }

    fn open_message(&mut self, post: &OutgoingMessage) {
        let to = post.to.key().expect("each message is for an account");
        self.open(to, Transfer::parse(&post.payload), None);
    }

    fn open(&mut self, to: &Key, transfer: Transfer, due: Option<Timestamp>) {
        let to = to.clone();
        self.open.insert(transfer.id.clone(), Open { to, transfer, due });
    }

    /// Closes a transfer, and returns its amount.
    fn close(&mut self, id: &str) -> Result<u64, String> {
        let open = self.open.remove(id);
        let open = open.ok_or_else(|| format!("transfer {id} takes effect twice"))?;
        Ok(open.transfer.amount)
    }

    fn commit(
        &mut self,
        commit: &Commit,
        result: &CommitResult,
        (before, after): (&State, &State),
    ) -> Verdict {
        let first = self.versions.insert(commit.id.to_string(), result.version);
        require(first == result.repeated.then_some(result.version), || {
            format!("a commit that set version {first:?} is answered with {result:?}")
        })?;
        if result.repeated {
            self.counts.repeated += 1;
            return Ok(());
        }
        let key = commit.key.as_ref().expect("each commit is for an account");
        let (mut credit, mut debit) = (0, 0);
        for number in &commit.ack {
            let message = waiting(before).find(|one| one.number == *number);
            let message = message.ok_or_else(|| format!("message {number} is acknowledged twice"))?;
            credit += self.close(&Transfer::parse(&message.post.payload).id)?;
        }
        for name in &commit.cancel_timers {
            credit += self.close(name)?;
            self.counts.cancelled += 1;
        }
        for post in &commit.send {
            debit += Transfer::parse(&post.payload).amount;
            self.open_message(post);
        }
        for timer in &commit.set_timers {
            let (Some(TimerStart::After(millis)), Some(json)) = (timer.start, &timer.payload) else {
                panic!("no handler sets {timer:?}");
            };
            let transfer = Transfer::parse(json.as_bytes());
            debit += transfer.amount;
            self.open(
                key,
                transfer,
                Some(after.now().after(Duration::from_millis(millis))),
            );
        }
        let balance = self.balances.entry(key.clone()).or_insert(OPENING_BALANCE);
        let new = (*balance + credit).checked_sub(debit);
        *balance = new.ok_or_else(|| format!("{key} is overdrawn by {commit:?}"))?;
        self.counts.commits += 1;
        Ok(())
    }

    /// Each new firing is of a timer that is set and due.
    fn check_firings(&mut self, state: &State) -> Verdict {
        for firing in waiting(state).filter_map(|message| message.timer.as_ref()) {
            let open = self.open.get_mut(firing.name.as_str());
            let open = open.ok_or_else(|| format!("{firing:?} waits, but was handled or cancelled"))?;
            if let Some(due) = open.due.take() {
                require(firing.due == due && due <= state.now(), || {
                    format!(
                        "a timer for {due:?} fires early, at {:?}: {firing:?}",
                        state.now()
                    )
                })?;
                self.counts.fired += 1;
            }
        }
        Ok(())
    }

    /// The state has all the money, and has it where the model does.
    fn compare(&self, state: &State) -> Verdict {
        let (mut balances, mut open) = (Vec::new(), Vec::new());
        for key in ACCOUNTS.map(|key| key.parse::<Key>().unwrap()) {
            let owner = StateOwner::Key(key.clone());
            let snapshot = state.key_store(BANK).map(|store| store.snapshot(&owner));
            let snapshot = snapshot.unwrap_or_default();
            let timers = snapshot.timers.iter().filter_map(|(_, one)| one.payload.as_ref());
            open.extend(timers.map(|json| (Transfer::parse(json.as_bytes()), key.clone(), true)));
            let messages = waiting(state).filter(|one| one.post.to.key() == Some(&key));
            open.extend(messages.map(|one| (Transfer::parse(&one.post.payload), key.clone(), false)));
            balances.push((key, Account::parse(&snapshot.state.value).balance));
        }
        let amounts = open.iter().map(|(transfer, ..)| transfer.amount);
        let total: u64 = amounts.chain(balances.iter().map(|(_, balance)| *balance)).sum();
        require(total == OPENING_BALANCE * ACCOUNTS.len() as u64, || {
            format!("the total is {total}: {balances:?} and {open:?}")
        })?;
        for (key, balance) in balances {
            let expected = self.balances.get(&key).copied().unwrap_or(OPENING_BALANCE);
            require(balance == expected, || {
                format!("{key} has {balance}, not {expected}")
            })?;
        }
        open.sort();
        let expected = self.open.values();
        let expected = expected.map(|one| (one.transfer.clone(), one.to.clone(), one.due.is_some()));
        let expected = Vec::from_iter(expected);
        require(open == expected, || {
            format!("the open transfers are {open:?}, not {expected:?}")
        })
    }

    /// Explains why the bank still has work, or is still awake without any.
    pub fn at_rest(&self, state: &State) -> Verdict {
        let (open, awake) = (Vec::from_iter(self.open.keys()), awake(state));
        require(open.is_empty() && awake == 0, || {
            format!("the bank has {awake} replicas awake for the transfers {open:?}")
        })
    }

    /// Each commit that was confirmed to a handler is in the log.
    pub fn finish(&self) -> Verdict {
        let mut confirmed = self.confirmed.iter();
        let lost = confirmed.find(|(id, version)| self.versions.get(id) != Some(version));
        require(lost.is_none(), || format!("a confirmed commit is lost: {lost:?}"))
    }
}

/// The messages in the bank's mailbox, including those that handlers hold.
fn waiting(state: &State) -> impl Iterator<Item = &Message> {
    let mailbox = state.mailbox(&MailboxId::Agent(BANK)).into_iter();
    mailbox.flat_map(|one| one.messages()).map(|message| &**message)
}

/// The number of the bank's replicas that are not asleep.
fn awake(state: &State) -> usize {
    let agent = state.agent(BANK).into_iter();
    agent
        .flat_map(|agent| agent.replica_ids().filter(|id| agent.wants(id.ordinal)))
        .count()
}

/// Proposes a command, and adds it to the trace. Returns `None` if the cluster did not answer.
async fn propose(world: &Shared, consensus: &Consensus, command: Command) -> Option<Reply> {
    let line = format!("m{} {command:?}", consensus.id());
    let reply = consensus.propose(Principal::Manager, None, command).await;
    world.borrow_mut().note(format!("{line} -> {reply:?}"));
    reply.ok()
}

/// Proposes one operation of the hub.
async fn call(
    world: &Shared,
    consensus: &Consensus,
    caller: HubCaller,
    op: HubOp,
) -> Option<Result<HubResponse, HubError>> {
    let command = Command::Hub(HubCommand::Batch(vec![(caller, op)]));
    match propose(world, consensus, command).await?.result {
        Ok(Outcome::Errands(mut answers)) => answers.pop()?,
        _ => None,
    }
}
