//! Tests of emergency stops.

use crate::{
    agents::emergency::{BATCH, KEEP_RESUMED, MAX_ACTIVE},
    command::{AgentEdit, EmergencyCommand, Principal},
    model::{
        AgentKind, Desired, DisconnectPolicy, EmergencyStopId, EventType, Subject, TokenId, golden::stays,
    },
    tests::{property::invariants::bytes, *},
};

fn stop_command(id: u64, selector: &str, reason: &str) -> Command {
    Command::Agent(AgentCommand::Emergency(EmergencyCommand::Stop {
        id: EmergencyStopId(id),
        selector: selector.parse().unwrap(),
        reason: reason.into(),
        by: "ops".parse().unwrap(),
    }))
}

fn resume_command(id: u64) -> Command {
    Command::Agent(AgentCommand::Emergency(EmergencyCommand::Resume {
        id: EmergencyStopId(id),
        by: "lead".parse().unwrap(),
    }))
}

fn team(name: &str) -> Labels {
    Labels::lenient([("team".to_owned(), name.to_owned())]).0
}

/// One container, and an agent for each team, numbered from 1.
fn cluster(teams: &[&str]) -> StateFixture {
    let mut bench = StateFixture::with_containers(1).at_version(2);
    for (n, name) in (1..).zip(teams) {
        bench.deploy(n, |spec| spec.labels = team(name)).unwrap();
    }
    bench
}

/// Requests a stop with a reason of its own, and returns the numbers of matched and paused agents.
fn stop(bench: &mut StateFixture, id: u64, selector: &str) -> (u32, u32) {
    match bench.apply(stop_command(id, selector, &format!("incident {id}"))) {
        Ok(Outcome::EmergencyStopped { matched, paused, .. }) => (matched, paused),
        other => panic!("{other:?}"),
    }
}

/// Returns the numbers of resumed and still covered agents.
fn resume(bench: &mut StateFixture, id: u64) -> (u32, u32) {
    match bench.apply(resume_command(id)) {
        Ok(Outcome::EmergencyResumed {
            resumed,
            still_covered,
        }) => (resumed, still_covered),
        other => panic!("{other:?}"),
    }
}

fn edit(bench: &mut StateFixture, agent: u64, change: AgentEdit) -> Result {
    bench.apply(Command::Agent(AgentCommand::Change {
        id: AgentId(agent),
        change,
        condition: Precondition::Any,
    }))
}

fn update(bench: &mut StateFixture, agent: u64, change: impl FnOnce(&mut AgentSpec)) {
    let mut spec = AgentSpec::clone(&bench.state.agent(AgentId(agent)).unwrap().spec);
    change(&mut spec);
    edit(bench, agent, AgentEdit::Update(spec.into())).unwrap();
}

/// The numbers of the agents whose desired state is `running`.
fn running(bench: &StateFixture) -> Vec<u64> {
    let agents = bench.state.agents.values();
    let agents = agents.filter(|agent| agent.desired == Desired::Running);
    agents.map(|agent| agent.id.0).collect()
}

fn run_in_container(bench: &mut StateFixture, agent: u64) {
    assert!(bench.place(agent, 1));
    bench.report(1, agent, AgentState::Running).unwrap();
}

fn reload(bench: &mut StateFixture) {
    bench.state = State::read_from(&*bytes(&bench.state)).unwrap();
    bench.state.check().unwrap();
}

#[test]
fn a_resume_starts_only_the_agents_that_the_stop_paused() {
    let mut bench = cluster(&["x", "x", "x", "x", "x", "x", "x", "y", "y"]);
    bench.desire(2, Desired::Paused).unwrap();
    bench.desire(3, Desired::Stopped).unwrap();
    assert_eq!(stop(&mut bench, 1, "team=x"), (7, 5));
    assert_eq!(running(&bench), [8, 9]);

    // Resumed and paused again by hand.
    edit(&mut bench, 4, AgentEdit::Resume).unwrap();
    assert_eq!(running(&bench), [4, 8, 9]);
    bench.desire(4, Desired::Paused).unwrap();
    // Deleted, deployed again with the same id, and paused by hand.
    bench.desire(5, Desired::Removed).unwrap();
    bench.deploy(5, |spec| spec.labels = team("x")).unwrap();
    assert_eq!(running(&bench), [5, 8, 9]);
    bench.desire(5, Desired::Paused).unwrap();
    // Paused by hand, to keep it paused.
    bench.desire(6, Desired::Paused).unwrap();
    // Relabelled out of the selector, and into it.
    update(&mut bench, 7, |spec| spec.labels = team("y"));
    update(&mut bench, 8, |spec| spec.labels = team("x"));
    assert_eq!(running(&bench), [8, 9]);
    bench.desire(8, Desired::Paused).unwrap();
    assert_eq!(bench.state.emergency_stop(EmergencyStopId(1)).unwrap().agents, 5);

    reload(&mut bench);
    assert_eq!(resume(&mut bench, 1), (2, 0));
    assert_eq!(running(&bench), [1, 7, 9]);
    assert_eq!(bench.agent(3).desired, Desired::Stopped);
    assert!(bench.state.holds.is_empty());
}

