//! Tests of which agents with one name prefix may reach each other.

use serde_json::{Value, json};

use super::fixture::*;
use crate::{
    command::{AgentEdit, HubOp},
    model::hub::HubErrorKind,
    tests::{access::fixture::spec_with, migration_fixture::changing, *},
};

fn with_namesakes(scraper: Value, bank: Value) -> StateFixture {
    let mut bench = StateFixture::with_hub(&[2], json!({})).at_version(5);
    for (id, name, fields) in [(3, "my-scraper", scraper), (4, "my-bank", bank)] {
        bench
            .deploy(id, |spec| *spec = (*spec_with(name, fields)).clone())
            .unwrap();
    }
    assert!(bench.place(3, 3));
    bench
}

/// Whether `my-scraper` may send to `my-bank`, and whether it may call it.
fn reaches(bench: &mut StateFixture) -> (bool, bool) {
    let scraper = bench.process(3, 1);
    bench.send_as(&scraper, post("own", "my-scraper/1")).unwrap();
    let sent = bench.send_as(&scraper, post(&bench.revision.to_string(), "my-bank"));
    if let Err(why) = &sent {
        assert!(
            why.kind == HubErrorKind::Forbidden && why.detail.contains("`my-bank` to `allow.send`"),
            "{why}"
        );
    }
    let spec = &bench.state.agent(AgentId(3)).unwrap().spec;
    (
        sent.is_ok(),
        bench.state.may_call(spec, &"my-bank".parse().unwrap()),
    )
}

#[test]
fn a_new_agent_trusts_only_its_deployment_and_its_namespace() {
    let old = || json!({});
    let new = || json!({"trust_prefix": false});
    let labelled = |label: &str, value: &str| json!({"trust_prefix": false, "labels": {label: value}});
    let (deployment, project) = ("quorate.deployment", "compose.project");
    for (scraper, bank, expected) in [
        (old(), old(), (true, true)),
        (old(), new(), (false, false)),
        (new(), old(), (false, false)),
        (new(), new(), (false, false)),
        (
            labelled(deployment, "a"),
            labelled(deployment, "b"),
            (false, false),
        ),
        (labelled(deployment, "a"), labelled(deployment, "a"), (true, true)),
        (labelled(project, "a"), labelled(project, "a"), (true, true)),
        (json!({"allow": {"send": ["my-bank"]}}), new(), (true, false)),
        (json!({"allow": {"call": ["my-*"]}}), new(), (false, true)),
    ] {
        let mut bench = with_namesakes(scraper.clone(), bank.clone());
        assert_eq!(reaches(&mut bench), expected, "{scraper} {bank}");
        bench.put_namespace("my", json!({})).unwrap();
        assert_eq!(reaches(&mut bench), (true, true));
    }
}

#[test]
fn a_rollback_does_not_open_an_agent_to_its_namesakes() {
    let mut bench = with_namesakes(json!({}), json!({"trust_prefix": true}));
    bench.change_spec(4, |spec| {
        spec.trust_prefix = Some(false);
        spec.command = "y".into();
    });
    bench.apply(changing(4, AgentEdit::Rollback(Some(1)))).unwrap();
    assert_eq!(bench.state.agent(AgentId(4)).unwrap().spec.command, "x");
    assert_eq!(reaches(&mut bench), (false, false));
}

#[test]
fn the_topics_of_a_prefix_do_not_connect_strangers() {
    let bank = || json!({"trust_prefix": false, "subscribe": ["my.payments"]});
    let allowed = json!({"allow": {"send": ["topic:my.>"], "read": ["my.>"]}});
    for (scraper, has_namespace, expected) in [
        (json!({}), false, false),
        (json!({}), true, true),
        (allowed, false, true),
    ] {
        let mut bench = with_namesakes(scraper, bank());
        if has_namespace {
            bench.put_namespace("my", json!({})).unwrap();
        }
        let scraper = bench.process(3, 1);
        bench.send_as(&scraper, post("own", "topic:my.pages")).unwrap();
        let sent = bench.send_as(&scraper, post("other", "topic:my.payments"));
        assert_eq!(sent.is_ok(), expected);
        let spec = &bench.state.agent(AgentId(3)).unwrap().spec;
        assert_eq!(
            bench.state.may_subscribe(spec, &"my.>".parse().unwrap()),
            expected
        );
    }
}

#[test]
fn a_stranger_does_not_keep_an_agent_from_repeating_its_subscription() {
    let mut bench = with_namesakes(json!({}), json!({}));
    let subscribes = |bench: &mut StateFixture, topics: &str| {
        let subscribe = HubOp::Subscribe {
            add: patterns(&[topics]),
            remove: Vec::new(),
        };
        bench.op(&bench.process(3, 1), subscribe).is_ok()
    };
    assert!(subscribes(&mut bench, "my.pages"));
    bench.change_spec(4, |spec| spec.trust_prefix = Some(false));
    assert!(subscribes(&mut bench, "my.pages"));
    assert!(!subscribes(&mut bench, "my.payments"));
}
