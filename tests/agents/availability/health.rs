//! Cluster health, the summary and the metrics during failures. The tests are in `tests/python/health`, and start a `quorate dev` of their own.

use crate::{python_modules, support::tools::require_root};

fn run(name: &str) {
    python_modules::run("health", name);
}

#[test]
fn health_starts_from_the_agents() {
    run("test_agents");
}

#[test]
#[ignore = "make test-system: needs root"]
fn a_full_disk_gets_no_agents() {
    require_root();
    run("test_machines.FullDisk");
}

#[test]
#[ignore = "make test-system: needs root"]
fn a_stateless_service_raises_no_alert_when_its_machine_dies() {
    require_root();
    run("test_machines.DeadMachine");
}
