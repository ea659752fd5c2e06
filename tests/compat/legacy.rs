//! Data directories of release `0d13ebb`. `legacy/generate.py` describes the fixture, and wrote it with that release.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use quorate_client::{Client, Condition, Page};
use quorate_consensus::snapshot_store::SnapshotStore;
use quorate_model::{
    AgentState, ContainerState, Role,
    command::{Command as LogCommand, HubCommand, IdempotencyKey, Principal, Proposal, Rejection},
};
use quorate_state::State;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::{PATIENCE, QUORATE, process::Process, runner::Runner};

const ALL: &str = "--data-dir manager-1 --data-dir manager-2 --data-dir manager-3";

/// The unpacked fixture.
struct Old {
    dir: TempDir,
    /// The old API's last answers, and the tokens.
    expected: Value,
}

impl Old {
    fn unpack() -> Self {
        let dir = TempDir::new().unwrap();
        let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/compat/legacy/0d13ebb.tar.gz");
        let mut tar = Command::new("tar");
        tar.args(["--no-same-owner", "-xzmf", archive, "-C"])
            .arg(dir.path());
        assert!(tar.status().unwrap().success());
        let expected = serde_json::from_slice(&fs::read(dir.path().join("expected.json")).unwrap()).unwrap();
        Self { dir, expected }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn command(&self, args: &str) -> Command {
        let mut command = Command::new(QUORATE);
        command
            .args(args.split_whitespace())
            .current_dir(&self.dir)
            .stdin(Stdio::null());
        command
    }

    /// The message of a command that must fail.
    fn refusal(&self, args: &str) -> String {
        let output = self.command(args).output().unwrap();
        let message = String::from_utf8(output.stderr).unwrap();
        assert!(!output.status.success(), "{args}: {message}");
        message
    }

    /// Upgrades into `to`, and returns the state of manager `id` there.
    fn upgrade(&self, args: &str, to: &str, id: u64) -> State {
        let output = self
            .command(&format!("cluster upgrade-data {args} --to {to}"))
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        let snapshots = SnapshotStore::open(&self.path(&format!("{to}/manager-{id}/snapshots"))).unwrap();
        State::read_from(snapshots.latest().unwrap().reader().unwrap()).unwrap()
    }

    fn secret(&self, name: &str) -> &str {
        self.expected["secrets"][name].as_str().unwrap()
    }

    /// Checks that `found` has the objects of the old list, in any order, and each of the fields that `found` has.
    fn assert_list(&self, list: &str, found: impl Iterator<Item = Value>) {
        let (old, found) = (
            self.expected.pointer(list).unwrap().as_array().unwrap(),
            Vec::from_iter(found),
        );
        assert!(!old.is_empty());
        assert_eq!(found.len(), old.len(), "{list}");
        for object in found {
            let key = if object.get("id").is_some() { "id" } else { "name" };
            let same = old.iter().find(|old| old[key] == object[key]);
            let same = same.unwrap_or_else(|| panic!("{list} did not have {object}"));
            for (field, value) in object.as_object().unwrap() {
                assert_includes(value, &same[field], &format!("{list} {} {field}", object[key]));
            }
        }
    }

    fn assert_whole(&self, state: &State) {
        state.check().unwrap();
        assert_eq!(state.cluster_version(), 4);
        assert_eq!(json!(state.cluster_id()), self.expected["status"]["cluster_id"]);
        assert!(state.revision() > self.expected["status"]["revision"].as_u64().unwrap());
        assert!(state.term() > self.expected["status"]["term"].as_u64().unwrap());
        assert_eq!(state.config("last").unwrap().value, "\"acknowledged\"");
        assert_remembers_key(state, "key-late");
        assert_eq!(state.config("late-large").unwrap().value.len(), 250_002);
        let configs = state.configs(None);
        self.assert_list(
            "/configs",
            configs.map(|it| pick(it, "name version created content_type updated_at")),
        );
        self.assert_list(
            "/tokens",
            state
                .tokens()
                .map(|it| pick(it, "id name role expires_at version")),
        );
        let join_tokens = state.join_tokens();
        self.assert_list(
            "/cluster~1join-tokens",
            join_tokens.map(|it| pick(it, "id role uses_left version")),
        );
        self.assert_list(
            "/engines",
            state
                .engines()
                .map(|it| pick(it, "id name url state reason version added_at")),
        );
        self.assert_list(
            "/discovery/scans",
            state.scans().map(|it| pick(it, "id state reason scheduled")),
        );
        let containers = state.containers(None).map(|it| {
            let mut view = pick(
                it,
                "id name version state reason fenced cordoned engine_container address fingerprint",
            );
            let labels: BTreeMap<_, _> = it.labels.said().collect();
            view["labels"] = json!(labels);
            view["engine"] = json!(it.engine.as_ref().map(|place| place.engine));
            view["resources"] = json!(it.resources);
            view["assessment"] = json!(it.assessment);
            view
        });
        self.assert_list("/containers", containers);
        let agents = state.agents(None).map(|it| {
            let (mut view, replica) = (
                pick(it, "id version desired deployed_at spec"),
                &state.replicas(it)[0],
            );
            view["state"] = json!(replica.state);
            view["reason"] = json!(replica.reason);
            view["epoch"] = json!(replica.epoch);
            view["container"] = json!(replica.container());
            view
        });
        self.assert_list("/agents", agents);
        assert!(state.agents(None).all(|agent| agent.spec.clean_env));
        let events = state.events(None).unwrap().into_iter().map(
            |it| json!({"id": it.id, "at": it.at, "name": it.name, "event": it.what, "reason": it.reason}),
        );
        self.assert_list("/events", events);
    }
}

/// Checks that the old cluster's idempotency key still belongs to one admin token. Keys expire after a day, so this applies a
/// proposal at the state's own time; a running cluster would use today's.
fn assert_remembers_key(state: &State, key: &str) {
    let owners = state.tokens().filter(|token| {
        let proposal = Proposal {
            at: state.now(),
            by: Principal::Manager,
            key: Some(IdempotencyKey {
                principal: token.id,
                key: key.to_owned(),
                fingerprint: 0,
            }),
            command: LogCommand::Hub(HubCommand::Tick),
        };
        let reply = state.clone().apply(state.revision() + 1, state.term(), &proposal);
        matches!(reply.result, Err(Rejection::KeyReused))
    });
    assert_eq!(owners.map(|token| token.role).collect::<Vec<_>>(), [Role::Admin]);
}

fn pick(object: &impl serde::Serialize, fields: &str) -> Value {
    let all = json!(object);
    fields
        .split(' ')
        .map(|field| (field, all[field].clone()))
        .collect()
}

/// `new` equals `old`, except that its objects may have more fields.
fn assert_includes(new: &Value, old: &Value, what: &str) {
    match old.as_object() {
        Some(fields) => {
            for (name, old) in fields {
                assert_includes(&new[name], old, &format!("{what}.{name}"));
            }
        }
        None => assert_eq!(new, old, "{what}"),
    }
}

/// Every file and directory below `dir`, with its modification time and checksum.
fn contents(dir: &Path) -> BTreeMap<PathBuf, (std::time::SystemTime, u32)> {
    let mut all = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            all.extend(contents(&path));
        }
        all.insert(path.clone(), fingerprint(&path));
    }
    all
}

