//! What a record believes, and of whom: labels, names, and whether anybody misses a container.

use std::time::Duration;

use crate::{
    command::{ClusterCommand, DiscoveryCommand},
    model::{
        DiscoveredRunner, EventId, EventType, HealthStatus, LabelSource, Networks, ScanCount, ScanId,
        ScanPlan,
    },
    tests::*,
};

/// `a=1,b=2`.
fn labels(text: &str) -> Labels {
    let pairs = text.split(',').filter_map(|pair| pair.split_once('='));
    Labels::lenient(pairs.map(|(key, value)| (key.to_owned(), value.to_owned()))).0
}

/// What counts of a container's labels, as text.
fn shown(bench: &StateFixture, name: &str) -> String {
    let all = bench.named(name).labels.iter();
    let all: Vec<_> = all.map(|(key, value, _)| format!("{key}={value}")).collect();
    all.join(",")
}

/// A container that runs, as its engine tells of it.
fn runs(theirs: &str, name: &str, told: &str) -> ObservedContainer {
    ObservedContainer {
        labels: labels(told),
        ..found(theirs, name, ObservedState::Running)
    }
}

fn ended(theirs: &str, name: &str, in_order: bool) -> ObservedContainer {
    ObservedContainer {
        in_order,
        ..found(theirs, name, ObservedState::Dead)
    }
}

impl StateFixture {
    fn tell(&mut self, found: ObservedContainer) {
        self.observe_as_of(self.revision, 1, found).unwrap();
    }

    /// Its runner opens a session, and tells this of itself.
    fn says(&mut self, id: u64, boot: u64, theirs: Option<&str>, told: &str) {
        let resources = Resources {
            cpu_millis: 1_000,
            memory_bytes: 1,
            gpus: 0,
        };
        let mut connect = self.connecting(id, boot, theirs, resources);
        if let Command::Container(ContainerCommand::Connect {
            labels: own,
            capabilities,
            ..
        }) = &mut connect
        {
            *own = labels(told);
            capabilities.runner = "1".into();
        }
        self.apply(connect).unwrap();
        if let Some(theirs) = theirs {
            // Where it is found already it has not been looked for.
            let _ = self.locate(id, boot, theirs, LocateResult::There);
        }
    }

    fn label(&mut self, id: u64, told: &str) -> Result {
        self.container_command(ContainerCommand::Label {
            id: ContainerId(id),
            labels: labels(told),
            condition: Precondition::Any,
        })
    }

    fn leave(&mut self, id: u64) {
        let boot = self.container(id).boot;
        let id = ContainerId(id);
        self.container_command(ContainerCommand::Leave { id, boot })
            .unwrap();
    }

    fn forget(&mut self, ids: &[u64], after: u64) {
        self.container_command(ContainerCommand::Forget {
            ids: ids.iter().map(|id| ContainerId(*id)).collect(),
            after: Duration::from_millis(after),
        })
        .unwrap();
    }

    fn events_of(&self, after: Revision) -> Vec<EventType> {
        let events = self.state.events(Some(EventId::end_of(after))).unwrap();
        events.iter().map(|event| event.what).collect()
    }
}

fn with_engine() -> StateFixture {
    let mut bench = StateFixture::new();
    bench.engine(1).unwrap();
    bench
}

/// A container that was made again without `gpu=yes` kept it, and so did a runner whose configuration lost it: agents
/// that need the card were placed there.
#[test]
fn a_label_leaves_when_its_source_does_not_tell_it_any_more() {
    let mut bench = with_engine();
    bench.tell(runs("aa", "web", "gpu=yes,zone=a"));
    let id = bench.named("web").id.0;
    bench.says(id, 1, Some("aa"), "disk=ssd,rack=7");
    assert_eq!(shown(&bench, "web"), "disk=ssd,gpu=yes,rack=7,zone=a");
    bench.says(id, 2, Some("aa"), "rack=8");
    assert_eq!(shown(&bench, "web"), "gpu=yes,rack=8,zone=a");
    bench.tell(runs("aa", "web", "zone=b"));
    assert_eq!(shown(&bench, "web"), "rack=8,zone=b");

    // Another container takes the record over, of which nothing is known yet but what its engine tells.
    bench.tell(ended("aa", "web", false));
    bench.tell(runs("bb", "web", "tier=x"));
    let again = bench.named("web");
    assert_eq!((again.id.0, shown(&bench, "web")), (id, "tier=x".into()));
    let known = (again.address.clone(), again.capabilities.clone(), again.resources);
    assert_eq!(known, (None, Capabilities::default(), Resources::default()));

    let remove = EngineCommand::Remove {
        id: EngineId(1),
        condition: Precondition::Any,
    };
    bench.enroll(id, "web", Some("bb")).unwrap();
    bench.apply(Command::Engine(remove)).unwrap();
    assert_eq!(
        (shown(&bench, "web"), &bench.named("web").image),
        (String::new(), &None)
    );
}

