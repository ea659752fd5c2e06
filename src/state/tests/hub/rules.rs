//! Tests of what the hub accepts: senders, recipients, duplicates and limits.

use serde_json::json;

use super::fixture::*;
use crate::{
    MAX_HUB_BYTES,
    command::{ClusterCommand, DenialReason, HubCommand, HubOp},
    model::{
        Desired, TokenId,
        hub::{
            HubCaller,
            HubErrorKind::{
                Fenced, Forbidden, IdReused, Invalid, MailboxFull, NotFound, NotListening, Quota, TooLarge,
            },
            HubResponse, MessageKind, SendAck, TopicPattern,
        },
    },
    tests::*,
};

fn subscribing(add: &[&str], remove: &[&str]) -> HubOp {
    let (add, remove) = (patterns(add), patterns(remove));
    HubOp::Subscribe { add, remove }
}

fn subscriptions(bench: &StateFixture) -> Vec<TopicPattern> {
    let who = bench.state.resolve_caller(&bench.process(2, 1)).unwrap();
    bench.state.subscriptions_of(&who)
}

/// How many mailboxes take a new message of the operator, and how many are full.
fn reached(bench: &mut StateFixture, to: &str) -> (u32, u32) {
    let id = bench.revision.to_string();
    let accepted = bench.send_as(&operator(None), post(&id, to)).unwrap();
    (accepted.recipients, accepted.refused)
}

#[test]
fn a_forged_container_start_or_epoch_is_refused() {
    let mut bench = StateFixture::with_hub(&[2], json!({}));
    let lies: [fn(&mut PlacementId, &mut Revision, &mut ContainerId, &mut u64); 4] = [
        |_, _, container, _| container.0 = 3,
        |_, _, _, boot| *boot += 1,
        |_, epoch, _, _| *epoch -= 1,
        |placement, _, _, _| placement.0 += 99,
    ];
    for lie in lies {
        let mut caller = bench.process(1, 1);
        if let HubCaller::Replica {
            stamp,
            container,
            boot,
        } = &mut caller
        {
            lie(&mut stamp.placement, &mut stamp.epoch, container, boot);
        }
        for op in [
            sending(vec![post("a", "a2")]),
            fetching(&[], 1, None),
            subscribing(&["a1.x"], &[]),
        ] {
            assert_eq!(refusal(bench.op(&caller, op)), Fenced, "{caller:?}");
        }
    }
    bench.mail("a2", ["a"]);
    bench.send_as(&operator(None), post("b", "a2")).unwrap();
    let got = bench.consume(&bench.process(2, 1));
    assert_eq!(
        Vec::from_iter(got.iter().map(|one| &*one.message.from)),
        ["a1/1", "operator:t1"]
    );
}

#[test]
fn the_target_of_a_move_and_a_revoked_token_have_no_say() {
    let mut bench = StateFixture::with_hub(&[2], json!({}));
    bench.apply(bench.moving(replica(1), 3)).unwrap();
    let (mut early, target) = (bench.process(1, 1), migrations::migration(&bench).target);
    if let HubCaller::Replica { stamp, container, .. } = &mut early {
        (stamp.placement, stamp.epoch, container.0) = (target, 0, 3);
    }
    assert_eq!(refusal(bench.send_as(&early, post("a", "a2"))), Fenced);
    let other = ClusterCommand::CreateToken(crate::tests::property::commands::api_token(2, true));
    for command in [other, ClusterCommand::RevokeToken(TokenId(1))] {
        bench.apply(Command::Cluster(command)).unwrap();
    }
    assert_eq!(
        refusal(bench.send_as(&operator(None), post("a", "a2"))),
        Forbidden
    );
}

#[test]
fn a_policy_is_checked_before_any_name_is_looked_up_and_a_change_of_it_restarts_nothing() {
    let mut bench = StateFixture::with_hub(&[2], json!({}));
    let agent = bench.process(2, 1);
    for to in [
        "a1",
        "a1/1",
        "nobody",
        "topic:a1.x",
        "inbox:ops",
        "container:c1",
        "all",
    ] {
        assert_eq!(refusal(bench.send_as(&agent, post("a", to))), Forbidden, "{to}");
    }
    for caller in [bench.process(1, 1), operator(None)] {
        let event = post("a", "topic:cluster.container.lost");
        assert_eq!(refusal(bench.send_as(&caller, event)), Forbidden);
    }
    bench.send_as(&agent, post("own", "topic:a2.x")).unwrap();
    bench.change_spec(2, |spec| {
        spec.allow = serde_json::from_value(json!({"send": ["a1"]})).unwrap()
    });
    bench.pass(6);
    assert_eq!(bench.owed(), []);
    assert!(!bench.send_as(&agent, post("a", "a1")).unwrap().repeated);
}

