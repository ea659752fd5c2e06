//! Incremental saves of real programs. The tests are in `tests/python/saves`, and start a `quorate dev` of their own.

use crate::{
    python_modules,
    support::tools::{installed, require_root},
};

fn run(name: &str) {
    python_modules::run("saves", name);
}

#[test]
fn a_replica_goes_back_to_an_earlier_save() {
    run("test_history");
}

#[test]
#[ignore = "make test-system: needs root"]
fn sqlite_survives_its_machine() {
    require_root();
    run("test_programs.Sqlite");
}

#[test]
#[ignore = "make test-system: needs root, Redis"]
fn redis_survives_its_machine() {
    require_root();
    run("test_programs.Redis");
}

#[test]
#[ignore = "make test-system: needs root, PostgreSQL"]
fn postgresql_survives_its_machine() {
    require_root();
    run("test_programs.Postgres");
}

#[test]
#[ignore = "make test-system: needs root, LMDB"]
fn lmdb_survives_its_machine() {
    require_root();
    installed("lmdb/installed");
    run("test_programs.Lmdb");
}

#[test]
#[ignore = "make test-system: needs root, git"]
fn git_survives_its_machine() {
    require_root();
    run("test_programs.Git");
}

#[test]
#[ignore = "make test-system: needs root, io_uring"]
fn asynchronous_writes_are_saved() {
    require_root();
    run("test_detection.Rings");
}

#[test]
#[ignore = "make test-system: needs root"]
fn mapped_writes_are_saved_without_ptrace() {
    require_root();
    run("test_detection.Mappings");
}

#[test]
#[ignore = "make test-system: needs root, user namespaces"]
fn a_directory_is_polled_without_inotify_watches() {
    require_root();
    run("test_detection.Polling");
}

#[test]
#[ignore = "make test-system: needs root"]
fn full_managers_stop_no_other_save() {
    require_root();
    run("test_room");
}
