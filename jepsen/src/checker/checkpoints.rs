//! Checkpoints: the latest one is the last that was acknowledged, or a later one; each has the bytes that were put.
//! Only one whose blob was destroyed on all managers may be missing.

use std::collections::HashMap;

use serde_json::Value;

use super::backlog::destroyed_blobs;
use super::{Findings, Verdict};
use crate::history::{Call, History, OpKind, calls};

/// In place of the number of a checkpoint whose bytes nobody has put.
pub const DAMAGED: &str = "its bytes are damaged";

/// The same, of one of which every manager says that it can't be had.
pub const MISSING: &str = "no manager has its bytes";

/// Judges every read, those at the end and those before.
pub fn check(history: &History, workload: &str) -> Verdict {
    let calls = calls(history, workload);
    let mut puts: HashMap<&str, Vec<Call<'_>>> = HashMap::new();
    for put in calls.iter().filter(|call| call.f() == "put") {
        puts.entry(put.key()).or_default().push(*put);
    }
    let destroyed: Vec<Value> = destroyed_blobs(history)
        .iter()
        .filter_map(|head| Some(u64::from_le_bytes(*head.first_chunk()?).into()))
        .collect();
    let mut findings = Findings::new(workload, "none is lost");
    for read in calls.iter().filter(|call| call.f() == "read" && call.is_ok()) {
        one_read(
            read,
            puts.entry(read.key()).or_default(),
            &destroyed,
            &mut findings,
        );
    }
    findings.verdict("checkpoints in reads")
}

fn one_read(read: &Call<'_>, puts: &[Call<'_>], destroyed: &[Value], findings: &mut Findings) {
    let (agent, mut latest) = (read.key(), None);
    for found in read.answered().and_then(Value::as_array).into_iter().flatten() {
        findings.looked();
        let (version, number) = (found[0].as_u64(), &found[1]);
        latest = latest.max(version);
        let may_be = |put: &Call<'_>| match put.kind() {
            OpKind::Ok => put.notes().version == version,
            OpKind::Fail => false,
            _ => !puts
                .iter()
                .any(|other| other.is_ok() && other.notes().version == version),
        };
        let fits = |put: &Value| put == number || *number == MISSING && destroyed.contains(put);
        let is_it = |put: &Call<'_>| fits(put.asked()) && put.begins() < read.ends() && may_be(put);
        if !puts.iter().any(is_it) {
            let why = number.as_str().unwrap_or("it has the bytes of another put");
            findings.wrong(
                format!("checkpoint {} of {agent} is lost: {why}", found[0]),
                &[read],
            );
        }
    }
    let before = puts
        .iter()
        .filter(|put| put.is_ok() && put.ends() < read.begins());
    if let Some(put) = before.max_by_key(|put| put.notes().version)
        && put.notes().version > latest
    {
        let version = put.notes().version.unwrap_or_default();
        findings.wrong(
            format!("checkpoint {version} of {agent} was acknowledged, and is lost"),
            &[put, read],
        );
    }
}
