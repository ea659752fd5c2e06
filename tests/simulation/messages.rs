//! Messages: what operators send and receive, and what must hold of it.
//!
//! Each manager has an operator, who sends one series to two inboxes and to a topic of both, and reads from either. It repeats
//! a message until it is accepted. It drops answers, refuses messages and lets deadlines pass, which the leader's loop ends.
//!
//! A model of the inboxes follows the replay of the committed log. What operators were told must stand in that log.

use std::{collections::BTreeMap, time::Duration};

use quorate_consensus::Consensus;
use quorate_model::{
    Name, Revision, TokenId,
    command::{Command, HubCommand, HubOp, Outcome, Principal, Reply},
    hub::{
        Address, DeadReason, Delivery, Disposition as Settlement, Fetch, HubCaller, HubResponse, MailboxId,
        MailboxPolicy, OutgoingMessage, SendAck,
    },
};
use quorate_state::State;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::{oracle::Verdict, world::Shared};

const INBOXES: [&str; 2] = ["left", "right"];
const TOPIC: &str = "news";
const ATTEMPTS: u32 = 2;

/// The longest that an operator pauses, in milliseconds.
const PAUSE: u64 = 100;

/// What happened to messages in a run, counted.
#[derive(Debug, Default, Clone, Copy, Serialize, Deserialize)]
pub struct MessageCounts {
    pub accepted: u64,
    pub repeated: u64,
    pub duplicates: u64,
    pub acknowledged: u64,
    pub dead: u64,
    pub ticks: u64,
}

/// A message in an inbox, as the model has it.
struct Letter {
    post: OutgoingMessage,
    deliveries: u32,
    /// Whether a reader has asked for its death.
    rejected: bool,
}

/// The messages of a run. All their chance comes from `rng`, so that a run without them draws what it always drew.
pub struct Messages {
    pub rng: StdRng,
    pub counts: MessageCounts,
    /// How many operators there have been. Each has a series of its own.
    operators: u64,
    /// The number of each id.
    numbers: BTreeMap<String, u64>,
    /// What waits, by its inbox and its number.
    letters: BTreeMap<(MailboxId, u64), Letter>,
    /// The number of the last dead letter.
    last_dead: Option<u64>,
    /// What the log answers to each batch.
    answers: BTreeMap<Revision, Reply>,
    told: Vec<Reply>,
}

fn name(inbox: &str) -> Name {
    inbox.parse().unwrap()
}

fn id_of(inbox: &str) -> MailboxId {
    MailboxId::Inbox(name(inbox))
}

pub fn require(holds: bool, wrong: impl FnOnce() -> String) -> Verdict {
    holds.then_some(()).ok_or_else(wrong)
}

impl Messages {
    pub fn new(seed: u64) -> Self {
        Self {
            rng: StdRng::seed_from_u64(seed ^ 0x6d61_696c),
            counts: MessageCounts::default(),
            operators: 0,
            numbers: BTreeMap::new(),
            letters: BTreeMap::new(),
            last_dead: None,
            answers: BTreeMap::new(),
            told: Vec::new(),
        }
    }

    /// Takes the next committed command, with the state after it.
    pub fn take(&mut self, command: &Command, reply: &Reply, after: &State) -> Verdict {
        let Command::Hub(command) = command else {
            return Ok(());
        };
        match (command, &reply.result) {
            (HubCommand::Batch(ops), Ok(Outcome::Errands(answers))) => {
                self.answers.insert(reply.revision, reply.clone());
                ops.iter()
                    .for_each(|(caller, op)| self.note_rejections(caller, op));
                // A fetch ends the deadlines that are due before it hands anything out.
                self.bury(after)?;
                for ((caller, op), answer) in ops.iter().zip(answers) {
                    let Some(Ok(answer)) = answer else {
                        return Err(format!("{op:?} is answered with {answer:?}"));
                    };
                    self.follow(caller, op, answer)?;
                }
            }
            (HubCommand::Batch(_), other) => return Err(format!("a batch is answered with {other:?}")),
            _ => {
                self.counts.ticks += u64::from(*command == HubCommand::Tick);
                self.bury(after)?;
            }
        }
        self.compare(after)
    }

