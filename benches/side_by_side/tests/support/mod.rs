//! Runs a benchmark for a test.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    process::Command,
};

use serde_json::Value;

/// Runs `quorate-bench` with these words, and returns its report. It must succeed, and remove its data.
pub fn report_of(words: &str) -> Value {
    let dir = tempfile::tempdir().unwrap();
    // The agents may run as other users.
    fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).unwrap();
    let json = dir.path().join("figures.json");
    let data = dir.path().join("data");
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-bench"));
    command.args(words.split_whitespace());
    command.arg("--dir").arg(&data).arg("--json").arg(&json);
    let output = command.output().unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    assert_eq!(fs::read_dir(&data).unwrap().count(), 0);
    serde_json::from_slice(&fs::read(&json).unwrap()).unwrap()
}