#[test]
fn each_address_stands_for_its_mailboxes_and_a_stopped_agent_has_none() {
    let mut bench = StateFixture::with_hub(&[1, 2], json!({"subscribe": ["t.*", "t.>"]}));
    bench.inbox_with("ops", &[">"], json!({})).unwrap();
    let many = ["all", "container:c1", "container:c3", "topic:t.a", "topic:t"];
    assert_eq!(many.map(|to| reached(&mut bench, to).0), [3, 2, 0, 2, 1]);
    let by_id = AgentId(2).to_string();
    for to in [
        "nobody",
        &by_id,
        "a2/3",
        "inbox:none",
        "container:none",
        "reply:1",
    ] {
        assert_eq!(
            refusal(bench.send_as(&operator(None), post("a", to))),
            NotFound,
            "{to}"
        );
    }
    bench.have(2, Desired::Paused);
    assert_eq!(
        ["a2", "a2/2", "all"].map(|to| reached(&mut bench, to).0),
        [1, 1, 3]
    );
    bench.have(2, Desired::Stopped);
    assert_eq!(
        refusal(bench.send_as(&operator(None), post("a", "a2"))),
        NotListening
    );
    assert_eq!(many.map(|to| reached(&mut bench, to).0), [1, 1, 0, 1, 1]);
}

#[test]
fn a_repeat_gets_the_first_answer_across_a_move_and_a_snapshot_for_an_hour() {
    let mut bench = StateFixture::with_hub(&[2], json!({}));
    let first = bench.send_as(&bench.process(1, 1), post("a", "a2")).unwrap();
    assert_eq!(shown(&bench.consume(&bench.process(2, 1))), "a");
    bench.move_to(1, 3);
    bench.through_snapshot();
    bench.tick_after(3_590);
    let sender = bench.process(1, 1);
    let again = bench.send_as(&sender, post("a", "a2")).unwrap();
    assert_eq!(
        again,
        SendAck {
            repeated: true,
            ..first
        }
    );
    assert_eq!(bench.take(&bench.process(2, 1), 9), "");
    bench.tick_after(10);
    assert!(bench.state.sent.is_empty() && bench.state.hub_due().is_none());
    for caller in [sender, operator(None)] {
        assert!(!bench.send_as(&caller, post("a", "a2")).unwrap().repeated);
    }
}

#[test]
fn an_operator_cannot_reuse_an_id_for_another_message() {
    let other = || post_with("a", "a2", |post| post.payload = "other".into());
    let mut old = StateFixture::with_hub(&[2], json!({})).at_version(4);
    old.send_as(&operator(None), post("a", "a2")).unwrap();
    assert!(old.send_as(&operator(None), other()).unwrap().repeated);

    let mut bench = StateFixture::with_hub(&[2], json!({})).at_version(5);
    for sender in [operator(None), bench.process(1, 1)] {
        bench.send_as(&sender, post("a", "a2")).unwrap();
    }
    bench.through_snapshot();
    assert!(bench.send_as(&operator(None), post("a", "a2")).unwrap().repeated);
    for changed in [other(), post("a", "a1")] {
        assert_eq!(refusal(bench.send_as(&operator(None), changed)), IdReused);
    }
    assert!(bench.send_as(&bench.process(1, 1), other()).unwrap().repeated);
    bench.tick_after(3_600);
    assert!(bench.state.sent_checksums.is_empty());
}

