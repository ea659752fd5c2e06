//! Scheduled backups and restores. The tests are in `tests/python/backups`, and start a `quorate dev` of their own.

use crate::{python_modules::run_with_server, support::tools::installed};

fn run(name: &str) {
    run_with_server("backups", name, "S3_PORT");
}

#[test]
fn local_backups_follow_the_schedule_and_the_ca() {
    run("test_directory");
}

#[test]
#[ignore = "make test-faults: takes long"]
fn workers_rejoin_a_cluster_restored_from_a_directory() {
    run("test_rejoin");
}

#[test]
#[ignore = "make test-system: needs SeaweedFS"]
fn a_cluster_is_restored_from_s3() {
    installed("seaweedfs/bin/weed");
    run("test_s3.Restore");
}

#[test]
#[ignore = "make test-system: needs SeaweedFS"]
fn s3_outages_and_interrupted_uploads_lose_nothing() {
    installed("seaweedfs/bin/weed");
    run("test_s3.Faults");
}

#[test]
#[ignore = "make test-system: needs SeaweedFS"]
fn s3_refusals_and_object_lock_do_not_stop_backups() {
    installed("seaweedfs/bin/weed");
    run("test_s3.Refusals");
}
