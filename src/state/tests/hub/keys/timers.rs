//! Tests of timers, with the leader's decisions.

use super::*;
use crate::model::hub::MessageKind;

impl StateFixture {
    /// Lets time pass, and then acts as the leader's loop does.
    pub(super) fn fire_after(&mut self, seconds: u64) {
        self.tick_after(seconds);
        while self.state.timers_due().is_some_and(|due| due <= self.state.now()) {
            self.keys_command(KeyCommand::Fire(self.state.due_firings()))
                .unwrap();
        }
    }

    pub(super) fn set_timer(&mut self, caller: &HubCaller, timer: Value) {
        self.commit_as(caller, json!({"key": "k", "timers": {"set": [timer]}}))
            .unwrap();
    }

    /// Handles all messages, and returns the name and the missed count of each firing.
    fn firings(&mut self, caller: &HubCaller) -> String {
        let all = self
            .consume(caller)
            .into_iter()
            .filter_map(|one| one.message.timer.clone());
        Vec::from_iter(all.map(|one| format!("{}+{}", one.name, one.missed))).join(" ")
    }
}

#[test]
fn a_timer_fires_once_and_never_early() {
    let (mut bench, one, _) = keyed(json!({}));
    bench.set_timer(&one, json!({"name": "t", "after_seconds": 10, "json": {"n": 1}}));
    let due = bench.state.timers_due().unwrap();
    let early = bench.state.at(due).due_firings();
    bench.fire_after(9);
    bench.keys_command(KeyCommand::Fire(early.clone())).unwrap();
    assert_eq!(bench.take(&one, 9), "");

    bench.through_snapshot();
    bench.fire_after(1);
    bench.keys_command(KeyCommand::Fire(early)).unwrap();
    let got = bench.receive(&one);
    assert_eq!(
        (got[0].kind, got[0].timer.as_ref().unwrap().due),
        (MessageKind::Timer, due)
    );
    assert_eq!(
        (got[0].json.as_ref().unwrap().get(), got[0].key.as_deref()),
        (r#"{"n":1}"#, Some("k"))
    );
    assert_eq!(
        (
            bench.state.hub_totals().waiting.messages,
            bench.state.key_usage().timers
        ),
        (1, 0)
    );
}

#[test]
fn a_plan_for_a_replaced_timer_is_ignored() {
    let (mut bench, one, _) = keyed(json!({}));
    bench.set_timer(&one, json!({"name": "t", "at": 1}));
    let outdated = bench.state.due_firings();
    bench.set_timer(&one, json!({"name": "t", "at": 1, "every_seconds": 60}));
    bench.keys_command(KeyCommand::Fire(outdated)).unwrap();
    assert_eq!(
        (
            bench.state.hub_totals().waiting.messages,
            bench.state.key_usage().timers
        ),
        (0, 1)
    );
}

#[test]
fn cancelling_replacing_or_deleting_withdraws_a_waiting_firing() {
    let later = json!({"set": [{"name": "t", "after_seconds": 3600}]});
    for (field, value) in [
        ("timers", json!({"cancel": ["t"]})),
        ("timers", later),
        ("delete", json!(true)),
    ] {
        let (mut bench, one, _) = keyed(json!({}));
        bench.set_timer(&one, json!({"name": "t", "after_seconds": 1}));
        let [number] = bench.mail("a2@k", ["paid"]);
        bench.take(&one, 1);
        bench.fire_after(2);
        assert_eq!(bench.state.hub_totals().waiting.messages, 2);
        bench
            .commit_as(&one, json!({"key": "k", "ack": [number], field: value}))
            .unwrap();
        assert_eq!(bench.firings(&one), "", "{field}");
    }
}

#[test]
fn the_firings_that_a_stopped_agent_has_missed_follow_the_policy() {
    for (missed, expected) in [("merge", "t+2"), ("all", "t+0 t+0 t+0"), ("skip", "")] {
        let (mut bench, one, _) = keyed(json!({}));
        bench.set_timer(
            &one,
            json!({"name": "t", "every_seconds": 1000, "missed": missed}),
        );
        bench.have(2, Desired::Stopped);
        bench.fire_after(3500);
        assert_eq!(bench.state.hub_totals().waiting.messages, 0);
        bench.have(2, Desired::Running);
        bench.fire_after(0);
        assert_eq!(bench.firings(&bench.process(2, 1)), expected, "{missed}");
    }
}

#[test]
fn firings_do_not_pile_up_behind_a_slow_handler() {
    let mut bench = StateFixture::with_hub(&[2], json!({}));
    let one = bench.process(2, 1);
    let body = json!({"timers": {"set": [{"name": "t", "every_seconds": 10}]}});
    bench.commit_as(&one, body.clone()).unwrap();
    (0..3).for_each(|_| bench.fire_after(10));
    assert_eq!(bench.firings(&one), "t+0");
    bench.fire_after(5);
    // Setting it again does not restart it.
    bench.commit_as(&one, body).unwrap();
    bench.fire_after(5);
    assert_eq!(bench.firings(&one), "t+2");
}

#[test]
fn the_leader_computes_the_times_of_a_cron_timer() {
    let (mut bench, one, _) = keyed(json!({}));
    bench.set_timer(
        &one,
        json!({"name": "t", "cron": "0 6 * * *", "timezone": "Asia/Kolkata"}),
    );
    bench.fire_after(0);
    assert_eq!(bench.state.timers_due(), Some(Timestamp(1_800_000)));
    assert_eq!(bench.firings(&one), "");
    bench.fire_after(1800);
    assert_eq!(bench.firings(&one), "t+0");
    assert_eq!(bench.state.timers_due(), Some(Timestamp(1_800_000 + 86_400_000)));
}

#[test]
fn a_timer_waits_for_room_in_a_full_mailbox() {
    for fields in [
        json!({"mailbox": {"max_messages": 1}}),
        json!({"keys": {"max_backlog": 1}}),
    ] {
        let (mut bench, one, _) = keyed(fields);
        bench.set_timer(&one, json!({"name": "t", "after_seconds": 1}));
        bench.mail("a2@k", ["m"]);
        bench.fire_after(2);
        assert_eq!(bench.firings(&one), "");
        bench.fire_after(2);
        assert_eq!(bench.firings(&one), "t+0");
    }
}

#[test]
fn a_full_mailbox_of_a_replica_does_not_delay_the_timers_of_keys() {
    let (mut bench, one, _) = keyed(json!({"mailbox": {"max_messages": 1}}));
    bench.mail("a2/1", ["m"]);
    bench
        .commit_as(&one, json!({"timers": {"set": [{"name": "stuck", "at": 1}]}}))
        .unwrap();
    bench.fire_after(0);
    bench.set_timer(&one, json!({"name": "t", "at": 1}));
    bench.fire_after(0);
    assert_eq!(bench.firings(&one), "t+0");
}

#[test]
fn a_backlog_of_timers_leaves_a_share_to_other_agents() {
    let (mut bench, one, _) = keyed(json!({}));
    for (caller, round) in [(&one, 0), (&one, 1), (&one, 2), (&bench.process(1, 1), 3)] {
        let set: Vec<_> = (0..256)
            .map(|n| json!({"name": format!("{round}-{n}"), "at": round}))
            .collect();
        bench.commit_as(caller, json!({"timers": {"set": set}})).unwrap();
    }
    let firings = bench.state.due_firings();
    assert_eq!(firings.iter().filter(|one| one.agent == AgentId(1)).count(), 256);
}

#[test]
fn timers_and_schedules_are_not_late_on_a_quiet_cluster() {
    // The leader advances log time with these, and reads it from the state that they cause to be published.
    let mut bench = StateFixture::with_room(1);
    for command in [
        Command::Hub(HubCommand::Keys(KeyCommand::Fire(Vec::new()))),
        Command::Agent(AgentCommand::Run(Vec::new())),
    ] {
        let before = *bench.state.tables();
        bench.apply(command).unwrap();
        assert!(
            bench
                .state
                .tables()
                .since(&before)
                .meets(crate::model::Tables::OBJECTS)
        );
    }
}

#[test]
fn timers_count_towards_the_blob_quota_of_their_namespace() {
    for (version, expected) in [(4, 5), (5, 2)] {
        let (bench, one, _) = keyed(json!({}));
        let mut bench = bench.at_version(version);
        bench
            .put_namespace("a2", json!({"quota": {"blob_bytes": 3000}}))
            .unwrap();
        let set = |bench: &mut StateFixture, name: u32| {
            let timer = json!({"name": name.to_string(), "after_seconds": 60, "json": "x".repeat(1000)});
            bench.commit_as(&one, json!({"key": "k", "timers": {"set": [timer]}}))
        };
        assert_eq!(
            (0..5).filter(|name| set(&mut bench, *name).is_ok()).count(),
            expected
        );
        assert!(set(&mut bench, 0).is_ok(), "a replacement needs no more room");
        let usage = bench.state.namespace_usage("a2");
        assert_eq!(usage.timers, expected as u64);
        assert_eq!(usage.blob_bytes, if version == 5 { usage.timer_bytes } else { 0 });
        bench.fire_after(60);
        assert_eq!(bench.state.namespace_usage("a2").timer_bytes, 0);
    }
}
