//! The engines of workers, through both the planners and apply: who may add one, what it may report, and how replicas are spread.

use std::{sync::Arc, time::Duration};

use serde_json::json;

use crate::{
    command::{
        ClusterCommand, Command, ContainerCommand, EngineCommand, LocateResult, MigrationCommand, Outcome,
        PoolCommand, PoolStep, Precondition, Rejection,
    },
    fixture::{Result, StateFixture, TOKEN, found},
    model::{
        AgentSpec, CallResponse, ContainerId, ContainerState, EngineId, EngineState, HostInfo, JoinToken,
        JoinTokenId, Labels, ObservedContainer, ObservedState, POOL_LABEL, Pool, PoolId, Resources,
        golden::stays,
    },
    plan::{Planner, departure, drains, growths},
};

const ENGINE_TOKEN: JoinTokenId = JoinTokenId(2);
const POOL: PoolId = PoolId(0x0100_0000_0000_0100);
const GIB: u64 = 1 << 30;
const MACHINE: Resources = Resources {
    cpu_millis: 2_000,
    memory_bytes: 4 * GIB,
    gpus: 0,
};

fn cluster() -> StateFixture {
    let mut bench = StateFixture::new();
    let mut token = JoinToken::clone(bench.state.join_token(TOKEN).unwrap());
    (token.id, token.bounds.engine) = (ENGINE_TOKEN, true);
    let create = Command::Cluster(ClusterCommand::CreateJoinToken(token));
    bench.apply(create).unwrap();
    bench
}

fn offer_command(number: u64) -> Command {
    Command::Engine(EngineCommand::Offer {
        id: EngineId(number),
        runner: ContainerId(number),
        boot: 1,
        url: "unix:///var/run/docker.sock".parse().unwrap(),
    })
}

fn offer(bench: &mut StateFixture, number: u64) -> Result {
    bench.apply(offer_command(number))
}

fn enroll_worker(bench: &mut StateFixture, number: u64, name: &str) {
    let enroll = ContainerCommand::Enroll {
        id: ContainerId(number),
        token: ENGINE_TOKEN,
        name: name.parse().unwrap(),
        engine_container: None,
    };
    bench.container_command(enroll).unwrap();
    bench.connect_with(number, 1, None, MACHINE).unwrap();
}

fn assess(bench: &mut StateFixture, id: u64, machine: &str) {
    let host = HostInfo {
        number: 1,
        machine: Some(machine.into()),
        cpus: 2,
        memory_bytes: MACHINE.memory_bytes,
        ..HostInfo::default()
    };
    bench.assess(id, 1, host).unwrap();
}

/// A worker `w<number>` on the machine `m<number>`, whose engine has the same number and is connected.
fn worker(bench: &mut StateFixture, number: u64) {
    enroll_worker(bench, number, &format!("w{number}"));
    assess(bench, number, &format!("m{number}"));
    offer(bench, number).unwrap();
    let (id, state, reason) = (EngineId(number), EngineState::Connected, String::new());
    bench
        .apply(Command::Engine(EngineCommand::SetState { id, state, reason }))
        .unwrap();
}

fn report(bench: &mut StateFixture, engine: u64, id: u64, name: &str, labels: &[(&str, &str)]) {
    let one = ObservedContainer {
        id: ContainerId(id),
        labels: Labels::lenient(
            labels
                .iter()
                .map(|(key, value)| ((*key).to_owned(), (*value).to_owned())),
        )
        .0,
        ..found(&format!("ab{id}"), name, ObservedState::Running)
    };
    bench.observe_as_of(bench.revision, engine, one).unwrap();
}

#[test]
fn an_offer_keeps_its_encoding() {
    stays("tests/golden/workers.txt", [("offer", offer_command(300))]);
}