    fn note_rejections(&mut self, caller: &HubCaller, op: &HubOp) {
        if let HubOp::Settle(numbers, Settlement::Nack { dead: true, .. }) = op {
            for number in numbers {
                let letter = self.letters.entry((inbox_of(caller), *number));
                letter.and_modify(|letter| letter.rejected = true);
            }
        }
    }

    /// Each new dead letter has waited until now, and has a cause.
    fn bury(&mut self, state: &State) -> Verdict {
        for dead in state.dead_letters(self.last_dead) {
            let letter = self.letters.remove(&(dead.mailbox.clone(), dead.message.number));
            let has_cause = letter.is_some_and(|letter| match dead.reason {
                DeadReason::Attempts => dead.attempts == ATTEMPTS && letter.deliveries >= ATTEMPTS,
                DeadReason::Rejected => letter.rejected,
                DeadReason::Expired
                | DeadReason::MailboxRemoved
                | DeadReason::PayloadLost
                | DeadReason::MailboxFull => false,
            });
            require(has_cause, || format!("dead without a cause: {dead:?}"))?;
            self.last_dead = Some(dead.number);
            self.counts.dead += 1;
        }
        Ok(())
    }

    fn follow(&mut self, caller: &HubCaller, op: &HubOp, answer: &HubResponse) -> Verdict {
        match (op, answer) {
            (HubOp::Send { posts, .. }, HubResponse::Sent(sent)) if sent.accepted.len() == posts.len() => {
                let mut each = posts.iter().zip(&sent.accepted);
                each.try_for_each(|(post, accepted)| self.accept(post, accepted))
            }
            (HubOp::Fetch(fetch), HubResponse::Fetched(fetched)) => {
                self.acknowledge(&inbox_of(caller), &fetch.ack, &fetched.unknown)?;
                let mut each = fetched.deliveries.iter().enumerate();
                each.try_for_each(|(at, one)| self.deliver(&inbox_of(caller), one, &fetched.deliveries[..at]))
            }
            (HubOp::Settle(numbers, Settlement::Ack), HubResponse::Fetched(settled)) => {
                self.acknowledge(&inbox_of(caller), numbers, &settled.unknown)
            }
            (HubOp::Settle(..), HubResponse::Fetched(_)) => Ok(()),
            _ => Err(format!("{op:?} is answered with {answer:?}")),
        }
    }

    /// A repeat gets the first answer, and has no effect.
    fn accept(&mut self, post: &OutgoingMessage, accepted: &SendAck) -> Verdict {
        let first = self.numbers.insert(post.id.to_string(), accepted.number);
        let is_right = first == accepted.repeated.then_some(accepted.number);
        require(is_right, || {
            format!("after the number {first:?} comes {accepted:?}")
        })?;
        self.counts.repeated += u64::from(accepted.repeated);
        let is_meant = |inbox: &&str| post.to.name().is_none_or(|to| to.as_str() == *inbox);
        for inbox in INBOXES.into_iter().filter(is_meant).filter(|_| first.is_none()) {
            let (post, deliveries, rejected) = (post.clone(), 0, false);
            self.letters.insert(
                (id_of(inbox), accepted.number),
                Letter {
                    post,
                    deliveries,
                    rejected,
                },
            );
            self.counts.accepted += 1;
        }
        Ok(())
    }

    /// An acknowledgement counts however late it is, as long as its letter is there.
    fn acknowledge(&mut self, inbox: &MailboxId, numbers: &[u64], unknown: &[u64]) -> Verdict {
        for number in numbers {
            let waited = self.letters.remove(&(inbox.clone(), *number)).is_some();
            require(waited != unknown.contains(number), || {
                format!("of the acknowledged {numbers:?}, {unknown:?} are called unknown")
            })?;
            self.counts.acknowledged += u64::from(waited);
        }
        Ok(())
    }

