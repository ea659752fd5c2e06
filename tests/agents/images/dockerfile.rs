//! `quorate deploy` with a Dockerfile, from `docker build` to a URL.

use std::{
    env, fs,
    os::unix::fs::{PermissionsExt, symlink},
};

use quorate::dev::docker::docker;
use quorate_model::{BundleId, digest};
use serde_json::{Value, json};

use super::{Fixture, tags};
use crate::support::ports::Ports;

impl Fixture {
    /// Waits until the agent `site` serves this page through the gateway.
    async fn serves(&self, token: &str, page: &str) {
        let url = format!("http://127.0.0.1:{}/site/", self.stage.cluster.gateway_port(0));
        let http = reqwest::Client::builder().no_proxy().build().unwrap();
        let is_served = async || match http.get(&url).bearer_auth(token).send().await {
            Ok(response) => response.text().await.is_ok_and(|text| text == page),
            Err(_) => false,
        };
        self.stage.cluster.eventually(page, is_served).await;
    }

    async fn upload(&self, content: &[u8]) -> BundleId {
        let (path, blob) = (
            self.stage.cluster.dir.path().join("upload"),
            digest::of(content).unwrap(),
        );
        fs::write(&path, content).unwrap();
        self.stage
            .client
            .upload_bundle(&path, blob, |_| {})
            .await
            .unwrap();
        BundleId(blob.id)
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs root, Docker"]
async fn a_dockerfile_is_deployed_without_a_registry() {
    let (mut fixture, ports) = (Fixture::new().await, Ports::take(1));
    fixture.stage.program = crate::deploy::laptop::without_proc("default");
    let Fixture { stage, label, image } = &fixture;
    let project = stage.cluster.bundle().join("site");
    fs::create_dir(&project).unwrap();
    fs::copy("/bin/busybox", project.join("busybox")).unwrap();
    let write = |name: &str, text: &str| fs::write(project.join(name), text).unwrap();
    // The command works only as root, and only in its directory.
    let dockerfile = format!(
        r#"FROM scratch
LABEL {label}
COPY busybox /bin/
RUN ["/bin/busybox", "--install", "-s", "/bin"]
WORKDIR /app
EXPOSE {}
CMD ["busybox", "sh", "-c", "busybox cp page index.html && exec busybox httpd -f -p $PORT"]
COPY page .
"#,
        ports.first
    );
    write("Dockerfile", &dockerfile);
    write("page", "first");
    let deploy = async || {
        let mut command = stage.command("deploy site --expose http -o json");
        let output = command.env("XDG_CACHE_HOME", stage.cluster.dir.path()).output();
        let output = output.await.unwrap();
        match serde_json::from_slice::<Value>(&output.stdout) {
            Ok(result) if output.status.success() => Ok(result),
            _ => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
        }
    };
    let policy = format!("--engine local --max 3 --network host --label {label} --allow *");
    stage.ok(&format!("pool images {policy}")).await;
    assert!(deploy().await.unwrap_err().contains("--uploads"));
    stage.ok("pool images --uploads as-image-user").await;

    let token = stage.ok("token create caller --agent *").await.trim().to_owned();
    assert!(deploy().await.unwrap()["uploaded_bytes"].as_u64() > Some(500_000));
    fixture.serves(&token, "first").await;
    let again = deploy().await.unwrap();
    assert_eq!(
        (&again["changed"], &again["uploaded_bytes"]),
        (&json!(false), &json!(0))
    );
    let first = stage.client.agent("site").await.unwrap().spec;
    let first = first.image_upload.as_ref().unwrap().config.to_string();

    // The agent keeps its Dockerfile although the project now has a command.
    write("main.py", "");
    write("page", "second");
    assert!(deploy().await.unwrap()["uploaded_bytes"].as_u64() < Some(10_000));
    fixture.serves(&token, "second").await;

    write("page", "third");
    write("quorate.toml", "release = 'false'");
    let said = deploy().await.unwrap_err();
    assert!(said.contains("no agent was changed"), "{said}");
    fixture.serves(&token, "second").await;
    // The image of the failed release is unused now, but must stay in the cache of `docker build`.
    write("quorate.toml", "release = 'grep third page'");
    deploy().await.unwrap();
    fixture.serves(&token, "third").await;
    assert_eq!(deploy().await.unwrap()["changed"], false);

    write("Dockerfile", &format!("{dockerfile}COPY absent /\n"));
    let said = deploy().await.unwrap_err();
    assert!(
        said.contains("absent") && said.contains("`docker build` has failed"),
        "{said}"
    );

    // This layer does not match the configuration, and asks for the name of another image.
    let (agent, before) = (stage.running("site").await, tags(image));
    let config = json!({"os": "linux", "RepoTags": [image], "rootfs": {"type": "layers", "diff_ids": [format!("sha256:{first}")]}});
    let config = fixture.upload(config.to_string().as_bytes()).await;
    let mut spec = json!(agent.spec);
    spec["image_upload"] = json!({"config": config, "layers": [fixture.upload(&[0; 1024]).await]});
    spec["image_digest"] = json!(format!("sha256:{config}"));
    let (code, said) = fixture.deploy(spec).await;
    assert!(
        code == Some(1) && said.contains("a layer may be damaged"),
        "{said}"
    );
    assert_eq!(
        stage.running("site").await.replicas[0].epoch,
        agent.replicas[0].epoch
    );
    assert_eq!(tags(image), before);

    // The engine no longer has the first image, so the rollback loads its layers from the managers.
    let uploads = tags("upload.invalid/image");
    let line = uploads.lines().find(|line| line.contains(&first)).unwrap();
    let is_removed = async || docker(&["rmi", line.split_once(' ').unwrap().1]).is_ok();
    stage
        .cluster
        .eventually("the first image is unused", is_removed)
        .await;
    stage.ok("agent rollback site --to 1 --wait").await;
    fixture.serves(&token, "first").await;
    assert!(tags("upload.invalid/image").contains(&first));
}

/// The real `docker`, made to behave like a snap on an s390x machine: it cannot write to hidden directories, and its images are marked
/// as s390x unless the build has `--platform`.
const FOREIGN_SNAP: &str = r#"#!/bin/sh
PATH=${PATH#*:}
unset DOCKER_DEFAULT_PLATFORM
mkdir -p ~/snap/docker/common
case "$* $(readlink /proc/$$/fd/1)" in
    version*) echo s390x ;;
    */.cache/*) echo permission denied >&2; exit 1 ;;
    build*--platform*) : > ~/edit; docker "$@" ;;
    build*) echo 's/"architecture":"a..64"/"architecture":"s390x"/' > ~/edit; docker "$@" ;;
    save*) docker "$@" | LC_ALL=C sed -f ~/edit ;;
esac
"#;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn an_image_is_built_for_the_clusters_architecture() {
    let fixture = Fixture::new().await;
    let Fixture { stage, label, .. } = &fixture;
    let (home, project) = (stage.cluster.dir.path(), stage.cluster.bundle().join("site"));
    fs::create_dir(home.join("bin")).unwrap();
    fs::write(home.join("bin/snap"), FOREIGN_SNAP).unwrap();
    fs::set_permissions(home.join("bin/snap"), fs::Permissions::from_mode(0o755)).unwrap();
    symlink("snap", home.join("bin/docker")).unwrap();
    fs::create_dir(&project).unwrap();
    fs::copy("/bin/busybox", project.join("busybox")).unwrap();
    let policy = format!("--engine local --max 3 --network host --label {label} --uploads as-image-user");
    stage.ok(&format!("pool images {policy}")).await;
    let program = r#"CMD ["/busybox", "sleep", "999"]"#;
    fs::write(
        project.join("Dockerfile"),
        format!("FROM scratch\nLABEL {label}\nCOPY busybox /\n{program}\n"),
    )
    .unwrap();
    let deploy = async |platform: &str| {
        let mut command = stage.command("deploy site");
        command.env(
            "PATH",
            format!("{}/bin:{}", home.display(), env::var("PATH").unwrap()),
        );
        command
            .env("HOME", home)
            .env("XDG_CACHE_HOME", home.join(".cache"));
        let output = command
            .env("DOCKER_DEFAULT_PLATFORM", platform)
            .output()
            .await
            .unwrap();
        (
            output.status.success(),
            String::from_utf8_lossy(&output.stderr).into_owned(),
        )
    };

    let (succeeded, said) = deploy("linux/s390x").await;
    assert!(
        !succeeded && said.contains("built for s390x") && said.contains("DOCKER_DEFAULT_PLATFORM"),
        "{said}"
    );
    assert!(stage.client.agent("site").await.is_err());
    let (succeeded, said) = deploy("").await;
    assert!(succeeded, "{said}");
    stage.running("site").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs root, Docker"]
async fn an_image_gets_no_credentials_from_its_context() {
    let fixture = Fixture::new().await;
    let Fixture { stage, label, .. } = &fixture;
    let project = stage.cluster.bundle().join("site");
    fs::create_dir(&project).unwrap();
    fs::copy("/bin/busybox", project.join("busybox")).unwrap();
    let write = |name: &str, text: &str| fs::write(project.join(name), text).unwrap();
    let token = fs::read_to_string(stage.cluster.bundle().join("admin.token")).unwrap();
    let dockerfile = format!(
        "FROM scratch\nLABEL {label}\nCOPY . /app/\nRUN [\"/app/busybox\", \"ls\", \"-A\", \"/app\"]\nCMD [\"/app/busybox\"]\n"
    );
    write("Dockerfile", &dockerfile);
    write(".dockerignore", "*.md\n");
    write("notes.md", &format!("The token is {token}"));
    write(".env", "PASSWORD=hunter2\n");
    write("ci", &token);
    let policy = format!("--engine local --max 1 --network host --label {label} --uploads as-image-user");
    stage.ok(&format!("pool images {policy}")).await;
    let deploy = async || {
        let mut command = stage.command("deploy site --no-wait");
        let output = command.env("XDG_CACHE_HOME", stage.cluster.dir.path()).output();
        let output = output.await.unwrap();
        (output.status.code(), String::from_utf8(output.stderr).unwrap())
    };

    let (code, said) = deploy().await;
    assert_eq!(code, Some(0), "{said}");
    for words in [
        "\nDockerfile\nbusybox\n",
        "credentials: ci;",
        "`--env-file site/.env`",
    ] {
        assert!(said.contains(words), "{words}: {said}");
    }
    write(".dockerignore", "");
    let (code, said) = deploy().await;
    assert!(
        code == Some(2) && said.contains("\"/app/notes.md\" (layer"),
        "{said}"
    );
    write(".dockerignore", "*.md\n");
    write("Dockerfile", &format!("{dockerfile}ENV TOKEN={token}"));
    let (code, said) = deploy().await;
    assert!(
        code == Some(2) && said.contains("configuration contains"),
        "{said}"
    );
}