fn fingerprint(path: &Path) -> (std::time::SystemTime, u32) {
    let modified = path.metadata().unwrap().modified().unwrap();
    (modified, crc32fast::hash(&fs::read(path).unwrap_or_default()))
}

/// Arguments of a manager that listens on ports of its own.
fn lone_manager(dir: &str) -> String {
    let ports = ["api", "peers", "sessions"].map(|port| format!("--set {port}.listen=127.0.0.1:0"));
    format!(
        "manager --data-dir {dir} --set adoption.enabled=false {}",
        ports.join(" ")
    )
}

async fn eventually(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !holds().await {
        assert!(Instant::now() < deadline, "never happened: {what}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[test]
fn a_manager_leaves_an_old_directory_alone_and_prints_the_command() {
    let old = Old::unpack();
    let before = contents(old.dir.path());
    for args in [
        &lone_manager("manager-3"),
        "cluster recover --yes --data-dir manager-3",
    ] {
        let message = old.refusal(args);
        assert!(
            message.contains("quorate cluster upgrade-data --data-dir manager-3 --to"),
            "{message}"
        );
        assert!(!message.contains("remove"), "{message}");
    }
    assert_eq!(contents(old.dir.path()), before);
}

#[test]
fn every_acknowledged_write_is_converted_and_the_originals_are_unchanged() {
    let old = Old::unpack();
    let originals = || ["manager-1", "manager-2", "manager-3"].map(|dir| contents(&old.path(dir)));
    let before = originals();
    // Manager 1 is named first and has the longest log, but lacks the last write.
    old.assert_whole(&old.upgrade(ALL, "all", 1));
    // From a log alone, and from a snapshot with the log after it.
    old.assert_whole(&old.upgrade("--data-dir manager-1 --data-dir manager-2 --without 3", "log", 1));
    old.assert_whole(&old.upgrade(
        "--data-dir manager-1 --data-dir manager-3 --without 2",
        "snapshot",
        3,
    ));
    assert_eq!(originals(), before);
}

#[test]
fn an_upgrade_that_could_lose_writes_is_refused_and_leaves_nothing() {
    let old = Old::unpack();
    let refused = |args: &str, why: &str| {
        let message = old.refusal(&format!("cluster upgrade-data {args}"));
        assert!(message.contains(why), "{args}: {message}");
        assert!(!old.path("new").exists() && !old.path(".new.unfinished-upgrade").exists());
    };
    refused(
        "--data-dir manager-1 --data-dir manager-2 --to new",
        "manager 3 is missing",
    );
    refused(
        "--data-dir manager-1 --without 2 --without 3 --to new",
        "not a majority",
    );
    refused(
        "--data-dir late-runner --to new",
        "not a manager's data directory",
    );
    refused(&format!("{ALL} --to late-runner"), "already exists");
    refused(
        &format!("{ALL} --to manager-1/new"),
        "inside an old data directory",
    );

    let running = File::open(old.path("manager-2/raft/lock")).unwrap();
    running.lock().unwrap();
    refused(&format!("{ALL} --to new"), "stop its manager");
    running.unlock().unwrap();

    let snapshot = contents(&old.path("manager-3/snapshots")).pop_last().unwrap().0;
    let mut bytes = fs::read(&snapshot).unwrap();
    bytes[1000] ^= 1;
    fs::write(&snapshot, bytes).unwrap();
    refused(&format!("{ALL} --to new"), "fails its checksum");

    // A log that has lost its end: the database of a manager that is behind, with the watermark of one that is not.
    fs::copy(
        old.path("manager-2/raft/watermark"),
        old.path("manager-1/raft/watermark"),
    )
    .unwrap();
    refused(&format!("{ALL} --to new"), "the end of the log is missing");
}

#[test]
fn an_upgrade_that_was_killed_can_be_repeated() {
    let old = Old::unpack();
    let mut killed = Process::spawn(&mut old.command(&format!("cluster upgrade-data {ALL} --to new")));
    while !old.path(".new.unfinished-upgrade/manager-1/raft/db").exists() && killed.status().is_none() {
        std::thread::yield_now();
    }
    drop(killed);
    if old.path("new").exists() {
        // It finished before the signal came. Its result serves as the unfinished work.
        fs::rename(old.path("new"), old.path(".new.unfinished-upgrade")).unwrap();
    }
    old.assert_whole(&old.upgrade(ALL, "new", 1));
    assert!(!old.path(".new.unfinished-upgrade").exists());
}

#[test]
fn a_log_or_snapshot_of_another_format_is_not_called_damaged() {
    let old = Old::unpack();
    old.upgrade(ALL, "new", 1);
    for (from, to) in [
        ("manager-3/raft", "new/manager-1"),
        ("manager-3/snapshots", "new/manager-2"),
    ] {
        let target = old.path(to).join(Path::new(from).file_name().unwrap());
        fs::remove_dir_all(&target).unwrap();
        fs::rename(old.path(from), target).unwrap();
        let message = old.refusal(&lone_manager(to));
        assert!(
            message.contains("another release") && !message.contains("remove"),
            "{message}"
        );
    }
}

#[tokio::test]
async fn the_converted_cluster_serves_old_tokens_and_runners() {
    // The members' addresses are part of the data, so runs of this test on one machine take turns.
    let turn = File::open(std::env::temp_dir()).unwrap();
    turn.lock().unwrap();
    quorate_security::install_crypto();
    let old = Old::unpack();
    let placed = old
        .upgrade(ALL, "new", 1)
        .find_container("late-runner")
        .unwrap()
        .clone();
    let _managers = [1, 2, 3].map(|id| {
        let ports = [("api", 17700), ("peers", 17701), ("sessions", 17702)];
        let ports = ports.map(|(key, port)| format!("--set {key}.listen=127.13.235.{id}:{port}"));
        let args = format!(
            "manager --data-dir new/manager-{id} --set adoption.enabled=false {}",
            ports.join(" ")
        );
        Process::spawn(&mut old.command(&args))
    });
    let client = |id: u64, token: &str| {
        let builder = Client::builder().endpoint(format!("https://127.13.235.{id}:17700"));
        let ca = fs::read_to_string(old.path("manager-1/tls/ca.pem")).unwrap();
        builder
            .token(old.secret(token))
            .ca_pem(ca)
            .retry_for(PATIENCE)
            .build()
            .unwrap()
    };
    let (admin, page) = (client(1, "admin"), Page::default());
    admin
        .put_config("after", "text/plain", "upgrade", Condition::Any, None)
        .await
        .unwrap();
    for (id, token) in [(1, "early"), (2, "late"), (3, "admin")] {
        for config in ["last", "after"] {
            client(id, token).get_config(config, &page).await.unwrap();
        }
    }
    let revoked = client(1, "late-revoked")
        .get_config("last", &page)
        .await
        .unwrap_err();
    assert!(format!("{revoked:?}").contains("401"), "{revoked:?}");

    // The old runner needs no token. A new runner joins with the old join token.
    let old_files = contents(&old.path("late-runner/agents"));
    let known = ["--managers", "127.13.235.2:17702"];
    let runner = Runner::spawn(old.dir.path(), "late-runner", |command| {
        command.args(known);
    });
    fs::write(old.path("join.token"), old.secret("join")).unwrap();
    let _newcomer = Runner::spawn(old.dir.path(), "newcomer", |command| {
        command
            .args(known)
            .arg("--join-token-file")
            .arg(old.path("join.token"));
    });
    eventually("the old runner is back as the same container", async || {
        let now = admin.container("late-runner").await.unwrap();
        let same = now.id == placed.id && now.state == ContainerState::Ready;
        same && now.address != placed.address
    })
    .await;
    eventually("the old join token admits a runner", async || {
        let found = admin.container("newcomer").await;
        found.is_ok_and(|it| it.state == ContainerState::Ready)
    })
    .await;
    // It is placed by a label that only the old state has.
    admin.start_agent("late-stopped", Condition::Any).await.unwrap();
    for agent in ["late-stopped", "late-running"] {
        eventually(agent, async || {
            admin.agent(agent).await.unwrap().state == AgentState::Running
        })
        .await;
        // Agents outlive a runner that is killed.
        admin.stop_agent(agent, Condition::Any).await.unwrap();
        eventually(agent, async || {
            admin.agent(agent).await.unwrap().state == AgentState::Stopped
        })
        .await;
    }
    assert!(
        runner.log().contains("files from release 0d13ebb"),
        "{}",
        runner.log()
    );
    assert!(old_files.iter().all(|(path, old)| fingerprint(path) == *old));
}
