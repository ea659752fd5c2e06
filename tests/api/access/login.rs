//! `quorate login`, by the real binary in a home of its own.

use std::{
    fs,
    path::Path,
    process::{Command, Output},
    time::{Duration, Instant},
};

use quorate_security::Trust;

use crate::{
    manager::{Manager, PATIENCE},
    support::QUORATE,
};

fn quorate(home: &Path, args: &[&str]) -> Output {
    let mut command = Command::new(QUORATE);
    command
        .arg("--timeout=30s")
        .args(args)
        .current_dir(home)
        .env_clear();
    command.env("XDG_CONFIG_HOME", home).output().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn who_has_logged_in_needs_to_say_nothing_more() {
    let manager = Manager::start().await;
    let dir = tempfile::tempdir().unwrap();
    let home = dir.path();
    fs::write(home.join("token"), &manager.token).unwrap();
    let fingerprint = Trust::from_pem(&manager.ca).unwrap().fingerprint().to_string();
    let code = |args: &[&str]| {
        let output = quorate(home, args);
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        (output.status.code().unwrap(), said)
    };
    let to = [
        "login",
        "--name",
        "prod",
        "--endpoint",
        manager.endpoint.as_str(),
        "--token-file",
        "token",
    ];
    let login = |fingerprint: &str| code(&[&to[..], &["--fingerprint", fingerprint]].concat());

    let (refused, said) = login(&"0".repeat(64));
    assert_eq!(refused, 1, "{said}");
    assert!(!home.join("quorate/contexts.toml").exists());
    let (done, said) = login(&fingerprint);
    assert_eq!(done, 0, "{said}");

    assert_eq!(code(&["config", "put", "a", "--value", "x"]).0, 0);
    // It may be another cluster than the one that was meant.
    let (missing, said) = code(&["config", "get", "b"]);
    assert!(missing == 3 && said.contains("current context, prod"), "{said}");
    let shown = quorate(home, &["context", "ls", "-o", "json"]).stdout;
    let shown = String::from_utf8(shown).unwrap();
    assert!(shown.contains(&fingerprint) && !shown.contains("qat_"), "{shown}");

    // Another CA takes over. Who logs in again, under the same name, has that one from then on.
    let (client, began) = (manager.client(), Instant::now());
    let signs = async || client.cluster_status().await.unwrap().ca.unwrap().fingerprint;
    let mut asked = false;
    while signs().await == fingerprint {
        asked = asked || client.rotate_ca().await.is_ok();
        assert!(began.elapsed() < PATIENCE, "asked: {asked}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(code(&["login"]).0, 0);
    let shown = quorate(home, &["context", "show", "prod", "-o", "json"]).stdout;
    let shown = String::from_utf8(shown).unwrap();
    assert!(
        shown.contains(&signs().await) && !shown.contains(&fingerprint),
        "{shown}"
    );

    // The token for another cluster is not lost by it.
    let file = home.join("quorate/contexts.toml");
    let id = client.cluster_status().await.unwrap().cluster_id.unwrap();
    let other = fs::read_to_string(&file).unwrap().replace(&id, "another");
    fs::write(&file, &other).unwrap();
    let (refused, said) = code(&["login"]);
    assert!(
        refused == 2 && said.contains("belongs to another cluster"),
        "{said}"
    );
    assert_eq!(fs::read_to_string(&file).unwrap(), other);
    assert_eq!(code(&["context", "rm", "prod"]).0, 0);
    assert_eq!(code(&["config", "get", "a"]).0, 2);
    manager.stop().await;
}
