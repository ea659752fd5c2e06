//! Restarts, moves and deploys reuse what a container has, and a program finds the same surroundings after each.

use std::{fs, os::unix::fs::MetadataExt, time::Duration};

use serde_json::Value;

use super::{Project, deploy, prints};
use crate::stage::Stage;

/// The files with this name on the disks of all runners.
fn copies(stage: &Stage, name: &str) -> Vec<String> {
    let mut find = std::process::Command::new("find");
    let found = find
        .arg(stage.cluster.dir.path())
        .args(["-path", "*/replicas/*", "-name", name]);
    String::from_utf8(found.output().unwrap().stdout)
        .unwrap()
        .lines()
        .map(String::from)
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_keeps_the_directory_without_its_leftovers_until_the_agent_is_removed() {
    let stage = Stage::with_processes(&["a", "b"]).await;
    let project = Project::new(&stage, "site");
    project.write("quorate.toml", "files.exclude = ['server.pid']");
    project.write("run.sh", "ls server.pid 2>/dev/null || { touch server.pid; echo x >> starts; wc -l < starts; }; exec sleep 1000");
    deploy(&stage, "site").await;
    stage
        .exec(
            "site",
            "mkdir -p ~/.cache; echo warm > ~/.cache/model; echo 1 > $TMPDIR/scratch",
        )
        .await;
    let identity = "stat -c '%i %z' data; cat ~/.cache/model; ls $TMPDIR";
    let before = stage.exec("site", &format!("echo kept > data; {identity}")).await;
    stage.ok("agent restart site --wait").await;
    prints(&stage, "site", "2").await;
    assert_eq!(stage.exec("site", identity).await + "\nscratch", before);

    // The container that it returns to has an older copy.
    stage.ok("agent migrate site").await;
    prints(&stage, "site", "3").await;
    stage.exec("site", "rm data; echo elsewhere > other").await;
    stage.ok("agent migrate site").await;
    prints(&stage, "site", "4").await;
    assert_eq!(
        stage.exec("site", "cat other; ls data 2>/dev/null; true").await,
        "elsewhere"
    );

    assert_eq!(copies(&stage, "starts").len(), 2);
    stage.ok("agent rm site --yes").await;
    let is_empty = async || copies(&stage, "starts").is_empty();
    stage
        .cluster
        .eventually("the cached directories are deleted", is_empty)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn saves_after_a_restart_have_every_change_and_follow_the_new_settings() {
    let stage = Stage::with_processes(&["a", "b"]).await;
    let project = Project::new(&stage, "site");
    project.write("quorate.toml", "files.exclude = ['later']");
    project.write("run.sh", "exec sleep 1000");
    deploy(&stage, "site").await;
    stage
        .exec(
            "site",
            "mkdir d d-2; for name in d/a d/b d-2/a notes; do echo old > $name; done",
        )
        .await;
    // The next placement takes over the tracker.
    stage.ok("agent restart site --wait").await;
    stage.exec("site", "echo new > d/a; rm d/b; mv d-2 d/moved").await;
    // This one must not, because other files are saved from now on.
    stage
        .ok("agent update site --set files.exclude=[other] --wait")
        .await;
    stage.exec("site", "echo kept > later").await;
    stage.ok("agent migrate site").await;
    let found = stage.exec("site", "grep -r . d* later notes | sort").await;
    assert_eq!(found, "d/a:new\nd/moved/a:old\nlater:kept\nnotes:old");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_copies_the_files_before_it_stops_the_process() {
    let stage = Stage::with_processes(&["a", "b"]).await;
    let project = Project::new(&stage, "site");
    project.write("quorate.toml", "stop_grace_seconds = 60");
    project.write("run.sh", "trap 'echo stopping; until [ -e go ]; do sleep 0.1; done; echo late >> upload; exit' TERM\n[ -e upload ] || echo early > upload; echo $(cat upload); while sleep 0.1 || true; do :; done");
    deploy(&stage, "site").await;
    let is_saved = async || stage.fed("agent files site upload", b"").await.status.success();
    stage.cluster.eventually("the upload is saved", is_saved).await;
    let source = copies(&stage, "upload").remove(0);
    stage.ok("agent migrate site --no-wait").await;
    prints(&stage, "site", "stopping").await;
    assert_eq!(copies(&stage, "upload").len(), 2);
    fs::write(source.replace("upload", "go"), "").unwrap();
    prints(&stage, "site", "early late").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unchanged_packages_and_large_files_are_neither_uploaded_nor_placed_again() {
    let stage = Stage::with_processes(&["a", "b"]).await;
    let project = Project::new(&stage, "site");
    let noise = || String::from_iter((0..100_000).map(|_| format!("{:032x}", rand::random::<u128>())));
    fs::create_dir_all(project.0.join("node_modules/lib")).unwrap();
    fs::create_dir(project.0.join("models")).unwrap();
    project.write(
        "quorate.toml",
        "command = 'sh run.sh'\ninclude = ['node_modules']",
    );
    project.write("node_modules/lib/index.js", &noise());
    project.write("models/large.bin", &noise());
    project.says("one");
    deploy(&stage, "site").await;
    let identity = "stat -c '%i %z' node_modules/lib models/large.bin";
    let before = stage.exec("site", identity).await;
    // The second deploy packs them again, because they are so new, and the third relies on its record.
    tokio::time::sleep(Duration::from_millis(2100)).await;
    for word in ["two", "three"] {
        project.says(word);
        let sent = deploy(&stage, "site").await.0["uploaded_bytes"].as_u64().unwrap();
        assert!(sent < 10_000, "{sent}");
        prints(&stage, "site", word).await;
        assert_eq!(stage.exec("site", identity).await, before);
    }

    // An edit that keeps the size and the time must not pass for the recorded part.
    let path = project.0.join("node_modules/lib/index.js");
    let old = path.metadata().unwrap();
    project.write("node_modules/lib/index.js", &"n".repeat(old.size() as usize));
    fs::File::open(&path)
        .unwrap()
        .set_modified(old.modified().unwrap())
        .unwrap();
    project.write("models/large.bin", &"m".repeat(2 << 20));
    deploy(&stage, "site").await;
    stage.ok("agent migrate site").await;
    assert_eq!(
        stage
            .exec("site", "head -qc 3 node_modules/lib/index.js models/large.bin")
            .await,
        "nnnmmm"
    );

    stage.exec("site", "echo mine > models/large.bin").await;
    let is_saved = async || {
        stage
            .fed("agent files site models/large.bin", b"")
            .await
            .status
            .success()
    };
    stage.cluster.eventually("the change is saved", is_saved).await;
    project.write("models/large.bin", &noise());
    stage
        .fails("deploy site", 4, "has changed too: models/large.bin")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn exec_repairs_the_files_of_a_replica_that_cannot_start() {
    let stage = Stage::with_processes(&["a", "b"]).await;
    let project = Project::new(&stage, "site");
    project.write("run.sh", "[ -e server.pid ] && exit 1; echo $$ > server.pid; echo x >> starts; wc -l < starts; exec sleep 1000");
    deploy(&stage, "site").await;
    stage
        .fed("agent exec site -- kill -9 $(cat server.pid)", b"")
        .await;
    stage
        .until("site", |agent| agent.replicas[0].state.is_terminal())
        .await;
    // It outlasts the delay before the next placement.
    stage.exec("site", "sleep 6; rm server.pid").await;
    prints(&stage, "site", "2").await;
    assert_eq!(stage.running("site").await.replicas[0].went_back, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn dependencies_are_a_virtual_environment() {
    let mut stage = Stage::with_processes(&[]).await;
    stage
        .add_process_with("a", |runner| _ = runner.env("PATH", "/usr/bin:/bin"))
        .await;
    let project = Project::new(&stage, "pages");
    let wheel = r"import zipfile
files = {'pages.py': '', 'pages-1.data/data/share/pages/index': 'welcome', 'pages-1.dist-info/RECORD': '',
    'pages-1.dist-info/METADATA': 'Metadata-Version: 2.1\nName: pages\nVersion: 1\n',
    'pages-1.dist-info/WHEEL': 'Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n'}
files['pages-1.dist-info/RECORD'] = ''.join(f'{name},,\n' for name in files)
with zipfile.ZipFile('pages-1-py3-none-any.whl', 'w') as wheel:
    for name, text in files.items(): wheel.writestr(name, text)";
    let mut python = std::process::Command::new("python3");
    assert!(
        python
            .args(["-c", wheel])
            .current_dir(&project.0)
            .status()
            .unwrap()
            .success()
    );
    project.write(
        "requirements.txt",
        &format!("--no-index\n--find-links {}\npages\n", project.0.display()),
    );
    project.write("main.py", "import time; time.sleep(1000)");
    deploy(&stage, "pages").await;
    let read = "-c 'import pages, sys; print(open(sys.prefix + \"/share/pages/index\").read())'";
    for python in ["python3", "env -i $(which python) -I", "/usr/bin/python3"] {
        assert_eq!(
            stage.exec("pages", &format!("{python} {read}")).await,
            "welcome",
            "{python}"
        );
    }
    let own = "python3 -m venv --without-pip own; own/bin/python -c 'import pages' 2>&1 | tail -1";
    assert_eq!(
        stage.exec("pages", own).await,
        "ModuleNotFoundError: No module named 'pages'"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_project_may_have_only_a_command_line_that_starts_with_a_path() {
    let stage = Stage::with_processes(&["a"]).await;
    let project = Project::new(&stage, "tool");
    project.write("quorate.toml", "command = '/bin/sleep 1000'");
    deploy(&stage, "tool").await;
    let spec = stage.running("tool").await.spec;
    assert_eq!(
        (&*spec.command, Value::from(spec.args.clone())),
        ("/bin/sleep", serde_json::json!(["1000"]))
    );
}
