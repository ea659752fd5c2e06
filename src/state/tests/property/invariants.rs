//! Property tests: any sequence of commands preserves the invariants, and a snapshot is equivalent to the log that it replaces.

use proptest::prelude::*;

use super::{
    commands::{for_all_names, proposal},
    fitting::fit,
    key_commands, keys,
    outcomes::Reached,
    sampling::run_until_covered,
};
use crate::{
    command::ClusterCommand,
    model::{DisconnectPolicy, HealthStatus, MigrationStep, ObjectKind, PlacementRole, Tables},
    tests::*,
};

/// What most worlds have: two engines, a join token and three containers that are ready.
pub(in crate::tests) fn world() -> Vec<Command> {
    let engine = |n: u64| {
        Command::Engine(EngineCommand::Add {
            id: EngineId(n),
            name: format!("e{n}").parse().unwrap(),
            url: format!("tcp://h{n}:1").parse().unwrap(),
        })
    };
    let mut commands = vec![
        engine(1),
        engine(2),
        Command::Cluster(ClusterCommand::CreateJoinToken(for_all_names())),
    ];
    for n in 1..4 {
        commands.push(Command::Container(ContainerCommand::Enroll {
            id: ContainerId(n),
            token: TOKEN,
            name: format!("n{n}").parse().unwrap(),
            engine_container: None,
        }));
        commands.push(Command::Container(ContainerCommand::Connect {
            id: ContainerId(n),
            boot: 1,
            manager: 1,
            address: "10.0.0.1:1".into(),
            engine_container: None,
            labels: Labels::default(),
            capabilities: Capabilities::default(),
            resources: Resources {
                cpu_millis: 100,
                memory_bytes: 0,
                gpus: 0,
            },
            start: IncarnationClaim::default(),
            as_of: 0,
        }));
    }
    commands
}

pub(in crate::tests) fn bytes(state: &State) -> Vec<u8> {
    let mut out = Vec::new();
    state.write_to(&mut out).unwrap();
    out
}

/// A start that another one has followed never comes back: its place is given by numbers that only grow.
fn starts_follow_each_other(before: &State, after: &State) {
    for now in after.containers(None) {
        let Some(then) = before.container(now.id) else {
            continue;
        };
        let (was, is) = (&then.starts, &now.starts);
        // Whoever joins anew has another key.
        let anew = is.last == 0;
        assert!(is.number >= was.number || anew, "{now:?} was {then:?}");
        let replaced = now.boot != then.boot && now.boot != 0 && then.boot != 0;
        let proven = then.fenced || is.shown.lock != 0 && is.shown.lock == was.shown.lock;
        assert!(
            !replaced || proven,
            "{now:?} took the place of {then:?}, which may act"
        );
    }
}

/// At no moment may an exclusive agent change its container, unless the old one is proven unable to
/// act or its runner reported the end of the process.
fn exclusive_agents_moved_safely(before: &State, after: &State, command: &Command) {
    for placement in before.placements.values() {
        let (spec, container) = (before.spec_of(placement).unwrap(), placement.container);
        let now = after.placement(placement.id);
        let stays = now.is_some_and(|now| {
            (now.container, now.epoch, now.role) == (container, placement.epoch, placement.role)
        });
        if stays || spec.on_disconnect == DisconnectPolicy::AtLeastOnce {
            continue;
        }
        // The target of a migration has not acted. It may end at any time, and take over once it is alone.
        if placement.role == PlacementRole::Incoming {
            let alone = after.placements_of_replica(placement.replica).count() == 1;
            assert!(
                now.is_none_or(|now| alone && now.container == container),
                "{now:?} by {command:?}"
            );
            continue;
        }
        assert!(now.is_none(), "{placement:?} became {now:?} by {command:?}");
        let reported = matches!(command, Command::Agent(AgentCommand::Report { .. }));
        // One command may tell of its death and of another container under its name, which the record
        // is then about.
        let theirs = before
            .container(container)
            .and_then(|c| c.engine_container.as_deref());
        let told_dead = matches!(command, Command::Container(ContainerCommand::Observe { found, .. })
            if found.iter().any(|f| f.state == ObservedState::Dead && theirs == Some(f.container.as_str())));
        let fenced = told_dead || after.container(container).is_none_or(|c| c.fenced);
        assert!(
            placement.is_terminal() || reported || fenced,
            "{placement:?} left {container} by {command:?}"
        );
    }
}

/// A replica's epoch only grows, whatever becomes of its placements, and each placement that begins to act has a later one.
fn epochs_only_grow(before: &State, after: &State) {
    for agent in after.agents(None) {
        let old = before.agent(agent.id);
        for (ordinal, replica) in (1..).zip(agent.replicas.iter()) {
            let then = old
                .and_then(|old| old.replica(ordinal))
                .map_or(0, |old| old.epoch);
            assert!(replica.epoch >= then, "{agent:?} was {old:?}");
        }
    }
    for placement in after.placements.values() {
        if placement.role == PlacementRole::Incoming {
            assert_eq!(placement.epoch, 0, "{placement:?}");
        } else if before
            .placement(placement.id)
            .is_none_or(|old| (old.epoch, old.role == PlacementRole::Incoming) != (placement.epoch, false))
        {
            let id = placement.replica;
            let then = before.agent(id.agent).and_then(|agent| agent.replica(id.ordinal));
            let then = then.map_or(0, |replica| replica.epoch);
            assert!(placement.epoch > then, "{placement:?}");
        }
    }
}

