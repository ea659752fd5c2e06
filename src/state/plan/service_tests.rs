//! Agents with containers of their own, through both the planners and apply: engines, volumes, ports and dependencies.

mod image_tests;
mod volume_tests;

use std::sync::Arc;

use serde_json::{Value, json};

use crate::{
    State,
    command::{
        AgentCommand, AgentEdit, Command, ContainerCommand, EngineCommand, LocateResult, PoolCommand,
        PoolStep, Precondition,
    },
    fixture::{Result, StateFixture, found},
    model::{
        AgentId, AgentSpec, AgentState, ContainerId, Desired, EngineId, EngineState, HostInfo, Labels,
        ObservedState, POOL_LABEL, Pool, PoolId, Resources, session::PlacementReport,
    },
    plan::{Planner, demands, replacement},
};

fn set_policy(bench: &mut StateFixture, grants: Value) {
    let policy = json!({"engines": ["e1", "e2"], "max": 9, "allow": ["*"], "grants": grants});
    let (policy, condition) = (serde_json::from_value(policy).unwrap(), Precondition::Any);
    bench
        .apply(Command::Pool(PoolCommand::SetImagePolicy { policy, condition }))
        .unwrap();
}

fn set_engine(bench: &mut StateFixture, id: u64, state: EngineState) {
    let (id, reason) = (EngineId(id), String::new());
    bench
        .apply(Command::Engine(EngineCommand::SetState { id, state, reason }))
        .unwrap();
}

fn with_two_engines() -> StateFixture {
    let mut bench = StateFixture::default().at_version(3);
    for id in [1, 2] {
        bench.engine(id).unwrap();
        set_engine(&mut bench, id, EngineState::Connected);
    }
    set_policy(&mut bench, json!(["publish"]));
    bench
}

fn deploy(bench: &mut StateFixture, id: u64, mut container: Value) -> Result {
    container["project"] = json!("shop");
    bench.deploy(id, |spec| {
        (spec.image, spec.container) = (Some("app".into()), serde_json::from_value(container).unwrap());
    })
}

fn change(bench: &mut StateFixture, id: u64, change: AgentEdit) -> Result {
    let (id, condition) = (AgentId(id), Precondition::Any);
    bench.apply(Command::Agent(AgentCommand::Change {
        id,
        change,
        condition,
    }))
}

fn update(bench: &mut StateFixture, id: u64, edit: impl FnOnce(&mut AgentSpec)) {
    let mut spec = (*bench.state.agent(AgentId(id)).unwrap().spec).clone();
    edit(&mut spec);
    change(bench, id, AgentEdit::Update(spec.into())).unwrap();
}

/// Names contain both ends of a pool's id.
fn pool_id(id: u64) -> PoolId {
    PoolId(id * 0x0100_0000_0000_0100)
}

fn pool(bench: &StateFixture, id: u64) -> Arc<Pool> {
    bench.state.pool(pool_id(id)).unwrap().clone()
}

/// Creates the pool that the latest spec needs.
fn create_pool(bench: &mut StateFixture, id: u64) {
    let image = bench.state.images_without_pool().next().unwrap().to_owned();
    bench
        .apply(Command::Pool(PoolCommand::CreateForImage {
            id: pool_id(id),
            image,
        }))
        .unwrap();
}

fn step(bench: &mut StateFixture, id: u64, step: PoolStep) -> Result {
    bench.apply(Command::Pool(PoolCommand::Step {
        id: pool_id(id),
        step,
    }))
}

fn grow(bench: &mut StateFixture, id: u64, engine: u64) -> Result {
    let (first, engines) = (pool(bench, id).next, vec![EngineId(engine)]);
    step(
        bench,
        id,
        PoolStep::Grow {
            first,
            engines,
            reason: "why".into(),
        },
    )
}

fn retire(bench: &mut StateFixture, id: u64) {
    step(
        bench,
        id,
        PoolStep::Retire {
            number: 1,
            idle: false,
            reason: "why".into(),
        },
    )
    .unwrap();
}

/// Makes the first member of a pool ready on the first engine, with the pool's number as its id.
fn join(bench: &mut StateFixture, id: u64) {
    join_as(bench, id, 1, id);
}

