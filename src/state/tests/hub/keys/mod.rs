//! Tests of commits and keys.

mod packs;
mod requests;
mod retries;
mod timers;

use serde_json::{Value, json};

use super::{fixture::*, *};
use crate::{
    command::{AgentEdit, KeyCommand},
    model::hub::{CommitRequest, CommitResult, MessageView, StateOwner, StateValue, VersionedState},
    tests::{migration_fixture::changing, property::invariants::bytes},
};

const AGENT: AgentId = AgentId(2);

/// A keyed `a2` with two replicas, and their processes.
fn keyed(mut fields: Value) -> (StateFixture, HubCaller, HubCaller) {
    (fields["keyed"], fields["allow"]) = (true.into(), json!({"send": ["a1"]}));
    let bench = StateFixture::with_hub(&[2, 3], fields);
    let (one, other) = (bench.process(2, 1), bench.process(2, 2));
    (bench, one, other)
}

fn keyed_at_version_3(fields: Value) -> (StateFixture, HubCaller, HubCaller) {
    let (bench, one, other) = keyed(fields);
    (bench.at_version(3), one, other)
}

fn key(text: &str) -> StateOwner {
    StateOwner::Key(text.parse().unwrap())
}

fn committing(id: String, body: &Value) -> HubOp {
    let mut request: CommitRequest = serde_json::from_str(&body.to_string()).unwrap();
    let send = std::mem::take(&mut request.send).into_iter();
    let send = send.map(|one| one.into_post(|| "sent".into()).unwrap()).collect();
    let mut commit = Box::new(request.into_commit(id.into(), send).unwrap());
    commit.check().unwrap();
    HubOp::Commit {
        commit,
        stored: Vec::new(),
    }
}

impl StateFixture {
    fn commit_as(&mut self, caller: &HubCaller, body: Value) -> Answer<CommitResult> {
        let answer = self.op(caller, committing(self.revision.to_string(), &body));
        answer.map(|answer| match answer {
            HubResponse::Committed(result) => result,
            other => panic!("{other:?}"),
        })
    }

    fn keys_command(&mut self, command: KeyCommand) -> Result {
        self.apply(Command::Hub(HubCommand::Keys(command)))
    }

    fn receive(&mut self, caller: &HubCaller) -> Vec<MessageView> {
        let fetched = self.fetched(caller, fetching(&[], 100, None));
        fetched.deliveries.iter().map(MessageView::from).collect()
    }

    fn state_of(&self, owner: &StateOwner) -> VersionedState {
        let store = self.state.key_store(AGENT);
        store.map(|store| store.state(owner)).unwrap_or_default()
    }

    fn json_of(&self, owner: &StateOwner) -> String {
        self.state_of(owner).value.to_json().unwrap().get().to_owned()
    }
}

#[test]
fn a_key_gets_one_message_at_a_time_with_its_latest_state() {
    let (mut bench, one, other) = keyed(json!({}));
    let [first, _] = bench.mail("a2@a/b @", ["first", "second"]);
    bench.send_as(&operator(None), post("third", "a2@a/b @")).unwrap();
    assert_eq!(bench.state.key_usage().keys, 1);
    let got = bench.receive(&one);
    assert_eq!(
        (got.len(), got[0].key.as_deref(), got[0].version),
        (1, Some("a/b @"), Some(0))
    );
    assert_eq!(got[0].state.as_ref().unwrap().get(), "null");
    bench.mail("a2@bob", ["other"]);
    assert_eq!(
        bench.take(&other, 9),
        "other",
        "a held key does not delay another one"
    );

    let body = json!({"key": "a/b @", "if_version": 0, "state": [1], "ack": [first]});
    let version = bench.commit_as(&one, body).unwrap().version;
    bench.through_snapshot();
    let got = bench.receive(&other);
    assert_eq!(
        (got.len(), got[0].id.as_str(), got[0].version),
        (1, "second", Some(version))
    );
    assert_eq!(got[0].state.as_ref().unwrap().get(), "[1]");
}