pub(in crate::tests) fn unkeyed(command: &Command) -> Proposal {
    Proposal {
        at: Timestamp(0),
        by: crate::command::Principal::Manager,
        key: None,
        command: command.clone(),
    }
}

/// While the open breaker holds, only proof of death takes a container away.
fn nobody_is_lost_by_silence_while_the_breaker_is_open(before: &State, after: &State, command: &Command) {
    if before.breaker().open.is_none() || !before.breaker_holds() {
        return;
    }
    let rank = |c: &Container| (c.state == ContainerState::Lost, c.fenced);
    for now in after.containers(None) {
        let worse = before
            .container(now.id)
            .is_some_and(|then| rank(now) > rank(then));
        assert!(!worse || now.boot == 0, "{now:?} is lost by {command:?}");
    }
}

/// Whoever is placed anew is so in a container that takes agents. Only an undo or a rollback puts its replica back where
/// it was in spite of a cordon or a drain.
fn no_agent_is_placed_where_none_is_taken(before: &State, after: &State) {
    for placement in after.placements.values() {
        if placement.epoch == after.revision() {
            let host = after.container(placement.container).unwrap();
            assert_eq!(host.state, ContainerState::Ready, "{placement:?}");
        }
        if before.placement(placement.id).is_some() {
            continue;
        }
        let put_back = after.last_migration(placement.replica).is_some_and(|last| {
            let is_undo = (last.step, last.version, last.from)
                == (MigrationStep::Undone, after.revision(), placement.container)
                && placement.role == PlacementRole::Active;
            is_undo || (last.cause, last.target) == (crate::model::MigrationCause::Rollback, placement.id)
        });
        let open = |c: &Container| put_back || c.cordoned.is_none() && c.drain.is_none();
        let into = before.container(placement.container);
        let takes = into.is_none_or(|c| open(c) && c.health != HealthStatus::Unhealthy);
        assert!(takes, "{placement:?}");
    }
}

/// Whoever waits for changes of a table is woken by them, and by nothing else.
fn each_table_knows_its_last_change(before: &State, after: &State, command: &Command) {
    let touched = after.tables().since(before.tables());
    let differ = [
        (ObjectKind::Config, before.configs != after.configs),
        (ObjectKind::Container, before.containers != after.containers),
        (
            ObjectKind::Agent,
            before.agents != after.agents
                || before.emergency_stops != after.emergency_stops
                || before.holds != after.holds,
        ),
        (ObjectKind::Secret, before.secrets != after.secrets),
        (ObjectKind::Engine, before.engines != after.engines),
        (ObjectKind::Token, before.tokens != after.tokens),
        (ObjectKind::JoinToken, before.join_tokens != after.join_tokens),
        (ObjectKind::Breaker, before.breaker != after.breaker),
        (ObjectKind::Placement, before.placements != after.placements),
        (
            ObjectKind::Scan,
            before.scans != after.scans || before.findings != after.findings,
        ),
        (
            ObjectKind::Checkpoint,
            before.checkpoints != after.checkpoints
                || before.collected != after.collected
                || keys::packs(before) != keys::packs(after),
        ),
        (
            ObjectKind::Migration,
            before.migrations != after.migrations || before.rebalance != after.rebalance,
        ),
        (ObjectKind::Pool, before.pools != after.pools),
        (ObjectKind::Mailbox, before.dead_letters != after.dead_letters),
    ];
    for (kind, differs) in differ {
        assert_eq!(touched.has(kind), differs, "{kind} by {command:?}");
    }
    let differs = before.mailboxes != after.mailboxes;
    assert!(touched.has(ObjectKind::Message) || !differs, "{command:?}");
    let cluster = |state: &State| {
        (
            state.cluster_id.clone(),
            state.cluster_version,
            state.next_manager,
            state.allocated.clone(),
            state.liveness,
            state.manager_pins.clone(),
            state.runner_pins.clone(),
            state.authority.clone(),
        )
    };
    let differs = cluster(before) != cluster(after);
    assert!(touched.has(ObjectKind::Cluster) || !differs, "{command:?}");
    assert!(
        touched
            .kinds()
            .all(|kind| after.tables().of(Tables::of(&[kind])) == after.revision())
    );
}

/// Who shows the token of one record gets this one and no other, and that of an adoption only where it was brought.
fn a_record_s_token_opens_no_other(before: &State, after: &State, command: &Command, reply: &Reply) {
    let Command::Container(ContainerCommand::Enroll {
        token,
        engine_container,
        ..
    }) = command
    else {
        return;
    };
    let meant = before
        .containers(None)
        .find(|c| c.tokens().any(|of| of == *token));
    let (Some(meant), Ok(Outcome::Enrolled(got)), false) = (meant, &reply.result, reply.replayed) else {
        return;
    };
    let got = after.container(*got).unwrap();
    assert_eq!(got.name, meant.name);
    assert!(
        meant.invited == Some(*token) || meant.engine_container == *engine_container,
        "{meant:?} by {command:?}"
    );
}

