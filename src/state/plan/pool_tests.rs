//! The image policy, image pools, and the replacement of a pool's containers, through both the planners and apply.

use std::sync::Arc;

use serde_json::{Value, json};

use crate::{
    State,
    command::{AgentCommand, AgentEdit, BundleCommand, Command, PoolCommand, PoolStep, Precondition, Stored},
    fixture::{Result, StateFixture, found},
    model::{
        AgentId, Blob, BlobId, BundleId, Desired, EngineId, HostInfo, Labels, MAX_IMAGES, ObservedState,
        POOL_LABEL, Pool, PoolId, PoolSpec, UploadedImage,
    },
    plan::{demands, replacement},
};

pub(super) const POOL: PoolId = PoolId(1_000);

pub(super) fn policy(allow: &str, max: u32) -> Command {
    let policy = json!({"engines": ["e1"], "max": max, "allow": [allow]});
    Command::Pool(PoolCommand::SetImagePolicy {
        policy: serde_json::from_value(policy).unwrap(),
        condition: Precondition::Any,
    })
}

pub(super) fn with_engine(version: u16) -> StateFixture {
    let mut bench = StateFixture::default().at_version(version);
    bench.engine(1).unwrap();
    bench
}

fn deploy(bench: &mut StateFixture, id: u64, image: &str) -> Result {
    bench.deploy(id, |spec| spec.image = Some(image.into()))
}

pub(super) fn create(id: PoolId, image: &str) -> Command {
    let image = image.into();
    Command::Pool(PoolCommand::CreateForImage { id, image })
}

pub(super) fn step(step: PoolStep) -> Command {
    Command::Pool(PoolCommand::Step { id: POOL, step })
}

pub(super) fn grow(count: usize) -> Command {
    step(PoolStep::Grow {
        first: 1,
        engines: vec![EngineId(1); count],
        reason: "why".into(),
    })
}

fn add_successor(number: u64) -> Command {
    let engine = EngineId(1);
    step(PoolStep::AddSuccessor { number, engine })
}

pub(super) fn pool(bench: &StateFixture) -> Arc<Pool> {
    bench.state.pool(POOL).unwrap().clone()
}

/// Makes a member ready, with its number as its container's id.
pub(super) fn join(bench: &mut StateFixture, number: u64) {
    let (pool, theirs, owner) = (pool(bench), format!("a{number}"), POOL.to_string());
    let name = pool.member_name(number);
    let mut one = found(&theirs, &name, ObservedState::Running);
    let labels = pool.spec.labels.iter().chain([(POOL_LABEL, owner.as_str())]);
    one.labels = Labels::lenient(labels.map(|(key, value)| (key.into(), value.into()))).0;
    bench.register(number, &name).unwrap();
    bench.observe_as_of(bench.revision, 1, one).unwrap();
    bench.connect(number, 1, Some(&theirs)).unwrap();
    let assessment = HostInfo {
        number: 1,
        cpus: 2,
        memory_bytes: 1 << 30,
        ..HostInfo::default()
    };
    bench.assess(number, 1, assessment).unwrap();
}

fn pool_spec(mut fields: Value) -> Arc<PoolSpec> {
    (fields["name"], fields["engines"]) = (json!("p"), json!(["e1"]));
    (fields["image"], fields["max"]) = (json!("image"), json!(2));
    serde_json::from_value(fields).unwrap()
}

fn update(fields: Value) -> Command {
    Command::Pool(PoolCommand::Update {
        id: POOL,
        spec: pool_spec(fields),
        condition: Precondition::Any,
    })
}

/// A pool at its maximum of two containers, with the label `zone=a`.
pub(super) fn with_full_pool(version: u16) -> StateFixture {
    let (mut bench, spec) = (with_engine(version), pool_spec(json!({"labels": {"zone": "a"}})));
    bench
        .apply(Command::Pool(PoolCommand::Create { id: POOL, spec }))
        .unwrap();
    bench.apply(grow(2)).unwrap();
    (1..=2).for_each(|number| join(&mut bench, number));
    bench
}

#[test]
fn the_commands_survive_their_encoding() {
    let volumes = update(json!({"volumes": [{"source": "v", "target": "/v", "read_only": true}]}));
    for command in [
        policy("*", 1),
        create(POOL, "a"),
        Command::Pool(PoolCommand::DeleteUnused(POOL)),
        add_successor(1),
        step(PoolStep::Replace(1)),
        step(PoolStep::Blocked("why".into())),
        volumes,
    ] {
        let bytes = postcard::to_vec(&command).unwrap();
        assert_eq!(postcard::from_bytes::<Command>(&bytes).unwrap(), command);
    }
}