#[test]
fn what_an_operator_or_a_token_says_of_labels_binds() {
    let mut bench = with_engine();
    let token = JoinToken {
        id: JoinTokenId(7),
        labels: labels("team=red,zone=token"),
        ..property::commands::token(None)
    };
    let create = Command::Cluster(ClusterCommand::CreateJoinToken(token));
    bench.apply(create).unwrap();
    let enroll = |id, name: &str, token| ContainerCommand::Enroll {
        id: ContainerId(id),
        token: JoinTokenId(token),
        name: name.parse().unwrap(),
        engine_container: None,
    };
    bench.container_command(enroll(1, "web", 7)).unwrap();
    bench.says(1, 1, None, "team=blue,zone=runner,own=1");
    assert_eq!(shown(&bench, "web"), "own=1,team=red,zone=token");
    bench.label(1, "zone=operator").unwrap();
    assert_eq!(shown(&bench, "web"), "own=1,team=red,zone=operator");
    let word = bench.named("web").labels.word("zone");
    assert_eq!(word, Some(("operator", LabelSource::Operator)));
    // An operator takes back what operators said, and nothing else.
    bench.label(1, "").unwrap();
    assert_eq!(shown(&bench, "web"), "own=1,team=red,zone=token");
    bench.label(9, "a=b").unwrap_err();

    // Who joins with another token has that one's labels.
    bench.judge(1, ContainerState::Lost, true).unwrap();
    bench.container_command(enroll(2, "web", TOKEN.0)).unwrap();
    assert_eq!(shown(&bench, "web"), "");
}

/// Its runner got the record that its engine had made, whose name is another: the labels that an operator had
/// registered it with were never heard of again.
#[test]
fn who_joins_under_a_registered_name_gets_that_record_wherever_it_runs() {
    let mut bench = with_engine();
    let register = ContainerCommand::Register {
        id: ContainerId(3),
        name: "db".parse().unwrap(),
        labels: labels("disk=ssd"),
    };
    bench.container_command(register).unwrap();
    bench.tell(runs("aa", "project-db-1", "zone=a"));
    assert_eq!(
        bench.enroll(5, "db", Some("aa")),
        Ok(Outcome::Enrolled(ContainerId(3)))
    );
    assert_eq!(bench.state.containers(None).count(), 1);
    assert_eq!(shown(&bench, "db"), "disk=ssd,zone=a");
    bench.says(3, 1, Some("aa"), "");
    bench.tell(runs("aa", "project-db-1", "zone=a"));
    assert_eq!(
        bench.named("db").id,
        ContainerId(3),
        "it joined under a name of its own"
    );
    bench.tell(ended("aa", "project-db-1", false));
    assert!(bench.container(3).fenced);
}

/// After `docker rename blue green` and a new `blue`, `blue` was the old one for ever, and who cordoned it struck the
/// wrong container.
#[test]
fn a_name_belongs_to_who_has_it_on_its_engine_now() {
    for told_first in ["renamed", "new"] {
        let mut bench = with_engine();
        bench.tell(runs("aa", "blue", ""));
        let old = bench.named("blue").id;
        bench.says(old.0, 1, Some("aa"), "");
        let before = bench.revision;
        if told_first == "renamed" {
            bench.tell(runs("aa", "green", ""));
            assert_eq!(bench.events_of(before), [EventType::Renamed]);
            bench.tell(runs("bb", "blue", ""));
        } else {
            bench.tell(runs("bb", "blue", ""));
            assert_eq!(bench.named("blue-aa").id, old);
            bench.tell(runs("aa", "green", ""));
        }
        assert_eq!(
            (bench.named("green").id, bench.state.containers(None).count()),
            (old, 2)
        );
        assert_eq!(bench.named("blue").engine_container.as_deref(), Some("bb"));
    }
}