/// What managers leave out is what changes nothing, beyond what any entry would do at that time for migrations and drains.
fn only_reports_that_matter_change_anything(before: &State, after: &State, command: &Command, reply: &Reply) {
    let Command::Agent(AgentCommand::Report {
        container, reports, ..
    }) = command
    else {
        return;
    };
    let matters = reports
        .iter()
        .any(|report| before.report_matters(*container, report));
    let mut idle = before.clone();
    if !matters && reply.result.is_ok() && !reply.replayed {
        let mut nothing = unkeyed(&Command::Agent(AgentCommand::Advance(Vec::new())));
        nothing.at = after.now();
        idle.apply(after.revision(), after.term(), &nothing);
    }
    assert!(matters || idle.placements == after.placements, "{command:?}");
}

/// These worlds are smaller than one batch, so a stop takes effect in the entry that requests it.
fn no_covered_agent_may_run(after: &State) {
    for agent in after.agents(None) {
        let runs = agent.desired == crate::model::Desired::Running;
        assert!(!runs || after.emergency_stop_of(agent.id).is_none(), "{agent:?}");
    }
}

/// All that must hold of one entry.
pub(in crate::tests) fn check_entry(before: &State, after: &State, command: &Command, reply: &Reply) {
    exclusive_agents_moved_safely(before, after, command);
    epochs_only_grow(before, after);
    no_covered_agent_may_run(after);
    starts_follow_each_other(before, after);
    nobody_is_lost_by_silence_while_the_breaker_is_open(before, after, command);
    no_agent_is_placed_where_none_is_taken(before, after);
    a_record_s_token_opens_no_other(before, after, command, reply);
    each_table_knows_its_last_change(before, after, command);
    only_reports_that_matter_change_anything(before, after, command, reply);
    keys::check_entry(before, after, command, reply);
}

fn one_run(
    reached: &Reached,
    mut entries: Vec<(bool, u64, Proposal)>,
    world: Vec<Command>,
    cut: usize,
) -> std::result::Result<(), TestCaseError> {
    let furnish = |command: &Command| {
        let fits = matches!(command, Command::Agent(_) | Command::Hub(_));
        (fits, TERM, unkeyed(command))
    };
    entries.splice(0..0, world.iter().map(furnish));
    let mut state = State::default();
    let mut restored = None;
    let mut log = Vec::new();
    for (revision, (fits, term, mut proposal)) in (1..).zip(entries) {
        if fits {
            fit(&state, &mut proposal.command);
            key_commands::fit(&state, &mut proposal.command);
        }
        let before = state.clone();
        let reply = state.apply(revision, term, &proposal);
        if let Err(violation) = state.check() {
            panic!("{violation}\nafter {proposal:?}\non {before:#?}");
        }
        prop_assert!(state.now() >= before.now());
        check_entry(&before, &state, &proposal.command, &reply);
        if reply.result.is_err() {
            prop_assert!(
                before.same_placing(&state),
                "a refusal had an effect: {:?}",
                proposal
            );
        }
        reached.note(&before, &state, &proposal.command, &reply);
        if restored.is_none() && log.len() == cut {
            restored = Some((State::read_from(&*bytes(&state)).unwrap(), revision));
        }
        log.push((term, proposal));
    }
    let mut replayed = State::default();
    for (revision, (term, proposal)) in (1..).zip(&log) {
        replayed.apply(revision, *term, proposal);
        if let Some((restored, from)) = &mut restored
            && revision > *from
        {
            restored.apply(revision, *term, proposal);
        }
    }
    prop_assert_eq!(bytes(&replayed), bytes(&state));
    crate::tests::cluster::events::tell_the_whole_story(&state);
    if let Some((restored, _)) = restored {
        restored.check().unwrap();
        prop_assert_eq!(bytes(&restored), bytes(&state));
    }
    Ok(())
}

#[test]
#[ignore = "make test-faults: takes long"]
fn any_commands_keep_the_invariants() {
    run_cases(2_000, Reached::coverage);
}

/// Too few cases to reach every rare outcome, which the test above requires.
#[test]
fn a_sample_of_commands_keeps_the_invariants() {
    run_cases(200, |_| Ok(()));
}

fn run_cases(cases: u32, coverage: fn(&Reached) -> std::result::Result<(), String>) {
    let reached = Reached::default();
    let entries = || proptest::collection::vec(proposal(), 1..80).boxed();
    let worlds = prop_oneof![
        3 => (entries(), Just(Vec::new())),
        14 => (entries(), Just(world())),
        3 => (key_commands::entries().boxed(), Just([world(), key_commands::world()].concat())),
    ];
    let run = |((entries, world), cut)| one_run(&reached, entries, world, cut);
    run_until_covered(cases, &(worlds, 0..80usize), run, || coverage(&reached));
}
