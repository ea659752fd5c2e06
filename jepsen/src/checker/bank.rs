//! The bank: the total is conserved, and every order, transfer and timer takes effect exactly once.
//!
//! Two faults destroy data, and excuse only that data. A restore may undo the orders that overlap it. It excuses nothing else, because
//! a backup has each commit completely or not at all. `blob-all` excuses the credits and the states whose blobs it has destroyed.

use std::collections::BTreeMap;

use serde::Serialize;

use super::backlog::{destroyed_blobs, overlaps, restores, unproven_if};
use super::{Findings, Verdict};
use crate::history::{Call, History, OpKind, Window, calls};
use crate::teller::{Account, Transfer};

/// Both clocks are rounded down to milliseconds.
const ROUNDING_MILLIS: u64 = 2;

/// The changes of the agent that a run must include.
const CHANGES: [&str; 4] = ["migrate", "scale", "sleep", "wake"];

type Accounts = BTreeMap<String, Account>;

/// The accounts at the end, and the first bytes of the blobs that were destroyed on all managers.
struct Books {
    accounts: Accounts,
    destroyed: Vec<Vec<u8>>,
}

impl Books {
    fn was_lost(&self, key: &str) -> bool {
        self.accounts.get(key).is_some_and(|account| account.was_lost)
    }

    fn was_destroyed(&self, content: &impl Serialize) -> bool {
        let bytes = serde_json::to_vec(content).unwrap_or_default();
        self.destroyed.iter().any(|head| bytes.starts_with(head))
    }

    /// How often each transfer was debited from its sender, and credited to the account that recorded the credit.
    fn transfers(&self) -> BTreeMap<Transfer, (u32, u32)> {
        let mut counts = BTreeMap::<_, (u32, u32)>::new();
        for (key, account) in &self.accounts {
            for debit in &account.debits {
                counts.entry(debit.clone()).or_default().0 += 1;
            }
            for credit in &account.credits {
                let to = key.clone();
                counts.entry(Transfer { to, ..credit.clone() }).or_default().1 += 1;
            }
        }
        counts
    }

    /// The transfer's share of the total, if one of its two halves was destroyed.
    fn excused(&self, transfer: &Transfer, counts: (u32, u32)) -> Option<i64> {
        match counts {
            (1, 0) if self.was_lost(&transfer.to) || self.was_destroyed(transfer) => Some(-transfer.amount),
            (0, 1) if self.was_lost(&transfer.from) => Some(transfer.amount),
            _ => None,
        }
    }
}

/// Judges the accounts that were read at the end. Without them, the first four verdicts are unknown.
pub fn check(history: &History, workload: &str) -> [Verdict; 5] {
    let calls = calls(history, workload);
    let audits: Vec<_> = calls
        .iter()
        .filter(|call| call.f() == "audit" && call.is_ok())
        .collect();
    let read = audits.first().and_then(|audit| audit.answered());
    let read = read.and_then(|read| {
        serde_json::from_value::<BTreeMap<String, Option<Account>>>(read["accounts"].clone()).ok()
    });
    let accounts = read
        .into_iter()
        .flatten()
        .map(|(key, account)| (key, account.unwrap_or_default()));
    let books = Books {
        accounts: accounts.collect(),
        destroyed: destroyed_blobs(history),
    };
    let has_true_clocks = !history.ops.iter().any(|op| op.f.contains("clock"));
    [
        total(&books, &audits, workload),
        orders(&books, &calls, &restores(history), workload),
        transfers(&books, workload),
        timers(&books.accounts, has_true_clocks, workload),
        changes(&calls, workload),
    ]
}