#[test]
fn an_offer_needs_the_permission_and_can_be_repeated() {
    let mut bench = cluster();
    bench.ready(9);
    assert!(matches!(offer(&mut bench, 9), Err(Rejection::Refused(_))));
    worker(&mut bench, 1);
    worker(&mut bench, 2);
    assert_eq!(offer(&mut bench, 1), Ok(Outcome::EngineAdded(EngineId(1))));
    assert_eq!(bench.state.engines().count(), 2);
    bench.remove(2).unwrap();
    assert!(bench.state.find_engine("w2").is_none());
}

#[test]
fn a_stopped_worker_keeps_its_engine_for_its_successor() {
    let mut bench = cluster();
    worker(&mut bench, 1);
    let (id, after) = (ContainerId(1), Duration::ZERO);
    bench
        .container_command(ContainerCommand::Leave { id, boot: 1 })
        .unwrap();
    bench
        .container_command(ContainerCommand::Forget { ids: vec![id], after })
        .unwrap();
    assert_eq!(bench.container(1).state, ContainerState::Stopped);
    enroll_worker(&mut bench, 2, "w1");
    assert_eq!(offer(&mut bench, 2), Ok(Outcome::EngineAdded(EngineId(1))));
    assert_eq!(
        bench.state.engine(EngineId(1)).unwrap().runner,
        Some(ContainerId(2))
    );
}

#[test]
fn a_workers_engine_takes_over_no_record_and_sets_no_trusted_label() {
    let mut bench = cluster();
    worker(&mut bench, 1);
    bench.register(8, "db").unwrap();
    let labels = [
        ("quorate.tier", "secure"),
        ("quorate.machine", "other"),
        ("zone", "a"),
    ];
    report(&mut bench, 1, 20, "db", &labels);
    assert_eq!(bench.container(8).engine, None);
    report(
        &mut bench,
        1,
        20,
        "db",
        &[("zone", "a"), (POOL_LABEL, "x"), ("quorate.image", "app")],
    );
    let labels: Vec<_> = bench.container(20).labels.engine.iter().collect();
    assert_eq!(labels, [("quorate.machine", "m1"), ("zone", "a")]);

    // This runner is in a container of an engine that is not watched.
    bench.enroll(9, "web", Some("cd")).unwrap();
    bench.connect(9, 1, Some("cd")).unwrap();
    bench.observe(1, "cd", ObservedState::Dead).unwrap();
    assert_eq!(bench.container(9).state, ContainerState::Ready);
}

/// Some workers, and an agent with an image whose pool is empty.
fn with_pool(workers: u64, max: u32, edit: impl FnOnce(&mut AgentSpec)) -> StateFixture {
    let mut bench = cluster();
    let policy = serde_json::from_value(json!({"engines": [], "max": max, "allow": ["*"]})).unwrap();
    let condition = Precondition::Any;
    let set = Command::Pool(PoolCommand::SetImagePolicy { policy, condition });
    bench.apply(set).unwrap();
    (1..=workers).for_each(|number| worker(&mut bench, number));
    bench
        .deploy(1, |spec| {
            spec.image = Some("app".into());
            edit(spec);
        })
        .unwrap();
    let image = bench.state.images_without_pool().next().unwrap().to_owned();
    bench
        .apply(Command::Pool(PoolCommand::CreateForImage { id: POOL, image }))
        .unwrap();
    bench
}

/// Like [`with_pool`], with the first replica in a container on the first worker.
fn with_replica(workers: u64, edit: impl FnOnce(&mut AgentSpec)) -> StateFixture {
    let mut bench = with_pool(workers, 9, edit);
    grow(&mut bench, &[1]);
    join(&mut bench, 1);
    assert_eq!(place(&mut bench, &mut Planner::default()), [ContainerId(21)]);
    bench
}

fn grow(bench: &mut StateFixture, engines: &[u64]) {
    let (first, reason) = (pool(bench).next, String::new());
    let engines = engines.iter().copied().map(EngineId).collect();
    step(
        bench,
        PoolStep::Grow {
            first,
            engines,
            reason,
        },
    );
}