#[test]
fn a_refused_commit_changes_nothing() {
    let (mut bench, one, other) =
        keyed(json!({"keys": {"max_backlog": 2, "max_bytes": 9, "max_timers": 1, "max_keys": 3}}));
    let [held] = bench.mail("a2@k", ["held"]);
    assert_eq!(bench.take(&one, 9), "held");
    let [queued] = bench.mail("a2@full", ["queued"]);
    let to = |addresses: &[&str]| Value::from_iter(addresses.iter().map(|to| json!({"to": to})));
    let timer = |name| json!({"name": name, "after_seconds": 1});
    for (caller, field, value, kind) in [
        (&one, "if_version", json!(7), HubErrorKind::VersionMismatch),
        (&other, "if_version", json!(0), HubErrorKind::NotHeld),
        (
            &started_at(&one, 200),
            "if_version",
            json!(0),
            HubErrorKind::NotHeld,
        ),
        (&one, "ack", json!([held, queued]), HubErrorKind::NotHeld),
        (&one, "key", json!("another"), HubErrorKind::Invalid),
        (&one, "state", json!("too large!"), HubErrorKind::Quota),
        (
            &one,
            "timers",
            json!({"set": [timer("a"), timer("b")]}),
            HubErrorKind::Quota,
        ),
        (
            &one,
            "send",
            to(&["a1", "a2@full", "a2@full"]),
            HubErrorKind::MailboxFull,
        ),
        (
            &one,
            "send",
            to(&["a1", "a2@third", "a2@fourth"]),
            HubErrorKind::Quota,
        ),
        (&one, "send", to(&["a1", "a2-gone"]), HubErrorKind::NotFound),
        (&one, "send", to(&["a1", "a1@k"]), HubErrorKind::Invalid),
        (&one, "send", to(&["a1", "all"]), HubErrorKind::Forbidden),
    ] {
        let mut body = json!({"key": "k", "state": 1, "ack": [held], "send": to(&["a1"]), "timers": {"set": [timer("a")]}});
        body[field] = value;
        let mut unchanged = bench.state.clone();
        assert_eq!(refusal(bench.commit_as(caller, body.clone())), kind, "{body}");
        (unchanged.revision, unchanged.now) = (bench.state.revision, bench.state.now);
        assert!(bytes(&unchanged) == bytes(&bench.state), "{body}");
    }
}

#[test]
fn a_repeated_commit_gets_the_first_answer_and_has_no_effect() {
    let (mut bench, one, _) = keyed(json!({}));
    let [number] = bench.mail("a2@k", ["m"]);
    bench.take(&one, 1);
    let body =
        json!({"id": "c", "key": "k", "if_version": 0, "state": 1, "ack": [number], "send": [{"to": "a1"}]});
    let first = bench.commit_as(&one, body.clone()).unwrap();
    bench.commit_as(&one, json!({"key": "k", "state": 2})).unwrap();
    bench.through_snapshot();
    let again = bench.commit_as(&one, body).unwrap();
    assert_eq!(
        (first.repeated, again.repeated, again.version),
        (false, true, first.version)
    );
    assert_eq!(bench.json_of(&key("k")), "2");
    let got = bench.receive(&bench.process(1, 1));
    assert_eq!(
        got.iter().map(|one| one.from.as_str()).collect::<Vec<_>>(),
        ["a2@k"]
    );
}

#[test]
fn a_commit_is_refused_after_its_deadline_and_after_a_move() {
    let (mut bench, one, _) = keyed(json!({}));
    let [number] = bench.mail("a2@k", ["m"]);
    bench.take(&one, 1);
    bench.tick_after(31);
    let late = bench.commit_as(&one, json!({"key": "k", "ack": [number]}));
    assert_eq!(refusal(late), HubErrorKind::NotHeld);
    bench.move_to(2, 1);
    assert_eq!(
        refusal(bench.commit_as(&one, json!({"state": 1}))),
        HubErrorKind::Fenced
    );
}

