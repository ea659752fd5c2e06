//! The bank: the total is conserved, and every order, transfer and timer takes effect exactly once.

use std::collections::BTreeMap;

use super::{Findings, Verdict};
use crate::history::{Call, History, OpKind, calls};
use crate::teller::Account;

/// Both clocks are rounded down to milliseconds.
const ROUNDING_MILLIS: u64 = 2;

type Accounts = BTreeMap<String, Account>;

/// Judges the accounts that were read at the end. Without them, every verdict is unknown.
pub fn check(history: &History, workload: &str) -> [Verdict; 4] {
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
    let accounts: Accounts = accounts.collect();
    let has_true_clocks = !history.ops.iter().any(|op| op.f.contains("clock"));
    [
        total(&accounts, &audits, workload),
        orders(&accounts, &calls, workload),
        transfers(&accounts, workload),
        timers(&accounts, has_true_clocks, workload),
    ]
}

fn total(accounts: &Accounts, audits: &[&Call<'_>], workload: &str) -> Verdict {
    let mut findings = Findings::new(workload, "the total is conserved");
    accounts.values().for_each(|_| findings.looked());
    let total: i64 = accounts.values().map(|account| account.balance).sum();
    if total != 0 {
        findings.wrong(format!("the balances add up to {total}, not 0"), &[]);
    }
    if audits
        .windows(2)
        .any(|pair| pair[0].answered() != pair[1].answered())
    {
        findings.wrong("the managers report different versions of the accounts", &[]);
    }
    findings.verdict("accounts")
}

fn orders(accounts: &Accounts, calls: &[Call<'_>], workload: &str) -> Verdict {
    let mut findings = Findings::new(workload, "every order is handled once");
    for call in calls
        .iter()
        .filter(|call| call.f() == "order" && !accounts.is_empty())
    {
        findings.looked();
        let handled = accounts
            .get(call.key())
            .into_iter()
            .flat_map(|account| &account.orders);
        let times = handled.filter(|id| call.asked() == id.as_str()).count();
        let allowed = match call.kind() {
            OpKind::Ok => 1..=1,
            OpKind::Fail => 0..=0,
            _ => 0..=1,
        };
        if !allowed.contains(&times) {
            findings.wrong(format!("an order was handled {times} times"), &[call]);
        }
    }
    findings.verdict("orders")
}

fn transfers(accounts: &Accounts, workload: &str) -> Verdict {
    let mut findings = Findings::new(workload, "every transfer takes effect once");
    let mut counts = BTreeMap::<_, (u32, u32)>::new();
    for (key, account) in accounts {
        account
            .debits
            .iter()
            .for_each(|one| counts.entry((one.id, &one.to, one.amount)).or_default().0 += 1);
        account
            .credits
            .iter()
            .for_each(|one| counts.entry((one.id, key, one.amount)).or_default().1 += 1);
    }
    for ((id, to, amount), (debits, credits)) in counts {
        findings.looked();
        if (debits, credits) != (1, 1) {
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
            if !account.timers.iter().any(|(set, _)| set == name) {
                findings.wrong(format!("timer {name} of `{key}` fired, but was never set"), &[]);
            }
        }
    }
    findings.verdict("timers")
}
