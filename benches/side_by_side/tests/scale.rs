//! The measurement of scale with few runners: it gets through, says what it measured, and leaves nothing behind.
//! How long anything took is no concern of a test.

use std::process::Command;

#[test]
#[ignore = "make test-system: benchmarks"]
fn twenty_sessions_outlive_a_follower_and_their_agents_are_measured() {
    let dir = tempfile::tempdir().unwrap();
    let json = dir.path().join("figures.json");
    let data = dir.path().join("data");
    let ended = Command::new(env!("CARGO_BIN_EXE_quorate-bench"))
        .args(["scale", "--sessions", "20", "--idle", "2"])
        .args(["--only", "idle,follower,reopen,deploy,recovery,million"])
        .args(["--replicas", "60", "--singles", "3", "--agents", "50"])
        .args(["--running", "10", "--crowded", "--at-least-once"])
        .arg("--dir")
        .arg(&data)
        .arg("--json")
        .arg(&json)
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&ended.stderr);
    assert!(ended.status.success(), "{said}");

    let figures: serde_json::Value = serde_json::from_slice(&std::fs::read(&json).unwrap()).unwrap();
    assert_eq!(figures["attached"]["runners"], 20, "{figures}");
    assert!(
        figures["idle"]["acknowledged_per_second"].as_f64().unwrap() > 0.0,
        "{figures}"
    );
    let digests = figures["idle"]["uses"].as_array().unwrap().iter();
    let bytes: f64 = digests
        .filter_map(|used| used["digest_bytes_per_second"].as_f64())
        .sum();
    assert!(bytes > 0.0, "followers sent digests: {figures}");
    assert_eq!(figures["kills"][0]["victim"], "follower", "{figures}");
    assert_eq!(figures["reopened"][0]["confirmed"]["count"], 20, "{figures}");
    assert_eq!(figures["reopened"][2]["confirmed"]["count"], 20, "{figures}");
    agents_were_measured(&figures);
    assert_eq!(
        std::fs::read_dir(&data).unwrap().count(),
        0,
        "its data is removed"
    );
}

fn agents_were_measured(figures: &serde_json::Value) {
    let (deploy, recovery, million) = (&figures["deploy"], &figures["recovery"], &figures["million"]);
    assert_eq!(deploy["assigned"]["count"], 60, "{deploy}");
    assert_eq!(deploy["singles"]["running"]["count"], 3, "{deploy}");

    // Both containers that die have replicas, and nobody else has any.
    assert_eq!(recovery["died"], 2, "{recovery}");
    assert_eq!(recovery["assigned"]["count"], 10, "{recovery}");
    assert!(
        recovery["api"]["writes"]["count"].as_u64() > Some(0),
        "{recovery}"
    );

    assert_eq!(million["agents"], 50, "{million}");
    assert!(million["after"][2]["resident"].as_u64() > Some(0), "{million}");
    assert!(million["snapshot"]["bytes"].as_u64() > Some(0), "{million}");
    assert!(
        million["from_snapshot"]["memory"]["resident"].as_u64() > Some(0),
        "{million}"
    );
}