    /// All earlier letters of its series that still wait stand before it in the same answer.
    fn deliver(&mut self, inbox: &MailboxId, delivery: &Delivery, before: &[Delivery]) -> Verdict {
        let (number, post) = (delivery.message.number, &delivery.message.post);
        for ((_, earlier), letter) in self.letters.range((inbox.clone(), 0)..(inbox.clone(), number)) {
            let is_ahead =
                letter.post.key != post.key || before.iter().any(|one| one.message.number == *earlier);
            require(is_ahead, || format!("{} overtakes {}", post.id, letter.post.id))?;
        }
        let letter = self.letters.get_mut(&(inbox.clone(), number));
        let letter = letter.filter(|letter| letter.post == *post);
        let letter = letter.ok_or_else(|| format!("{} comes from nowhere", post.id))?;
        letter.deliveries += 1;
        self.counts.duplicates += u64::from(letter.deliveries > 1);
        require(delivery.deliveries == letter.deliveries, || {
            let (id, real, told) = (&post.id, letter.deliveries, delivery.deliveries);
            format!("delivery {real} of {id} is marked as delivery {told}")
        })
    }

    /// The state has the letters and the counts of the model.
    fn compare(&self, state: &State) -> Verdict {
        let mut waiting = Vec::new();
        for (id, mailbox) in state.mailboxes(MailboxId::FIRST) {
            waiting.extend(mailbox.messages().map(|message| (id.clone(), message.number)));
        }
        if !waiting.iter().eq(self.letters.keys()) {
            let lost = self.letters.keys().find(|key| !waiting.contains(key));
            return Err(lost.map_or_else(
                || format!("too much waits: {waiting:?}"),
                |key| format!("{key:?} is lost"),
            ));
        }
        let (hub, own) = (state.hub_totals().counts, self.counts);
        let counted = (hub.accepted, hub.redelivered, hub.acknowledged, hub.dead_lettered);
        require(
            counted == (own.accepted, own.duplicates, own.acknowledged, own.dead),
            || format!("the hub counts {hub:?}, and the model {own:?}"),
        )
    }

    /// All that operators were told stands in the log.
    pub fn finish(&self) -> Verdict {
        let lost = self
            .told
            .iter()
            .find(|told| self.answers.get(&told.revision) != Some(told));
        lost.map_or(Ok(()), |lost| Err(format!("told, and not in the log: {lost:?}")))
    }
}

fn inbox_of(caller: &HubCaller) -> MailboxId {
    match caller {
        HubCaller::Operator {
            inbox: Some(name), ..
        } => MailboxId::Inbox(name.clone()),
        other => panic!("{other:?} reads no inbox"),
    }
}

struct Operator {
    world: Shared,
    consensus: Consensus,
    rng: StdRng,
    series: String,
    sent: u64,
    /// What it sends again until it is accepted.
    undecided: Vec<OutgoingMessage>,
    /// For each inbox the cursor of the last answer, and what is to be acknowledged.
    reading: [(u64, Vec<u64>); 2],
}

/// The operator of one manager.
pub async fn operate(world: Shared, consensus: Consensus, rng: StdRng) {
    let series = {
        let mut here = world.borrow_mut();
        here.messages().operators += 1;
        format!("s{}", here.messages().operators)
    };
    let (sent, undecided, reading) = Default::default();
    let mut operator = Operator {
        world,
        consensus,
        rng,
        series,
        sent,
        undecided,
        reading,
    };
    loop {
        sleep(Duration::from_millis(operator.rng.random_range(1..=PAUSE))).await;
        if !operator.world.borrow().quiet {
            operator.step().await;
        }
    }
}

