//! Tags that move, on the engine and in a real registry that requires a login.

use std::{fs, os::unix::fs::PermissionsExt, process::Stdio};

use data_encoding::BASE64;
use quorate::dev::docker::docker;
use serde_json::json;
use tokio::{net::TcpStream, process::Command};

use super::{Fixture, tags};
use crate::support::{ports::Ports, tools::installed};

const LOGIN: &str = "ann:secret-a";

/// The same for the registry, from `htpasswd -nbB -C 4`.
const HASHED_LOGIN: &str = "ann:$2y$04$gTwE1PO.eXEOsStBJzjUu.WnNENo0eG4oDxMqcss4vUJUFdi6elhm";

impl Fixture {
    /// Builds an image whose default command prints `word`, and works only in its `WORKDIR`.
    fn build(&self, tag: &str, word: &str) {
        let dir = tempfile::tempdir().unwrap();
        let script = format!("echo {word} $(busybox df -m /dev/shm); exec busybox sleep 1000");
        let (base, label) = (self.stage.image(), &self.label);
        let dockerfile =
            format!("FROM {base}\nLABEL {label}\nWORKDIR /app\nCMD [\"sh\", \"./start\"]\nCOPY start .\n");
        fs::write(dir.path().join("start"), script).unwrap();
        fs::set_permissions(dir.path().join("start"), fs::Permissions::from_mode(0o644)).unwrap();
        fs::write(dir.path().join("Dockerfile"), dockerfile).unwrap();
        docker(&["build", "--quiet", "--tag", tag, dir.path().to_str().unwrap()]).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_rebuilt_local_tag_is_deployed_and_runs_in_its_workdir() {
    let fixture = Fixture::new().await;
    let Fixture { stage, label, image } = &fixture;
    let tag = format!("{image}:1");
    let policy = format!("--engine local --max 2 --network host --label {label} --allow {tag}");
    stage.ok(&format!("pool images {policy} --shm-size 200MiB")).await;
    let project = stage.cluster.bundle().join("site");
    fs::create_dir(&project).unwrap();
    fs::write(project.join("notes"), "").unwrap();
    let deploy = format!("deploy site --image {tag}");
    fixture.build(&tag, "first");
    stage.ok(&deploy).await;
    fixture.prints("site", "shm 200 ").await;
    assert!(stage.ok(&deploy).await.contains("unchanged"));

    fixture.build(&tag, "second");
    // Only a deploy resolves the tag, and a caller cannot get around the policy with a digest.
    let digest = async || {
        stage
            .client
            .agent("site")
            .await
            .unwrap()
            .spec
            .image_digest
            .clone()
    };
    let first = digest().await;
    stage.ok("agent update site --label team=a").await;
    assert_eq!(digest().await, first);
    let other = docker(&["inspect", "--format={{.Id}}", image]).unwrap();
    let tried = format!("agent update site --set image_digest={other} --dry-run -o json");
    assert!(!stage.ok(&tried).await.contains(&other));
    stage.ok(&deploy).await;
    fixture.prints("site", "second").await;
    stage.ok("agent rollback site --wait").await;
    fixture.prints("site", "first").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_private_registry_gets_its_login_and_its_images_are_removed_again() {
    let (fixture, ports) = (Fixture::new().await, Ports::take(1));
    let Fixture { stage, label, .. } = &fixture;
    let (dir, host) = (stage.cluster.dir.path(), format!("127.0.0.1:{}", ports.first));
    let settings = json!({
        "version": "0.1",
        "http": {"addr": host},
        "storage": {"filesystem": {"rootdirectory": dir.join("registry")}},
        "auth": {"htpasswd": {"realm": "test", "path": dir.join("htpasswd")}},
    });
    let client = json!({"auths": {&host: {"auth": BASE64.encode(LOGIN.as_bytes())}}});
    fs::write(dir.join("htpasswd"), HASHED_LOGIN).unwrap();
    fs::write(dir.join("registry.yml"), settings.to_string()).unwrap();
    fs::write(dir.join("config.json"), client.to_string()).unwrap();
    let mut registry = Command::new(installed("registry/bin/docker-registry"));
    registry
        .arg("serve")
        .arg(dir.join("registry.yml"))
        .kill_on_drop(true);
    let mut registry = registry
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let listens = async || TcpStream::connect(&host).await.is_ok();
    stage.cluster.eventually("the registry listens", listens).await;
    let repository = format!("{host}/app");
    let push = |word: &str| {
        fixture.build(&repository, word);
        docker(&["--config", dir.to_str().unwrap(), "push", &repository]).unwrap();
        docker(&["rmi", &repository]).unwrap();
    };
    push("first");

    for (name, login) in [("right", LOGIN), ("wrong", "bob:other")] {
        let stored = stage.fed(&format!("secret put {name}"), login.as_bytes()).await;
        assert!(stored.status.success(), "{stored:?}");
    }
    let policy = format!("--engine local --max 3 --network host --label {label} --allow {host}/*");
    let logins = "--registry-secret wrong --registry-login other.example=right";
    stage.ok(&format!("pool images {policy} {logins}")).await;
    let spec = json!({"name": "web", "image": repository, "update": {"settle": "1s"}});
    let (code, said) = fixture.deploy(spec.clone()).await;
    assert!(code == Some(1) && said.contains("requires a login"), "{said}");
    stage
        .ok(&format!("pool images --registry-login {host}=right"))
        .await;
    fixture.prints("web", "first").await;

    let apply = async || {
        let output = stage.fed("apply --wait -f -", spec.to_string().as_bytes()).await;
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    assert!(apply().await.contains("unchanged"));
    push("second");
    assert!(apply().await.contains("updated"));
    fixture.prints("web", "second").await;
    assert!(apply().await.contains("unchanged"));

    // Without the registry, a deploy must not look as if it had the newest image.
    registry.kill().await.unwrap();
    let output = stage.fed("apply -f -", spec.to_string().as_bytes()).await;
    let is_reported = String::from_utf8_lossy(&output.stderr).contains("could look up the tag");
    assert!(output.status.code() == Some(4) && is_reported, "{output:?}");
    stage.ok("agent update web --label tier=web").await;
    let update = format!("agent update web --set image_digest=sha256:{}", "0".repeat(64));
    stage.fails(&update, 4, "cannot verify").await;

    assert!(tags(&repository).contains(":quorate-"));
    stage.ok("agent rm web --yes").await;
    let is_clean = async || tags(&repository).is_empty();
    stage.cluster.eventually("the images are removed", is_clean).await;
}
