//! The command line as people and scripts use it, by the real binary.

use std::{
    fs::{self, File},
    io::Write,
    os::fd::OwnedFd,
    path::PathBuf,
    process::Stdio,
};

use rustix::pty::{OpenptFlags, ioctl_tiocgptpeer, openpt, unlockpt};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Command,
    time::timeout,
};

use crate::{
    manager::PATIENCE,
    support::{Cluster, QUORATE, process::without_waiting},
};

/// The bundle's directory, with the addresses of the managers in it.
pub struct Shell(PathBuf);

impl Shell {
    pub fn at(cluster: &Cluster, managers: usize) -> Self {
        let endpoints = (0..managers).map(|at| format!("127.0.0.1:{}", cluster.api_port(at)));
        let endpoints = endpoints.collect::<Vec<_>>().join(" ");
        fs::write(cluster.bundle().join("endpoints"), endpoints).unwrap();
        Self(cluster.bundle())
    }

    pub fn command(&self, line: &str) -> Command {
        let mut command = Command::new(QUORATE);
        command.arg("--dir=.");
        if !line.contains("--timeout") {
            command.arg("--timeout=30s");
        }
        command
            .args(without_waiting(line.split(' ')))
            .current_dir(&self.0)
            .env_clear()
            .stdin(Stdio::null())
            .kill_on_drop(true);
        command
    }

    /// All that a line prints, which has to end with this code.
    pub async fn ends(&self, line: &str, code: i32) -> String {
        let output = self.command(line).output().await.unwrap();
        assert_eq!(output.status.code(), Some(code), "{line}: {output:?}");
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    }

    pub async fn says(&self, line: &str, code: i32, words: &str) {
        let said = self.ends(line, code).await;
        assert!(said.contains(words), "{line}: {said}");
    }

    /// The same on a terminal, at which somebody types an answer.
    async fn typed(&self, line: &str, answer: &str, code: i32, words: &str) {
        let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
        let keyboard: OwnedFd = openpt(flags).unwrap();
        unlockpt(&keyboard).unwrap();
        let terminal = || ioctl_tiocgptpeer(&keyboard, flags).unwrap();
        let mut child = self
            .command(line)
            .stdin(terminal())
            .stdout(terminal())
            .stderr(terminal())
            .spawn()
            .unwrap();
        let mut keyboard = File::from(keyboard);
        writeln!(keyboard, "{answer}").unwrap();
        let status = timeout(2 * PATIENCE, child.wait()).await.unwrap().unwrap();
        let mut said = Vec::new();
        // The end of a terminal is an error.
        let _ = std::io::copy(&mut keyboard, &mut said);
        let said = String::from_utf8_lossy(&said);
        assert!(
            status.code() == Some(code) && said.contains(words),
            "{line}: {status}: {said}"
        );
    }
}

const SHOP: &str = "
configs: [{name: motd, value: hello}]
agents:
  - {name: web, command: sleep, replicas: 10, labels: {tier: front}, resources: {cpu: 500m, memory: 256MiB}}
  - {name: web-2, command: sleep, replicas: 9, stop_grace: 2m}
---
{name: db, command: sleep}
";

#[tokio::test(flavor = "multi_thread")]
async fn scripts_get_what_they_ask_for_and_people_are_asked() {
    let cluster = Cluster::start(1).await;
    let shell = Shell::at(&cluster, 1);
    files_are_applied(&shell).await;
    lists_have_many_forms(&shell).await;

    let mut watch = shell
        .command("agent ls --watch")
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines();
    let mut shows = async |words: [&str; 2]| loop {
        let line = timeout(PATIENCE, lines.next_line())
            .await
            .unwrap()
            .unwrap()
            .unwrap();
        if line.split_whitespace().take(2).eq(words) {
            break;
        }
    };
    shows(["NAME", "STATE"]).await;
    shell
        .typed("agent rm web", "n", 1, "Running replicas: 0 of 10")
        .await;
    shell.typed("agent delete web", "y", 0, "[y/N]").await;
    shows(["web", "gone"]).await;

    // `web` is the beginning of `web-2` now. A script must not get that one, and --yes is no answer about it.
    shell.says("agent rm web db", 3, "`quorate agent ls`").await;
    shell
        .typed("agent rm web --yes", "n", 3, "Did you mean web-2?")
        .await;
    assert_eq!(shell.ends("agent ls -q", 0).await, "web-2\n");
    shell
        .typed("agent describe we", "", 0, "matches agent web-2")
        .await;
    let id = shell.ends("agent get web-2 -o jsonpath=.id", 0).await;
    shell.ends(&format!("agent rm {}", &id[..7]), 0).await;
    shell.typed("config rm motd --yes", "n", 0, "was deleted").await;
    shell
        .typed("cluster remove-manager 1", "", 1, "Remaining voters: 0")
        .await;

    shell.ends("cluster join-token create", 0).await;
    shell
        .ends(
            "cluster join-token create --uses unlimited --expires never --label a=b",
            0,
        )
        .await;
    shell
        .says("cluster join-tokens ls --filter uses-left=1", 0, "in 2")
        .await;
    shell.says("cluster join-tokens ls -l a=b", 0, "never").await;
    let version = shell.ends("version -o jsonpath=.managers[0].version", 0).await;
    assert_eq!(version.trim(), env!("CARGO_PKG_VERSION"));
}

