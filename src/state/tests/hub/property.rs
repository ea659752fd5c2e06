//! Property tests: arbitrary hub calls and placement changes agree with a simple model, and a snapshot is equivalent to the log.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
};

use proptest::prelude::*;
use serde_json::json;

use super::fixture::*;
use crate::{
    command::{HubCommand, HubOp},
    model::hub::{
        Commit, DeadReason, Delivery, Disposition, HubCaller, HubErrorKind, HubResponse, MessagePriority,
        OrderingKey, OutgoingMessage, Sender,
    },
    tests::{
        property::{fitting::one_of, sampling::run_until_covered},
        *,
    },
};

const ACK_MILLIS: u64 = 5_000;
const MAX_ATTEMPTS: u32 = 2;
const MAX_MESSAGES: u64 = 8;

/// A message for `a2` that was accepted, and is neither acknowledged nor purged.
#[derive(Debug)]
struct Letter {
    post: OutgoingMessage,
    /// Whether it is in the mailbox of a replica, and its series there.
    series: (bool, OrderingKey),
    due: u64,
    deliveries: u32,
    /// Who surely holds it, and until when.
    held: Option<(HubCaller, u64)>,
}

#[derive(Debug, Default)]
struct Model {
    letters: BTreeMap<u64, Letter>,
    /// All processes that have called, with the cursors of their last answers.
    callers: Vec<(HubCaller, Option<u64>)>,
    /// Tells the processes of a placement apart.
    crashes: u64,
    reached: BTreeSet<String>,
}

/// By the placements alone.
fn acts(state: &State, caller: &HubCaller) -> bool {
    let HubCaller::Replica { stamp, .. } = caller else {
        return true;
    };
    let active = state
        .placement(stamp.placement)
        .and_then(|one| state.active(one.replica));
    active.is_some_and(|one| (one.id, one.epoch) == (stamp.placement, stamp.epoch))
}

/// The messages of those that are not receipts.
fn dead_numbers(state: &State) -> BTreeSet<u64> {
    let messages = state.dead_letters(None).map(|dead| &dead.message);
    messages
        .filter(|one| one.sender != Sender::Cluster)
        .map(|one| one.number)
        .collect()
}

fn any_post(pick: u64, id: u64) -> OutgoingMessage {
    let to = ["a2", "a2", "topic:t", "a2/1"][(pick % 4) as usize];
    post_with(&id.to_string(), to, |post| {
        post.key = (pick % 5 < 1).then(|| "k".into());
        post.ttl_seconds = Some(if pick % 7 < 1 { 3 } else { 600 });
        post.delay_seconds = if pick % 11 < 1 { 4 } else { 0 };
        post.priority = if pick % 13 < 1 {
            MessagePriority::High
        } else {
            MessagePriority::Normal
        };
    })
}

impl Model {
    /// A command about what is there. `pick` makes its choices.
    fn command(&mut self, bench: &StateFixture, kind: u8, pick: u64) -> Option<Command> {
        let (state, way) = (&bench.state, pick / 2);
        let process = |agent, ordinal| {
            state.active(ReplicaId {
                ordinal,
                ..replica(agent)
            })?;
            Some(bench.process(agent, ordinal))
        };
        self.crashes += u64::from(kind == 0);
        let receiver = process(2, 1 + (pick % 2) as u32).map(|one| started_at(&one, self.crashes));
        let known = self
            .letters
            .iter()
            .filter(|(_, one)| one.deliveries > 0 || pick % 9 < 1);
        let some = Vec::from_iter(one_of(known.map(|(number, _)| *number), way));
        let dead = Vec::from_iter(one_of(state.dead_letters(None).map(|dead| dead.number), way));
        let call = |caller, op| Command::Hub(HubCommand::Batch(vec![(caller, op)]));
        Some(match kind {
            0..=5 => {
                let last = self
                    .callers
                    .iter()
                    .rfind(|(caller, _)| Some(caller) == receiver.as_ref());
                let after = last.and_then(|(_, cursor)| *cursor).filter(|_| kind != 1);
                let ack = if kind == 2 { &some[..] } else { &[] };
                call(receiver?, fetching(ack, 1 + (way % 3) as u32, after.or(Some(0))))
            }
            6..=9 => call(operator(None), sending(vec![any_post(pick, bench.revision)])),
            10 => {
                let post = OutgoingMessage {
                    receipts: true,
                    ..any_post(pick, way % 4)
                };
                call(process(1, 1)?, sending(vec![post]))
            }
            11 | 12 => {
                let all = [
                    Disposition::Ack,
                    Disposition::Extend,
                    nack(0, false),
                    nack(3, false),
                    nack(0, true),
                ];
                call(receiver?, HubOp::Settle(some, one_of(all, way / 8)?))
            }
            13 => {
                let fenced = self.callers.iter().filter(|(caller, _)| !acts(state, caller));
                call(one_of(fenced, way)?.0.clone(), fetching(&some, 9, None))
            }
            14 => Command::Hub(HubCommand::Tick),
            15 if pick % 3 < 1 => Command::Hub(HubCommand::Purge(dead)),
            15 => Command::Hub(HubCommand::Resend(dead)),
            16 => one_of(bench.owed(), pick).unwrap_or_else(|| bench.placing()),
            21 => {
                let commit = Box::new(Commit {
                    id: bench.revision.to_string().into(),
                    ack: vec![*some.first()?],
                    ..Commit::default()
                });
                let stored = Vec::new();
                call(receiver?, HubOp::Commit { commit, stored })
            }
            _ => crate::tests::property::migrations::command(
                bench,
                &[],
                (pick % u64::from(crate::tests::property::migrations::KINDS)) as u8,
                pick / 34,
            )?,
        })
    }