/// Its record, with its id and its cordon, went to the new container, though nothing said that the old one was dead.
#[test]
fn a_container_that_fell_silent_keeps_its_record_when_another_gets_its_name() {
    let mut bench = with_engine();
    bench.tell(runs("aa", "blue", ""));
    let old = bench.named("blue").id.0;
    bench.says(old, 1, Some("aa"), "");
    bench.judge(old, ContainerState::Lost, true).unwrap();
    bench.tell(runs("bb", "blue", ""));
    assert_eq!(bench.container(old).engine_container.as_deref(), Some("aa"));
    assert_ne!(bench.named("blue").id.0, old);
    bench.tell(runs("aa", "green", ""));
    bench.says(old, 1, Some("aa"), "");
    assert_eq!(bench.named("green").state, ContainerState::Ready);
}

#[test]
fn a_name_stays_with_the_first_against_another_engine_or_who_chose_it_himself() {
    let mut bench = with_engine();
    bench.engine(2).unwrap();
    bench.ready(1);
    bench.tell(runs("aa", "web", ""));
    for _ in 0..2 {
        bench.observe_as_of(0, 2, runs("bb", "web", "")).unwrap();
        bench.observe_as_of(0, 2, runs("cc", "c1", "")).unwrap();
        let theirs = |name: &str| bench.named(name).engine_container.clone().unwrap_or_default();
        assert_eq!(
            ["web", "web-bb", "c1", "c1-cc"].map(theirs),
            ["aa", "bb", "", "cc"]
        );
    }
    // Once the name is free it is had.
    bench.tell(ended("aa", "web", false));
    bench.observe_as_of(0, 2, runs("bb", "web", "")).unwrap();
    assert_eq!(bench.named("web").engine_container.as_deref(), Some("bb"));
}

/// `Web` and `web` are two on an engine: they would take the name from each other at every resync, for ever.
#[test]
fn two_names_that_are_one_here_are_not_fought_over() {
    let mut bench = with_engine();
    let both = || ["aa", "bb"].map(|theirs| runs(theirs, "web", ""));
    both().into_iter().for_each(|one| bench.tell(one));
    for one in both() {
        assert!(!bench.state.observation_matters(EngineId(1), bench.revision, &one));
    }
    assert_eq!(bench.state.containers(None).count(), 2);
}

#[test]
fn a_candidate_of_a_scan_goes_by_what_it_calls_itself_now() {
    let mut bench = StateFixture::new();
    for (scan, name) in [(1, "old"), (2, "new"), (3, "new")] {
        let id = ScanId(scan);
        let met = DiscoveredRunner {
            id: ContainerId(scan),
            name: name.parse().unwrap(),
            address: "10.0.0.2:7".parse().unwrap(),
            fingerprint: "aa11".into(),
        };
        let plan = ScanPlan::new(vec!["10.0.0.0/30".parse().unwrap()], Some(vec![7])).unwrap();
        let scheduled = false;
        let ask = DiscoveryCommand::Scan { id, plan, scheduled };
        let progress = DiscoveryCommand::Progress {
            id,
            term: TERM,
            count: ScanCount::default(),
            met: vec![met],
            findings: vec![],
        };
        for command in [ask, progress] {
            bench.apply(Command::Discovery(command)).unwrap();
        }
        assert_eq!(bench.container(1).name.as_str(), format!("{name}-aa11"));
    }
}

