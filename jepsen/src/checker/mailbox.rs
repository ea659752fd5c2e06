//! Durable messages in inboxes: none is lost, each series stays in order, duplicates are marked, and the counts add up.
//!
//! A message has the id `SERIES.PLACE`. Its sender repeats it until it is accepted, and only then sends the next one, so the
//! places are the order in which a series was accepted. An inbox has one reader, which makes one call at a time.
//!
//! A call of a reader that has no answer may take effect at any later time. So an acknowledgement counts as an excuse from the
//! moment at which it was asked for, and as a fact only once it was answered. A deadline may end any attempt, also one whose
//! answer was lost. So any message may become a dead letter, but only with all its attempts used up.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::hub::{DeadReason, LetterCounts};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Findings, Validity, Verdict};
use crate::history::{Call, History, OpKind, calls};

/// A message as a reader got it: its id, its number, and whether it was marked as a duplicate.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Got(pub String, pub u64, pub bool);

/// The answer to a `receive` or an `ack`, which ask with the ids that they acknowledge.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Answer {
    /// What was handed out.
    pub messages: Vec<Got>,
    /// The acknowledged ones that the reader did not hold.
    pub unknown: Vec<String>,
}

/// What a `nack` asks for.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Refusal {
    /// The message.
    pub id: String,
    /// Seconds that its series rests.
    pub delay: u32,
    /// Whether it is to be a dead letter at once.
    pub dead: bool,
}

/// The answer to a `read`: an inbox in which nothing waits any more.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Remains {
    /// What the hub has counted.
    pub counts: LetterCounts,
    /// The dead letters: the id, the reason and the failed attempts of each.
    pub dead: Vec<(String, DeadReason, u32)>,
}

/// A value of the history. What is not understood counts as nothing, which other findings then show.
pub(super) fn read<T: DeserializeOwned + Default>(value: &Value) -> T {
    T::deserialize(value).unwrap_or_default()
}

fn series_and_place(id: &str) -> Option<(&str, u64)> {
    let (series, place) = id.rsplit_once('.')?;
    Some((series, place.parse().ok()?))
}

/// What is known of the sends of one message.
#[derive(Default)]
struct Sends<'a> {
    /// When the first one began that may have had an effect.
    possible_from: Option<u64>,
    accepted: Option<Call<'a>>,
}

/// What has happened in one inbox so far.
#[derive(Default)]
struct Inbox<'a> {
    sends: BTreeMap<&'a str, Sends<'a>>,
    /// The places of each series that were accepted, and that no later one has passed.
    open: BTreeMap<&'a str, BTreeSet<u64>>,
    /// The last answer that had each message.
    got: BTreeMap<String, Call<'a>>,
    /// The answer in which a later message came without this one.
    passed: BTreeMap<String, Call<'a>>,
    asked_to_ack: BTreeSet<String>,
    /// Those that an answered acknowledgement has left gone, and whether it was that one which took them out.
    gone: BTreeMap<String, (Call<'a>, bool)>,
    rejected: BTreeSet<String>,
    /// The dead letters in the end; none where the inbox was not read then.
    dead: Option<BTreeSet<String>>,
}

impl Inbox<'_> {
    fn is_excused(&self, id: &str) -> bool {
        self.asked_to_ack.contains(id) || self.dead.as_ref().is_none_or(|dead| dead.contains(id))
    }
}

struct Judge {
    lost: Findings,
    order: Findings,
    marks: Findings,
    origin: Findings,
    counts: Findings,
    max_attempts: u32,
    duplicates: u64,
    dead: usize,
}

