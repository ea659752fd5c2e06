//! Agents that keep their changes to an image: their containers, and what becomes of one that dies.

use super::{volume_tests::save, *};
use crate::{
    command::{SaveCommand, Writer},
    fixture::replica,
    model::ContainerState,
};

fn deploy_image(bench: &mut StateFixture, id: u64, files: Value) {
    let files = serde_json::from_value(files).unwrap();
    bench
        .deploy(id, |spec| (spec.image, spec.files) = (Some("app".into()), files))
        .unwrap();
}

fn has_own_containers(bench: &StateFixture, id: u64) -> bool {
    bench.state.agent(AgentId(id)).unwrap().spec.has_own_containers()
}

#[test]
fn an_image_with_a_volume_gets_containers_of_its_own_unless_the_agent_is_older() {
    let mut bench = with_two_engines().at_version(5);
    deploy_image(&mut bench, 1, json!({"image": true}));
    deploy_image(&mut bench, 2, json!({}));
    create_pool(&mut bench, 1);
    grow(&mut bench, 1, 1).unwrap();
    assert!(bench.state.may_have_unknown_volumes(&pool(&bench, 1)) && !has_own_containers(&bench, 1));
    step(&mut bench, 1, PoolStep::ClaimVolumes(1)).unwrap();
    // The shared pool has a container by now, and the next agent must not be placed there.
    deploy_image(&mut bench, 3, json!({"image": true}));
    assert_eq!(
        [1, 2, 3].map(|id| has_own_containers(&bench, id)),
        [true, false, true]
    );
    assert_eq!(bench.state.images_without_pool().count(), 2);
}

#[test]
fn the_first_image_of_an_agent_is_kept_and_a_runner_of_0_4_does_not_get_it() {
    let mut bench = with_two_engines().at_version(5);
    bench.deploy(1, |spec| spec.files = Some(Box::default())).unwrap();
    update(&mut bench, 1, |spec| {
        spec.image = Some("app".into());
        spec.container = serde_json::from_value(json!({"project": "shop"})).unwrap();
    });
    assert!(bench.state.agent(AgentId(1)).unwrap().spec.keeps_image_changes());
    create_pool(&mut bench, 1);
    grow(&mut bench, 1, 1).unwrap();
    join(&mut bench, 1);
    assert!(!bench.place(1, 1));
}

/// A replica that runs in the container of pool 1, and has saved once.
fn running(version: u16) -> StateFixture {
    let mut bench = with_two_engines().at_version(version);
    deploy_image(&mut bench, 1, json!({}));
    create_pool(&mut bench, 1);
    grow(&mut bench, 1, 1).unwrap();
    join(&mut bench, 1);
    assert!(bench.place(1, 1));
    save(&mut bench, false);
    bench
}

fn is_kept(bench: &StateFixture) -> bool {
    pool(bench, 1).members[&1].has_unsaved
}

#[test]
fn a_container_that_dies_during_a_stop_stays_unless_its_files_were_saved() {
    for (version, is_saved, stays) in [(5, false, true), (5, true, false), (4, false, false)] {
        let mut bench = running(version);
        bench.desire(1, Desired::Stopped).unwrap();
        if is_saved {
            save(&mut bench, true);
        }
        bench.judge(1, ContainerState::Lost, true).unwrap();
        retire(&mut bench, 1);
        assert_eq!(is_kept(&bench), stays, "{version} {is_saved}");
    }
}

#[test]
fn the_container_of_a_removed_agent_does_not_stay() {
    let mut bench = running(5);
    bench.desire(1, Desired::Removed).unwrap();
    bench.judge(1, ContainerState::Lost, true).unwrap();
    retire(&mut bench, 1);
    assert!(!is_kept(&bench));
}

#[test]
fn a_container_that_dies_during_a_drain_stays_after_its_replica_has_started_elsewhere() {
    let mut bench = running(5);
    grow(&mut bench, 1, 1).unwrap();
    join_as(&mut bench, 1, 2, 2);
    retire(&mut bench, 1);
    bench.judge(1, ContainerState::Lost, true).unwrap();
    assert!(bench.place(1, 2));
    let active = bench.state.active(replica(1)).unwrap();
    let writer = Writer {
        placement: active.id,
        epoch: active.epoch,
        boot: 1,
    };
    let open = SaveCommand::Open {
        replica: replica(1),
        writer,
        restore: Some(1),
    };
    bench.apply(open.into()).unwrap();
    retire(&mut bench, 1);
    assert!(is_kept(&bench));
}