fn join_as(bench: &mut StateFixture, pool_number: u64, member: u64, id: u64) {
    let (pool, theirs) = (pool(bench, pool_number), format!("a{id}"));
    let (name, owner) = (pool.member_name(member), pool.id.to_string());
    let mut one = found(&theirs, &name, ObservedState::Running);
    let labels = pool.spec.labels.iter().chain([(POOL_LABEL, owner.as_str())]);
    one.labels = Labels::lenient(labels.map(|(key, value)| (key.into(), value.into()))).0;
    bench.register(id, &name).unwrap();
    bench.observe_as_of(bench.revision, 1, one).unwrap();
    let resources = Resources {
        cpu_millis: 2_000,
        memory_bytes: 1 << 30,
        gpus: 0,
    };
    let mut connect = bench.connecting(id, 1, Some(&theirs), resources);
    if let Command::Container(ContainerCommand::Connect { capabilities, .. }) = &mut connect {
        capabilities.runner = if bench.state.is_v4() { "0.4.0" } else { "0.3.0" }.into();
    }
    bench.apply(connect).unwrap();
    let _ = bench.locate(id, 1, &theirs, LocateResult::There);
    bench
        .assess(
            id,
            1,
            HostInfo {
                number: 1,
                cpus: 2,
                memory_bytes: 1 << 30,
                ..HostInfo::default()
            },
        )
        .unwrap();
}

fn move_project(bench: &mut StateFixture, engine: Option<&str>) -> Result {
    let (project, engine) = ("shop".parse().unwrap(), engine.map(|name| name.parse().unwrap()));
    let command = Command::Pool(PoolCommand::MoveProject { project, engine });
    assert_eq!(
        postcard::from_bytes::<Command>(&postcard::to_vec(&command).unwrap()).unwrap(),
        command
    );
    bench.apply(command)
}

#[test]
fn services_of_one_image_get_separate_containers_and_only_what_is_granted() {
    let mut bench = with_two_engines();
    let refused = deploy(&mut bench, 1, json!({"privileged": true}))
        .unwrap_err()
        .to_string();
    assert!(refused.contains("--grant privileges"), "{refused}");
    deploy(&mut bench, 1, json!({"publish": [{"port": 80}]})).unwrap();
    create_pool(&mut bench, 1);
    deploy(&mut bench, 2, json!({"publish": [{"port": 80}]})).unwrap();
    bench.deploy(3, |spec| spec.image = Some("app".into())).unwrap();
    grow(&mut bench, 1, 1).unwrap();
    join(&mut bench, 1);
    assert!(!bench.place(2, 1) && !bench.place(3, 1) && bench.place(1, 1));
    change(&mut bench, 1, AgentEdit::Scale(2)).unwrap();
    assert_eq!(
        demands(&Arc::new(bench.state.clone()))[&pool(&bench, 1).id].containers,
        1
    );
    set_policy(&mut bench, json!([]));
    assert_eq!(bench.state.pool_room(&pool(&bench, 1)), 0);
}

#[test]
fn a_project_without_volumes_fails_over_as_a_whole() {
    let mut bench = with_two_engines();
    for id in [1, 2] {
        deploy(&mut bench, id, json!({"aliases": ["web"]})).unwrap();
        create_pool(&mut bench, id);
        grow(&mut bench, id, 2).unwrap_err();
        grow(&mut bench, id, 1).unwrap();
    }
    set_engine(&mut bench, 1, EngineState::Unreachable);
    retire(&mut bench, 1);
    // The other service may still be running there.
    assert_eq!(bench.state.engine_for(&pool(&bench, 1), 2), None);
    retire(&mut bench, 2);
    grow(&mut bench, 1, 2).unwrap();
    set_engine(&mut bench, 1, EngineState::Connected);
    assert_eq!(bench.state.engine_for(&pool(&bench, 2), 2), Some(EngineId(2)));
}

