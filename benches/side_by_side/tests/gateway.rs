//! The gateway's benchmark runs briefly, and reports every figure. Times are not checked.

use std::{fs, path::Path, process::Command};

use serde_json::Value;

#[test]
#[ignore = "make test-system: needs nginx, Traefik, wrk"]
fn every_route_to_the_agent_is_measured() {
    let target = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target");
    let (nginx, traefik) = (target.join("nginx/bin/nginx"), target.join("traefik/bin/traefik"));
    let is_installed = nginx.exists() && traefik.exists() && Command::new("wrk").output().is_ok();
    assert!(is_installed, "nginx, Traefik or wrk is missing: run `make tools`");
    let dir = tempfile::tempdir().unwrap();
    let json = dir.path().join("figures.json");
    let output = Command::new(env!("CARGO_BIN_EXE_quorate-bench"))
        .args("gateway --rounds 1 --seconds 1 --mb 3 --nginx".split(' '))
        .arg(nginx)
        .arg("--traefik")
        .arg(traefik)
        .arg("--dir")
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
    assert_eq!(figures.len(), 6 * 8, "{report}");
    assert!(
        figures
            .iter()
            .all(|figure| figure["values"].as_array().unwrap().len() == 1),
        "{report}"
    );
}
