//! The API against its own description, tried by a judge of others' making.

use std::{path::Path, process::Command};

use crate::{manager::Manager, support::tools::installed};

/// `schemathesis.toml` configures the checks.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Schemathesis"]
async fn the_api_does_what_its_description_says() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let judge = installed("schemathesis/bin/schemathesis");
    let manager = Manager::start().await;
    let dir = tempfile::tempdir().unwrap();
    let ca = dir.path().join("ca.pem");
    std::fs::write(&ca, &manager.ca).unwrap();
    let here = root.join("tests/api");
    let judged = Command::new(judge)
        .arg("--config-file")
        .arg(here.join("schemathesis.toml"))
        .args(["run", "--no-color", "--tls-verify"])
        .arg(ca)
        .arg(format!("{}/api/v1/openapi.json", manager.endpoint))
        .env("QUORATE_TOKEN", &manager.token)
        .env("SCHEMATHESIS_HOOKS", "schemathesis_hooks")
        .env("PYTHONPATH", here)
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .current_dir(dir.path())
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&judged.stdout);
    let complaints = String::from_utf8_lossy(&judged.stderr);
    assert!(judged.status.success(), "{said}{complaints}");
    manager.stop().await;
}

/// Who copies an example is not told that something is wrong with it.
#[tokio::test(flavor = "multi_thread")]
async fn the_examples_of_bodies_are_taken() {
    let manager = Manager::start().await;
    let http = manager.http();
    let document = http.get("/api/v1/openapi.json").await.json();
    let mut sent = 0;
    for (path, methods) in document["paths"].as_object().unwrap() {
        let path = path.replace("{name}", "web").replace("{network}", "backend");
        for (method, operation) in methods.as_object().unwrap() {
            let example = &operation["requestBody"]["content"]["application/json"]["example"];
            if example.is_null() {
                continue;
            }
            let json = [("content-type", "application/json")];
            // A scan is carried out, and must not leave this machine.
            let body = example.to_string().replace("10.1.0.0/", "127.1.0.0/");
            let answer = http.send(&method.to_uppercase(), &path, &json, body).await;
            assert!(
                ![400, 415, 422].contains(&answer.status),
                "{method} {path}: {}",
                answer.json()
            );
            sent += 1;
        }
    }
    assert!(sent > 10, "the examples were not found");
    manager.stop().await;
}
