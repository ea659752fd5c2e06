//! Deploys the projects in `examples/`. The tests are in `python/tests`, and start a `quorate dev` of their own.

use std::path::Path;

use crate::{
    python::{at, from_source, passes, unittest},
    stage::QUORATE,
    support::tools::{require_docker, static_binary},
};

#[test]
#[ignore = "make test-system: needs uv, PyPI"]
fn fastapi_is_rolled_back_and_langgraph_is_moved() {
    unittest(&mut from_source(), "test_projects", Path::new(QUORATE));
}

#[test]
#[ignore = "make test-system: needs uv, PyPI"]
fn frameworks_work_at_both_of_their_urls() {
    unittest(&mut from_source(), "test_frameworks", Path::new(QUORATE));
}

#[test]
fn the_guest_book_keeps_every_acknowledged_entry() {
    unittest(&mut from_source(), "test_guestbook", Path::new(QUORATE));
}

#[test]
fn the_unit_tests_of_the_desk_pass() {
    passes(from_source().arg("discover").arg(at("examples/desk/tests")));
}

#[test]
fn the_unit_tests_of_the_assistant_pass() {
    passes(from_source().arg("discover").arg(at("examples/assistant/tests")));
}

#[test]
#[ignore = "make test-system: needs Docker"]
fn three_agents_talk_through_the_death_of_a_manager_and_of_a_container() {
    require_docker();
    unittest(&mut from_source(), "test_desk", &static_binary());
}
