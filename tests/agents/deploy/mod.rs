//! `quorate deploy` and `quorate init`, from a directory to a process in a container.

mod conflicts;
mod credentials;
mod dangers;
mod data;
pub mod laptop;
mod launcher;
mod namespaces;
mod overrides;
mod platforms;
mod release;
mod same_place;
mod second_deploy;

use std::{
    ffi::OsStr,
    fs,
    os::unix::{ffi::OsStrExt, fs::symlink},
    path::PathBuf,
    process::Command,
};

use quorate_model::RolloutState;
use serde_json::{Value, json};

use crate::stage::{Stage, epochs};

/// A project in the directory where the stage runs its commands.
struct Project(PathBuf);

impl Project {
    fn new(stage: &Stage, name: &str) -> Self {
        let dir = stage.cluster.bundle().join(name);
        fs::create_dir(&dir).unwrap();
        Self(dir)
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.0.join(name), text).unwrap();
    }

    /// Makes the project's only script print a word and keep running.
    fn says(&self, word: &str) {
        self.write("run.sh", &format!("echo {word}; exec sleep 1000\n"));
    }

    fn git(&self, line: &str) -> String {
        let mut git = Command::new("git");
        git.args(["-c", "user.name=test", "-c", "user.email=test@example.org"]);
        let output = git.args(line.split(' ')).current_dir(&self.0).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }
}

/// The result of a successful deployment, and its standard error.
async fn deploy(stage: &Stage, args: &str) -> (Value, String) {
    let output = stage.fed(&format!("deploy -o json {args}"), b"").await;
    assert!(output.status.success(), "{output:?}");
    let said = String::from_utf8(output.stderr).unwrap();
    (serde_json::from_slice(&output.stdout).unwrap(), said)
}