/// The engines on which waiting replicas want containers.
fn wanted(bench: &StateFixture) -> Vec<u64> {
    let growth = growths(&Arc::new(bench.state.clone())).remove(&POOL);
    growth
        .iter()
        .flat_map(|one| &one.engines)
        .map(|id| id.0)
        .collect()
}

/// Two workers, and an agent with two replicas whose pool has a container on each. Only the first has a runner and a replica.
fn half_spread() -> (StateFixture, Planner) {
    let mut bench = with_pool(2, 9, |spec| spec.replicas = 2);
    let engines = bench.state.uncovered_engines(&pool(&bench));
    assert_eq!(engines, [EngineId(1), EngineId(2)]);
    step(
        &mut bench,
        PoolStep::Grow {
            first: 1,
            engines,
            reason: String::new(),
        },
    );
    join(&mut bench, 1);
    let mut planner = Planner::default();
    assert_eq!(place(&mut bench, &mut planner), [ContainerId(21)]);
    assert!(place(&mut bench, &mut planner).is_empty());
    (bench, planner)
}

fn pool(bench: &StateFixture) -> Arc<Pool> {
    bench.state.pool(POOL).unwrap().clone()
}

fn step(bench: &mut StateFixture, step: PoolStep) {
    bench
        .apply(Command::Pool(PoolCommand::Step { id: POOL, step }))
        .unwrap();
}

/// Makes the pool's container on an engine ready, with the id 20 + `number`.
fn join(bench: &mut StateFixture, number: u64) {
    join_on(bench, number, number);
}

fn join_on(bench: &mut StateFixture, number: u64, engine: u64) {
    let (id, name) = (20 + number, pool(bench).member_name(number));
    let theirs = format!("ab{id}");
    report(
        bench,
        engine,
        id,
        &name,
        &[(POOL_LABEL, POOL.to_string().as_str())],
    );
    bench.enroll(id, &name, Some(&theirs)).unwrap();
    let mut connect = bench.connecting(id, 1, Some(&theirs), MACHINE);
    if let Command::Container(ContainerCommand::Connect { capabilities, .. }) = &mut connect {
        capabilities.runner = "0.3.0".into();
    }
    bench.apply(connect).unwrap();
    let _ = bench.locate(id, 1, &theirs, LocateResult::There);
    assess(bench, id, "same-kernel");
}

fn place(bench: &mut StateFixture, planner: &mut Planner) -> Vec<ContainerId> {
    let plan = planner.plan(&Arc::new(bench.state.clone()), 9);
    let containers = plan.bindings.iter().map(|binding| binding.container).collect();
    if let Some(command) = plan.command() {
        bench.apply(command).unwrap();
    }
    containers
}

#[test]
fn a_replica_waits_for_the_container_on_another_engine() {
    let (mut bench, mut planner) = half_spread();
    join(&mut bench, 2);
    assert_eq!(place(&mut bench, &mut planner), [ContainerId(22)]);
    assert!(bench.state.uncovered_engines(&pool(&bench)).is_empty());
}

#[test]
fn a_replica_stops_waiting_when_the_pool_fails() {
    let (mut bench, mut planner) = half_spread();
    step(&mut bench, PoolStep::Trouble(Some("the disk is full".into())));
    assert_eq!(place(&mut bench, &mut planner), [ContainerId(21)]);
}

#[test]
fn a_silent_worker_gets_no_container_while_its_engine_still_looks_connected() {
    let (mut bench, mut planner) = half_spread();
    bench.judge(2, ContainerState::Suspect, false).unwrap();
    assert_eq!(place(&mut bench, &mut planner), [ContainerId(21)]);
    for number in 3..5 {
        assert_eq!(bench.state.engine_for(&pool(&bench), number), Some(EngineId(1)));
    }
}

#[test]
fn a_container_that_appears_later_inherits_its_workers_cordon() {
    let (mut bench, _) = half_spread();
    let (id, reason, condition) = (ContainerId(2), "repair".to_owned(), Precondition::Any);
    bench
        .container_command(ContainerCommand::Cordon {
            id,
            reason,
            condition,
        })
        .unwrap();
    join(&mut bench, 2);
    assert_eq!(bench.container(22).cordoned.as_deref(), Some("repair"));
}