#[test]
fn volumes_tie_a_project_to_its_engine_until_an_admin_moves_it() {
    let (mut bench, container) = (
        with_two_engines(),
        json!({"mounts": [{"kind": "volume", "source": "d", "target": "/d"}]}),
    );
    deploy(&mut bench, 1, container.clone()).unwrap();
    create_pool(&mut bench, 1);
    grow(&mut bench, 1, 1).unwrap();
    move_project(&mut bench, None).unwrap_err();
    bench.desire(1, Desired::Removed).unwrap();
    bench
        .apply(Command::Pool(PoolCommand::DeleteUnused(pool(&bench, 1).id)))
        .unwrap();
    retire(&mut bench, 1);
    step(&mut bench, 1, PoolStep::Removed(1)).unwrap();
    assert_eq!(bench.state.pools().count(), 0);

    set_engine(&mut bench, 1, EngineState::Unreachable);
    set_policy(&mut bench, json!([]));
    deploy(&mut bench, 2, container).unwrap();
    create_pool(&mut bench, 2);
    let mut snapshot = Vec::new();
    bench.state.write_to(&mut snapshot).unwrap();
    let restored = State::read_from(&*snapshot).unwrap();
    let why = restored
        .project_engine(restored.pools().next().unwrap())
        .unwrap()
        .unwrap_err();
    assert!(
        why.contains("are on engine `e1`") && why.contains("--move-to"),
        "{why}"
    );
    grow(&mut bench, 2, 2).unwrap_err();
    move_project(&mut bench, Some("e3")).unwrap_err();
    move_project(&mut bench, Some("e2")).unwrap();
    grow(&mut bench, 2, 2).unwrap();
    set_engine(&mut bench, 1, EngineState::Connected);
    move_project(&mut bench, Some("e1")).unwrap();
    assert_eq!(pool(&bench, 2).staying().count(), 0);
}

#[test]
fn a_published_port_is_released_only_when_the_new_container_is_created() {
    let mut bench = with_two_engines();
    deploy(&mut bench, 1, json!({"publish": [{"port": 80, "host_port": 80}]})).unwrap();
    change(&mut bench, 1, AgentEdit::Scale(2)).unwrap_err();
    create_pool(&mut bench, 1);
    grow(&mut bench, 1, 1).unwrap();
    join(&mut bench, 1);
    assert!(bench.place(1, 1));
    bench.report(1, 1, AgentState::Running).unwrap();
    bench.pass(60);
    update(&mut bench, 1, |spec| spec.image = Some("app:2".into()));
    create_pool(&mut bench, 2);
    grow(&mut bench, 2, 1).unwrap();
    let is_stopping = |bench: &mut StateFixture| {
        bench
            .apply(Command::Agent(AgentCommand::Advance(vec![AgentId(1)])))
            .unwrap();
        bench.state.placements_in(ContainerId(1)).all(|one| one.leaving)
    };
    assert!(bench.state.waits_for_port(&pool(&bench, 2), 1) && !is_stopping(&mut bench));
    step(&mut bench, 2, PoolStep::Prepared(1)).unwrap();
    assert!(is_stopping(&mut bench));
    bench.runners_report();
    retire(&mut bench, 1);
    assert!(bench.state.is_prepared(&pool(&bench, 2), 1));
    set_engine(&mut bench, 1, EngineState::Unreachable);
    assert!(!bench.state.is_prepared(&pool(&bench, 2), 1));
    step(&mut bench, 1, PoolStep::Removed(1)).unwrap();
    assert!(!bench.state.waits_for_port(&pool(&bench, 2), 1));
}

