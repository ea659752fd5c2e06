//! Closed ports, links and raw TCP. The tests are in `tests/python/ports`, and run in network namespaces of their own.

use crate::{
    python_modules,
    support::tools::{installed, require_root},
};

fn run(name: &str) {
    require_root();
    python_modules::run("ports", name);
}

#[test]
#[ignore = "make test-system: needs root, nftables"]
fn a_machine_closes_the_ports_of_its_agents() {
    run("test_machines.Closed");
}

#[test]
#[ignore = "make test-system: needs root, nftables"]
fn a_runner_without_the_firewall_reports_open_ports() {
    run("test_machines.Disabled");
}

#[test]
#[ignore = "make test-system: needs root, nftables"]
fn a_published_port_waits_for_saves() {
    run("test_published");
}

#[test]
#[ignore = "make test-system: needs root"]
fn only_an_agents_own_listener_is_served() {
    run("test_machines.Listeners");
}

#[test]
#[ignore = "make test-system: needs root, Docker"]
fn ports_are_closed_in_each_kind_of_container() {
    run("test_containers");
}

#[test]
#[ignore = "make test-system: needs root, PostgreSQL, Redis"]
fn a_site_follows_its_databases_through_faults() {
    installed("pools/installed");
    run("test_links.Site");
}

#[test]
#[ignore = "make test-system: needs root"]
fn links_have_owners_permissions_and_limits() {
    run("test_links.Links");
}

#[test]
#[ignore = "make test-system: needs root, PostgreSQL, git"]
fn psql_and_git_work_through_the_gateway() {
    run("test_tcp.Programs");
}

#[test]
#[ignore = "make test-system: needs root"]
fn raw_tcp_needs_a_permission() {
    run("test_tcp.Permissions");
}