/// Waits until the current process of an agent has printed a line.
async fn prints(stage: &Stage, agent: &str, line: &str) {
    let logs = format!("agent logs {agent} --replica 1");
    let has_line = async || {
        let output = stage.fed(&logs, b"").await;
        String::from_utf8_lossy(&output.stdout)
            .lines()
            .any(|own| own == line)
    };
    stage
        .cluster
        .eventually(&format!("{agent} prints {line}"), has_line)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker, git"]
async fn an_edit_is_deployed_and_a_rollback_restores_the_old_code() {
    let stage = Stage::with(&["a"]).await;
    let project = Project::new(&stage, "greeter");
    project.says("hello");
    for line in ["init -q", "add .", "commit -qm first"] {
        project.git(line);
    }
    let commit = project.git("rev-parse HEAD");
    let (first, said) = deploy(&stage, "greeter --verbose").await;
    assert!(
        said.contains("inferred command: sh run.sh") && said.contains("greeter/1 | hello"),
        "{said}"
    );
    assert_eq!(
        (&first["generation"], &first["bundles"]["git_commit"]),
        (&json!(1), &json!(commit))
    );
    assert_ne!(first["uploaded_bytes"], 0);

    stage.ok("agent scale greeter 2").await;
    let scaled = stage.until("greeter", |agent| agent.counts.running == 2).await;
    project.git("commit -qm unrelated --allow-empty");
    let unchanged = json!({
        "name": "greeter", "generation": 2, "bundles": first["bundles"], "uploaded_bytes": 0, "changed": false,
    });
    assert_eq!(deploy(&stage, "greeter").await.0, unchanged);
    assert_eq!(epochs(&stage.running("greeter").await), epochs(&scaled));

    project.says("bonjour");
    let (second, said) = deploy(&stage, "greeter --verbose").await;
    assert!(said.contains("| bonjour") && !said.contains("| hello"), "{said}");
    assert_eq!(stage.running("greeter").await.counts.updated, 2);
    let history = stage.ok("agent history greeter").await;
    let code = &second["bundles"]["code"].as_str().unwrap()[..12];
    for text in [code, &commit[..12], "-dirty"] {
        assert!(history.contains(text), "{history}");
    }
    assert!(stage.ok("agent get greeter").await.contains(code));

    stage.ok("agent rollback greeter").await;
    prints(&stage, "greeter", "hello").await;

    // The agent keeps its code, and the wait expects that.
    let spec = b"{name: greeter, command: [sh, run.sh]}";
    let applied = stage.fed("apply --wait -f -", spec).await;
    assert!(applied.status.success(), "{applied:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_program_shows_its_output_and_the_old_code_returns() {
    let stage = Stage::with_processes(&["a"]).await;
    let project = Project::new(&stage, "web");
    project.write("quorate.toml", "update = { settle = '5s' }");
    let crash = "echo Traceback >&2; echo NameError >&2; exit 1";
    project.write("run.sh", crash);
    stage.fails("deploy web", 1, "web/1 | Traceback").await;
    stage.fails("deploy web", 1, "web/1 | Traceback").await;
    project.says("working");
    let (working, _) = deploy(&stage, "web").await;
    project.write("run.sh", crash);
    stage.fails("deploy web", 1, "web/1 | Traceback").await;
    let reverted = stage.until("web", |web| {
        web.rollout.as_ref().unwrap().state == RolloutState::Reverted
    });
    assert_eq!(json!(reverted.await.spec.bundles), working["bundles"]);
    prints(&stage, "web", "working").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scheduled_job_shows_its_next_run_and_a_missing_save_names_its_agent() {
    let stage = Stage::with_processes(&["a"]).await;
    Project::new(&stage, "report").write("run.sh", "true");
    let next = "schedule: @yearly (UTC); next run: 2";
    stage.fails("deploy report --schedule @yearly", 0, next).await;
    let hint = "`quorate agent checkpoint ls report`";
    stage.fails("agent files report --at 1", 3, hint).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_deploys_each_change_and_survives_a_broken_project() {
    let stage = Stage::with_processes(&["a"]).await;
    let project = Project::new(&stage, "live");
    let settings = "command = 'sh run.sh'\nbuild = 'date +%N > built'";
    project.write("quorate.toml", settings);
    project.says("one");
    project.write(".env", "WORD=a");
    let log = stage.cluster.bundle().join("watch.log");
    let mut command = stage.command("deploy live --watch --env-file live/.env");
    let _watching = command.stderr(fs::File::create(&log).unwrap()).spawn().unwrap();
    let reports = async |words: &str| {
        let has_words = async || fs::read_to_string(&log).unwrap().contains(words);
        stage.cluster.eventually(words, has_words).await;
    };
    // The build rewrites a file of the project, which must not trigger deployments without end.
    reports("watching for changes").await;
    project.write("quorate.toml", "command = ");
    reports("quorate.toml is invalid").await;
    project.says("two $WORD");
    project.write("quorate.toml", settings);
    reports("live/1 | two a").await;
    project.write(".env", "WORD=bc");
    reports("live/1 | two bc").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker, Node.js"]
async fn other_languages_are_deployed_through_a_build() {
    let mut stage = Stage::with(&["bare"]).await;
    let project = Project::new(&stage, "native");
    project.write(
        "main.c",
        "#include <stdio.h>\nint main(void) { puts(\"from C\"); }\n",
    );
    project.write(".gitignore", "dist\n");
    let build = "[build]\ncommand = 'mkdir -p dist && gcc -static -o dist/hello main.c'\noutput = 'dist'";
    project.write(
        "quorate.toml",
        &format!("command = './hello'\nkind = 'job'\n{build}"),
    );
    deploy(&stage, "native").await;
    prints(&stage, "native", "from C").await;
    project.write("main.c", "int main(void) { return missing; }\n");
    stage.fails("deploy native", 1, "the build has failed").await;

    assert!(
        fs::exists("/usr/bin/node").unwrap(),
        "/usr/bin/node is missing: run `make tools`"
    );
    let mounts = ["/usr", "/lib", "/lib64"]
        .into_iter()
        .filter(|dir| fs::exists(dir).unwrap());
    let mounts: String = mounts.map(|dir| format!("-v {dir}:{dir}:ro ")).collect();
    stage.add("node", &mounts).await;
    let project = Project::new(&stage, "script");
    project.write("package.json", r#"{"name": "js", "dependencies": {"word": "1"}}"#);
    project.write(
        "index.js",
        "console.log(require('word')); setInterval(() => {}, 1000);",
    );
    project.write("word.txt", "module.exports = 'from Node';");
    project.write(".gitignore", "node_modules\n");
    let build = "build = 'mkdir -p node_modules/word && cp word.txt node_modules/word/index.js'";
    project.write("quorate.toml", build);
    deploy(&stage, "script").await;
    prints(&stage, "js", "from Node").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unusual_files_are_bundled_or_reported() {
    let stage = Stage::with_processes(&["a"]).await;
    let project = Project::new(&stage, "files");
    project.write(
        "run.sh",
        "echo $(ls -A | wc -l) $(cat caf*) $(cat alias); exec sleep 1000",
    );
    project.write(".env", "KEY=secret");
    project.write("data", "inside");
    fs::write(project.0.join(OsStr::from_bytes(b"caf\xe9")), "latin").unwrap();
    symlink("data", project.0.join("alias")).unwrap();
    symlink("../ca.pem", project.0.join("outside")).unwrap();
    stage.fails("deploy files", 2, "\"outside\" is a link").await;
    stage.fails("deploy nowhere", 2, "cannot read nowhere").await;
    project.write(".quorateignore", "outside\n");
    assert!(stage.ok("deploy files --dry-run").await.contains("  run.sh\n"));
    stage.fails("agent get files", 3, "").await;

    stage.deploy("files", "exec sleep 1000", json!({})).await;
    stage
        .fails("deploy files", 2, "was not deployed from a project")
        .await;
    stage.ok("init files").await;
    stage.fails("init files", 2, "already has quorate.toml").await;
    let (_, said) = deploy(&stage, "files --no-wait --unset file").await;
    assert!(said.contains("left out possible credentials: .env;"), "{said}");
    prints(&stage, "files", "4 latin inside").await;

    let agents = "command = 'sh run.sh'\n[[agents]]\nname = 'one'\n[[agents]]\nname = 'two'\n";
    project.write("quorate.toml", agents);
    assert_eq!(stage.ok("deploy files --no-wait -o name").await, "one\ntwo\n");
    prints(&stage, "two", "4 latin inside").await;
}