async fn files_are_applied(shell: &Shell) {
    let write = |text: &str| fs::write(shell.0.join("shop.yaml"), text).unwrap();
    write(&SHOP.replace("db, command", "db, comand"));
    shell.says("apply -f shop.yaml", 2, "agent 3 of shop.yaml").await;
    write(&SHOP.replace("hello", "hi").replace("2m", "1m"));
    shell.says("agent deploy -f shop.yaml", 2, "quorate apply").await;
    shell
        .says("apply -f shop.yaml --dry-run", 0, "config motd would be created")
        .await;
    shell
        .says("apply -f shop.yaml", 0, "config motd is created")
        .await;
    write(SHOP);
    let changes = "config motd\n- value: \"hi\"\n+ value: \"hello\"\n\
                   agent web-2\n- stop_grace_seconds: 60\n+ stop_grace_seconds: 120\n";
    assert_eq!(shell.ends("diff -f shop.yaml", 1).await, changes);
    shell
        .says(
            "apply -f shop.yaml",
            0,
            "web is unchanged\nagent web-2 is updated",
        )
        .await;
    assert_eq!(shell.ends("diff -f shop.yaml", 0).await, "");
    shell
        .says(
            "config put motd --value x --create",
            4,
            "config motd already exists",
        )
        .await;
}

async fn lists_have_many_forms(shell: &Shell) {
    for (line, expected) in [
        ("agents list -q", "db\nweb\nweb-2\n"),
        (
            "agent ls -o name --sort-by .spec.replicas --limit 2",
            "db\nweb-2\n",
        ),
        (
            "agent ls -q --sort-by generation --filter name!=db",
            "web\nweb-2\n",
        ),
        ("agent ls -q -l tier=front --stale", "web\n"),
        ("agent ls -o jsonpath=.items[?@.spec.replicas>9].name", "web\n"),
        (
            "agent get web -o jsonpath={.spec.resources.cpu_millis}/{.spec.resources.memory_bytes}",
            "500/268435456\n",
        ),
        ("secret ls --no-headers", ""),
    ] {
        assert_eq!(shell.ends(line, 0).await, expected, "{line}");
    }
    assert_eq!(shell.ends("agent ls -o jsonl", 0).await.lines().count(), 3);
    shell
        .says("agent ls --sort-by colour", 2, "use one of name, state")
        .await;
    shell
        .says("agent ls --filter colour=red", 2, "no column `colour`")
        .await;
    shell.says("agent ls -l a,,b", 2, "not a selector term").await;
    shell.says("config ls -l a=b", 2, "no labels").await;
}

/// The "connection refused" of the last endpoint was all that was told.
#[tokio::test(flavor = "multi_thread")]
async fn a_lost_quorum_is_told_and_who_waits_outlasts_it() {
    let mut cluster = Cluster::start(3).await;
    let shell = Shell::at(&cluster, 3);
    shell.ends("agent deploy --name web -- sleep 1", 0).await;
    let watch = || shell.command("agent ls -q --watch --timeout=3s");
    let (mut child, mut names) = loop {
        let mut child = watch()
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut names = BufReader::new(child.stdout.take().unwrap()).lines();
        // On a busy machine its first request may take too long.
        if names.next_line().await.unwrap().is_some() {
            break (child, names);
        }
    };
    cluster.kill(1);
    cluster.kill(2);
    let mut notes = BufReader::new(child.stderr.take().unwrap()).lines();
    let note = timeout(PATIENCE, notes.next_line())
        .await
        .unwrap()
        .unwrap()
        .unwrap();
    assert!(note.contains("waiting for the managers"), "{note}");
    let told = async || {
        let output = shell.command("config ls --timeout=4s").output().await.unwrap();
        output.status.code() == Some(5) && String::from_utf8_lossy(&output.stderr).contains("(no_quorum)")
    };
    cluster
        .eventually("the living manager's answer is told", told)
        .await;

    cluster.restart(1);
    shell.ends("agent deploy --name back -- sleep 1", 0).await;
    while timeout(PATIENCE, names.next_line())
        .await
        .unwrap()
        .unwrap()
        .unwrap()
        != "back"
    {}
}

#[test]
fn every_verb_has_a_manual_page_with_two_examples_that_parse() {
    let dir = tempfile::tempdir().unwrap();
    let run = |words: &[&str]| std::process::Command::new(QUORATE).args(words).output().unwrap();
    assert!(run(&["man", dir.path().to_str().unwrap()]).status.success());
    assert!(dir.path().join("quorate-engine-network-rm.1").exists());
    for page in fs::read_dir(dir.path()).unwrap() {
        let path = page.unwrap().path();
        let text = fs::read_to_string(&path).unwrap();
        let examples = text.split_once("Examples:").map_or("", |(_, examples)| examples);
        assert!(examples.matches("quorate ").count() >= 2, "{}", path.display());
    }
    for line in include_str!("../../../src/cli/args/examples.txt")
        .lines()
        .filter(|line| !line.is_empty())
    {
        let ours = &line[line.find("quorate ").unwrap()..];
        // Every second part is in quotes, and so is one word.
        let parts = ours.split(['|', '(', ')']).next().unwrap().split('\'');
        let words = parts.enumerate().flat_map(|(at, part)| match at % 2 {
            0 => part.split_whitespace().collect(),
            _ => vec![part],
        });
        let words: Vec<_> = words.take_while(|word| !word.starts_with('>')).collect();
        if ["dev", "demo", "manager", "runner"].contains(&words[1]) {
            // A process must not start. Its help is shown once all options before are known.
            assert!(
                run(&[&words[1..], &["--help"]].concat()).status.success(),
                "{line}"
            );
        } else if let Err(error) = <super::exit_codes::Whole as clap::Parser>::try_parse_from(words) {
            panic!("{line}: {error}");
        }
    }
}
