//! Runs the other tests on overlayfs and tmpfs, where a container's files are.

use std::{env, process::Command};

/// Runs the tests that match `filter` on the file system that `mount` puts at `merged`. One of them must be `expected`.
fn run_on(mount: &str, filter: &str, expected: &str) {
    let dir = tempfile::tempdir().unwrap();
    let script = format!(
        r#"mkdir lower upper work merged && {mount} merged && TMPDIR=$PWD/merged exec "$0" {filter}"#
    );
    let mut tests = Command::new("unshare");
    tests
        .args(["--mount", "sh", "-c", &script])
        .arg(env::current_exe().unwrap());
    let output = tests.current_dir(dir.path()).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success(),
        "{printed}{}",
        String::from_utf8_lossy(&output.stderr)
    );
    assert!(printed.contains(&format!("{expected} ... ok")), "{printed}");
}

#[test]
#[ignore = "make test-system: needs root"]
fn saves_work_on_overlayfs() {
    let mount = "mount -t overlay overlay -o lowerdir=lower,upperdir=upper,workdir=work";
    run_on(mount, "files::tests::", "every_restore_equals_the_directory");
}

#[test]
#[ignore = "make test-system: needs root"]
fn mapped_writes_are_saved_on_overlays_that_ignore_syncs() {
    let volatile = "mount -t overlay overlay -o volatile,lowerdir=lower,upperdir=upper,workdir=work";
    let in_memory = "mount -t tmpfs tmpfs upper && mkdir upper/u upper/w && mount -t overlay overlay -o lowerdir=lower,upperdir=upper/u,workdir=upper/w";
    for mount in [volatile, in_memory] {
        run_on(
            mount,
            "files::tests::unseen_writes::a_mapping_that_is",
            "only_for_a_moment",
        );
    }
}

#[test]
#[ignore = "make test-system: needs root"]
fn mapped_writes_are_saved_on_tmpfs() {
    run_on(
        "mount -t tmpfs tmpfs",
        "files::tests::unseen_writes::",
        "the_save_after_a_write_has_it",
    );
}

#[test]
#[ignore = "make test-system: needs root"]
fn a_file_is_saved_without_room_for_a_copy() {
    run_on(
        "mount -t tmpfs -o size=48m tmpfs",
        "files::tests::room::a_large",
        "from_where_it_is",
    );
}
