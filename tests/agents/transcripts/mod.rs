//! Snapshots of the exit code and the whole output of the commonest commands and errors.
//!
//! To accept a change, run these tests with `INSTA_UPDATE=always`, and review the difference in `snapshots/`.

mod normalize;

use std::{
    fs::{self, File},
    path::PathBuf,
    process::Stdio,
    time::{Duration, Instant},
};

use tokio::{process::Command, time::timeout};

use crate::{
    stage::{QUORATE, Stage},
    support::{Cluster, PATIENCE},
};

/// After this time without progress, `deploy` shows its details even if it then succeeds.
const STALL: Duration = Duration::from_secs(15);

const SERVER: &str = "import os, socket
print('ready for orders')
server = socket.create_server(('127.0.0.1', int(os.environ['PORT'])))
while True:
    server.accept()[0].close()
";

/// Runs commands against one manager, and records what a user sees.
struct Transcript {
    dir: PathBuf,
    endpoint: String,
    /// The texts that differ from one cluster to the next, and their placeholders.
    variable: Vec<(String, &'static str)>,
    text: String,
}

impl Transcript {
    async fn of(cluster: &Cluster) -> Self {
        let status = cluster.client_of_all().cluster_status().await.unwrap();
        Self {
            dir: cluster.bundle(),
            endpoint: format!("https://127.0.0.1:{}", cluster.api_port(0)),
            variable: vec![
                (cluster.bundle().display().to_string(), "[dir]"),
                (status.cluster_id.unwrap(), "[id]"),
                (format!(":{}", cluster.api_port(0)), ":[port]"),
                (format!(":{}", cluster.gateway_port(0)), ":[port]"),
            ],
            text: String::new(),
        }
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.dir.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    /// Records a command, which must exit with `code`. Its two streams are interleaved, as on a terminal.
    async fn run(&mut self, line: &str, code: i32) {
        let path = self.dir.join("output.log");
        let (file, began) = (File::create(&path).unwrap(), Instant::now());
        let mut command = Command::new(QUORATE);
        command.args(["--endpoint", &self.endpoint, "--ca", "ca.pem"]);
        for (flag, default) in [("--token-file", "admin.token"), ("--timeout", "30s")] {
            if !line.contains(flag) {
                command.args([flag, default]);
            }
        }
        command
            .args(line.split(' '))
            .current_dir(&self.dir)
            .env_clear()
            .env("HOME", &self.dir)
            .env("PATH", std::env::var_os("PATH").unwrap())
            .stdin(Stdio::null())
            .stdout(file.try_clone().unwrap())
            .stderr(file)
            .kill_on_drop(true);
        let status = timeout(2 * PATIENCE, command.status())
            .await
            .expect(line)
            .unwrap();
        let mut output = fs::read_to_string(path).unwrap();
        assert_eq!(status.code(), Some(code), "{line}: {output}");
        for (text, placeholder) in &self.variable {
            output = output.replace(text, placeholder);
        }
        if line.starts_with("deploy ") && code == 0 && began.elapsed() >= STALL {
            output = normalize::without_details(&output);
        }
        // On a busy machine, the last attempt to reach a stopped manager can time out before it is refused.
        if code == 5
            && let Some((start, rest)) = output.split_once(":[port]")
        {
            output = format!("{start}:[port] [cause]\n{}", rest.split_once('\n').unwrap().1);
        }
        let output = normalize::output(&output);
        self.text += &format!("$ quorate {line}\n{output}[exit code {code}]\n\n");
    }
}

#[test]
fn help() {
    let mut text = String::new();
    for line in ["--help", "deploy -h", "logs -h"] {
        let mut command = std::process::Command::new(QUORATE);
        command.args(line.split(' ')).env_clear().env("COLUMNS", "100");
        let output = command.output().unwrap();
        assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
        let printed = String::from_utf8(output.stdout).unwrap();
        text += &format!("$ quorate {line}\n{printed}[exit code 0]\n\n");
    }
    insta::assert_snapshot!("help", text);
}

#[tokio::test(flavor = "multi_thread")]
async fn everyday_commands() {
    let mut stage = Stage::without_docker(Cluster::of(1).with_gateways()).await;
    stage.add_process("box").await;
    let mut transcript = Transcript::of(&stage.cluster).await;
    transcript.write("shop/main.py", SERVER);
    transcript.write("key.txt", "hunter2");
    for line in [
        "status",
        "container ls",
        "secret put api-key key.txt",
        "config put greeting --value hello",
        "config get greeting",
        "deploy shop --dry-run",
        "deploy shop --expose http",
        "deploy shop --expose http",
        "ls",
        "agent get shop",
        "logs shop",
        "agent exec shop -- echo hello",
        "gateway url shop",
    ] {
        transcript.run(line, 0).await;
    }

    transcript.write("shop/main.py", &SERVER.replace("orders", "returns"));
    for line in [
        "deploy shop --expose http --secret api-key=API_KEY",
        "agent history shop",
        "agent rollback shop --no-wait",
        "agent scale shop 2 --no-wait",
        "agent rm shop --no-wait",
    ] {
        transcript.run(line, 0).await;
    }

    transcript.write("broken/run.sh", "echo 'no such table: orders' >&2; exit 1");
    // Restarts would vary the error, and on a busy machine a short settling time could end before the exit is reported.
    transcript.write(
        "broken/quorate.toml",
        "restart = 'never'\nupdate = { settle = '30s' }",
    );
    transcript.run("deploy broken", 1).await;
    insta::assert_snapshot!("everyday_commands", transcript.text);
}

#[tokio::test(flavor = "multi_thread")]
async fn common_errors() {
    let mut cluster = Cluster::of(1).with_gateways().start().await;
    let mut transcript = Transcript::of(&cluster).await;
    transcript.write("notes/README.md", "There is no program here.");
    transcript.write("typo.yaml", "{name: web, comand: sleep}");
    transcript.write("web.yaml", "{name: web, command: sleep}");
    transcript.write("wrong.token", "wrong");
    for (line, code) in [
        ("delpoy", 2),
        ("deploy --replica 2", 2),
        ("deploy nowhere", 2),
        ("deploy notes", 2),
        ("logs web", 3),
        ("apply -f typo.yaml", 2),
        ("apply -f web.yaml --no-wait", 0),
        ("agent scale web 0", 2),
        ("config put greeting --value hello", 0),
        ("config put greeting --value hello --create", 4),
        ("ls --token-file wrong.token", 7),
    ] {
        transcript.run(line, code).await;
    }
    cluster.kill(0);
    transcript.run("ls --timeout 3s", 5).await;
    insta::assert_snapshot!("common_errors", transcript.text);
}
