//! The client for laptops, `quorate-cli`.

use std::{path::Path, process::Command};

use nix::sys::signal::Signal;

use super::{Project, prints};
use crate::{
    stage::{QUORATE, Stage},
    support::{process::send_signal, tools::require_root},
};

fn client() -> String {
    let path = Path::new(QUORATE).with_file_name("quorate-cli");
    assert!(path.exists(), "{} is missing: run `make static`", path.display());
    path.display().to_string()
}

/// The words that start the client without Linux's `/proc` and `/sys`. `env` sets how it handles SIGHUP.
pub fn without_proc(hangup: &str) -> Vec<String> {
    require_root();
    let script =
        format!("mount -t tmpfs none /sys; mount -t tmpfs none /proc; exec env --{hangup}-signal=HUP \"$@\"");
    Vec::from(["unshare", "--mount", "sh", "-ec", &script, "sh", &client()].map(String::from))
}

#[test]
fn the_client_has_no_server_commands_and_says_so() {
    let run = |line: &str| {
        let mut command = Command::new(client());
        let output = command
            .args(line.split(' '))
            .env_clear()
            .env("COLUMNS", "100")
            .output()
            .unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        format!("$ quorate {line}\n{text}[{}]\n\n", output.status)
    };
    let lines = [
        "--help",
        "dev",
        "manager --config manager.toml",
        "setup --help",
        "leave --local --yes --prefix nowhere",
        "-o json cluster recover --data-dir data",
        "cluster snapshot restore old.backup",
    ];
    insta::with_settings!({snapshot_path => "../transcripts/snapshots"}, {
        insta::assert_snapshot!("client", lines.map(run).concat());
    });
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs root"]
async fn the_client_deploys_and_runs_jobs_without_proc() {
    let mut stage = Stage::with_processes(&["a"]).await;
    stage.program = without_proc("default");
    let project = Project::new(&stage, "greeter");
    for word in ["hello", "bonjour"] {
        project.says(word);
        stage.ok("deploy greeter").await;
        prints(&stage, "greeter", word).await;
    }
    assert_eq!(stage.ok("agent exec greeter -- echo inside").await, "inside\n");

    // Under `nohup`, a job outlives its terminal.
    for (hangup, code) in [("default", 129), ("ignore", 7)] {
        stage.program = without_proc(hangup);
        let go = stage.cluster.bundle().join(hangup);
        let script = format!(
            "echo up; until [ -e {} ]; do sleep 0.1; done; exit 7",
            go.display()
        );
        let mut run = stage
            .command(&format!("agent run --name {hangup} -- {script}"))
            .spawn()
            .unwrap();
        prints(&stage, hangup, "up").await;
        send_signal(run.id().unwrap().cast_signed(), Signal::SIGHUP);
        if hangup == "ignore" {
            std::fs::write(go, "").unwrap();
        }
        assert_eq!(run.wait().await.unwrap().code(), Some(code), "{hangup}");
    }
}
