//! Tests of engines and the containers that they report.

use crate::{
    command::ClusterCommand,
    model::{HealthStatus, Networks},
    tests::*,
};

fn bench() -> StateFixture {
    let mut bench = StateFixture::new();
    bench.engine(1).unwrap();
    bench.engine(2).unwrap();
    bench
}

#[test]
fn an_unknown_engine_tells_nothing() {
    let mut bench = bench();
    let refused = bench.observe(3, "aa", ObservedState::Running);
    assert!(matches!(refused, Err(Rejection::NotFound { .. })));
}

#[test]
fn an_engine_is_added_once() {
    let mut bench = bench();
    assert!(matches!(bench.engine(1), Err(Rejection::Exists { .. })));
    let same_url = bench.apply(Command::Engine(EngineCommand::Add {
        id: EngineId(7),
        name: "other".parse().unwrap(),
        url: "tcp://10.0.0.1:1".parse().unwrap(),
    }));
    assert!(matches!(same_url, Err(Rejection::Exists { .. })));
}

/// `/var/run/docker.sock` is another engine on each machine.
#[test]
fn a_socket_of_the_same_name_is_another_one_on_each_managers_machine() {
    let mut bench = bench();
    let mut add = |id: u64, manager: u64| {
        bench.apply(Command::Engine(EngineCommand::AddSocket {
            id: EngineId(id),
            name: format!("s{id}").parse().unwrap(),
            url: "unix:///var/run/docker.sock".parse().unwrap(),
            manager,
        }))
    };
    add(7, 1).unwrap();
    add(8, 2).unwrap();
    assert!(matches!(add(9, 2), Err(Rejection::Exists { .. })));
}

#[test]
fn an_engine_stays_the_one_that_was_met_first() {
    let mut bench = bench();
    let mut met = |own_id: &str| {
        bench.apply(Command::Engine(EngineCommand::Identify {
            id: EngineId(1),
            own_id: own_id.into(),
        }))
    };
    met("AAAA").unwrap();
    met("AAAA").unwrap();
    assert!(matches!(met("BBBB"), Err(Rejection::Busy(why)) if why.contains("AAAA")));
    let engine = bench.state.engine(EngineId(1)).unwrap();
    assert_eq!(engine.own_id.as_deref(), Some("AAAA"));
}

/// One engine's empty list ended the containers of another one, and their agents were started elsewhere beside
/// the first copies.
#[test]
fn what_a_list_does_not_show_running_loses_no_runner() {
    let mut bench = bench();
    bench.observe(1, "aa", ObservedState::Running).unwrap();
    let id = bench.named("aa").id.0;
    bench.connect(id, 1, None).unwrap();
    bench.deploy(1, |_| {}).unwrap();
    assert!(bench.place(1, id));
    let known = bench.container(id).clone();
    bench.observe(1, "aa", ObservedState::NotRunning).unwrap();
    assert_eq!(*bench.container(id), known);
    assert_eq!(bench.agent(1).container, Some(ContainerId(id)));
    // Silence counts by itself, and a list adds nothing to it.
    bench.judge(id, ContainerState::Suspect, false).unwrap();
    bench.observe(1, "aa", ObservedState::NotRunning).unwrap();
    assert_eq!(bench.container(id).state, ContainerState::Suspect);

    // Where there never was a runner there is nothing to prove.
    bench.observe(1, "bb", ObservedState::Running).unwrap();
    bench.observe(1, "bb", ObservedState::NotRunning).unwrap();
    assert!(bench.state.find_container("bb").is_none());
}

#[test]
fn a_candidate_comes_and_goes_with_its_container() {
    let mut bench = bench();
    bench.observe(1, "aa", ObservedState::Running).unwrap();
    assert_eq!(bench.named("aa").state, ContainerState::Candidate);
    bench.observe(1, "aa", ObservedState::Dead).unwrap();
    assert!(bench.state.find_container("aa").is_none());
    bench.observe(1, "bb", ObservedState::Dead).unwrap();
    assert!(
        bench.state.find_container("bb").is_none(),
        "the dead are not found"
    );
}