impl Operator {
    async fn step(&mut self) {
        let is_absent = |inbox: &&str| self.consensus.objects().mailbox(&id_of(inbox)).is_none();
        if let Some(inbox) = INBOXES.into_iter().find(is_absent) {
            self.propose(HubCommand::PutInbox {
                name: name(inbox),
                subscribe: vec![TOPIC.parse().unwrap()],
                policy: MailboxPolicy {
                    ack_seconds: 1,
                    max_attempts: ATTEMPTS,
                    ..MailboxPolicy::default()
                },
            })
            .await;
        } else if self.rng.random_bool(0.3) {
            self.send().await;
        } else {
            self.receive().await;
        }
    }

    async fn propose(&self, command: HubCommand) -> Option<Reply> {
        let told = self
            .consensus
            .propose(Principal::Manager, None, Command::Hub(command))
            .await;
        let line = format!(
            "m{} {} -> {:?}",
            self.consensus.id(),
            self.series,
            told.as_ref().map(|it| it.revision)
        );
        self.world.borrow_mut().note(line);
        told.ok()
    }

    async fn run(&self, inbox: Option<&str>, op: HubOp) -> Option<HubResponse> {
        let (token, inbox) = (TokenId(1), inbox.map(name));
        let reply = self
            .propose(HubCommand::Batch(vec![(
                HubCaller::Operator { token, inbox },
                op,
            )]))
            .await?;
        self.world.borrow_mut().messages().told.push(reply.clone());
        match reply.result {
            Ok(Outcome::Errands(mut answers)) => answers.pop()??.ok(),
            _ => None,
        }
    }

    async fn send(&mut self) {
        for _ in self.undecided.len()..self.rng.random_range(1..=3) {
            let to = match INBOXES.get(self.rng.random_range(0..3)) {
                Some(inbox) => Address::Inbox(name(inbox)),
                None => Address::Topic(TOPIC.parse().unwrap()),
            };
            self.sent += 1;
            let id = format!("{}.{}", self.series, self.sent);
            let key = Some(self.series.as_str().into());
            self.undecided.push(OutgoingMessage {
                key,
                ..OutgoingMessage::new(id.as_str(), to, id.clone())
            });
        }
        let (posts, stored) = (self.undecided.clone(), Revision::MAX);
        if self.run(None, HubOp::Send { posts, stored }).await.is_some() && self.rng.random_bool(0.9) {
            self.undecided.clear();
        }
    }

    async fn receive(&mut self) {
        let which = self.rng.random_range(0..INBOXES.len());
        let (inbox, (cursor, ack)) = (Some(INBOXES[which]), self.reading[which].clone());
        // All operators have one token, so a cursor takes away what the others hold. Without one deadlines pass.
        let (max, after) = (
            self.rng.random_range(1..=8),
            self.rng.random_bool(0.1).then_some(cursor),
        );
        let Some(HubResponse::Fetched(fetched)) =
            self.run(inbox, HubOp::Fetch(Fetch { ack, max, after })).await
        else {
            return;
        };
        self.reading[which] = (fetched.cursor.unwrap_or(cursor), Vec::new());
        let mut numbers: Vec<_> = fetched.deliveries.iter().map(|one| one.message.number).collect();
        if numbers.is_empty() {
            return;
        }
        let nack = |delay_seconds, dead| Settlement::Nack {
            delay_seconds,
            dead,
            reason: "refused".into(),
        };
        let settlement = match self.rng.random_range(0..20) {
            0 | 1 => return,
            2..=4 => nack(0, false),
            5 => nack(1, false),
            6 => nack(0, true),
            7..=10 => Settlement::Ack,
            _ => return self.reading[which].1 = numbers,
        };
        if settlement != Settlement::Ack {
            numbers.truncate(1);
        }
        self.run(inbox, HubOp::Settle(numbers, settlement)).await;
    }
}
