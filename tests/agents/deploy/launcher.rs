//! The launcher of inferred Python servers.

use std::process::Command;

#[test]
fn agent_frameworks_keep_their_conversations_in_files() {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/agents/deploy/launcher.py");
    let output = Command::new("python3").args(["-B", script]).output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{said}");
}
