//! `quorate apply` and `quorate diff` with a Compose file on the real engine, and with an agent that has bundles.

use std::{fs, path::Path};

use quorate::dev::docker::docker;
use quorate_archive::Packer;
use quorate_model::{BundleId, MAX_BUNDLE_BYTES, SecretVariable, digest};
use serde_json::json;

use crate::{stage::Stage, support::Cluster};

const COMPOSE: &str = r#"
services:
  web:
    image: ${IMAGE:?}
    command: [sh, -c, 'echo "$$GREETING, $$WHO"; : > $$HOME/ready; exec busybox sleep 1000']
    env_file: web.env
    environment:
      WHO: ${WHO:-world}
    user: app
    healthcheck:
      test: test -e $$HOME/ready
    volumes: [./web.env:/web.env]
    deploy:
      resources: {limits: {memory: 64M}}
    x-quorate:
      update: {settle_seconds: 1}
"#;

/// A cluster that creates containers with `label`, which are removed afterwards.
struct Fixture {
    stage: Stage,
    label: String,
}

impl Drop for Fixture {
    fn drop(&mut self) {
        // The pool would replace its containers.
        (0..3).for_each(|at| self.stage.cluster.kill(at));
        let filter = format!("label={}", self.label);
        let listed = docker(&["ps", "--all", "--quiet", "--filter", &filter]);
        for id in listed.unwrap_or_default().lines() {
            let _ = docker(&["rm", "--force", "--volumes", id]);
        }
    }
}

/// The output of a `quorate diff` that finds differences.
async fn differences(stage: &Stage, options: &str) -> String {
    let output = stage.fed(&format!("diff {options}"), b"").await;
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_compose_service_runs_in_its_image_and_follows_its_file() {
    let label = format!("test={:016x}", rand::random::<u64>());
    let binary = Path::new(env!("CARGO_MANIFEST_DIR")).join("target/static/quorate");
    let managers = Cluster::of(3)
        .set("adoption.enabled", true)
        .set("adoption.binary", binary.display())
        .set("adoption.selector", &label);
    let stage = Stage::of(managers).await;
    let Fixture { stage, label } = &Fixture { stage, label };
    let (image, project) = (stage.image(), stage.cluster.bundle().join("shop"));
    stage.ok("engine add local unix:///var/run/docker.sock").await;
    let policy = format!("--engine local --max 1 --network host --label {label} --allow {image}");
    stage.ok(&format!("pool images {policy}")).await;
    fs::create_dir(&project).unwrap();
    for (name, text) in [
        ("compose.yaml", COMPOSE.to_owned()),
        (".env", format!("IMAGE={image}\n")),
        ("other.env", format!("IMAGE={image}\nWHO='$you'\n")),
        (
            "web.env",
            "\u{feff}export GREETING=\"hello\" # note\r\n".to_owned(),
        ),
    ] {
        fs::write(project.join(name), text).unwrap();
    }
    let prints = async |line: &str| {
        let printed = async || stage.ok("agent logs shop-web").await.contains(line);
        stage.cluster.eventually(line, printed).await;
    };

    stage
        .fails("agent deploy -f shop/compose.yaml", 2, "quorate apply")
        .await;
    stage
        .fails("apply -f shop/compose.yaml", 2, "--grant image-user")
        .await;
    stage.fails("agent get shop-web", 3, "shop-web").await;
    let first = "-f shop/compose.yaml --ignore-unsupported";
    stage.ok(&format!("apply {first} --wait")).await;
    prints("hello, world").await;
    assert_eq!(stage.ok(&format!("diff {first}")).await, "");

    let second = format!("{first} --env-file shop/other.env");
    let expected = "agent shop-web\n- env.WHO: \"world\"\n+ env.WHO: \"quorate-secret:shop-web.";
    let found = differences(stage, &second).await;
    assert!(
        found.starts_with(expected) && found.lines().count() == 3,
        "{found}"
    );
    stage.ok(&format!("apply {second} --wait")).await;
    prints("hello, $you").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn apply_and_update_keep_uploaded_code_unless_told_otherwise() {
    let stage = Stage::with_processes(&[]).await;
    let write = |name: &str, text: &[u8]| fs::write(stage.cluster.bundle().join(name), text).unwrap();
    let archive = Packer::new(Vec::new(), MAX_BUNDLE_BYTES).finish().unwrap();
    write("code", &archive);
    let (path, blob) = (
        stage.cluster.bundle().join("code"),
        digest::of(&*archive).unwrap(),
    );
    stage.client.upload_bundle(&path, blob, |_| {}).await.unwrap();
    let bundles = json!({"code": BundleId(blob.id), "dependencies": BundleId(blob.id)});
    let fields = json!({"bundles": bundles, "constraints": "platform/arch=x86_64"});
    stage.deploy("app", "true", fields).await;
    let spec = async || stage.client.agent("app").await.unwrap().spec;
    let deployed = spec().await;

    write(
        "app.yaml",
        b"{name: app, command: [sh, -c, 'true'], replicas: '${COUNT:-1}'}",
    );
    write("two.env", b"COUNT=2");
    assert_eq!(stage.ok("diff -f app.yaml --interpolate").await, "");
    stage
        .fails("apply -f app.yaml --env-file two.env", 2, "--interpolate")
        .await;
    stage
        .ok("apply -f app.yaml --env-file two.env --interpolate")
        .await;
    stage.ok("agent update app --env-file two.env --state-dir").await;
    let changed = spec().await;
    assert_eq!(changed.replicas, 2);
    assert!(
        SecretVariable::parse(&changed.env["COUNT"])
            .unwrap()
            .has_value("2")
    );
    assert!(changed.has_state_dir());
    assert_eq!(
        (&changed.bundles, &changed.constraints),
        (&deployed.bundles, &deployed.constraints)
    );

    write("app.yaml", b"{name: app, command: sh, bundles: null}");
    assert!(
        differences(&stage, "-f app.yaml")
            .await
            .contains("- bundles.code")
    );
    stage.ok("agent update app --set bundles=null").await;
    assert_eq!(spec().await.bundles, None);
}