#[test]
fn a_dependency_holds_back_a_first_start_and_an_update_but_not_a_recovery() {
    let mut bench = StateFixture::with_containers(1).at_version(3);
    let depends = |until: &str, other: &AgentSpec| {
        serde_json::from_value(json!([{"agent": other.name, "until": until}])).unwrap()
    };
    let spec = |bench: &StateFixture, id| bench.state.agent(AgentId(id)).unwrap().spec.clone();
    let exit = |bench: &mut StateFixture, state, code| {
        let report = PlacementReport {
            exit_code: Some(code),
            ..bench.seen(2, state)
        };
        bench.say(1, 1, report).unwrap();
    };
    bench.deploy(1, |_| {}).unwrap();
    let db = spec(&bench, 1);
    bench
        .deploy(2, |job| job.depends_on = depends("healthy", &db))
        .unwrap();
    let job = spec(&bench, 2);
    bench
        .deploy(3, |web| web.depends_on = depends("completed", &job))
        .unwrap();
    assert!(bench.place(1, 1) && !bench.place(2, 1));
    let mut planner = Planner::default();
    assert!(
        planner.plan(&Arc::new(bench.state.clone()), 9).waiting[0]
            .reason
            .contains("to become healthy")
    );
    bench.report(1, 1, AgentState::Running).unwrap();
    assert_eq!(planner.plan(&Arc::new(bench.state.clone()), 9).bindings.len(), 1);
    assert!(bench.place(2, 1) && !bench.place(3, 1));
    exit(&mut bench, AgentState::Stopped, 0);
    assert!(bench.place(3, 1));
    bench.report(1, 3, AgentState::Running).unwrap();

    bench.pass(60);
    update(&mut bench, 2, |job| job.args = vec!["broken".into()]);
    bench.runners_report();
    assert!(bench.place(2, 1));
    exit(&mut bench, AgentState::Failed, 1);
    let may_start = |bench: &StateFixture| {
        let web = bench.state.agent(AgentId(3)).unwrap();
        crate::fit::FeasibilityChecker::of(&bench.state, web)
            .dependencies()
            .is_ok()
    };
    bench.pass(1);
    change(&mut bench, 3, AgentEdit::Scale(2)).unwrap();
    assert!(may_start(&bench));
    change(&mut bench, 3, AgentEdit::Scale(1)).unwrap();
    update(&mut bench, 3, |web| web.args = vec!["new".into()]);
    let rollout = bench.state.agent(AgentId(3)).unwrap().rollout.clone().unwrap();
    assert!(!may_start(&bench) && rollout.obstacle.as_ref().unwrap().contains("to complete"));

    // A job may take longer than the deadline of the rollout that waits for it.
    change(&mut bench, 2, AgentEdit::Restart).unwrap();
    bench.runners_report();
    assert!(bench.place(2, 1));
    bench.report(1, 2, AgentState::Running).unwrap();
    bench.pass(3600);
    bench
        .apply(Command::Agent(AgentCommand::Advance(vec![AgentId(3)])))
        .unwrap();
    assert_eq!(spec(&bench, 3).args, ["new"]);
}

#[test]
fn a_drained_container_gives_its_port_to_a_replacement_in_which_its_replica_fits() {
    let mut bench = with_two_engines();
    deploy(&mut bench, 1, json!({"publish": [{"port": 80, "host_port": 80}]})).unwrap();
    update(&mut bench, 1, |spec| spec.resources.memory_bytes = 1 << 20);
    create_pool(&mut bench, 1);
    grow(&mut bench, 1, 1).unwrap();
    join(&mut bench, 1);
    assert!(bench.place(1, 1));
    bench.report(1, 1, AgentState::Running).unwrap();
    grow(&mut bench, 1, 1).unwrap();
    step(&mut bench, 1, PoolStep::Prepared(2)).unwrap();
    assert_eq!(replacement(&bench.state, &pool(&bench, 1)), None);
    bench.drain(1);
    let mut small = Arc::unwrap_or_clone(pool(&bench, 1));
    Arc::make_mut(&mut small.spec).resources.memory_bytes = 1;
    assert_eq!(replacement(&bench.state, &small), None);
    let retire = replacement(&bench.state, &pool(&bench, 1)).unwrap();
    step(&mut bench, 1, retire).unwrap();
    bench.pass(1);
    assert!(bench.container(1).drain.as_ref().unwrap().deadline.unwrap() <= bench.state.now());
}

#[test]
fn an_admin_chooses_among_several_engines_for_a_volume_that_may_exist() {
    let mut bench = with_two_engines();
    set_policy(&mut bench, json!(["external"]));
    deploy(
        &mut bench,
        1,
        json!({"mounts": [{"kind": "named", "source": "d", "target": "/d"}]}),
    )
    .unwrap();
    create_pool(&mut bench, 1);
    grow(&mut bench, 1, 1).unwrap_err();
    move_project(&mut bench, Some("e2")).unwrap();
    grow(&mut bench, 1, 2).unwrap();
}

