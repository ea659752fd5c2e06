//! Deploys the projects in `examples/`. The tests are in `python/tests`, and start a `quorate dev` of their own.

use std::path::Path;

use quorate::dev::docker;

use crate::{
    python::{at, from_source, has_python, passes, skip, unittest},
    stage::QUORATE,
};

#[test]
fn fastapi_is_rolled_back_and_langgraph_is_moved() {
    if has_python() {
        unittest(&mut from_source(), "test_projects", Path::new(QUORATE));
    }
}

#[test]
fn the_unit_tests_of_the_desk_pass() {
    if has_python() {
        passes(from_source().arg("discover").arg(at("examples/desk/tests")));
    }
}

#[test]
fn the_unit_tests_of_the_assistant_pass() {
    if has_python() {
        passes(from_source().arg("discover").arg(at("examples/assistant/tests")));
    }
}

#[test]
fn three_agents_talk_through_the_death_of_a_manager_and_of_a_container() {
    let program = at("target/static/quorate");
    let lacks = (!program.exists()).then(|| "there is no static binary: run `make static`".to_owned());
    if let Some(why) = lacks.or_else(docker::missing) {
        skip(&why);
    } else if has_python() {
        unittest(&mut from_source(), "test_desk", &program);
    }
}
