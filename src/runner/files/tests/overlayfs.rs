//! Runs the other tests on overlayfs, where a container's files are.

use std::{env, process::Command};

#[test]
#[ignore = "make test-system: needs root"]
fn saves_work_on_overlayfs() {
    let dir = tempfile::tempdir().unwrap();
    let script = r#"mkdir lower upper work merged &&
        mount -t overlay overlay -o lowerdir=lower,upperdir=upper,workdir=work merged &&
        TMPDIR=$PWD/merged exec "$0" files::tests::"#;
    let mut tests = Command::new("unshare");
    tests
        .args(["--mount", "sh", "-c", script])
        .arg(env::current_exe().unwrap());
    let output = tests.current_dir(dir.path()).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success(),
        "{printed}{}",
        String::from_utf8_lossy(&output.stderr)
    );
    assert!(
        printed.contains("every_restore_equals_the_directory ... ok"),
        "{printed}"
    );
}