#[test]
fn news_of_death_end_only_a_runner_that_had_connected_before() {
    let mut bench = bench();
    bench.observe(1, "aa", ObservedState::Running).unwrap();
    let (id, looked) = (bench.named("aa").id.0, bench.revision);
    bench.connect(id, 1, None).unwrap();
    let dead = || found("aa", "aa", ObservedState::Dead);
    bench.observe_as_of(looked, 1, dead()).unwrap();
    assert_eq!(bench.container(id).state, ContainerState::Ready);
    bench.observe_as_of(bench.revision, 1, dead()).unwrap();
    assert_eq!(bench.container(id).state, ContainerState::Lost);
}

#[test]
fn the_same_news_matter_once() {
    let mut bench = bench();
    for state in [ObservedState::Running, ObservedState::Paused, ObservedState::Dead] {
        let one = found("aa", "aa", state);
        let matters =
            |bench: &StateFixture| bench.state.observation_matters(EngineId(1), bench.revision, &one);
        if state == ObservedState::Paused {
            let id = bench.named("aa").id.0;
            bench.connect(id, 1, None).unwrap();
        }
        assert!(matters(&bench), "{state:?}");
        let before = bench.state.clone();
        bench.observe_as_of(bench.revision, 1, one.clone()).unwrap();
        assert!(!matters(&bench), "{state:?}");
        assert!(!before.containers.ptr_eq(&bench.state.containers));
    }
}

#[test]
fn a_paused_container_gets_nothing_new_and_keeps_what_it_has() {
    let mut bench = bench();
    bench.observe(1, "aa", ObservedState::Running).unwrap();
    let id = bench.named("aa").id.0;
    bench.connect(id, 1, None).unwrap();
    bench.deploy(1, |_| {}).unwrap();
    assert!(bench.place(1, id));
    bench.observe(1, "aa", ObservedState::Paused).unwrap();
    assert_eq!(bench.container(id).state, ContainerState::Suspect);
    assert_eq!(bench.agent(1).container, Some(ContainerId(id)));
}

#[test]
fn a_container_recreated_under_its_name_takes_the_dead_ones_record_over() {
    let mut bench = bench();
    let old = found("aa", "web", ObservedState::Running);
    bench.observe_as_of(0, 1, old).unwrap();
    let id = bench.named("web").id.0;
    bench.connect(id, 1, None).unwrap();

    // The old one is alive: the new one has the name now, and a record of its own.
    let new = || found("bbbbbbbbbbbb", "web", ObservedState::Running);
    bench.observe_as_of(0, 1, new()).unwrap();
    assert_eq!(bench.named("web-aa").id.0, id);
    assert_eq!(bench.named("web").state, ContainerState::Candidate);

    bench
        .observe_as_of(
            bench.revision,
            1,
            found("bbbbbbbbbbbb", "web", ObservedState::Dead),
        )
        .unwrap();
    bench
        .observe_as_of(bench.revision, 1, found("aa", "web", ObservedState::Dead))
        .unwrap();
    bench.observe_as_of(bench.revision, 1, new()).unwrap();
    let again = bench.named("web");
    assert_eq!((again.id.0, again.state), (id, ContainerState::Registered));
    assert_eq!(again.engine_container.as_deref(), Some("bbbbbbbbbbbb"));
    assert!(!again.fenced);
}

#[test]
fn a_runner_meets_the_record_of_its_engine() {
    let mut bench = bench();
    bench.observe(1, "aa", ObservedState::Running).unwrap();
    let id = bench.named("aa").id;
    assert_eq!(
        bench.enroll(5, "calls-itself-so", Some("aa")),
        Ok(Outcome::Enrolled(id))
    );
    assert!(bench.state.find_container("calls-itself-so").is_none());
}