#[test]
fn a_replica_gets_its_container_on_the_worker_that_has_memory_left() {
    let mut bench = with_replica(3, |spec| spec.resources.memory_bytes = 3 * GIB);
    // A plain agent fills the second worker, whose engine has no container.
    bench
        .deploy(2, |spec| spec.resources.memory_bytes = 3 * GIB)
        .unwrap();
    assert!(!bench.place(2, 1) && bench.place(2, 2));
    bench
        .deploy(3, |spec| {
            (spec.image, spec.resources.memory_bytes) = (Some("app".into()), 3 * GIB)
        })
        .unwrap();
    assert_eq!(bench.state.engine_for(&pool(&bench), 2), Some(EngineId(2)));
    assert_eq!(wanted(&bench), [3]);
}

#[test]
fn a_replica_that_is_too_large_for_one_worker_gets_a_container_on_a_larger_one() {
    let mut bench = with_replica(3, |_| {});
    let large = HostInfo {
        number: 2,
        cpus: 2,
        memory_bytes: 32 * GIB,
        ..HostInfo::default()
    };
    bench.assess(3, 1, large).unwrap();
    bench
        .deploy(2, |spec| {
            (spec.image, spec.resources.memory_bytes) = (Some("app".into()), 8 * GIB)
        })
        .unwrap();
    assert_eq!(wanted(&bench), [3]);
}

#[test]
fn a_pool_grows_on_the_worker_whose_disks_have_room() {
    let mut bench = with_replica(3, |_| {});
    // The first worker has filled Docker's disk, and the second one its runner's.
    for id in [21, 2] {
        let mut host = HostInfo::clone(bench.container(id).assessment.as_ref().unwrap());
        (host.number, host.disk_full) = (2, true);
        bench.assess(id, 1, host).unwrap();
    }
    bench.deploy(2, |spec| spec.image = Some("app".into())).unwrap();
    assert!(!bench.place(2, 21));
    assert_eq!(wanted(&bench), [3]);
}

#[test]
fn a_new_container_is_expected_on_its_workers_machine() {
    let constraints = serde_json::from_value(json!("quorate.machine=m2")).unwrap();
    assert_eq!(
        wanted(&with_pool(2, 9, |spec| spec.constraints = constraints)),
        [2]
    );

    let apart = serde_json::from_value(json!([{"by": "quorate.machine"}])).unwrap();
    let mut bench = with_replica(1, |spec| (spec.replicas, spec.anti_affinity) = (2, apart));
    assert!(wanted(&bench).is_empty());
    worker(&mut bench, 2);
    assert_eq!(wanted(&bench), [2]);
}

fn service(container: serde_json::Value) -> impl FnOnce(&mut AgentSpec) {
    |spec| spec.container = serde_json::from_value(container).unwrap()
}

fn note_obstacles(bench: &mut StateFixture) {
    for command in drains(&bench.state) {
        bench.apply(Command::Migration(command)).unwrap();
    }
}

#[test]
fn a_project_without_volumes_leaves_a_drained_worker() {
    let mut bench = with_replica(2, service(json!({"project": "shop", "aliases": ["web"]})));
    bench.drain(1);
    bench.drain(21);
    note_obstacles(&mut bench);
    assert_eq!(wanted(&bench), [2]);
    grow(&mut bench, &[2]);
    assert!(pool(&bench).members[&1].leaving);
    join(&mut bench, 2);
    assert!(matches!(drains(&bench.state)[0], MigrationCommand::Begin(_)));
}