    fn follow(&mut self, (before, after): (&State, &State), command: &Command, outcome: &Outcome) {
        let gone = || Vec::from_iter(dead_numbers(before).difference(&dead_numbers(after)).copied());
        match (command, outcome) {
            (Command::Hub(HubCommand::Batch(calls)), Outcome::Errands(answers)) => {
                let ((caller, op), answer) = (&calls[0], answers[0].clone().unwrap());
                let fenced = answer.as_ref().is_err_and(|why| why.kind == HubErrorKind::Fenced);
                assert!(fenced || acts(before, caller), "{caller:?}");
                match answer {
                    Ok(answer) => self.answered(after, caller, op, answer),
                    Err(why) => drop(self.reached.insert(format!("{:?}", why.kind))),
                }
            }
            (Command::Hub(HubCommand::Purge(_)), _) => {
                gone().iter().for_each(|number| drop(self.letters.remove(number)))
            }
            (Command::Hub(HubCommand::Resend(_)), _) => {
                for number in gone() {
                    let letter = self.letters.get_mut(&number).unwrap();
                    (letter.due, letter.held) = (after.now().0, None);
                    self.reached.insert("Resent".into());
                }
            }
            _ => {}
        }
    }

    fn answered(&mut self, state: &State, caller: &HubCaller, op: &HubOp, answer: HubResponse) {
        match (op, answer) {
            (HubOp::Send { posts, .. }, HubResponse::Sent(sent)) => {
                self.reached
                    .extend(sent.refusal.map(|why| format!("{:?}", why.kind)));
                for one in sent
                    .accepted
                    .iter()
                    .filter(|one| !one.repeated && one.recipients > 0)
                {
                    let (post, sender) = (posts[0].clone(), state.resolve_caller(caller).unwrap().sender);
                    let letter = Letter {
                        series: (post.to.to_string() == "a2/1", OrderingKey::of(sender, &post)),
                        due: state.now().0 + u64::from(post.delay_seconds) * 1_000,
                        post,
                        deliveries: 0,
                        held: None,
                    };
                    assert!(self.letters.insert(one.number, letter).is_none());
                }
            }
            (HubOp::Fetch(fetch), HubResponse::Fetched(fetched)) => {
                self.acknowledged(&fetch.ack, &fetched.unknown);
                if fetch.after == Some(0) {
                    self.lets_go(state, caller);
                }
                assert!(fetched.deliveries.len() <= fetch.max as usize);
                self.delivered(state, caller, &fetched.deliveries);
                self.callers
                    .push((caller.clone(), fetched.cursor.or(fetch.after)));
            }
            (HubOp::Settle(numbers, Disposition::Ack), HubResponse::Fetched(settled)) => {
                self.acknowledged(numbers, &settled.unknown)
            }
            (HubOp::Commit { commit, .. }, HubResponse::Committed(_)) => {
                let held = &self.letters[&commit.ack[0]].held;
                assert!(
                    held.iter().all(|(by, _)| by == caller),
                    "{caller:?} commits for {held:?}"
                );
                self.acknowledged(&commit.ack, &[]);
                self.reached.insert("Committed".into());
            }
            (HubOp::Settle(_, Disposition::Nack { .. }), _) => self.lets_go(state, caller),
            _ => {}
        }
    }

    /// The replica of this process may have given back all that it held.
    fn lets_go(&mut self, state: &State, caller: &HubCaller) {
        let sender = |caller: &HubCaller| state.resolve_caller(caller).ok().map(|who| who.sender);
        for letter in self.letters.values_mut() {
            letter.held.take_if(|(by, _)| sender(by) == sender(caller));
        }
    }

    fn acknowledged(&mut self, numbers: &[u64], unknown: &[u64]) {
        for number in numbers.iter().filter(|number| !unknown.contains(number)) {
            assert!(self.letters.remove(number).unwrap().deliveries > 0);
            self.reached.insert("Acknowledged".into());
        }
    }

