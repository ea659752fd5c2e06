//! The benchmark of restarts runs with small sizes, reports every figure, and removes its data. Times are not checked.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    process::Command,
};

use serde_json::Value;

#[test]
#[ignore = "make test-faults: takes long"]
fn every_figure_of_restarts_is_measured() {
    let dir = tempfile::tempdir().unwrap();
    // The agents may run as other users.
    fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).unwrap();
    let json = dir.path().join("figures.json");
    let data = dir.path().join("data");
    let output = Command::new(env!("CARGO_BIN_EXE_quorate-bench"))
        .args("restarts --rounds 1 --mib 2 --files 20 --move-mib 2 --packages 20 --output-mib 1".split(' '))
        // The tests must not need rsync.
        .args(["--rsync", "false", "--dir"])
        .arg(&data)
        .arg("--json")
        .arg(&json)
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );

    let report: Value = serde_json::from_slice(&fs::read(&json).unwrap()).unwrap();
    let figures = report["figures"].as_array().unwrap();
    assert_eq!(figures.len(), 25, "{report}");
    assert!(
        figures.iter().all(|figure| figure["values"][0].is_number()),
        "{report}"
    );
    assert_eq!(fs::read_dir(&data).unwrap().count(), 0);
}