#[test]
fn a_full_mailbox_refuses_with_its_bound_and_nothing_overtakes_what_was_refused() {
    let mut bench = StateFixture::with_hub(&[2], json!({"mailbox": {"max_messages": 2, "max_bytes": 2048}}));
    let (sender, receiver) = (bench.process(1, 1), bench.process(2, 1));
    let posts = vec![
        post("a", "a2"),
        post("b", "a2"),
        post("c", "a2"),
        post("d", "a2/1"),
    ];
    let sent = bench.send_all(&sender, sending(posts.clone())).unwrap();
    let why = sent.refusal.unwrap();
    assert_eq!((sent.accepted.len(), why.kind), (2, MailboxFull));
    assert!(why.detail.contains("`mailbox.max_messages` is 2"), "{why}");
    assert_eq!(bench.state.would_accept(&sender, &posts[2]), Err(why));
    assert_eq!(shown(&bench.consume(&receiver)), "a b");
    assert_eq!(bench.send_all(&sender, sending(posts)).unwrap().refusal, None);
    for (bytes, kind) in [(1025, MailboxFull), (1537, TooLarge)] {
        let large = post_with("e", "a2", |post| post.payload = vec![0; bytes].into());
        assert_eq!(refusal(bench.send_as(&sender, large)), kind);
    }
    bench.mail_with("e", "a2", |post| post.payload = vec![0; 1024].into());
    assert_eq!(shown(&bench.consume(&receiver)), "c e d");
}

#[test]
fn all_mailboxes_together_have_a_bound() {
    let mut bench = StateFixture::with_hub(&[2], json!({"mailbox": {"max_bytes": 256 << 20}}));
    // Later versions never fill the reserve: see `hub/room.rs`.
    bench.state.cluster_version = 1;
    let mut blob = crate::tests::migration_fixture::stored(1).blob;
    blob.bytes = (8 << 20) - 512;
    for n in 0..48 {
        bench.mail_with(&n.to_string(), ["a2", "a2/1"][n % 2], |post| {
            post.blob = Some(blob)
        });
    }
    // The rest is for those that hold little.
    assert_eq!(
        refusal(bench.send_as(&operator(None), post("a", "a2"))),
        MailboxFull
    );
    for n in 48..64 {
        bench.inbox_with(&format!("i{n}"), &[], json!({})).unwrap();
        bench.mail_with(&n.to_string(), &format!("inbox:i{n}"), |post| {
            post.blob = Some(blob)
        });
    }
    assert_eq!(bench.state.hub_totals().bytes, MAX_HUB_BYTES);
    let why = bench.send_as(&operator(None), post("a", "a1")).unwrap_err();
    assert!(
        why.kind == MailboxFull && why.detail.contains("all mailboxes"),
        "{why}"
    );
}

#[test]
fn a_subscriber_that_is_stuck_does_not_stop_the_others() {
    let mut bench = StateFixture::with_hub(&[2], json!({"subscribe": ["t"], "mailbox": {"max_messages": 1}}));
    bench
        .inbox_with("ops", &["t"], json!({"max_messages": 2}))
        .unwrap();
    assert_eq!(reached(&mut bench, "topic:t"), (2, 0));
    assert_eq!(reached(&mut bench, "topic:t"), (1, 1));
    assert_eq!(
        refusal(bench.send_as(&operator(None), post("a", "topic:t"))),
        MailboxFull
    );
    assert_eq!(bench.consume(&operator(Some("ops"))).len(), 2);
    assert_eq!(bench.state.mailbox(&SHARED).unwrap().counts.refused, 2);
}

#[test]
fn a_topic_reaches_exactly_those_whose_patterns_match() {
    let mut bench = StateFixture::with_hub(&[2], json!({}));
    let all = [
        ">", "*", "a", "a.>", "a.*", "a.b", "a.bc", "a-b.*", "*.b", "*.*.c", "a.*.>", "a.b.c",
    ];
    for (n, pattern) in all.into_iter().enumerate() {
        bench.inbox_with(&format!("i{n}"), &[pattern], json!({})).unwrap();
    }
    for topic in ["a", "ab", "a.b", "a.bc", "a-b.b", "a.b.c", "x.b.c", "a.b.c.d"] {
        let matching = patterns(&all)
            .into_iter()
            .filter(|one| one.matches(&topic.parse().unwrap()));
        let found = bench.state.recipients(&format!("topic:{topic}").parse().unwrap());
        assert_eq!(found.unwrap().len(), matching.count(), "{topic}");
    }
}