fn total(books: &Books, audits: &[&Call<'_>], workload: &str) -> Verdict {
    let mut findings = Findings::new(workload, "the total is conserved");
    for (key, account) in &books.accounts {
        findings.looked();
        if account.was_lost && !books.was_destroyed(&Account::large(key)) {
            findings.wrong(
                format!("the state of `{key}` was lost, but no fault destroyed it"),
                &[],
            );
        }
    }
    let transfers = books.transfers();
    let excused: Vec<_> = transfers
        .iter()
        .filter_map(|(transfer, counts)| books.excused(transfer, *counts))
        .collect();
    let expected: i64 = excused.iter().sum();
    let total: i64 = books.accounts.values().map(|account| account.balance).sum();
    if total != expected {
        findings.wrong(format!("the balances add up to {total}, not {expected}"), &[]);
    }
    if audits
        .windows(2)
        .any(|pair| pair[0].answered() != pair[1].answered())
    {
        findings.wrong("the managers report different versions of the accounts", &[]);
    }
    if books.destroyed.is_empty() {
        return findings.verdict("accounts");
    }
    let lost = books.accounts.values().filter(|account| account.was_lost).count();
    let judged = format!(
        "accounts, apart from {lost} destroyed states and {} halves of transfers",
        excused.len()
    );
    let why = "no destroyed blob was in use";
    unproven_if(lost + excused.len() == 0, why, findings.verdict(&judged))
}

fn orders(books: &Books, calls: &[Call<'_>], restores: &[Window], workload: &str) -> Verdict {
    let mut findings = Findings::new(workload, "every order is handled once");
    for call in calls
        .iter()
        .filter(|call| call.f() == "order" && !books.accounts.is_empty())
    {
        findings.looked();
        let handled = books
            .accounts
            .get(call.key())
            .into_iter()
            .flat_map(|account| &account.orders);
        let times = handled.filter(|id| call.asked() == id.as_str()).count();
        let allowed = match call.kind() {
            OpKind::Ok if !books.was_lost(call.key()) && !overlaps(call, restores) => 1..=1,
            OpKind::Fail => 0..=0,
            _ => 0..=1,
        };
        if !allowed.contains(&times) {
            findings.wrong(format!("an order was handled {times} times"), &[call]);
        }
    }
    findings.verdict("orders")
}

fn transfers(books: &Books, workload: &str) -> Verdict {
    let mut findings = Findings::new(workload, "every transfer takes effect once");
    for (transfer, counts) in books.transfers() {
        findings.looked();
        if counts != (1, 1) && books.excused(&transfer, counts).is_none() {
            let (Transfer { id, to, amount, .. }, (debits, credits)) = (transfer, counts);
            findings.wrong(
                format!(
                    "transfer {id} of {amount} to `{to}` was debited {debits} and credited {credits} times"
                ),
                &[],
            );
        }
    }
    findings.verdict("transfers")
}

fn changes(calls: &[Call<'_>], workload: &str) -> Verdict {
    let mut findings = Findings::new(workload, "the agent was moved, scaled, put to sleep and woken");
    let mut made: Vec<_> = calls.iter().filter(|call| call.is_ok()).map(Call::f).collect();
    made.retain(|f| CHANGES.contains(f));
    made.iter().for_each(|_| findings.looked());
    let missing: Vec<_> = CHANGES.into_iter().filter(|f| !made.contains(f)).collect();
    let why = format!(
        "no `{}` succeeded: the run proves nothing",
        missing.join("` or `")
    );
    unproven_if(!missing.is_empty(), &why, findings.verdict("changes"))
}

/// While clocks are wrong, a timer only has to be punctual by the cluster's clock.
fn timers(accounts: &Accounts, has_true_clocks: bool, workload: &str) -> Verdict {
    let mut findings = Findings::new(workload, "every timer fires once, and never early");
    for (key, account) in accounts {
        for (name, earliest) in &account.timers {
            findings.looked();
            let firings: Vec<_> = account
                .firings
                .iter()
                .filter(|(fired, _)| fired == name)
                .collect();
            match firings.as_slice() {
                [(_, at)]
                    if at.cluster < earliest.cluster
                        || has_true_clocks && at.machine + ROUNDING_MILLIS < earliest.machine =>
                {
                    findings.wrong(
                        format!("timer {name} of `{key}` fired early: at {at:?}, before {earliest:?}"),
                        &[],
                    );
                }
                [_] => {}
                all => findings.wrong(format!("timer {name} of `{key}` fired {} times", all.len()), &[]),
            }
        }
        for (name, _) in &account.firings {
            if !account.was_lost && !account.timers.iter().any(|(set, _)| set == name) {
                findings.wrong(format!("timer {name} of `{key}` fired, but was never set"), &[]);
            }
        }
    }
    findings.verdict("timers")
}