#[test]
fn an_agent_stays_paused_until_its_last_stop_is_resumed() {
    for (first, last) in [(1, 2), (2, 1)] {
        let mut bench = cluster(&["x", "y"]);
        assert_eq!(stop(&mut bench, 1, "team=x"), (1, 1));
        assert_eq!(stop(&mut bench, 2, ""), (2, 1));
        let before = bench.agent(1);
        assert_eq!(resume(&mut bench, first), (u32::from(first == 2), 1));
        let after = bench.agent(1);
        let expected = format!(
            "paused by emergency stop {}: incident {last}",
            EmergencyStopId(last)
        );
        assert_eq!((after.desired, &after.reason), (Desired::Paused, &expected));
        assert_eq!(after.version > before.version, after.reason != before.reason);
        resume(&mut bench, last);
        assert_eq!(running(&bench), [1, 2]);
    }
}

#[test]
fn deployments_do_not_undo_a_stop() {
    let mut bench = cluster(&["x"]);
    stop(&mut bench, 1, "team=x");
    update(&mut bench, 1, |spec| spec.args = vec!["new".into()]);
    edit(&mut bench, 1, AgentEdit::Scale(2)).unwrap();
    edit(&mut bench, 1, AgentEdit::Rollback(Some(1))).unwrap();
    let mut attempts = vec![
        edit(&mut bench, 1, AgentEdit::Restart),
        bench.desire(1, Desired::Running),
    ];
    bench.desire(1, Desired::Stopped).unwrap();
    attempts.push(bench.desire(1, Desired::Running));
    let advice = format!("quorate emergency resume {}", EmergencyStopId(1));
    for attempt in attempts {
        assert!(
            matches!(&attempt, Err(Rejection::Busy(why)) if why.contains(&advice)),
            "{attempt:?}"
        );
    }
    assert_eq!(bench.state.pending().count(), 0);
    resume(&mut bench, 1);
    bench.desire(1, Desired::Running).unwrap();
}

#[test]
fn repeated_requests_have_one_effect() {
    let mut bench = cluster(&["x"]);
    stop(&mut bench, 1, "team=x");
    bench.deploy(2, |spec| spec.labels = team("x")).unwrap();
    let extended = Outcome::EmergencyStopped {
        id: EmergencyStopId(1),
        matched: 2,
        paused: 1,
    };
    assert_eq!(bench.apply(stop_command(2, "team=x", "incident 1")), Ok(extended));
    assert_eq!(bench.state.emergency_stops().count(), 1);
    assert_eq!(resume(&mut bench, 1), (2, 0));
    bench.desire(1, Desired::Paused).unwrap();
    assert_eq!(resume(&mut bench, 1), (0, 0));
    assert_eq!(running(&bench), [2]);
}

#[test]
fn stops_are_bounded_and_need_a_match() {
    let mut bench = cluster(&["x"]);
    let unmatched = bench.apply(stop_command(1, "team=z", "typo"));
    assert!(matches!(unmatched, Err(Rejection::Busy(_))), "{unmatched:?}");
    let unknown = bench.apply(resume_command(1));
    assert!(matches!(unknown, Err(Rejection::NotFound { .. })), "{unknown:?}");
    for id in 0..MAX_ACTIVE as u64 {
        stop(&mut bench, id, "");
    }
    let one_more = bench.apply(stop_command(999, "", "one more"));
    assert!(matches!(one_more, Err(Rejection::Quota(_))), "{one_more:?}");
    for id in 0..MAX_ACTIVE as u64 {
        resume(&mut bench, id);
    }
    stop(&mut bench, 999, "");
    resume(&mut bench, 999);
    assert_eq!(bench.state.emergency_stops().count(), KEEP_RESUMED);
    assert!(bench.state.emergency_stop(EmergencyStopId(0)).is_none());
    assert_eq!(running(&bench), [1]);
}

#[test]
fn a_large_stop_proceeds_in_batches_from_any_snapshot() {
    let (batch, mut bench) = (BATCH / 1_000, cluster(&[]));
    let total = 2 * batch + 1;
    for n in 1..=total as u64 {
        bench.deploy(n, |spec| spec.replicas = 1_000).unwrap();
    }
    let finish = |bench: &mut StateFixture| {
        while bench.state.awaits_steps() {
            reload(bench);
            let due = Vec::from_iter(bench.state.steps_due(bench.state.now()));
            assert!(!due.is_empty());
            bench.apply(Command::Agent(AgentCommand::Advance(due))).unwrap();
        }
        running(bench).len()
    };
    stop(&mut bench, 1, "");
    assert_eq!(running(&bench).len(), total - batch);
    assert!(edit(&mut bench, total as u64, AgentEdit::Restart).is_err());
    assert_eq!(finish(&mut bench), 0);

    // A new stop takes over the agents that are still waiting to be resumed.
    resume(&mut bench, 1);
    assert_eq!(running(&bench).len(), batch);
    stop(&mut bench, 2, "");
    assert_eq!(finish(&mut bench), 0);
    resume(&mut bench, 2);
    assert_eq!(finish(&mut bench), total);
}

