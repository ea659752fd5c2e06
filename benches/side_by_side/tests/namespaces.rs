//! The benchmark of namespaces runs with small sizes, reports every figure, and removes its data. Times are not checked.

use std::{fs, process::Command};

use serde_json::Value;

#[test]
#[ignore = "make test-system: benchmarks"]
fn every_figure_of_namespaces_is_measured() {
    let dir = tempfile::tempdir().unwrap();
    let (json, data) = (dir.path().join("figures.json"), dir.path().join("data"));
    let output = Command::new(env!("CARGO_BIN_EXE_quorate-bench"))
        .args("namespaces --turns 1 --small 2 --large 20".split(' '))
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
    assert_eq!(figures.len(), 12, "{report}");
    let is_measured = |figure: &Value| figure["values"][0].as_f64().is_some_and(|value| value > 0.0);
    assert!(figures.iter().all(is_measured), "{report}");
    assert_eq!(fs::read_dir(&data).unwrap().count(), 0);
}
