//! Projects that were written for hosting platforms, and deployments that change more than the code.

use std::{
    fs::{self, File},
    io::{Read, Write},
};

use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use serde_json::json;

use super::{Project, deploy, prints};
use crate::stage::{Stage, epochs};

/// Runs a command line on a terminal, on which `typed` is entered. Returns whether it succeeded, and its standard error.
pub(super) async fn on_terminal(stage: &Stage, line: &str, typed: &str) -> (bool, String) {
    let master = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC).unwrap();
    grantpt(&master).and_then(|()| unlockpt(&master)).unwrap();
    let path = ptsname(&master, Vec::new()).unwrap().into_string().unwrap();
    let terminal = || File::options().read(true).write(true).open(&path).unwrap();
    let mut command = stage.command(line);
    let child = command.stdin(terminal()).stderr(terminal()).spawn().unwrap();
    let mut master = File::from(master);
    master.write_all(typed.as_bytes()).unwrap();
    let status = child.wait_with_output().await.unwrap().status;
    // Reading ends with an error once the other side is closed.
    drop(command);
    let mut shown = Vec::new();
    master.read_to_end(&mut shown).unwrap_err();
    (status.success(), String::from_utf8_lossy(&shown).into_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_procfile_runs_its_release_command_first_and_a_failed_one_changes_nothing() {
    let stage = Stage::with_processes(&["a"]).await;
    let project = Project::new(&stage, "shop");
    let released = stage.cluster.bundle().join("released");
    project.write(
        "Procfile",
        "worker: echo one >> notes && sh run.sh\nclock: sh run.sh\nreset: false\nrelease: sh release.sh\n",
    );
    project.write("run.sh", "echo $(cat notes); exec sleep 1000");
    project.write("notes", "bundled\n");
    project.write("release.sh", &format!("echo ran >> {}", released.display()));
    stage.ok("deploy shop --no-wait").await;
    // Each agent writes to a copy of its own.
    prints(&stage, "shop", "bundled one").await;
    prints(&stage, "shop-clock", "bundled").await;
    stage.ok("deploy shop").await;
    assert_eq!(fs::read_to_string(&released).unwrap(), "ran\n");
    assert_eq!(stage.ok("agent ls -q").await.lines().count(), 2);

    let before = stage.running("shop").await;
    project.write("release.sh", "echo no such table; exit 3");
    for _ in 0..2 {
        stage
            .fails("deploy shop", 1, "shop-release/1 | no such table")
            .await;
    }
    let after = stage.running("shop").await;
    assert_eq!((after.generation, epochs(&after)), (1, epochs(&before)));
    project.write("release.sh", "true");
    stage.ok("deploy shop --no-wait").await;
    assert_eq!(stage.client.agent("shop").await.unwrap().generation, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn render_generates_a_secret_once_and_an_invalid_file_is_named() {
    let stage = Stage::with_processes(&["a"]).await;
    let project = Project::new(&stage, "shop");
    project.write("render.yaml", "services: [");
    stage.fails("deploy shop", 2, "render.yaml is invalid").await;
    project.write(
        "render.yaml",
        "services: [{type: web, startCommand: ./serve, envVars: [{key: SECRET_KEY, generateValue: true}]}]",
    );
    let (_, said) = deploy(&stage, "shop --no-wait").await;
    assert!(
        said.contains("created secret shop.secret_key") && !said.contains("lacks"),
        "{said}"
    );
    let secrets = &stage.client.agent("shop").await.unwrap().spec.secrets;
    assert_eq!(secrets[0].env.as_deref(), Some("SECRET_KEY"));
    let (again, said) = deploy(&stage, "shop --no-wait").await;
    assert!(
        again["changed"] == false && !said.contains("created secret"),
        "{said}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_that_announces_another_port_ends_the_wait() {
    let stage = Stage::with_processes(&["a"]).await;
    let server = "import os, socket, time
server = socket.create_server(('127.0.0.1', 0))
print('listening on port', server.getsockname()[1])
time.sleep(1000)";
    Project::new(&stage, "shop").write("main.py", server);
    let slow = "import os, socket, time
print('listening on port', os.environ['PORT'])
time.sleep(35)
server = socket.create_server(('127.0.0.1', int(os.environ['PORT'])))
time.sleep(1000)";
    Project::new(&stage, "slow").write("main.py", slow);
    let ((), (_, said)) = tokio::join!(
        stage.fails(
            "deploy shop --expose http --wait=2m",
            1,
            "deploy it with `--port "
        ),
        deploy(&stage, "slow --expose http --wait=2m"),
    );
    assert!(!said.contains("a fixed port"), "{said}");
    // A deployment that stalls shows its details, even if it succeeds in the end.
    assert!(
        said.contains("slow/1 starting") && said.contains("slow/1 | listening on port"),
        "{said}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_procfile_replaces_the_inferred_command() {
    let stage = Stage::with_processes(&[]).await;
    let project = Project::new(&stage, "shop");
    project.says("one");
    stage.ok("deploy shop --no-wait").await;
    project.write("Procfile", "worker: sleep 1000");
    let command = async || stage.client.agent("shop").await.unwrap().spec.command.clone();
    assert_eq!(command().await, "sh");
    let (_, said) = deploy(&stage, "shop --no-wait").await;
    assert!(
        said.contains(r#"~ command: "sh run.sh" -> "sleep 1000""#),
        "{said}"
    );
    assert_eq!(command().await, "sleep");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_that_the_release_command_creates_beside_the_code_reaches_the_agent() {
    let stage = Stage::with_processes(&["a"]).await;
    let project = Project::new(&stage, "shop");
    project.write(
        "Procfile",
        "worker: sh run.sh\nrelease: echo migrated > ${DB:-db.sqlite3}\n",
    );
    project.write("run.sh", "cat db.sqlite3 || echo no file; exec sleep 1000");
    let (_, said) = deploy(&stage, "shop --env MODE=fast --keep-files=false").await;
    assert!(said.contains("loses the data"), "{said}");
    prints(&stage, "shop", "migrated").await;
    assert_eq!(deploy(&stage, "shop --env MODE=fast").await.0["changed"], false);

    let (_, said) = deploy(&stage, "shop --env DB=/dev/null --discard-data").await;
    assert!(!said.contains("loses the data"), "{said}");
    assert_eq!(stage.running("shop").await.spec.args, ["run.sh"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs npm"]
async fn a_fresh_clone_of_a_node_project_is_installed_and_built() {
    let stage = Stage::with_processes(&["a"]).await;
    let (project, package) = (Project::new(&stage, "site"), Project::new(&stage, "package"));
    project.write(".gitignore", "node_modules\ndist\n");
    project.write(".npmrc", "offline=true\nupdate-notifier=false\n");
    project.write(
        "source.js",
        "console.log(require('word')); setInterval(() => {}, 1000);",
    );
    let scripts =
        json!({"build": "mkdir -p dist && cp source.js dist/main.js", "start": "node dist/main.js"});
    for version in ["1.0.0", "2.0.0"] {
        let dependencies = json!({"word": format!("file:../package/word-{version}.tgz")});
        project.write(
            "package.json",
            &json!({"scripts": scripts, "dependencies": dependencies}).to_string(),
        );
        stage.fails("deploy site", 1, "the build has failed").await;

        package.write(
            "package.json",
            &json!({"name": "word", "version": version}).to_string(),
        );
        package.write("index.js", &format!("module.exports = '{version}';"));
        let packed = std::process::Command::new("npm")
            .args(["pack", "--offline", "--no-update-notifier"])
            .current_dir(&package.0)
            .output();
        assert!(packed.expect("npm is missing: run `make tools`").status.success());
        deploy(&stage, "site").await;
        prints(&stage, "site", version).await;
    }
    let (again, said) = deploy(&stage, "site").await;
    assert!(
        again["changed"] == false && !said.contains("npm install"),
        "{said}"
    );

    // `npm ci` empties node_modules, and so removes the stamp.
    fs::remove_file(project.0.join("node_modules/.quorate-installed")).unwrap();
    project.write("source.js", "console.log('edited'); setInterval(() => {}, 1000);");
    deploy(&stage, "site").await;
    prints(&stage, "site", "edited").await;

    // In another checkout, the user installs and builds.
    fs::remove_file(project.0.join("node_modules/.quorate-installed")).unwrap();
    fs::rename(&project.0, project.0.with_file_name("other")).unwrap();
    let (_, said) = deploy(&stage, "other --name site").await;
    assert!(said.contains("is not run"), "{said}");
    prints(&stage, "site", "edited").await;
    fs::write(project.0.with_file_name("other").join(".quorateignore"), "dist/").unwrap();
    let left_out = "dist/main.js, which is not among the files";
    stage.fails("deploy other --name site", 2, left_out).await;
}
