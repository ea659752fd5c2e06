//! The benchmark of keys, timers and sleep runs with small sizes, passes its own checks, and removes its data. Times are not checked.

use std::{fs, process::Command};

use serde_json::Value;

#[test]
#[ignore = "make test-system: benchmarks"]
fn keys_timers_and_sleep_are_measured() {
    let dir = tempfile::tempdir().unwrap();
    let (json, data) = (dir.path().join("figures.json"), dir.path().join("data"));
    let output = Command::new(env!("CARGO_BIN_EXE_quorate-bench"))
        .args("keys --only large,throughput,wake,timers,output,streams --requests 5".split(' '))
        .args("--replicas 1 --seconds 0.2 --settle 0.1".split(' '))
        .args("--large-keys 10 --keys 20 --batch 4 --sleepers 2 --wakes 3 --timers 50 --rate 100".split(' '))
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
    assert_eq!(figures.len(), 17, "{report}");
    let is_positive = |figure: &Value| figure["values"][0].as_f64() > Some(0.0);
    // A few streams may need no additional memory.
    let (others, streams) = figures.split_at(14);
    assert!(others.iter().all(is_positive), "{report}");
    assert!(
        streams.iter().all(|figure| figure["values"][0].is_number()),
        "{report}"
    );
    let has = |end: &str| {
        figures
            .iter()
            .any(|figure| figure["name"].as_str().unwrap().ends_with(end))
    };
    assert!(has("its process starts: maximum of 3"), "{report}");
    assert!(has("lateness: maximum of 20"), "{report}");
    assert!(has("first partial output: maximum of 5"), "{report}");
    assert_eq!(fs::read_dir(&data).unwrap().count(), 0);
}
