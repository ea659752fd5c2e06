//! `quorate setup` and its companions. The tests are in `tests/setup`.

use crate::{
    python::{at, from_source, passes},
    stage::QUORATE,
    support::ports::Ports,
};

fn run(test: &str) {
    let ports = Ports::take(15);
    passes(
        from_source()
            .args(["--verbose", test])
            .current_dir(at("tests/setup"))
            .env("QUORATE_PROGRAM", QUORATE)
            .env("QUORATE_PORT", ports.first.to_string()),
    );
}

#[test]
fn five_commands_make_a_cluster_and_machines_leave_it() {
    run("test_commands.Commands.test_five_commands_make_a_cluster_and_machines_leave_it");
}

#[test]
fn bad_input_to_setup_and_join_changes_nothing() {
    run("test_commands.Commands.test_bad_input_changes_nothing");
}

#[test]
fn an_interrupted_setup_or_join_is_finished_by_repeating_it() {
    run("test_commands.Commands.test_an_interrupted_command_is_finished_by_repeating_it");
}

#[test]
fn setup_restores_on_a_machine_of_the_same_name_after_an_interruption() {
    run("test_commands.Commands.test_a_restore_on_a_machine_of_the_same_name_survives_interruptions");
}

#[test]
fn join_waits_for_its_engine_and_reports_a_suffix() {
    run("test_commands.Commands.test_join_waits_for_its_engine_and_reports_a_suffix");
}

#[test]
#[ignore = "make test-faults: takes long"]
fn join_fails_if_the_managers_cannot_use_its_engine() {
    run("test_commands.Commands.test_join_fails_if_the_managers_cannot_use_its_engine");
}

#[test]
fn a_worker_whose_ca_is_newer_than_the_backup_is_told_how_to_join() {
    run("test_commands.Commands.test_a_worker_whose_ca_is_newer_than_the_backup_is_told_how_to_join");
}
