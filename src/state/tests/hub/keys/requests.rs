//! Tests of the outcomes of requests, from agents and from the gateway.

use super::*;
use crate::model::{
    golden::stays,
    hub::{MessageKind, Sender},
};

const GATEWAY: HubCaller = HubCaller::Webhook(AGENT);

/// Sends a request, and has the first replica take it.
fn ask(bench: &mut StateFixture, caller: &HubCaller, id: &str) -> (Sender, u64) {
    let request = post_with(id, "a2@k", |post| post.kind = MessageKind::Request);
    let number = bench.send_as(caller, request).unwrap().number;
    assert_eq!(bench.take(&bench.process(2, 1), 9), id);
    (bench.state.resolve_caller(caller).unwrap().sender, number)
}

fn outcome(
    bench: &StateFixture,
    (sender, number): (Sender, u64),
) -> Option<std::result::Result<(), HubErrorKind>> {
    Some(
        bench
            .state
            .request_outcome(sender, number)?
            .map(drop)
            .map_err(|error| error.kind),
    )
}

fn exposed() -> (StateFixture, HubCaller, HubCaller) {
    keyed_at_version_3(json!({"expose": {"protocol": "keys"}, "mailbox": {"max_attempts": 1}}))
}

#[test]
fn a_dead_request_fails_its_caller_until_it_is_resent() {
    for (is_rejected, kind) in [(true, HubErrorKind::Rejected), (false, HubErrorKind::Failed)] {
        let (mut bench, one, _) = exposed();
        let request = ask(&mut bench, &operator(None), "r");
        bench.settle_as(&one, &[request.1], nack(0, is_rejected));
        let error = bench
            .state
            .request_outcome(request.0, request.1)
            .unwrap()
            .unwrap_err();
        assert!(
            error.kind == kind && error.detail.ends_with("no good"),
            "{error:?}"
        );
        bench.all_dead(HubCommand::Resend).unwrap();
        assert_eq!(outcome(&bench, request), None);
        bench.take(&one, 9);
        bench.send_as(&one, reply("late", request.1)).unwrap();
        assert_eq!(outcome(&bench, request), Some(Ok(())));
    }
}

#[test]
fn an_outside_caller_learns_no_exception_and_leaves_no_rejected_request() {
    let (mut bench, one, _) = exposed();
    for (id, is_rejected) in [("rejected", true), ("failed", false)] {
        let (sender, number) = ask(&mut bench, &GATEWAY, id);
        bench.settle_as(&one, &[number], nack(0, is_rejected));
        let error = bench.state.request_outcome(sender, number).unwrap().unwrap_err();
        assert_eq!(error.detail.contains("no good"), is_rejected, "{error:?}");
    }
    assert_eq!(bench.dead(), [("failed", DeadReason::Attempts)]);
}

#[test]
fn a_cancelled_request_commits_nothing_and_a_finished_one_is_kept_for_an_hour() {
    let (mut bench, one, _) = exposed();
    let cancel = |id: &str| HubOp::Cancel(id.into());
    let commit = |number: u64| json!({"key": "k", "state": 1, "ack": [number]});
    let first = ask(&mut bench, &GATEWAY, "first");
    for _ in 0..2 {
        bench.op(&GATEWAY, cancel("first")).unwrap();
    }
    assert_eq!(outcome(&bench, first), Some(Err(HubErrorKind::Cancelled)));
    assert_eq!(
        refusal(bench.commit_as(&one, commit(first.1))),
        HubErrorKind::NotHeld
    );

    let second = ask(&mut bench, &GATEWAY, "second");
    bench.commit_as(&one, commit(second.1)).unwrap();
    assert_eq!(
        refusal(bench.op(&GATEWAY, cancel("second"))),
        HubErrorKind::Finished
    );
    assert_eq!(
        refusal(bench.op(&GATEWAY, cancel("third"))),
        HubErrorKind::NotFound
    );
    bench.through_snapshot();
    bench.tick_after(3590);
    assert_eq!(outcome(&bench, second), Some(Ok(())));
    bench.tick_after(20);
    assert_eq!(outcome(&bench, second), None);
}

#[test]
fn the_commands_for_slow_work_keep_their_encoding() {
    let update = |mut spec: Value| {
        (spec["name"], spec["command"], spec["keyed"]) = ("a2".into(), "x".into(), true.into());
        changing(2, AgentEdit::Update(serde_json::from_value(spec).unwrap()))
    };
    let commands = [
        (
            "cancel",
            Command::Hub(HubCommand::Batch(vec![(GATEWAY, HubOp::Cancel("id".into()))])),
        ),
        ("keys", update(json!({"expose": {"protocol": "keys"}}))),
        ("timeout", update(json!({"expose": {"timeout_seconds": 9}}))),
        ("drain", update(json!({"drain_seconds": 0}))),
        ("retry", update(json!({"retry": {"message_seconds": 0}}))),
    ];
    stays("tests/golden/requests.txt", commands);
}