#[test]
fn a_project_with_volumes_names_the_ways_out_of_a_drain() {
    let mounts = json!([{"kind": "volume", "source": "d", "target": "/d"}]);
    let mut bench = with_replica(2, service(json!({"project": "shop", "mounts": mounts})));
    stop_worker(&mut bench, 1);
    assert_eq!(departure(&bench.state, ContainerId(1)), progress(false, false));
    bench.drain(1);
    let why = bench.state.project_engine(&pool(&bench)).unwrap().unwrap_err();
    step(&mut bench, PoolStep::Trouble(Some(why)));
    note_obstacles(&mut bench);
    let obstacle = bench
        .container(21)
        .drain
        .as_ref()
        .unwrap()
        .obstacle
        .clone()
        .unwrap();
    assert!(
        obstacle.contains("undrain") && obstacle.contains("shop --move-to"),
        "{obstacle}"
    );
}

fn stop_worker(bench: &mut StateFixture, id: u64) {
    let (id, boot) = (ContainerId(id), 1);
    bench
        .apply(Command::Migration(MigrationCommand::DrainOwn { id, boot }))
        .unwrap();
}

fn progress(is_empty: bool, can_progress: bool) -> CallResponse {
    CallResponse::Departure {
        is_empty,
        can_progress,
    }
}

#[test]
fn a_stopping_worker_drains_its_engine_until_it_returns() {
    let mut bench = with_replica(1, |_| {});
    grow(&mut bench, &[1]);
    stop_worker(&mut bench, 1);
    join_on(&mut bench, 2, 1);
    assert!(bench.container(21).drain.is_some() && bench.container(22).drain.is_some());
    bench.drain(22);
    let (id, boot) = (ContainerId(1), 1);
    bench
        .container_command(ContainerCommand::Leave { id, boot })
        .unwrap();
    bench.connect(1, 2, None).unwrap();
    let drained = [1, 21, 22].map(|id| bench.container(id).drain.is_some());
    assert_eq!(drained, [false, false, true]);
}

#[test]
fn a_stopping_worker_waits_only_if_another_engine_could_take_its_replicas() {
    let mut bench = with_replica(1, |_| {});
    let asked = |bench: &StateFixture, id| departure(&bench.state, ContainerId(id));
    stop_worker(&mut bench, 1);
    assert_eq!(asked(&bench, 1), progress(false, false));
    worker(&mut bench, 2);
    assert_eq!(asked(&bench, 1), progress(false, true));
    stop_worker(&mut bench, 2);
    assert_eq!(
        [1, 2].map(|id| asked(&bench, id)),
        [progress(false, false), progress(true, false)]
    );
}

#[test]
fn a_worker_cannot_take_the_name_of_a_pools_container_on_another_engine() {
    let mut bench = with_pool(2, 9, |_| {});
    let name = pool(&bench).member_name(1);
    report(&mut bench, 2, 30, &name, &[]);
    report(&mut bench, 2, 31, "other", &[]);
    report(&mut bench, 2, 31, &name, &[]);
    assert!(bench.state.find_container(&name).is_none());
    grow(&mut bench, &[1]);
    join(&mut bench, 1);
    assert!(bench.state.pool_container(&pool(&bench), 1).is_some());
}

#[test]
fn a_workers_engine_is_not_removed_while_it_runs_agents() {
    let mut bench = with_replica(2, |_| {});
    let remove = |id| {
        let (id, condition) = (EngineId(id), Precondition::Any);
        Command::Engine(EngineCommand::Remove { id, condition })
    };
    assert!(matches!(bench.apply(remove(1)), Err(Rejection::Busy(_))));
    bench.apply(remove(2)).unwrap();
    assert_eq!(bench.container(2).offered_engine, None);
}

#[test]
fn an_empty_container_that_spreads_replicas_gives_way_to_another_image() {
    let mut bench = with_pool(2, 2, |spec| spec.replicas = 2);
    grow(&mut bench, &[1, 2]);
    join(&mut bench, 1);
    join(&mut bench, 2);
    assert_eq!(bench.state.kept_for_spread(&pool(&bench)).len(), 2);
    bench.deploy(2, |spec| spec.image = Some("other".into())).unwrap();
    assert!(bench.state.kept_for_spread(&pool(&bench)).is_empty());
}
