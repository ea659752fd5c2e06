//! Replicas that are updated and scaled, and a secret that changes.
//!
//! In these histories each line takes a second. The agent is deployed in the seconds 0 and 1, with edition 1 and two replicas,
//! and the secret is put in the seconds 2 and 3. The lives are read in the second 100.

use jepsen::canary::{self, Searched, Source};
use jepsen::checker::{Validity, Verdict, containers, rollouts};
use jepsen::history::History;
use serde_json::{Map, Value, json};

use super::script::{breaks, history, holds};

const NOW: u64 = 100;
const SECOND: u64 = 1_000_000_000;

/// A life of the replica `ordinal`, with the first version of the secret as a file.
fn life(ordinal: u32, epoch: u64, edition: u64, first: u64, last: u64) -> Value {
    json!({"ordinal": ordinal, "first": first * SECOND, "last": last * SECOND, "epoch": epoch, "pid": epoch,
        "holdings": {"edition": edition, "variable": 0, "file": 11}})
}

fn holding(mut life: Value, way: &str, version: u64) -> Value {
    life["holdings"][way] = json!(version);
    life
}

/// Two replicas that run an edition to the end.
fn both(edition: u64) -> Vec<Value> {
    vec![life(1, 5, edition, 4, NOW), life(2, 5, edition, 4, NOW)]
}

/// An operation that ends as `kind`. If it is acknowledged, its version is 20.
fn call(kind: &str, f: &str, value: &Value) -> String {
    let version = if kind == "ok" { "version=20" } else { "" };
    format!("1 invoke {f} a {value}\n1 {kind} {f} a {value} {version}\n")
}

fn change(kind: &str, f: &str, edition: Option<u64>, replicas: u32) -> String {
    call(
        kind,
        f,
        &json!({"edition": edition, "replicas": replicas, "secret": "file"}),
    )
}

fn at_rest(f: &str, edition: u64, replicas: u32) -> String {
    let epochs = vec![5; replicas as usize];
    call(
        "ok",
        f,
        &json!({"edition": edition, "replicas": replicas, "epochs": epochs, "rests": true}),
    )
}

fn fault(name: &str) -> String {
    format!("nemesis info start-{name} - null\nnemesis info stop-{name} - null\n")
}

fn story(lines: &[&str], lives: &[Value]) -> History {
    let mut all = Map::new();
    for life in lives {
        let of_replica = all.entry(format!("a@{}", life["ordinal"])).or_insert(json!([]));
        of_replica.as_array_mut().unwrap().push(life.clone());
    }
    let text = [
        change("ok", "deploy", Some(1), 2).replace("=20", "=2"),
        call("ok", "put", &json!(11)).replace("=20", "=3"),
        lines.concat(),
        call("ok", "lives", &json!({"now": NOW * SECOND, "lives": all})),
    ];
    let mut history = history("rollouts", &text.concat());
    for op in &mut history.ops {
        op.time = match op.f.as_str() {
            "lives" => NOW,
            "rests" => NOW - 1,
            _ => op.index,
        } * SECOND;
    }
    history
}

#[test]
fn copies_of_one_replica_follow_each_other() {
    let judge = |lives: &[Value]| containers::one_at_a_time(&story(&[], lives), "rollouts");
    holds(&judge(&both(1)));
    breaks(
        &judge(&[life(1, 5, 1, 4, 9), life(1, 25, 2, 8, NOW)]),
        "two copies of a@1",
    );
}

fn converged(lines: &[&str], lives: &[Value]) -> Verdict {
    rollouts::converged(&story(lines, lives), "rollouts")
}

#[test]
fn an_agent_ends_with_the_last_acknowledged_spec_or_an_unknown_one() {
    let ends_with = |lines: &str, edition| converged(&[lines, &at_rest("rests", edition, 2)], &both(edition));
    let update = |kind, edition| change(kind, "update", Some(edition), 2);
    holds(&ends_with(&update("ok", 2), 2));
    breaks(&ends_with(&update("ok", 2), 1), "has edition 1");
    breaks(&ends_with(&update("fail", 2), 2), "has edition 2");
    holds(&ends_with(&update("info", 2), 1));
    holds(&ends_with(&update("info", 2), 2));
    let overtaken = update("info", 2) + &update("ok", 3);
    holds(&ends_with(&overtaken, 2));
    breaks(&ends_with(&overtaken, 1), "has edition 1");
    holds(&ends_with(&(update("ok", 2) + &fault("kill-all")), 1));
    breaks(
        &ends_with(&(update("ok", 2) + &fault("kill-leader")), 1),
        "has edition 1",
    );
}

