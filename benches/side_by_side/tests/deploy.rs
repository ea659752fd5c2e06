//! The deploy benchmark runs with small sizes, reports every figure, and removes its data. Times are not checked.

use std::{fs, process::Command};

use serde_json::Value;

#[test]
#[ignore = "make test-system: benchmarks"]
fn every_figure_of_deploys_is_measured() {
    let dir = tempfile::tempdir().unwrap();
    let (json, data) = (dir.path().join("figures.json"), dir.path().join("data"));
    let output = Command::new(env!("CARGO_BIN_EXE_quorate-bench"))
        .args("deploy --rounds 1 --bundle-mib 2 --state-mib 2 --crowd 3".split(' '))
        // The default tier must not need zstd.
        .args(["--large-rounds", "1", "--zstd", "cat"])
        .arg("--dir")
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
    assert_eq!(figures.len(), 23, "{report}");
    let restarts = figures
        .iter()
        .find(|figure| figure["name"] == "unchanged: restarts");
    assert_eq!(restarts.unwrap()["values"][0], 0.0, "{report}");
    assert_eq!(fs::read_dir(&data).unwrap().count(), 0);
}