#[test]
fn the_volumes_of_an_image_tie_a_project_only_once_they_are_found() {
    let mut bench = with_two_engines();
    for id in [1, 2] {
        deploy(&mut bench, id, json!({"keeps_image_volumes": true})).unwrap();
        create_pool(&mut bench, id);
        grow(&mut bench, id, id).unwrap();
    }
    for id in [2, 1] {
        assert!(bench.state.may_need_volume_claim(&pool(&bench, id), 1));
        step(&mut bench, id, PoolStep::ClaimVolumes(1)).unwrap();
    }
    assert!(!bench.state.may_need_volume_claim(&pool(&bench, 2), 1));
    assert_eq!([1, 2].map(|id| pool(&bench, id).staying().count()), [0, 1]);
    set_engine(&mut bench, 2, EngineState::Unreachable);
    retire(&mut bench, 2);
    grow(&mut bench, 2, 1).unwrap_err();
}

#[test]
fn a_generation_whose_tag_was_resolved_late_keeps_its_image_for_a_rollback() {
    let (mut bench, digest) = (with_two_engines(), format!("sha256:{}", "a".repeat(64)));
    bench.deploy(1, |spec| spec.image = Some("app".into())).unwrap();
    create_pool(&mut bench, 1);
    let pin = PoolStep::Pin {
        image: "app".into(),
        digest: format!("app@{digest}"),
    };
    step(&mut bench, 1, pin).unwrap();
    update(&mut bench, 1, |spec| spec.image = Some("app:2".into()));
    bench
        .apply(Command::Pool(PoolCommand::DeleteUnused(pool_id(1))))
        .unwrap();
    let agent = bench.state.agent(AgentId(1)).unwrap();
    assert_eq!(
        (&agent.history[0].spec.image_digest, &agent.spec.image_digest),
        (&Some(digest), &None)
    );
}

#[test]
fn the_volumes_of_an_image_do_not_tie_a_project_to_a_failed_engine() {
    let mut bench = with_two_engines();
    for (id, container) in [
        (1, json!({"aliases": ["web"]})),
        (2, json!({"keeps_image_volumes": true})),
    ] {
        deploy(&mut bench, id, container).unwrap();
        create_pool(&mut bench, id);
        grow(&mut bench, id, id).unwrap();
    }
    set_engine(&mut bench, 1, EngineState::Unreachable);
    step(&mut bench, 2, PoolStep::ClaimVolumes(1)).unwrap();
    retire(&mut bench, 1);
    step(&mut bench, 2, PoolStep::ClaimVolumes(1)).unwrap();
    grow(&mut bench, 1, 2).unwrap();
}

#[test]
fn replicas_never_share_an_unnamed_volume() {
    let mut bench = with_two_engines();
    let mount = json!({"kind": "volume", "source": "own", "target": "/data", "exclusive": true});
    deploy(&mut bench, 1, json!({"mounts": [mount]})).unwrap();
    create_pool(&mut bench, 1);
    change(&mut bench, 1, AgentEdit::Scale(2)).unwrap_err();
    update(&mut bench, 1, |spec| (spec.container, spec.replicas) = (None, 2));
    create_pool(&mut bench, 3);
    change(&mut bench, 1, AgentEdit::Rollback(Some(1))).unwrap();
    assert_eq!(bench.state.agent(AgentId(1)).unwrap().spec.replicas, 1);

    // The image's volumes are found only after the agent was scaled.
    deploy(&mut bench, 2, json!({"keeps_image_volumes": true})).unwrap();
    change(&mut bench, 2, AgentEdit::Scale(2)).unwrap();
    create_pool(&mut bench, 2);
    grow(&mut bench, 2, 1).unwrap();
    grow(&mut bench, 2, 1).unwrap();
    step(&mut bench, 2, PoolStep::ClaimVolumes(1)).unwrap();
    assert_eq!(pool(&bench, 2).staying().count(), 0);
    grow(&mut bench, 2, 1).unwrap_err();
    let why = bench
        .state
        .image_obstacle(&pool(&bench, 2).spec.image_key())
        .unwrap();
    assert!(why.contains("only one replica"), "{why}");
    change(&mut bench, 2, AgentEdit::Scale(1)).unwrap();
    grow(&mut bench, 2, 1).unwrap();
    change(&mut bench, 2, AgentEdit::Scale(2)).unwrap_err();
}