#[test]
fn only_allowed_images_are_accepted_and_only_so_many() {
    let mut bench = with_engine(2);
    let refusal = |result: Result| result.unwrap_err().to_string();
    assert!(refusal(deploy(&mut bench, 1, "app:1")).contains("no image policy"));
    bench.apply(policy("app:*", 2)).unwrap();
    assert!(refusal(deploy(&mut bench, 1, "other")).contains("`other` is not allowed"));
    for n in 1..=MAX_IMAGES as u64 {
        deploy(&mut bench, n, &format!("app:{n}")).unwrap();
    }
    assert!(refusal(deploy(&mut bench, 99, "app:99")).contains("different images"));
    deploy(&mut bench, 99, "app:1").unwrap();
    let mut spec = (*bench.state.agent(AgentId(1)).unwrap().spec).clone();
    spec.image = Some("other".into());
    let change = Command::Agent(AgentCommand::Change {
        id: AgentId(1),
        change: AgentEdit::Update(spec.into()),
        condition: Precondition::Any,
    });
    assert!(refusal(bench.apply(change)).contains("is not allowed"));
    let mut snapshot = Vec::new();
    bench.state.write_to(&mut snapshot).unwrap();
    let back = State::read_from(&*snapshot).unwrap();
    assert_eq!(back.image_settings(), bench.state.image_settings());
    assert_eq!(back.images_without_pool().count(), MAX_IMAGES);
}

#[test]
fn an_image_pool_takes_only_its_agents_and_lasts_as_long_as_they_do() {
    let mut bench = with_engine(2);
    bench.ready_with(9, "quorate.image=app", 1_000);
    bench.apply(policy("*", 1)).unwrap();
    bench.apply(create(POOL, "app")).unwrap_err();
    deploy(&mut bench, 1, "app").unwrap();
    deploy(&mut bench, 2, "other").unwrap();
    bench.apply(create(POOL, "app")).unwrap();
    bench.apply(create(PoolId(u64::MAX), "app")).unwrap_err();
    bench.apply(create(PoolId(u64::MAX), "other")).unwrap();
    assert_eq!(demands(&Arc::new(bench.state.clone()))[&POOL].containers, 1);
    bench.apply(grow(1)).unwrap();
    join(&mut bench, 1);
    bench.deploy(3, |_| {}).unwrap();
    assert!(!bench.place(1, 9) && !bench.place(2, 1) && !bench.place(3, 1));
    assert!(bench.place(1, 1));
    // The maximum is shared.
    assert!(demands(&Arc::new(bench.state.clone())).is_empty());
    assert!(
        bench
            .state
            .image_obstacle("other")
            .unwrap()
            .contains("maximum of 1")
    );
    bench.apply(policy("app", 2)).unwrap();
    assert_eq!(bench.state.pool_room(&pool(&bench)), 1);
    assert_eq!(
        bench.state.pool_room(bench.state.pool(PoolId(u64::MAX)).unwrap()),
        0
    );

    let delete = Command::Pool(PoolCommand::DeleteUnused(POOL));
    bench.apply(delete.clone()).unwrap_err();
    bench.desire(1, Desired::Removed).unwrap();
    bench.runners_report();
    bench.apply(delete).unwrap();
    assert!(pool(&bench).deleted);
}

#[test]
fn only_changes_of_the_containers_outdate_them_and_only_from_version_2() {
    for (version, fields, outdated) in [
        (
            2,
            json!({"labels": {"zone": "a"}, "min": 1, "idle_seconds": 5}),
            0,
        ),
        (2, json!({"labels": {"zone": "b"}}), 2),
        (1, json!({"labels": {"zone": "b"}}), 0),
    ] {
        let mut bench = with_full_pool(version);
        bench.apply(update(fields)).unwrap();
        assert_eq!(pool(&bench).outdated().count(), outdated);
    }
}