    fn delivered(&mut self, state: &State, caller: &HubCaller, deliveries: &[Delivery]) {
        let (now, dead, mut so_far) = (state.now().0, dead_numbers(state), BTreeSet::new());
        for delivery in deliveries {
            let number = delivery.message.number;
            let series = self.letters[&number].series;
            let others = self
                .letters
                .iter()
                .filter(|(other, _)| !dead.contains(*other) && !so_far.contains(*other));
            for (other, letter) in others.filter(|(_, letter)| letter.series == series) {
                assert!(
                    *other >= number || letter.due > now,
                    "{number} has overtaken {other}"
                );
                let is_held = letter
                    .held
                    .as_ref()
                    .is_some_and(|(by, until)| *until > now && acts(state, by));
                assert!(!is_held, "{number} is handed out while {letter:?} is held");
            }
            let letter = self.letters.get_mut(&number).unwrap();
            let expires = letter.due + u64::from(letter.post.ttl_seconds.unwrap()) * 1_000;
            assert!((letter.due..expires).contains(&now), "{letter:?} at {now}");
            assert!(delivery.attempts <= letter.deliveries.min(MAX_ATTEMPTS - 1));
            assert!(delivery.attempts == 0 || deliveries.len() == 1, "{deliveries:?}");
            (letter.deliveries, letter.held) =
                (letter.deliveries + 1, Some((caller.clone(), now + ACK_MILLIS)));
            assert_eq!(
                (delivery.deliveries, &delivery.message.post),
                (letter.deliveries, &letter.post)
            );
            so_far.insert(number);
        }
    }

    /// Each letter waits or is dead, and no mailbox is over its bound.
    fn agrees_with(&mut self, state: &State) {
        let mut there = Vec::from_iter(dead_numbers(state));
        for (_, mailbox) in state.mailboxes_of(AgentId(2)) {
            there.extend(mailbox.messages().map(|one| one.number));
            assert!(mailbox.usage().messages <= MAX_MESSAGES);
        }
        there.sort_unstable();
        assert_eq!(there, Vec::from_iter(self.letters.keys().copied()));
        for dead in state.dead_letters(None) {
            assert!(dead.reason != DeadReason::Attempts || dead.attempts == MAX_ATTEMPTS);
            self.reached.insert(format!("{:?}", dead.reason));
        }
    }
}

fn one_run(entries: Vec<(u8, u64, u64)>, cut: usize) -> BTreeSet<String> {
    let mailbox = json!({"ack_seconds": ACK_MILLIS / 1_000, "max_attempts": MAX_ATTEMPTS, "max_messages": MAX_MESSAGES});
    let policy = ["exclusive", "at_least_once"][cut % 2];
    let fields = json!({"subscribe": ["t"], "mailbox": mailbox, "on_disconnect": policy});
    let (mut bench, mut model) = (StateFixture::with_hub(&[2, 3], fields), Model::default());
    let mut restored = None;
    for (at, (kind, pick, seconds)) in entries.into_iter().enumerate() {
        if at == cut {
            let state = State::read_from(&*crate::tests::property::invariants::bytes(&bench.state)).unwrap();
            restored = Some(StateFixture {
                state,
                unchecked: true,
                ..StateFixture::default()
            });
        }
        bench.revision += seconds * 1_000;
        let Some(command) = model.command(&bench, kind, pick) else {
            continue;
        };
        let before = bench.state.clone();
        let reply = bench.reply(None, command.clone());
        if let Some(restored) = &mut restored {
            restored.revision = bench.revision - 1;
            assert_eq!(restored.reply(None, command.clone()), reply);
        }
        crate::tests::property::invariants::check_entry(&before, &bench.state, &command, &reply);
        if let Ok(outcome) = &reply.result {
            model.follow((&before, &bench.state), &command, outcome);
        }
        model.agrees_with(&bench.state);
    }
    assert!(restored.is_none_or(
        |restored| crate::tests::property::invariants::bytes(&restored.state)
            == crate::tests::property::invariants::bytes(&bench.state)
    ));
    model.reached
}

#[test]
fn any_calls_among_any_moves_lose_nothing_and_keep_the_order() {
    let reached = RefCell::new(BTreeSet::new());
    let seconds = prop_oneof![6 => Just(0), 3 => 1..3u64, 1 => Just(6)];
    let entries = proptest::collection::vec((0..22u8, 0..2_000_000u64, seconds), 1..200);
    let run = |(entries, cut)| {
        let more = one_run(entries, cut);
        reached.borrow_mut().extend(more);
        Ok(())
    };
    let words = [
        "Acknowledged",
        "Attempts",
        "Committed",
        "Expired",
        "Fenced",
        "MailboxFull",
        "NotHeld",
        "Rejected",
        "Resent",
    ];
    let coverage = || {
        let is_complete = words.iter().all(|word| reached.borrow().contains(*word));
        is_complete.then_some(()).ok_or_else(|| format!("{reached:?}"))
    };
    run_until_covered(80, &(entries, 0..80usize), run, coverage);
}
