//! The benchmark of outages runs briefly, and reports every figure. Times are not checked.

use std::{fs, process::Command};

use serde_json::Value;

#[test]
#[ignore = "make test-faults: takes long"]
fn every_outage_is_measured() {
    let dir = tempfile::tempdir().unwrap();
    let json = dir.path().join("figures.json");
    let output = Command::new(env!("CARGO_BIN_EXE_quorate-bench"))
        .args("outages --rounds 1 --response-seconds 2 --outage-seconds 5 --without-nomad --dir".split(' '))
        .arg(dir.path().join("data"))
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
    assert_eq!(figures.len(), 18, "{report}");
    assert!(
        figures.iter().all(|figure| figure["values"][0].is_number()),
        "{report}"
    );
}