#[test]
fn a_container_in_use_is_drained_only_after_its_successor_is_ready_and_one_at_a_time() {
    let mut bench = with_full_pool(2);
    bench.running_in(&[1, 2], 1, 100, json!({}));
    bench.apply(add_successor(3)).unwrap_err();
    bench.apply(update(json!({"env": {"A": "b"}}))).unwrap();
    bench.apply(add_successor(3)).unwrap();
    assert_eq!(replacement(&bench.state, &pool(&bench)), None);
    bench.apply(add_successor(4)).unwrap_err();
    bench.apply(step(PoolStep::Replace(1))).unwrap_err();
    join(&mut bench, 3);
    assert_eq!(
        replacement(&bench.state, &pool(&bench)),
        Some(PoolStep::Replace(1))
    );
    bench.apply(step(PoolStep::Replace(1))).unwrap();
    bench.apply(step(PoolStep::Replace(2))).unwrap_err();
    bench.apply(add_successor(4)).unwrap_err();

    let deadline = |bench: &StateFixture| bench.container(1).drain.as_ref().unwrap().deadline;
    let (before, condition) = (deadline(&bench), Precondition::Any);
    bench
        .apply(Command::Pool(PoolCommand::Delete { id: POOL, condition }))
        .unwrap();
    assert!(deadline(&bench) < before);
}

#[test]
fn a_container_is_kept_while_its_replica_fits_nowhere_else() {
    let mut bench = with_full_pool(2);
    bench.running_in(&[1], 1, 100, json!({"constraints": "zone=a"}));
    bench.apply(update(json!({"labels": {"zone": "b"}}))).unwrap();
    let unused = replacement(&bench.state, &pool(&bench)).unwrap();
    assert!(matches!(unused, PoolStep::Retire { number: 2, .. }));
    bench.apply(step(unused)).unwrap();
    bench.apply(add_successor(3)).unwrap();
    join(&mut bench, 3);
    let blocked = replacement(&bench.state, &pool(&bench)).unwrap();
    bench.apply(step(blocked)).unwrap();
    assert!(pool(&bench).reason.contains("a1/1 fits nowhere else"));
    assert_eq!(replacement(&bench.state, &pool(&bench)), None);
    assert!(bench.container(1).drain.is_none());
}

#[test]
fn replicas_must_fit_elsewhere_together_and_the_pool_grows_for_them() {
    let mut bench = with_full_pool(2);
    let all = bench.container(1).capacity().cpu_millis;
    bench.running_in(&[1], 1, all / 2, json!({}));
    bench.running_in(&[1], 2, all / 2, json!({}));
    bench.running_in(&[2], 3, all, json!({}));
    bench.apply(update(json!({"env": {"A": "b"}}))).unwrap();
    bench.apply(add_successor(3)).unwrap();
    join(&mut bench, 3);
    bench.running_in(&[3], 4, all / 2, json!({}));
    let next = replacement(&bench.state, &pool(&bench));
    assert!(matches!(next, Some(PoolStep::Blocked(_))), "{next:?}");
    assert!(demands(&Arc::new(bench.state.clone())).is_empty());

    let spec = Arc::new(PoolSpec {
        max: 9,
        ..(*pool(&bench).spec).clone()
    });
    let (id, condition) = (POOL, Precondition::Any);
    bench
        .apply(Command::Pool(PoolCommand::Update { id, spec, condition }))
        .unwrap();
    assert_eq!(demands(&Arc::new(bench.state.clone()))[&POOL].containers, 1);
}

#[test]
fn a_second_update_leaves_the_extra_container_to_the_replacement() {
    let mut bench = with_full_pool(2);
    bench.running_in(&[1, 2], 1, 100, json!({}));
    bench.apply(update(json!({"env": {"A": "b"}}))).unwrap();
    bench.apply(add_successor(3)).unwrap();
    join(&mut bench, 3);
    bench.running_in(&[3], 2, 100, json!({}));
    bench.apply(update(json!({"env": {"A": "c"}}))).unwrap();
    assert_eq!((pool(&bench).successor, pool(&bench).ceiling()), (None, 3));
    assert_eq!(
        replacement(&bench.state, &pool(&bench)),
        Some(PoolStep::Replace(1))
    );
    bench.apply(step(PoolStep::Replace(1))).unwrap();
    bench.apply(step(PoolStep::Replace(2))).unwrap_err();
}

#[test]
fn an_empty_pool_looks_for_its_platform() {
    let mut bench = with_full_pool(4);
    for number in 1..=2 {
        let (idle, reason) = (true, String::new());
        bench
            .apply(step(PoolStep::Retire { number, idle, reason }))
            .unwrap();
        bench.apply(step(PoolStep::Removed(number))).unwrap();
    }
    let constraints = serde_json::from_value(json!("platform/musl")).unwrap();
    bench.deploy(1, |spec| spec.constraints = constraints).unwrap();
    assert!(!demands(&Arc::new(bench.state.clone())).is_empty());
}