/// Judges inboxes that allow so many attempts. A `send` without a key goes to all of them.
pub fn check(history: &History, workload: &str, max_attempts: u32) -> Vec<Verdict> {
    let calls = calls(history, workload);
    let findings = |what| Findings::new(workload, what);
    let mut judge = Judge {
        lost: findings("no accepted message is lost"),
        order: findings("each series stays in order"),
        marks: findings("duplicates are marked"),
        origin: findings("each message was sent, and has one number"),
        counts: findings("dead letters and counts add up"),
        max_attempts,
        duplicates: 0,
        dead: 0,
    };
    let names: BTreeSet<_> = calls
        .iter()
        .map(Call::key)
        .filter(|key| !key.is_empty())
        .collect();
    for name in names {
        let own = calls.iter().filter(|call| ["", name].contains(&call.key()));
        judge.inbox(&own.copied().collect::<Vec<_>>());
    }
    vec![
        judge.lost.verdict("accepted messages"),
        judge.order.verdict("deliveries"),
        with_count(judge.marks.verdict("deliveries"), "duplicates", judge.duplicates),
        judge.origin.verdict("answers and deliveries"),
        with_count(judge.counts.verdict("reads"), "dead letters", judge.dead as u64),
    ]
}

fn with_count(mut verdict: Verdict, what: &str, count: u64) -> Verdict {
    if verdict.validity == Validity::Valid {
        verdict.detail = format!("{}, with {count} {what}", verdict.detail);
    }
    verdict
}

impl Judge {
    fn inbox(&mut self, calls: &[Call<'_>]) {
        let mut inbox = Inbox::default();
        for call in calls.iter().filter(|call| call.f() == "send") {
            self.send(&mut inbox, call);
        }
        let reads = calls.iter().filter(|call| call.f() == "read");
        let reads: Vec<(_, Remains)> = reads
            .filter_map(|call| Some((call, read(call.answered()?))))
            .collect();
        if let Some((_, remains)) = reads.first() {
            inbox.dead = Some(remains.dead.iter().map(|(id, ..)| id.clone()).collect());
            self.dead += remains.dead.len();
        }
        for call in calls {
            match call.f() {
                "receive" | "ack" => self.receive(&mut inbox, call),
                "nack" => {
                    let refusal: Refusal = read(call.asked());
                    inbox.rejected.extend(refusal.dead.then_some(refusal.id));
                }
                _ => {}
            }
        }
        if let Some((call, _)) = reads.first() {
            self.none_is_lost(&inbox, call);
        }
        for (call, remains) in &reads {
            self.dead_letters(&inbox, call, remains);
            self.adds_up(&inbox, call, remains);
        }
    }

    fn send<'a>(&mut self, inbox: &mut Inbox<'a>, call: &Call<'a>) {
        let id = call.asked().as_str().unwrap_or_default();
        let sends = inbox.sends.entry(id).or_default();
        if call.kind() != OpKind::Fail {
            sends.possible_from.get_or_insert(call.begins());
        }
        if !call.is_ok() {
            return;
        }
        self.origin.looked();
        let first = sends.accepted.get_or_insert(*call);
        if first.answered() != call.answered() {
            self.origin
                .wrong(format!("{id} was accepted under two numbers"), &[first, call]);
        }
        if let Some((series, place)) = series_and_place(id) {
            inbox.open.entry(series).or_default().insert(place);
        }
    }