#[test]
fn the_messages_of_a_key_stay_in_order_whichever_replica_commits() {
    let (mut bench, one, other) = keyed(json!({}));
    for (caller, id) in [(&one, "a"), (&other, "b")] {
        bench
            .commit_as(caller, json!({"key": "k", "send": [{"to": "a1", "id": id}]}))
            .unwrap();
    }
    let receiver = bench.process(1, 1);
    assert_eq!([bench.take(&receiver, 1), bench.take(&receiver, 1)], ["a", ""]);
}

#[test]
fn a_commit_can_reply_and_can_use_the_room_that_it_frees() {
    let (mut bench, one, _) = keyed(json!({"mailbox": {"max_messages": 1}}));
    let [number] = bench.mail("a2@k", ["m"]);
    bench.take(&one, 1);
    bench
        .commit_as(
            &one,
            json!({"key": "k", "ack": [number], "send": [{"to": "a2@next"}]}),
        )
        .unwrap();
    bench.consume(&one);

    let request = bench.mail_with("r", "a2@k", |post| {
        post.kind = crate::model::hub::MessageKind::Request
    });
    bench.take(&one, 1);
    let reply = json!({"to": format!("reply:{request}"), "text": "done"});
    bench
        .commit_as(&one, json!({"key": "k", "ack": [request], "send": [reply]}))
        .unwrap();
    let sender = crate::model::hub::Sender::Replica(replica(1));
    assert_eq!(
        bench.state.reply_to(sender, request).unwrap().post.payload,
        "done"
    );
    assert_eq!(bench.state.hub_totals().waiting.messages, 0);
}

#[test]
fn a_failing_key_fills_only_its_own_backlog() {
    let (mut bench, one, _) = keyed(json!({"keys": {"max_backlog": 2}}));
    let [dead, _] = bench.mail("a2@bad", ["dead", "waiting"]);
    bench.take(&one, 1);
    bench.settle_as(&one, &[dead], nack(0, true));
    assert_eq!(
        refusal(bench.send_as(&operator(None), post("x", "a2@bad"))),
        HubErrorKind::MailboxFull
    );
    bench.mail("a2@good", ["good"]);

    let purge = Command::Hub(HubCommand::PurgeMailbox("a2@bad".parse().unwrap()));
    assert_eq!(bench.apply(purge), Ok(Outcome::MailboxPurged(1)));
    bench.all_dead(HubCommand::Resend).unwrap();
    assert_eq!(bench.take(&one, 9), "dead* good");
}