#[test]
fn a_broken_update_goes_back_to_the_last_spec_that_all_ran() {
    let (good, broken) = (
        change("ok", "update", Some(2), 2),
        change("ok", "break", Some(3), 2),
    );
    let ends_with = |seen: &str, edition| {
        converged(
            &[&good, seen, &broken, &at_rest("rests", edition, 2)],
            &both(edition),
        )
    };
    holds(&ends_with("", 1));
    holds(&ends_with("", 2));
    breaks(&ends_with("", 3), "has edition 3");
    holds(&ends_with(&at_rest("look", 2, 2), 2));
    breaks(&ends_with(&at_rest("look", 2, 2), 1), "has edition 1");
}

#[test]
fn an_agent_ends_with_the_last_number_of_replicas() {
    let two = at_rest("rests", 1, 2);
    breaks(
        &converged(&[&change("ok", "scale", None, 3), &two], &both(1)),
        "has 2 replicas",
    );
    holds(&converged(&[&change("info", "scale", None, 3), &two], &both(1)));
}

#[test]
fn managers_are_believed_only_where_replicas_say_the_same() {
    let rests = at_rest("rests", 1, 2);
    breaks(&converged(&[&rests], &both(2)), "runs 2");
    breaks(&converged(&[&rests], &both(1)[..1]), "replica 2 does not act");
    let third = |last| [both(1), vec![life(3, 5, 1, 4, last)]].concat();
    holds(&converged(&[&rests], &third(NOW - 2)));
    breaks(&converged(&[&rests], &third(NOW)), "still acts");
}

#[test]
fn an_agent_that_does_not_come_to_rest_has_not_converged() {
    let rolling = "1 invoke rests a null\n1 fail rests a null # rolling\n";
    breaks(&converged(&[rolling], &both(1)), "does not come to rest: rolling");
    breaks(
        &converged(&[&call("ok", "rests", &Value::Null)], &[]),
        "is not there",
    );
    let halted = call("ok", "rests", &json!({"halted": true}));
    breaks(&converged(&[&halted], &both(1)), "waits for an operator");
    assert_eq!(converged(&[], &both(1)).validity, Validity::Unknown);
}

fn restarts(lines: &[&str], lives: &[Value]) -> Verdict {
    rollouts::no_needless_restart(&story(lines, lives), "rollouts")
}

/// A replica whose process ends in the second 10, and is followed by another.
fn replaced(ordinal: u32) -> Vec<Value> {
    vec![life(ordinal, 5, 1, 4, 10), life(ordinal, 25, 1, 11, NOW)]
}

#[test]
fn scaling_ends_only_the_replicas_that_are_too_many() {
    let scale = |kind| change(kind, "scale", None, 1);
    holds(&restarts(&[&scale("ok")], &replaced(2)));
    holds(&restarts(&[&scale("info")], &replaced(2)));
    breaks(&restarts(&[&scale("fail")], &replaced(2)), "nothing asked");
    breaks(&restarts(&[&scale("ok")], &replaced(1)), "nothing asked");
    // This one was placed after the agent was scaled down.
    breaks(
        &restarts(&[&scale("ok")], &[life(2, 25, 1, 8, 10)]),
        "nothing asked",
    );
}

#[test]
fn the_kill_of_a_runner_restarts_nobody() {
    let in_place = [life(1, 5, 1, 4, 10), life(1, 5, 1, 11, NOW)];
    holds(&restarts(&[&fault("respawn-runner")], &both(1)));
    breaks(
        &restarts(&[&fault("respawn-runner")], &replaced(1)),
        "nothing asked",
    );
    breaks(&restarts(&[&fault("respawn-runner")], &in_place), "in its place");
    // This runner stays away for longer than a lease.
    holds(&restarts(&[&fault("runner-kill")], &in_place));
}

#[test]
fn a_new_secret_replaces_only_those_that_have_it_as_a_variable() {
    let put = call("ok", "put", &json!(13));
    breaks(&restarts(&[&put], &replaced(1)), "nothing asked");
    holds(&restarts(
        &[&put],
        &[holding(life(1, 5, 1, 4, 10), "variable", 11)],
    ));
}

#[test]
fn a_broken_update_ends_one_healthy_replica_at_most() {
    let (seen, two) = (at_rest("look", 1, 2), [replaced(1), replaced(2)].concat());
    let broken = change("ok", "break", Some(2), 2);
    holds(&restarts(&[&seen, &change("ok", "update", Some(2), 2)], &two));
    holds(&restarts(&[&seen, &broken], &replaced(1)));
    holds(&restarts(
        &[&broken],
        &[life(1, 25, 2, 8, 9), life(1, 25, 2, 10, 11)],
    ));
    breaks(&restarts(&[&seen, &broken], &two), "not the only one");
    // It has been reverted by then.
    breaks(&restarts(&[&broken, &seen], &replaced(1)), "nothing asked");
}