/// It used to be refused for ever: "taken by a runner", which it was not.
#[test]
fn a_runner_that_does_not_know_its_engine_may_have_a_candidates_name() {
    let mut bench = bench();
    bench.observe(1, "aa", ObservedState::Running).unwrap();
    bench.enroll(5, "aa", None).unwrap();
    assert_eq!(bench.named("aa").engine, None, "it may be anywhere");
    bench.connect(bench.named("aa").id.0, 1, None).unwrap();
    let id = bench.named("aa").id.0;
    bench.observe(1, "aa", ObservedState::Dead).unwrap();
    assert_eq!(bench.container(id).state, ContainerState::Ready);
}

/// Two records used to hold one id of the engine, and the index only one of them.
#[test]
fn a_runner_that_says_where_it_is_takes_the_candidate_over() {
    let mut bench = bench();
    bench.ready(1);
    bench.observe(1, "aa", ObservedState::Running).unwrap();
    bench.connect(1, 1, Some("aa")).unwrap();
    assert_eq!(bench.state.containers(None).count(), 1);
    assert_eq!(bench.container(1).engine.as_ref().unwrap().container, "aa");
    bench.observe(1, "aa", ObservedState::Dead).unwrap();
    assert!(bench.container(1).fenced);
}

#[test]
fn a_runner_can_not_claim_anothers_container() {
    let mut bench = bench();
    bench.observe(1, "aa", ObservedState::Running).unwrap();
    let id = bench.named("aa").id.0;
    bench.connect(id, 1, Some("aa")).unwrap();
    bench.ready(1);
    bench.connect(1, 1, Some("aa")).unwrap();
    assert_eq!(bench.container(1).engine_container, None);
    bench.observe(1, "aa", ObservedState::Dead).unwrap();
    assert_eq!(bench.container(1).state, ContainerState::Ready);
    assert!(bench.container(id).fenced);
}

/// Each resync asked about the container that it had left, and each answer ended the living runner and its agents.
#[test]
fn a_runner_that_has_moved_out_of_its_container_does_not_end_with_it() {
    let mut bench = bench();
    for theirs in ["aa", "bb"] {
        bench.observe(1, theirs, ObservedState::Running).unwrap();
        let id = bench.named(theirs).id.0;
        bench.connect(id, 1, Some(theirs)).unwrap();
    }
    let id = bench.named("aa").id.0;
    bench.observe(1, "aa", ObservedState::Dead).unwrap();
    // Its directory is a plain process's now.
    bench.connect(id, 2, None).unwrap();
    bench.observe(1, "aa", ObservedState::Dead).unwrap();
    assert_eq!(bench.container(id).state, ContainerState::Ready);
    assert_eq!(bench.container(id).engine, None);
    // Then it is in a container, and after that in one that another runner's record has.
    bench.observe(1, "cc", ObservedState::Running).unwrap();
    bench.connect(id, 3, Some("cc")).unwrap();
    assert_eq!(bench.container(id).engine_container.as_deref(), Some("cc"));
    bench.connect(id, 4, Some("bb")).unwrap();
    for theirs in ["cc", "bb"] {
        bench.observe(1, theirs, ObservedState::Dead).unwrap();
        assert_eq!(bench.container(id).state, ContainerState::Ready, "{theirs}");
    }
}

/// The stopped one had no record any more when it was started again.
#[test]
fn a_stopped_container_keeps_its_record_from_another_engines_of_its_name() {
    let mut bench = bench();
    let told = |bench: &mut StateFixture, engine, theirs, state| {
        let as_of = bench.revision;
        bench
            .observe_as_of(as_of, engine, found(theirs, "web", state))
            .unwrap();
    };
    told(&mut bench, 1, "aaaaaaaaaaaa", ObservedState::Running);
    let id = bench.named("web").id.0;
    bench.connect(id, 1, Some("aaaaaaaaaaaa")).unwrap();
    told(&mut bench, 1, "aaaaaaaaaaaa", ObservedState::Dead);
    let before = bench.container(id).clone();
    told(&mut bench, 2, "bbbbbbbbbbbb", ObservedState::Running);
    assert_eq!(*bench.container(id), before);
    assert_eq!(bench.state.containers(None).count(), 2);
}