/// It was `lost` for ever, and `cluster health` failed until somebody removed its record.
#[test]
fn who_ends_in_order_is_stopped_and_not_missed() {
    use ContainerState::{Lost, Ready, Stopped};
    let mut bench = with_engine();
    bench.tell(runs("aa", "web", ""));
    let id = bench.named("web").id.0;
    let state = |bench: &StateFixture| (bench.container(id).state, bench.container(id).fenced);
    bench.says(id, 1, Some("aa"), "");
    bench.deploy(1, |_| {}).unwrap();
    assert!(bench.place(1, id));

    let before = bench.revision;
    bench.leave(id);
    assert_eq!(state(&bench), (Stopped, true));
    assert_eq!(bench.events_of(before), [EventType::Stopped, EventType::Pending]);
    // It ended by force after its goodbye: that makes no difference.
    bench.tell(ended("aa", "web", false));
    assert_eq!(state(&bench), (Stopped, true));
    bench.judge(id, Ready, false).unwrap_err();

    for (boot, in_order, end) in [(2, true, Stopped), (3, false, Lost)] {
        bench.says(id, boot, Some("aa"), "");
        assert_eq!(state(&bench), (Ready, false));
        bench.tell(ended("aa", "web", in_order));
        assert_eq!(state(&bench), (end, true));
    }
    // `docker stop` of what does not heed it: killed, and only then told to have been stopped.
    bench.tell(ended("aa", "web", true));
    assert_eq!(state(&bench), (Stopped, true));
}

#[test]
fn who_was_stopped_is_forgotten_after_a_while_unless_an_operator_s_word_stands_in_it() {
    let mut bench = StateFixture::new();
    for id in 1..=5 {
        bench.ready(id);
    }
    bench.label(2, "disk=ssd").unwrap();
    bench.cordon(3, Some("disk"), Precondition::Any).unwrap();
    bench.judge(5, ContainerState::Lost, true).unwrap();
    let stopped = bench.revision + 1;
    (1..=3).for_each(|id| bench.leave(id));
    assert_eq!(bench.container(1).since, Timestamp(stopped));
    let all = [1, 2, 3, 4, 5, 9];
    bench.forget(&all, 1_000);
    assert_eq!(bench.state.containers(None).count(), 5, "too soon");
    let before = bench.revision;
    bench.forget(&all, 1);
    assert_eq!(bench.events_of(before), [EventType::Removed]);
    let left: Vec<_> = bench.state.containers(None).map(|one| one.id.0).collect();
    assert_eq!(left, [2, 3, 4, 5]);
}

/// Networks, health and image of the container before would be said of the new one.
#[test]
fn what_an_engine_told_of_one_container_is_not_said_of_the_next() {
    let mut bench = with_engine();
    let first = ObservedContainer {
        networks: Some(Networks::lenient(["inner".to_owned()])),
        health: Some(HealthStatus::Unhealthy),
        labels_left_out: 3,
        ..runs("aa", "web", "")
    };
    bench.tell(first);
    let id = bench.named("web").id.0;
    bench.says(id, 1, Some("aa"), "");
    assert_eq!(bench.container(id).labels.left_out, 3);
    bench.says(id, 2, Some("bb"), "");
    let moved = bench.container(id);
    assert_eq!(
        (&moved.networks, moved.health, moved.labels.left_out),
        (&Networks::default(), HealthStatus::Unchecked, 0)
    );
    assert_eq!((&moved.image, &moved.engine_name), (&None, &None));
}

/// The runner of a container that was made again joined before the engine had told of that container. It kept another name and
/// never got the engine's labels, and the old record waited for it for ever.
#[test]
fn a_runner_that_is_quicker_than_its_engine_gets_the_record_of_the_container_made_again() {
    let mut bench = with_engine();
    bench.tell(runs("aa", "web", "turn=1"));
    let old = bench.named("web").id.0;
    bench.says(old, 1, Some("aa"), "");
    bench.label(old, "zone=a").unwrap();
    bench.tell(ended("aa", "web", false));

    let enroll = ContainerCommand::Enroll {
        id: ContainerId(2),
        token: TOKEN,
        name: "its-host-name".parse().unwrap(),
        engine_container: None,
    };
    bench.container_command(enroll).unwrap();
    bench.label(2, "rack=7").unwrap();
    bench.tell(runs("bb", "web", "turn=2"));
    bench.says(2, 1, Some("bb"), "");

    let web = bench.named("web");
    assert_eq!((web.id, web.state), (ContainerId(2), ContainerState::Ready));
    assert_eq!(shown(&bench, "web"), "rack=7,turn=2,zone=a");
    assert_eq!(bench.state.containers(None).count(), 1);
}