    /// The acknowledgements of a call come before what it hands out.
    fn receive<'a>(&mut self, inbox: &mut Inbox<'a>, call: &Call<'a>) {
        let acknowledged: Vec<String> = read(call.asked());
        inbox.asked_to_ack.extend(acknowledged.iter().cloned());
        let Some(answer) = call.answered().map(read::<Answer>) else {
            return;
        };
        for id in acknowledged {
            let was_held = !answer.unknown.contains(&id);
            inbox.gone.entry(id).or_insert((*call, was_held));
        }
        for (at, got) in answer.messages.iter().enumerate() {
            self.was_sent(inbox, call, got);
            self.in_order(inbox, call, &got.0, &answer.messages[..at]);
            self.is_marked(inbox, call, got);
        }
    }

    fn was_sent(&mut self, inbox: &Inbox<'_>, call: &Call<'_>, Got(id, number, _): &Got) {
        self.origin.looked();
        let sends = inbox.sends.get(id.as_str());
        let sends = sends.filter(|sends| sends.possible_from.is_some_and(|from| from < call.ends()));
        match sends.map(|sends| &sends.accepted) {
            None => self.origin.wrong(format!("{id} comes from nowhere"), &[call]),
            Some(Some(send)) if send.answered().and_then(Value::as_u64) != Some(*number) => {
                self.origin
                    .wrong(format!("{id} comes under another number"), &[send, call]);
            }
            Some(_) => {}
        }
    }

    /// An earlier message of its series stands before it in the same answer, or has left the inbox for good.
    fn in_order<'a>(&mut self, inbox: &mut Inbox<'a>, call: &Call<'a>, id: &str, before: &[Got]) {
        self.order.looked();
        if let Some(later) = inbox.passed.get(id) {
            self.order.wrong(
                format!("{id} comes after a later message of its series"),
                &[later, call],
            );
        }
        let Some((series, place)) = series_and_place(id) else {
            return;
        };
        let earlier = inbox
            .open
            .get(series)
            .into_iter()
            .flat_map(|open| open.range(..place));
        let earlier = earlier.map(|place| (*place, format!("{series}.{place}")));
        let absent: Vec<_> = earlier
            .filter(|(_, id)| before.iter().all(|got| got.0 != *id))
            .collect();
        for (place, earlier) in absent {
            if !inbox.is_excused(&earlier) {
                self.order.wrong(format!("{id} overtakes {earlier}"), &[call]);
            }
            inbox.open.get_mut(series).map(|open| open.remove(&place));
            inbox.passed.insert(earlier, *call);
        }
    }

    fn is_marked<'a>(&mut self, inbox: &mut Inbox<'a>, call: &Call<'a>, Got(id, _, duplicate): &Got) {
        self.marks.looked();
        if let Some(before) = inbox.got.insert(id.clone(), *call) {
            self.duplicates += 1;
            if !duplicate {
                self.marks
                    .wrong(format!("{id} comes again without a mark"), &[&before, call]);
            }
        }
        if let Some((ack, _)) = inbox.gone.get(id) {
            self.marks.wrong(
                format!("{id} comes again after it was acknowledged"),
                &[ack, call],
            );
        }
    }

    fn none_is_lost(&mut self, inbox: &Inbox<'_>, read: &Call<'_>) {
        for (id, sends) in &inbox.sends {
            let Some(send) = &sends.accepted else { continue };
            self.lost.looked();
            if !inbox.is_excused(id) {
                let what =
                    format!("{id} is lost: it was accepted, and is neither acknowledged nor a dead letter");
                self.lost.wrong(what, &[send, read]);
            }
        }
    }

    fn dead_letters(&mut self, inbox: &Inbox<'_>, call: &Call<'_>, remains: &Remains) {
        let mut listed = BTreeSet::new();
        for (id, reason, attempts) in &remains.dead {
            let has_cause = match reason {
                DeadReason::Attempts => *attempts == self.max_attempts,
                DeadReason::Rejected => inbox.rejected.contains(id),
                _ => false,
            };
            let wrong = if !listed.insert(id.clone()) {
                "is dead twice"
            } else if inbox
                .sends
                .get(id.as_str())
                .is_none_or(|sends| sends.possible_from.is_none())
            {
                "is dead, and was never sent"
            } else if inbox.gone.get(id).is_some_and(|(_, was_held)| *was_held) {
                "is dead, and was acknowledged"
            } else if !has_cause {
                "is dead without a cause"
            } else {
                continue;
            };
            self.counts.wrong(format!("{id} {wrong}"), &[call]);
        }
        if inbox.dead.as_ref() != Some(&listed) {
            self.counts
                .wrong("two managers list different dead letters", &[call]);
        }
    }

    fn adds_up(&mut self, inbox: &Inbox<'_>, call: &Call<'_>, Remains { counts, dead }: &Remains) {
        self.counts.looked();
        let sends = || inbox.sends.values();
        let least = sends().filter(|sends| sends.accepted.is_some()).count() as u64;
        let most = sends().filter(|sends| sends.possible_from.is_some()).count() as u64;
        let dead = dead.len() as u64;
        let adds_up = counts.dead_lettered == dead && counts.accepted == counts.acknowledged + dead;
        if !adds_up || !(least..=most).contains(&counts.accepted) {
            let what =
                format!("{least} to {most} were accepted and {dead} are dead, but the hub has {counts:?}");
            self.counts.wrong(what, &[call]);
        }
    }
}