/// It stayed `lost` for ever, and the next one of its name was another one.
#[test]
fn a_container_that_was_removed_while_nobody_listened_is_gone_once_it_is_fenced() {
    let mut bench = bench();
    bench
        .observe_as_of(0, 1, found("aaaaaaaaaaaa", "web", ObservedState::Running))
        .unwrap();
    let id = bench.named("web").id.0;
    bench.connect(id, 1, Some("aaaaaaaaaaaa")).unwrap();
    bench.judge(id, ContainerState::Lost, true).unwrap();
    for (theirs, state) in [
        ("aaaaaaaaaaaa", ObservedState::NotRunning),
        ("bbbbbbbbbbbb", ObservedState::Running),
    ] {
        let as_of = bench.revision;
        bench
            .observe_as_of(as_of, 1, found(theirs, "web", state))
            .unwrap();
    }
    let again = bench.named("web");
    assert_eq!((again.id.0, again.state), (id, ContainerState::Registered));
}

/// One engine under two addresses used to write to the log at every resync, for ever.
#[test]
fn another_engine_has_no_say_in_a_container() {
    let mut bench = bench();
    bench.observe(1, "aa", ObservedState::Running).unwrap();
    let before = bench.named("aa").clone();
    bench.observe(2, "aa", ObservedState::Running).unwrap();
    bench.observe(2, "aa", ObservedState::Dead).unwrap();
    assert_eq!(*bench.named("aa"), before);
}

#[test]
fn an_engine_that_is_removed_leaves_its_members() {
    let mut bench = bench();
    bench.observe(1, "aa", ObservedState::Running).unwrap();
    bench.observe(1, "bb", ObservedState::Running).unwrap();
    let id = bench.named("aa").id.0;
    bench.connect(id, 1, None).unwrap();
    bench
        .apply(Command::Engine(EngineCommand::Remove {
            id: EngineId(1),
            condition: Precondition::Any,
        }))
        .unwrap();
    assert_eq!(
        (bench.container(id).state, &bench.container(id).engine),
        (ContainerState::Ready, &None)
    );
    assert!(bench.state.find_container("bb").is_none());
    bench.observe(2, "aa", ObservedState::Dead).unwrap();
    assert!(bench.container(id).fenced, "whoever watches it now is believed");
}

#[test]
fn networks_and_health_are_what_the_engine_told_last() {
    let mut bench = bench();
    let told = |networks: &[&str], health| ObservedContainer {
        networks: Some(Networks::lenient(networks.iter().map(|n| (*n).to_owned()))),
        health: Some(health),
        ..found("aa", "aa", ObservedState::Running)
    };
    let seen = |bench: &StateFixture| {
        let container = bench.named("aa");
        let networks: Vec<_> = container.networks.iter().map(str::to_owned).collect();
        (networks.join(","), container.health)
    };
    bench
        .observe_as_of(0, 1, told(&["b", "a"], HealthStatus::Unhealthy))
        .unwrap();
    assert_eq!(seen(&bench), ("a,b".into(), HealthStatus::Unhealthy));
    bench.observe(1, "aa", ObservedState::Running).unwrap();
    let known = ("a,b".into(), HealthStatus::Unhealthy);
    assert_eq!(seen(&bench), known, "this news said nothing of them");

    let id = bench.named("aa").id.0;
    bench.connect(id, 1, None).unwrap();
    assert_eq!(seen(&bench), known, "a runner that comes changes nothing of them");
    bench
        .observe_as_of(0, 1, told(&[], HealthStatus::Healthy))
        .unwrap();
    assert_eq!(seen(&bench), (String::new(), HealthStatus::Healthy));

    bench
        .observe_as_of(0, 1, told(&["a"], HealthStatus::Unhealthy))
        .unwrap();
    let remove = EngineCommand::Remove {
        id: EngineId(1),
        condition: Precondition::Any,
    };
    bench.apply(Command::Engine(remove)).unwrap();
    let nobody_tells = (String::new(), HealthStatus::Unchecked);
    assert_eq!(seen(&bench), nobody_tells);
}