#[test]
fn each_replica_has_a_state_of_its_own() {
    let mut bench = StateFixture::with_hub(&[2, 3], json!({}));
    let one = bench.process(2, 1);
    bench.commit_as(&one, json!({"state": {"n": 1}})).unwrap();
    assert_eq!(
        refusal(bench.commit_as(&one, json!({"key": "k"}))),
        HubErrorKind::Invalid
    );
    assert_eq!(
        refusal(bench.send_as(&operator(None), post("x", "a2@k"))),
        HubErrorKind::Invalid
    );
    bench.move_to(2, 1);
    let read = |ordinal| {
        bench
            .state
            .read_state(&bench.process(2, ordinal), None)
            .unwrap()
            .state
            .value
    };
    assert_eq!(
        [read(1), read(2)],
        [StateValue::Inline(r#"{"n":1}"#.into()), StateValue::Null]
    );
}

#[test]
fn an_operator_replaces_and_deletes_a_state_under_a_running_handler() {
    let (mut bench, one, _) = keyed(json!({}));
    let seen = bench
        .commit_as(&one, json!({"key": "k", "state": 1}))
        .unwrap()
        .version;
    let (agent, owner) = ("a2".parse::<crate::model::Name>().unwrap(), key("k"));
    let put = |version| KeyCommand::Put {
        agent: agent.clone(),
        owner: key("k"),
        state: StateValue::Inline("2".into()),
        stored: None,
        condition: Precondition::Version(vec![version]),
    };
    assert!(matches!(
        bench.keys_command(put(seen + 1)),
        Err(Rejection::Condition { .. })
    ));
    bench.keys_command(put(seen)).unwrap();
    let stale = bench.commit_as(&one, json!({"key": "k", "if_version": seen, "state": 3}));
    assert_eq!(
        (refusal(stale), bench.json_of(&owner).as_str()),
        (HubErrorKind::VersionMismatch, "2")
    );

    let mut unkeyed = (*bench.state.agent(AGENT).unwrap().spec).clone();
    unkeyed.keyed = false;
    let update = changing(2, AgentEdit::Update(unkeyed.into()));
    assert!(matches!(bench.apply(update.clone()), Err(Rejection::Busy(_))));
    let condition = Precondition::Any;
    bench
        .keys_command(KeyCommand::Delete {
            agent,
            owner,
            condition,
        })
        .unwrap();
    assert_eq!(bench.state.key_usage(), Default::default());
    bench.apply(update).unwrap();
}

#[test]
fn a_process_from_before_its_agent_became_keyed_gets_no_messages() {
    let mut bench = StateFixture::with_hub(&[2], json!({}));
    let old = bench.process(2, 1);
    bench.change_spec(2, |spec| spec.keyed = true);
    bench.mail("a2@k", ["m"]);
    assert_eq!(bench.take(&old, 9), "");
}

#[test]
fn only_idle_keys_expire() {
    let (mut bench, one, _) = keyed(json!({"keys": {"expire_seconds": 60}}));
    bench.commit_as(&one, json!({"key": "idle", "state": 1})).unwrap();
    let timers = json!({"set": [{"name": "t", "after_seconds": 3600}]});
    bench
        .commit_as(&one, json!({"key": "timed", "timers": timers}))
        .unwrap();
    bench.mail("a2@mailed", ["m"]);
    bench.tick_after(30);
    bench.commit_as(&one, json!({"key": "recent"})).unwrap();
    bench.tick_after(31);
    let names = ["idle", "timed", "mailed", "recent"];
    let keys = names.map(|name| name.parse().unwrap()).into();
    bench
        .keys_command(KeyCommand::Expire { agent: AGENT, keys })
        .unwrap();
    let store = bench.state.key_store(AGENT).unwrap();
    assert_eq!(
        names.map(|name| store.record(&key(name)).is_some()),
        [false, true, true, true]
    );
}

#[test]
fn one_key_cannot_fill_a_small_mailbox() {
    let (mut bench, ..) = keyed(json!({"mailbox": {"max_messages": 8}}));
    bench.mail("a2@stuck", ["a", "b"]);
    assert_eq!(
        refusal(bench.send_as(&operator(None), post("c", "a2@stuck"))),
        HubErrorKind::MailboxFull
    );
}

#[test]
fn a_key_with_a_dead_letter_does_not_expire() {
    let (mut bench, one, _) = keyed(json!({"keys": {"expire_seconds": 1}}));
    let [number] = bench.mail("a2@k", ["m"]);
    bench.take(&one, 1);
    bench.settle_as(&one, &[number], nack(0, true));
    bench.tick_after(2);
    let keys = vec!["k".parse().unwrap()];
    bench
        .keys_command(KeyCommand::Expire { agent: AGENT, keys })
        .unwrap();
    assert_eq!(bench.state.key_usage().keys, 1);
}

#[test]
fn a_failed_rollout_does_not_revert_to_a_spec_without_keys() {
    let mut bench = StateFixture::with_hub(&[2], json!({"update": {"on_failure": "revert"}}));
    bench.change_spec(2, |spec| spec.keyed = true);
    bench.mail("a2@k", ["m"]);
    bench.runners_report();
    bench.pass(100_000);
    let agent = bench.state.agent(AGENT).unwrap();
    let rollout = agent.rollout.as_ref().unwrap().state;
    assert_eq!(
        (agent.spec.keyed, rollout),
        (true, crate::model::RolloutState::Paused)
    );
}
