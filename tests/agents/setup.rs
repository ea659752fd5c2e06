//! `quorate setup` and its companions. The tests are in `tests/python/setup`.

use crate::python_modules;

fn run(name: &str) {
    python_modules::run("setup", name);
}

#[test]
fn five_commands_make_a_cluster_and_machines_leave_it() {
    run("test_commands.Commands.test_five_commands_make_a_cluster_and_machines_leave_it");
}

/// These move the clock by patching the binary's machine code.
#[cfg(target_arch = "x86_64")]
mod time {
    #[test]
    #[ignore = "make test-faults: takes long"]
    fn a_local_cluster_keeps_its_runner_for_a_week() {
        super::run("test_time.Time.test_a_local_cluster_keeps_its_runner_for_a_week");
    }

    #[test]
    #[ignore = "make test-faults: takes long"]
    fn a_week_with_everything_off() {
        super::run("test_time.Time.test_a_week_with_everything_off");
    }

    #[test]
    #[ignore = "make test-faults: takes long"]
    fn a_week_with_everything_on() {
        super::run("test_time.Time.test_a_week_with_everything_on");
    }

    #[test]
    #[ignore = "make test-faults: takes long"]
    fn a_week_with_one_machine_off() {
        super::run("test_time.Time.test_a_week_with_one_machine_off");
    }

    #[test]
    #[ignore = "make test-faults: takes long"]
    fn more_than_a_year_after_a_shutdown() {
        super::run("test_time.Time.test_more_than_a_year_after_a_shutdown");
    }

    #[test]
    #[ignore = "make test-faults: takes long"]
    fn an_older_copy_and_a_removed_machine_stay_out() {
        super::run("test_time.Time.test_an_older_copy_and_a_removed_machine_stay_out");
    }

    #[test]
    #[ignore = "make test-faults: takes long"]
    fn an_existing_cluster_quarantines_until_an_admin_changes_that() {
        super::run("test_time.Time.test_an_existing_cluster_quarantines_until_an_admin_changes_that");
    }
}

#[test]
#[ignore = "make test-system: needs root"]
fn machines_get_new_addresses() {
    run("test_networks.Addresses");
}

#[test]
#[ignore = "make test-system: needs root"]
fn a_cloned_machine_acts_only_on_itself() {
    run("test_networks.Clones");
}

#[test]
#[ignore = "make test-system: needs root, iptables"]
fn machines_work_with_ipv6_and_behind_nat() {
    run("test_networks.Networks");
}

#[test]
#[ignore = "make test-system: needs root"]
fn setup_adapts_to_the_name_ports_engine_and_priority_of_a_machine() {
    run("test_networks.Machines");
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
