//! Credentials stay out of uploads, out of viewers' responses, and in their own cluster.

use std::{fs, path::Path, process::Command};

use serde_json::json;

use super::{Project, deploy, prints};
use crate::{stage::Stage, support::QUORATE};

fn admin_token(stage: &Stage) -> String {
    fs::read_to_string(stage.cluster.bundle().join("admin.token")).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_bundle_has_a_token_whatever_its_file_is_called() {
    let stage = Stage::with_processes(&[]).await;
    let project = Project::new(&stage, "site");
    let token = admin_token(&stage);
    project.says("hello");
    project.write("ci", &token);
    project.write("README.md", "Tokens look like `qat_ID_SECRET`.");
    let (result, said) = deploy(&stage, "site --dry-run").await;
    assert!(said.contains("left out Quorate's own credentials: ci;"), "{said}");
    let files = result["files"].to_string();
    assert!(
        files.contains("README.md") && !files.contains("\"ci\""),
        "{files}"
    );

    project.write("quorate.toml", "include = ['ci']");
    stage
        .fails("deploy site", 2, "\"ci\" contains a Quorate token")
        .await;
    project.write("quorate.toml", "");
    project.write(
        "run.sh",
        &format!("export QUORATE_TOKEN={token}\nexec sleep 1000"),
    );
    stage
        .fails("deploy site", 2, "\"run.sh\" contains a Quorate token")
        .await;
    stage.fails("agent get site", 3, "site").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn viewers_see_no_arguments_and_strangers_no_names_or_version() {
    let stage = Stage::with_processes(&["box"]).await;
    let check = json!({"kind": "exec", "command": ["true", "hunter2"]});
    stage
        .deploy("db", "sleep 1000 # hunter2", json!({"health": check}))
        .await;
    let viewer = stage.ok("token create eye --role viewer").await;
    let viewer = stage.cluster.client_as(0, viewer.trim());
    for path in ["agents", "agents/db", "agents/db/history"] {
        let path = format!("/api/v1/{path}");
        for (client, sees) in [(&viewer, false), (&stage.client, true)] {
            let body = client.get(&path).await.unwrap().body;
            assert_eq!(String::from_utf8_lossy(&body).contains("hunter2"), sees, "{path}");
        }
    }

    let read = async |at, token: &str, path| {
        let body = stage.cluster.client_as(at, token).get(path).await.unwrap().body;
        String::from_utf8_lossy(&body).into_owned()
    };
    let token = admin_token(&stage);
    let version = format!("\"{}\"", env!("CARGO_PKG_VERSION"));
    let is_hidden = async || {
        for at in 0..3 {
            if read(at, &token, "/metrics").await.contains("container=\"box\"") {
                let anonymous = read(at, "none", "/metrics").await;
                assert!(anonymous.contains("quorate_has_quorum") && !anonymous.contains("\"box\""));
                return true;
            }
        }
        false
    };
    stage
        .cluster
        .eventually("the container is measured", is_hidden)
        .await;
    for path in ["/metrics", "/api/v1/openapi.json"] {
        assert!(read(0, &token, path).await.contains(&version), "{path}");
        assert!(!read(0, "none", path).await.contains(&version), "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_value_replaces_nothing() {
    let stage = Stage::with_processes(&[]).await;
    stage.ok("config put mode --value on").await;
    for line in ["secret put key", "config put mode"] {
        stage.fails(line, 2, "--allow-empty").await;
        assert_eq!(stage.fed(line, b"\n").await.status.code(), Some(2));
    }
    stage
        .fails("cluster settings backups.recipients=", 2, "--unset")
        .await;
    assert_eq!(stage.ok("config get mode").await, "on");
    assert_eq!(stage.ok("secret ls -q").await, "");
    stage.ok("secret put key --allow-empty").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_needs_a_choice_between_a_login_and_a_local_cluster() {
    let stage = Stage::with_processes(&[]).await;
    let project = Project::new(&stage, "site");
    project.says("hello");
    let home = stage.cluster.dir.path();
    let mut login = stage.command("login --name prod");
    assert!(
        login
            .env("XDG_CONFIG_HOME", home)
            .output()
            .await
            .unwrap()
            .status
            .success()
    );
    fs::create_dir(project.0.join("quorate-dev")).unwrap();
    project.write("quorate-dev/endpoints", "http://127.0.0.1:1\n");
    let run = |line: &str| {
        let mut command = Command::new(QUORATE);
        command.args(line.split(' ')).current_dir(&project.0).env_clear();
        let output = command.env("XDG_CONFIG_HOME", home).output().unwrap();
        (output.status.code(), String::from_utf8(output.stderr).unwrap())
    };
    for line in ["deploy --no-wait", "config put a --value x"] {
        let (code, said) = run(line);
        let names_both = said.contains("`--context prod`") && said.contains("`--dir quorate-dev`");
        assert!(code == Some(2) && names_both, "{line}: {said}");
    }
    assert_eq!(run("config get a").0, Some(3));
    let (code, said) = run("config put a --value x --context prod");
    assert!(code == Some(0) && said.contains("(context prod)"), "{said}");
}

/// Whether a file below `dir` contains a text.
fn is_on_disk(dir: &Path, text: &str) -> bool {
    let mut grep = Command::new("grep");
    grep.args(["-rqF", text]).arg(dir).status().unwrap().success()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_values_of_an_environment_file_are_secrets_of_their_generation() {
    let stage = Stage::with_processes(&["box"]).await;
    stage.ok("namespace create shop").await;
    let project = Project::new(&stage, "bot");
    project.write(
        "run.sh",
        "echo \"$KEY $V39 $MODE\" | tr a-z A-Z; exec sleep 1000\n",
    );
    project.write(
        "Procfile",
        "web: sh run.sh\nworker: sh run.sh\nrelease: test -n \"$KEY\"\n",
    );
    project.write(
        "quorate.toml",
        "processes = ['worker']\nhealth = { kind = 'exec', command = ['true'] }",
    );
    let many: String = (0..40).map(|n| format!("V{n}=value{n}\n")).collect();
    let write_env = |key: &str| project.write(".env", &format!("KEY={key}\nMODE=file\n{many}"));
    let secrets = async || stage.ok("secret ls -q").await.lines().count();
    let line = "bot --namespace shop --env-file bot/.env --env MODE=flagged";

    write_env("swordfish");
    stage.ok(&format!("deploy {line}")).await;
    for agent in ["shop-bot", "shop-bot-worker"] {
        prints(&stage, agent, "SWORDFISH VALUE39 FLAGGED").await;
    }
    let manager = stage.cluster.dir.path().join("manager-1");
    assert!(is_on_disk(&manager, "flagged") && !is_on_disk(&manager, "swordfish"));
    for again in [line, "bot --namespace shop"] {
        stage.ok(&format!("deploy {again}")).await;
        for agent in ["shop-bot", "shop-bot-worker"] {
            assert_eq!(stage.client.agent(agent).await.unwrap().generation, 1, "{again}");
        }
    }
    assert_eq!(secrets().await, 1);

    write_env("marlin");
    stage.ok(&format!("deploy {line}")).await;
    prints(&stage, "shop-bot", "MARLIN VALUE39 FLAGGED").await;
    assert_eq!(secrets().await, 2);
    stage.ok("agent rollback shop-bot --wait").await;
    let printed = stage.ok("agent exec shop-bot -- echo $KEY").await;
    assert_eq!(printed.trim(), "swordfish");
    let printed = stage
        .ok("agent run --rm --env-file bot/.env -- echo $KEY | tr a-z A-Z")
        .await;
    assert_eq!(printed.trim(), "MARLIN");
    assert!(!is_on_disk(&manager, "marlin"));

    // Another namespace cannot read the values through a copy of a reference.
    stage.ok("namespace create bank").await;
    let token = stage
        .ok("token create bank --role operator --namespace bank")
        .await;
    let reference = stage.client.agent("shop-bot").await.unwrap().spec.env["KEY"].clone();
    let spec = json!({"name": "bank-job", "command": "env", "env": {"KEY": reference}});
    let spec = serde_json::from_value(spec).unwrap();
    let refused = stage.cluster.client_as(0, &token).deploy_agent(&spec).await;
    assert_eq!(refused.unwrap_err().status(), Some(403));
}
