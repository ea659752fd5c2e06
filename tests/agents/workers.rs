//! Workers that offer their Docker Engine through their session, and the Compose set-up of `config/docker`.

use crate::{python_modules, support::tools::require_docker};

fn run(name: &str) {
    require_docker();
    python_modules::run("workers", name);
}

#[test]
#[ignore = "make test-system: needs Docker"]
fn only_a_token_with_the_permission_adds_an_engine() {
    run("test_workers.Joining");
}

#[test]
#[ignore = "make test-system: needs Docker"]
fn a_project_survives_the_loss_of_a_manager_a_tunnel_and_a_worker() {
    run("test_workers.Failures");
}

#[test]
#[ignore = "make test-system: needs Docker"]
fn replicas_are_spread_over_workers_and_leave_a_drained_one() {
    run("test_workers.Spreading");
}

#[test]
#[ignore = "make test-system: needs Docker"]
fn a_stopping_worker_waits_for_the_replicas_that_can_move() {
    run("test_workers.Stopping");
}

#[test]
#[ignore = "make test-faults: takes long"]
fn a_silent_tunnel_stays_open() {
    run("test_workers.Silence");
}

#[test]
#[ignore = "make test-system: needs Docker"]
fn the_compose_setup_runs_the_first_example() {
    run("test_compose_setup");
}

#[test]
#[ignore = "make test-system: needs root, Docker, PostgreSQL"]
fn volumes_follow_their_project_to_other_engines_and_out_of_a_backup() {
    crate::support::tools::require_root();
    run("test_volumes.Shop.test_the_rows_outlive_updates_moves_an_engine_and_the_cluster");
}

#[test]
#[ignore = "make test-system: needs root, Docker, PostgreSQL"]
fn a_compose_project_loses_no_confirmed_write_with_its_machine() {
    crate::support::tools::require_root();
    run("test_volumes.Shop.test_every_confirmed_visit_outlives_the_machine");
}

#[test]
#[ignore = "make test-system: needs Docker"]
fn a_used_image_survives_a_rebuild_and_is_released_with_its_agent() {
    run("test_images.Rebuilds");
}

#[test]
#[ignore = "make test-system: needs Docker"]
fn a_registry_outage_deploys_no_older_image() {
    run("test_images.Registries");
}

#[test]
#[ignore = "make test-faults: takes long"]
fn a_deploy_succeeds_on_a_slow_engine() {
    run("test_images.BusyEngine");
}