#[test]
fn replicas_have_the_secret_as_their_spec_says() {
    let judge = |put: &str, way, version| {
        let lives = [holding(life(1, 5, 1, 4, NOW), way, version)];
        let lines = [call(put, "put", &json!(13)), at_rest("rests", 1, 2)];
        rollouts::secret_delivered(&story(&[&lines.concat()], &lives), "rollouts")
    };
    holds(&judge("ok", "file", 13));
    holds(&judge("info", "file", 11));
    holds(&judge("info", "file", 13));
    breaks(&judge("ok", "file", 11), "an old version");
    breaks(&judge("fail", "file", 13), "never put");
    breaks(&judge("ok", "file", 0), "without the secret");
    breaks(&judge("fail", "variable", 11), "does not name");
}

/// A search at the end that finds these bytes in the snapshots, and the decoy everywhere else.
fn nowhere(before: &str, snapshot: &str) -> Verdict {
    let search = Source::ALL.map(|source| {
        let mut searched = Searched::default();
        match source {
            Source::Snapshots => searched.add("snapshot-7", snapshot.as_bytes()),
            _ => searched.add("elsewhere", canary::DECOY.as_bytes()),
        }
        (source, searched)
    });
    let search = json!(std::collections::BTreeMap::from(search));
    let text = format!("{before}\n2 invoke search - null\n2 ok search - {search} last=true");
    rollouts::canary_nowhere(&history("rollouts", &text), "rollouts")
}

#[test]
fn the_canary_is_found_in_each_of_its_forms() {
    holds(&nowhere("", canary::DECOY));
    let value = canary::version(7);
    let hex: Vec<_> = value.bytes().map(|byte| format!("{byte:02x}")).collect();
    let (in_debug, in_json) = (
        format!("{:?}", value.as_bytes()),
        json!(value.as_bytes()).to_string(),
    );
    for form in [
        &value,
        "Y2FuYXJ5LTdmM2E5YzFlNWIyZDQ4LTc=",
        &hex.concat(),
        &in_debug,
        &in_json,
    ] {
        breaks(&nowhere("", form), "is in snapshot-7");
    }
    let refused = format!("1 invoke put canary 11\n1 fail put canary 11 # {value} is refused");
    breaks(&nowhere(&refused, canary::DECOY), "shows the canary");
}

#[test]
fn a_search_that_misses_the_decoy_proves_nothing() {
    assert_eq!(nowhere("", "").validity, Validity::Unknown);
    assert_eq!(nowhere("", "compressed").validity, Validity::Unknown);
}

#[test]
fn the_canary_is_found_in_a_binary_file_below_a_directory() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("raft").join("db");
    std::fs::create_dir(dir.path().join("raft")).unwrap();
    std::fs::write(
        &file,
        [b"\xff\xe2", canary::version(1).as_bytes(), b"\0"].concat(),
    )
    .unwrap();
    let mut searched = Searched::default();
    searched.add_files(dir.path()).unwrap();
    searched.add_files(&dir.path().join("gone")).unwrap();
    assert_eq!(searched.found, [file.to_string_lossy()]);
}

#[test]
fn changes_that_reached_no_replica_prove_nothing() {
    let lines = [
        change("ok", "scale", None, 3),
        change("ok", "update", Some(2), 3),
        change("ok", "break", Some(3), 3),
        call("ok", "put", &json!(13)),
    ];
    let lives = [
        life(1, 5, 1, 3, 7),
        life(1, 25, 2, 8, 9),
        life(1, 26, 3, 10, 11),
        holding(life(2, 27, 1, 20, NOW), "file", 13),
        holding(life(3, 28, 1, 20, NOW), "variable", 13),
    ];
    let judge = |more: &str, lives: &[Value]| {
        rollouts::exercised(&story(&[&lines.concat(), more], lives), "rollouts")
    };
    holds(&judge("", &lives));
    for missing in 0..lives.len() {
        let mut others = lives.to_vec();
        others.remove(missing);
        assert_eq!(judge("", &others).validity, Validity::Unknown, "{missing}");
    }
    // No process lives in the second 12.
    assert_eq!(
        judge(&fault("respawn-runner"), &lives).validity,
        Validity::Unknown
    );
}
