//! The measurement of the hub with a small load: it gets through, says what it measured, and leaves nothing behind.
//! How long anything took is no concern of a test.

use std::{path::Path, process::Command};

use serde_json::Value;

#[test]
#[ignore = "make test-system: needs NATS"]
fn every_row_of_the_hub_is_measured() {
    let dir = tempfile::tempdir().unwrap();
    let (json, data) = (dir.path().join("figures.json"), dir.path().join("data"));
    let nats = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/nats/bin/nats-server");
    assert!(nats.exists(), "nats-server is missing: run `make tools`");
    let ended = Command::new(env!("CARGO_BIN_EXE_quorate-bench"))
        .args(["hub", "--rounds", "1", "--seconds", "0.1", "--warmup", "0.05"])
        .args([
            "--window",
            "64",
            "--batch",
            "8",
            "--subscribers",
            "10",
            "--deploys",
            "6",
        ])
        .arg("--nats")
        .arg(&nats)
        .arg("--dir")
        .arg(&data)
        .arg("--json")
        .arg(&json)
        .output()
        .unwrap();
    assert!(
        ended.status.success(),
        "{}",
        String::from_utf8_lossy(&ended.stderr)
    );

    let figures: Value = serde_json::from_slice(&std::fs::read(&json).unwrap()).unwrap();
    let rows = figures["rows"].as_array().unwrap();
    let of = |system: &str| rows.iter().filter(|row| row["system"] == system).count();
    let counts = ["quorate", "jetstream-always", "jetstream-default"].map(of);
    assert_eq!(counts, [11, 3, 3], "{figures}");
    let last = rows.last().unwrap();
    assert_eq!(last["row"], "deploy-saturated", "{figures}");
    assert_eq!(last["rounds"][0]["count"], 6, "{figures}");
    let saturation = &figures["saturations"][0];
    assert!(
        saturation["messages_per_second"].as_f64() > Some(0.0),
        "{figures}"
    );
    assert!(saturation["term_before"].as_u64() > Some(0), "{figures}");
    assert_eq!(
        std::fs::read_dir(&data).unwrap().count(),
        0,
        "its data is removed"
    );
}