fn labels(pairs: &[(&str, &str)]) -> Labels {
    Labels::lenient(
        pairs
            .iter()
            .map(|(key, value)| ((*key).to_owned(), (*value).to_owned())),
    )
    .0
}

/// The labels of a container that is gone had kept the one of its name from being adopted, or let it be.
#[test]
fn a_new_container_is_what_it_says_of_itself_and_not_what_a_dead_one_of_its_name_said() {
    let mut bench = StateFixture::new();
    bench.engine(1).unwrap();
    let told = |theirs: &str, pairs: &[(&str, &str)]| ObservedContainer {
        labels: labels(pairs),
        ..found(theirs, "web", ObservedState::Running)
    };
    let dead = told("aaaaaaaaaaaa", &[("quorate.adopt", "false"), ("team", "a")]);
    bench.observe_as_of(bench.revision, 1, dead).unwrap();
    let id = bench.named("web").id.0;
    bench.enroll(id, "web", Some("aaaaaaaaaaaa")).unwrap();
    bench.connect(id, 7, Some("aaaaaaaaaaaa")).unwrap();
    let dead = found("aaaaaaaaaaaa", "web", ObservedState::Dead);
    bench.observe_as_of(bench.revision, 1, dead).unwrap();
    let new = told("bbbbbbbbbbbb", &[("quorate.adopt", "true")]);
    bench.observe_as_of(bench.revision, 1, new).unwrap();
    let again = bench.named("web");
    assert_eq!(again.engine_container.as_deref(), Some("bbbbbbbbbbbb"));
    assert_eq!(again.labels.get("quorate.adopt"), Some("true"));

    // What an operator wrote down for whoever comes under a name is no dead one's word.
    let promised = ContainerCommand::Register {
        id: ContainerId(3),
        name: "db".parse().unwrap(),
        labels: labels(&[("quorate.adopt", "false")]),
    };
    bench.container_command(promised).unwrap();
    let comes = ObservedContainer {
        name: "db".parse().unwrap(),
        ..told("cccccccccccc", &[("quorate.adopt", "true")])
    };
    bench.observe_as_of(bench.revision, 1, comes).unwrap();
    let db = bench.named("db");
    assert_eq!(db.id, ContainerId(3));
    assert_eq!(db.labels.get("quorate.adopt"), Some("false"));
}