#[test]
fn a_resume_waits_for_the_old_process_and_does_not_repeat_a_finished_job() {
    let mut bench = cluster(&["x"]);
    bench.deploy(2, |spec| spec.kind = AgentKind::Job).unwrap();
    run_in_container(&mut bench, 1);
    run_in_container(&mut bench, 2);
    stop(&mut bench, 1, "");
    assert_eq!(resume(&mut bench, 1), (2, 0));
    assert_eq!(bench.agent(1).state, AgentState::Stopping);
    assert_eq!(bench.state.pending().count(), 0);

    bench.report(1, 1, AgentState::Stopped).unwrap();
    let finished = PlacementReport {
        exit_code: Some(0),
        ..bench.seen(2, AgentState::Stopped)
    };
    bench.say(1, 1, finished).unwrap();
    let states = [1, 2].map(|n| bench.agent(n).state);
    assert_eq!(states, [AgentState::Pending, AgentState::Stopped]);
}

#[test]
fn a_resumed_job_is_recognized_by_its_flag_and_not_by_its_reason() {
    let mut bench = cluster(&["x"]).at_version(5);
    bench.deploy(2, |spec| spec.kind = AgentKind::Job).unwrap();
    run_in_container(&mut bench, 2);
    stop(&mut bench, 1, "");
    resume(&mut bench, 1);
    let known = bench.state.active(replica(2)).unwrap().clone();
    let mut reworded = (*known).clone();
    reworded.reason = "resumed".into();
    bench.state.replace_placement(&known, reworded);

    let finished = PlacementReport {
        exit_code: Some(0),
        ..bench.seen(2, AgentState::Stopped)
    };
    bench.say(1, 1, finished).unwrap();
    assert_eq!(bench.agent(2).state, AgentState::Stopped);
}

#[test]
fn a_replica_is_unreachable_while_its_process_may_run() {
    let mut bench = cluster(&["x"]);
    for n in [2, 3] {
        bench
            .deploy(n, |spec| spec.on_disconnect = DisconnectPolicy::AtLeastOnce)
            .unwrap();
    }
    (1..=3).for_each(|n| run_in_container(&mut bench, n));
    let unreachable = |bench: &StateFixture| -> Vec<u64> {
        let agents = bench.state.covered_agents(EmergencyStopId(1));
        let agents = agents.filter(|agent| !bench.state.unreachable_replicas(agent).is_empty());
        agents.map(|agent| agent.id.0).collect()
    };
    stop(&mut bench, 1, "");
    bench.report(1, 3, AgentState::Stopped).unwrap();
    assert!(unreachable(&bench).is_empty());
    bench.judge(1, ContainerState::Suspect, false).unwrap();
    assert_eq!(unreachable(&bench), [1, 2]);
    // Fencing proves only that the exclusive agent has stopped.
    bench.judge(1, ContainerState::Lost, true).unwrap();
    assert_eq!(unreachable(&bench), [2]);
}

#[test]
fn events_and_the_audit_log_name_the_stop() {
    let (mut bench, id) = (cluster(&["x"]), EmergencyStopId(1));
    run_in_container(&mut bench, 1);
    let began = crate::model::EventId::end_of(bench.revision);
    let as_operator = |bench: &mut StateFixture, command: Command| {
        let by = Principal::Token {
            id: TokenId(1),
            name: "ops".parse().unwrap(),
            from: None,
        };
        let proposal = Proposal {
            by,
            ..property::invariants::unkeyed(&command)
        };
        bench.revision += 1;
        bench.state.apply(bench.revision, TERM, &proposal).result.unwrap();
    };
    as_operator(&mut bench, stop_command(1, "team=x", "overspending"));
    as_operator(&mut bench, stop_command(2, "team=x", "overspending"));
    bench.report(1, 1, AgentState::Stopped).unwrap();
    as_operator(&mut bench, resume_command(1));

    let events = bench.state.events(Some(began)).unwrap();
    let seen: Vec<_> = events.iter().map(|one| (one.subject, one.what)).collect();
    let (stop, agent) = (Subject::EmergencyStop(id), Subject::Agent(AgentId(1)));
    let expected = [
        (stop, EventType::EmergencyStopped),
        (agent, EventType::Stopping),
        (agent, EventType::Paused),
        (stop, EventType::EmergencyResumed),
        (agent, EventType::Pending),
    ];
    assert_eq!(seen, expected);
    assert!(
        events
            .iter()
            .take(3)
            .all(|one| one.reason.contains("overspending"))
    );

    let audit = bench.state.audit(None);
    let audit = audit.map(|one| format!("{} {}", one.operation, one.object.as_deref().unwrap()));
    let expected = ["resume", "create", "create"].map(|verb| format!("emergency_stops.{verb} {id}"));
    assert_eq!(Vec::from_iter(audit), expected);
}

#[test]
fn the_encoding_stays() {
    let commands = [
        ("stop", stop_command(1, "team=x", "why")),
        ("resume", resume_command(1)),
    ];
    stays("tests/golden/emergency.txt", commands);
}