#[test]
fn each_digest_of_a_tag_has_its_own_pool_and_containers() {
    let digest = |n| format!("sha256:{}", BlobId([n; 32]));
    let pinned = |bench: &mut StateFixture, id, n| {
        bench.deploy(id, |spec| {
            (spec.image, spec.image_digest) = (Some("app:1".into()), Some(digest(n)))
        })
    };
    let mut bench = with_engine(3);
    bench.apply(policy("app:1", 9)).unwrap();
    pinned(&mut bench, 1, 1).unwrap();
    pinned(&mut bench, 2, 2).unwrap();
    deploy(&mut bench, 3, "app:1").unwrap();
    assert_eq!(bench.state.images_without_pool().count(), 3);
    bench
        .apply(create(POOL, &format!("app:1#{}", digest(1))))
        .unwrap();
    assert_eq!(pool(&bench).digest, Some(format!("app@{}", digest(1))));
    bench.apply(grow(1)).unwrap();
    join(&mut bench, 1);
    bench.apply(policy("app:*", 8)).unwrap();
    assert_eq!(pool(&bench).outdated().count(), 0);
    assert_eq!([2, 3, 1].map(|agent| bench.place(agent, 1)), [false, false, true]);
}

#[test]
fn an_uploaded_image_needs_the_policy_and_pins_its_bundles() {
    let id = BundleId(BlobId([1; 32]));
    let upload = |bench: &mut StateFixture| {
        bench.deploy(1, |spec| {
            let (config, layers) = (id, vec![id]);
            spec.image = Some("upload.invalid/a1".into());
            spec.image_digest = Some(format!("sha256:{id}"));
            spec.image_upload = Some(Box::new(UploadedImage {
                config,
                layers,
                released: false,
            }));
        })
    };
    let allow = json!({"engines": ["e1"], "max": 1, "allow": [], "uploads": "allow"});
    let allow = Command::Pool(PoolCommand::SetImagePolicy {
        policy: serde_json::from_value(allow).unwrap(),
        condition: Precondition::Any,
    });
    let mut bench = with_engine(3);
    bench.apply(policy("*", 1)).unwrap();
    assert!(
        upload(&mut bench)
            .unwrap_err()
            .to_string()
            .contains("does not have bundle")
    );
    let stored = Stored {
        blob: Blob { id: id.0, bytes: 1 },
        as_of: bench.revision,
        quota: u64::MAX,
    };
    let append = BundleCommand::Append {
        id,
        bytes: 1,
        offset: 0,
        seen: None,
        stored,
    };
    bench.apply(Command::Bundle(append)).unwrap();
    assert!(upload(&mut bench).unwrap_err().to_string().contains("--uploads"));
    bench.apply(allow).unwrap();
    upload(&mut bench).unwrap();
    assert!(bench.state.bundle_user(id).is_some());
    assert_eq!(bench.state.images_without_pool().count(), 1);
}

#[test]
fn an_agent_that_exceeds_the_limits_of_the_policy_is_told_so() {
    let mut bench = with_engine(2);
    let limited = json!({"engines": ["e1"], "max": 1, "allow": ["*"], "resources": {"cpu_millis": 500}});
    let (policy, condition) = (serde_json::from_value(limited).unwrap(), Precondition::Any);
    bench
        .apply(Command::Pool(PoolCommand::SetImagePolicy { policy, condition }))
        .unwrap();
    bench
        .deploy(1, |spec| {
            (spec.image, spec.resources.cpu_millis) = (Some("app".into()), 501)
        })
        .unwrap();
    bench.apply(create(POOL, "app")).unwrap();
    let why = bench.state.image_obstacle("app").unwrap();
    assert!(
        why.contains("`a1` needs more") && why.contains("500m CPU"),
        "{why}"
    );
}

#[test]
fn a_rollout_to_another_image_may_exceed_the_maximum_by_one() {
    let mut bench = with_engine(3);
    bench.apply(policy("app:*", 1)).unwrap();
    deploy(&mut bench, 1, "app:1").unwrap();
    bench.apply(create(POOL, "app:1")).unwrap();
    bench.apply(grow(1)).unwrap();
    join(&mut bench, 1);
    let mut spec = (*bench.state.agent(AgentId(1)).unwrap().spec).clone();
    spec.image = Some("app:2".into());
    bench
        .apply(Command::Agent(AgentCommand::Change {
            id: AgentId(1),
            change: AgentEdit::Update(spec.into()),
            condition: Precondition::Any,
        }))
        .unwrap();
    let next = PoolId(POOL.0 + 1);
    bench.apply(create(next, "app:2")).unwrap();
    assert_eq!(bench.state.pool_room(bench.state.pool(next).unwrap()), 1);
}