/// It took the place of another container, whose networks an operator then changed in its stead.
#[test]
fn a_runner_s_word_for_where_it_is_is_worth_nothing_until_its_engine_finds_it_there() {
    let mut bench = bench();
    let resources = crate::model::Resources::default();
    let says = |bench: &mut StateFixture, boot, theirs: &str| {
        let connect = bench.connecting(1, boot, Some(theirs), resources);
        bench.apply(connect).unwrap();
    };
    let claims = |bench: &StateFixture| {
        let claim = bench.container(1).engine_claim.as_ref();
        claim.map(|claim| (claim.container.clone(), claim.reason.clone()))
    };
    let claim = |theirs: &str, why: &str| Some((theirs.to_owned(), why.to_owned()));
    bench.ready(1);
    bench.observe(1, "aa", ObservedState::Running).unwrap();
    let theirs = bench.named("aa").clone();
    says(&mut bench, 1, "aa");
    assert_eq!(*bench.named("aa"), theirs);
    assert_eq!(bench.container(1).engine, None);
    for answer in [
        LocateResult::Unknown("why".into()),
        LocateResult::Missing("why".into()),
    ] {
        bench.locate(1, 1, "aa", answer).unwrap();
        assert_eq!(claims(&bench), claim("aa", "why"));
        assert_eq!(*bench.named("aa"), theirs);
    }
    // Of another container, or of another start, nobody has asked.
    bench.locate(1, 1, "bb", LocateResult::There).unwrap_err();
    bench.locate(1, 2, "aa", LocateResult::There).unwrap_err();
    bench.locate(1, 1, "aa", LocateResult::There).unwrap();
    assert_eq!((claims(&bench), bench.state.containers(None).count()), (None, 1));
    assert_eq!(bench.container(1).engine.as_ref().unwrap().container, "aa");

    // Its next start has to be found as well; until an engine has answered it stays where it was.
    says(&mut bench, 2, "aa");
    assert!(claims(&bench).is_some() && bench.container(1).engine.is_some());
    bench
        .locate(1, 2, "aa", LocateResult::Unknown("silent".into()))
        .unwrap();
    assert!(bench.container(1).engine.is_some());
    bench
        .locate(1, 2, "aa", LocateResult::Missing("gone".into()))
        .unwrap();
    assert_eq!(
        (claims(&bench), &bench.container(1).engine),
        (claim("aa", "gone"), &None)
    );
    bench.observe(1, "aa", ObservedState::Dead).unwrap();
    assert_eq!(bench.container(1).state, ContainerState::Ready);
}

/// Its engine was slow when it joined, and it went by the wrong name for ever: its own candidate had the right one.
#[test]
fn who_is_found_late_gets_the_name_that_its_own_candidate_had() {
    let mut bench = bench();
    let common = JoinToken {
        id: JoinTokenId(8),
        ..property::commands::token(None)
    };
    let token = Command::Cluster(ClusterCommand::CreateJoinToken(common));
    bench.apply(token).unwrap();
    let joins = |bench: &mut StateFixture, id: u64, name: &str| {
        let command = ContainerCommand::Enroll {
            id: ContainerId(id),
            token: JoinTokenId(8),
            name: name.parse().unwrap(),
            engine_container: None,
        };
        bench.container_command(command).unwrap();
    };
    bench.observe(1, "aa", ObservedState::Running).unwrap();
    joins(&mut bench, 0xabc, "aa");
    let own_name = |bench: &StateFixture| bench.container(0xabc).name.to_string();
    assert_eq!(own_name(&bench), "aa-abc");
    bench.connect(0xabc, 1, Some("aa")).unwrap();
    assert_eq!(own_name(&bench), "aa");
    assert_eq!(bench.named("aa").id, ContainerId(0xabc));
    // Who has another name because he wants it keeps it.
    bench.observe(1, "bb", ObservedState::Running).unwrap();
    joins(&mut bench, 0xdef, "mine");
    bench.connect(0xdef, 1, Some("bb")).unwrap();
    assert_eq!(bench.container(0xdef).name.as_str(), "mine");
}

/// A runner that came with another key, while its engine was slow, was never known to be where the dead one had been.
#[test]
fn who_is_found_where_a_dead_runner_was_takes_its_place() {
    let mut bench = bench();
    bench.observe(1, "aa", ObservedState::Running).unwrap();
    bench.ready(1);
    bench.connect(1, 2, Some("aa")).unwrap();
    bench.ready(2);
    let places = |bench: &StateFixture| [1, 2].map(|id| bench.container(id).engine.is_some());
    bench.connect(2, 2, Some("aa")).unwrap();
    assert_eq!(places(&bench), [true, false], "the first one may live");
    bench.observe(1, "aa", ObservedState::Dead).unwrap();
    bench.observe(1, "aa", ObservedState::Running).unwrap();
    bench.locate(2, 2, "aa", LocateResult::There).unwrap();
    assert_eq!(places(&bench), [false, true]);
    bench.observe(1, "aa", ObservedState::Dead).unwrap();
    assert!(bench.container(2).fenced);
}