#[test]
fn subscriptions_outlive_a_process_and_follow_the_spec() {
    let fields = json!({"subscribe": ["market.*"], "allow": {"read": ["news.>"]}});
    let mut bench = StateFixture::with_hub(&[2], fields);
    let agent = bench.process(2, 1);
    assert_eq!(
        refusal(bench.op(&agent, subscribing(&["a2.x", ">"], &[]))),
        Forbidden
    );
    assert_eq!(
        refusal(bench.op(&agent, subscribing(&[], &["market.*"]))),
        Invalid
    );
    bench
        .op(&agent, subscribing(&["a2.x", "a2.y", "news.*"], &[]))
        .unwrap();
    let all = bench.op(&agent, subscribing(&[], &["a2.y"]));
    assert_eq!(
        all,
        Ok(HubResponse::Subscribed(patterns(&["a2.x", "market.*", "news.*"])))
    );
    bench.move_to(2, 3);
    assert_eq!(reached(&mut bench, "topic:news.a"), (1, 0));
    bench.change_spec(2, |spec| {
        (spec.subscribe, spec.allow) = (patterns(&["other"]), None);
        spec.mailbox = serde_json::from_value(json!({"max_messages": 7})).unwrap();
    });
    assert_eq!(subscriptions(&bench), patterns(&["a2.x", "other"]));
    assert_eq!(bench.state.mailbox(&SHARED).unwrap().policy.max_messages, 7);
    let topics = ["topic:news.a", "topic:market.a", "topic:other"];
    assert_eq!(topics.map(|to| reached(&mut bench, to).0), [0, 0, 1]);
}

#[test]
fn subscriptions_are_bounded_and_so_is_the_work_of_changing_them() {
    let mut bench = StateFixture::with_hub(&[2], json!({"subscribe": ["t"]}));
    let agent = bench.process(2, 1);
    let texts: Vec<_> = (0..257).map(|n| format!("a2.{n}")).collect();
    let texts: Vec<_> = texts.iter().map(String::as_str).collect();
    bench.op(&agent, subscribing(&texts[..255], &[])).unwrap();
    assert_eq!(refusal(bench.op(&agent, subscribing(&["a2.more"], &[]))), Quota);
    assert!(matches!(
        bench.inbox_with("ops", &texts, json!({})),
        Err(Rejection::Quota(_))
    ));
    let answers = bench.ops(&agent, vec![subscribing(&["a2.0"], &[]); 100]);
    assert_eq!(answers.iter().flatten().count(), 16);
    assert_eq!(subscriptions(&bench).len(), 256);
}

#[test]
fn events_of_the_cluster_are_messages_on_their_topics() {
    let mut bench = StateFixture::with_hub(&[2], json!({"subscribe": ["cluster.container.lost"]}));
    bench.judge(3, ContainerState::Lost, true).unwrap();
    let got = bench.consume(&bench.process(2, 1));
    assert_eq!(got.len(), 1);
    let message = &got[0].message;
    assert_eq!(
        (&*message.from, message.post.kind),
        ("cluster", MessageKind::Event)
    );
    let told: serde_json::Value = serde_json::from_slice(&message.post.payload).unwrap();
    assert_eq!(
        ["kind", "name", "event"].map(|field| told[field].as_str().unwrap()),
        ["container", "c3", "lost"]
    );
}

#[test]
fn refusals_are_in_the_audit_and_messages_are_not() {
    let mut bench = StateFixture::with_hub(&[2], json!({}));
    bench.mail("a2", ["a"]);
    let placement = bench.agent(2).placement.unwrap();
    for (offence, target) in [
        (DenialReason::ForgedSender, None),
        (DenialReason::OutsidePolicy, Some("all".into())),
    ] {
        let note = HubCommand::NoteRefusal {
            placement,
            offence,
            target,
        };
        bench.apply(Command::Hub(note)).unwrap();
    }
    bench.through_snapshot();
    let told = bench.state.audit(None).map(|one| {
        let (name, object) = (one.name.clone().unwrap(), one.object.clone().unwrap());
        format!("{} {name} {object}", one.operation)
    });
    let forged = format!("hub.refused.forged_sender a2 {placement}");
    assert_eq!(
        Vec::from_iter(told),
        ["hub.refused.outside_policy a2 all", &forged]
    );
}
