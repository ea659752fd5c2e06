//! With default settings, what a program writes into its image outlives its container.

use std::fs;

use quorate::dev::docker::docker;
use serde_json::json;

use super::{Fixture, volumes::Project};

impl Fixture {
    /// Waits until a command in an agent's first replica prints this text.
    async fn has(&self, agent: &str, command: &str, text: &str) {
        let line = format!("agent exec {agent} --replica 1 -- {command}");
        let has_it = async || self.stage.fed(&line, b"").await.stdout == text.as_bytes();
        self.stage
            .cluster
            .eventually(&format!("`{command}` prints {text:?}"), has_it)
            .await;
    }

    /// Waits until the latest save of an agent has this text.
    async fn has_saved(&self, agent: &str, text: &str) {
        let line = format!("agent checkpoint get {agent}");
        let has_it =
            async || String::from_utf8_lossy(&self.stage.fed(&line, b"").await.stdout).contains(text);
        self.stage
            .cluster
            .eventually(&format!("a save with {text:?}"), has_it)
            .await;
    }

    async fn container_of(&self, agent: &str) -> String {
        let id = self.stage.running(agent).await.replicas[0].container.unwrap();
        let found = self.stage.client.container(&id.to_string()).await.unwrap();
        found.name.to_string()
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn the_workdir_of_a_dockerfile_outlives_updates_moves_and_its_container() {
    let (project, fixture) = Project::start().await;
    let (stage, name) = (&fixture.stage, &project.name);
    // Its user may write to one file and one directory, but not to the `WORKDIR` itself.
    let dockerfile = format!(
        r#"FROM scratch
LABEL {}
COPY busybox /bin/
RUN ["/bin/busybox", "--install", "-s", "/bin"]
WORKDIR /app
RUN echo shipped > orders.json && mkdir uploads && chown 1000 orders.json uploads && touch private && chmod 600 private
COPY code .
USER 1000
CMD ["sh", "-c", "echo $WORD >> orders.json; mkdir -p uploads/$WORD; exec sleep 1000"]"#,
        fixture.label
    );
    project.write("Dockerfile", &dockerfile);
    project.write("quorate.toml", "update = { settle_seconds = 1 }");
    for word in ["one", "two"] {
        project.write("code", &format!("code {word}\n"));
        stage.ok(&format!("deploy {name} --env WORD={word}")).await;
    }
    let mut expected = "code two\nshipped\none\ntwo\n".to_owned();
    let mut has_started = async |again: &str| {
        expected.push_str(again);
        fixture.has(name, "cat code orders.json", &expected).await;
        fixture.has_saved(name, &expected["code two\n".len()..]).await;
    };
    has_started("").await;
    // The engine has created the directory for a runner that is not root.
    fixture
        .has(
            name,
            "echo ${QUORATE_WORK_DIR%/replicas/*}",
            "/var/lib/quorate/runner/agents\n",
        )
        .await;
    let save = stage.fed(&format!("agent checkpoint get {name}"), b"").await;
    assert!(!String::from_utf8_lossy(&save.stdout).contains("code two"));

    stage.ok(&format!("agent restart {name} --wait")).await;
    has_started("two\n").await;
    let container = fixture.container_of(name).await;
    stage.ok(&format!("container drain {container}")).await;
    has_started("two\n").await;
    docker(&["rm", "--force", &fixture.container_of(name).await]).unwrap();
    has_started("two\n").await;
    fixture.has(name, "ls uploads", "one\ntwo\n").await;

    stage
        .ok(&format!("agent rollback {name} --restore-data --wait"))
        .await;
    fixture
        .has(name, "cat code orders.json", "code one\nshipped\none\none\n")
        .await;
    fixture.has(name, "ls uploads", "one\n").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn the_volume_of_an_image_is_kept_for_an_agent_that_only_names_it() {
    let (project, fixture) = Project::start().await;
    let (stage, name) = (&fixture.stage, &project.name);
    let dockerfile = fs::read_to_string(project.dir.join("Dockerfile")).unwrap();
    // Each process runs as another user.
    let dockerfile = dockerfile.replace("VOLUME", "RUN mkdir -m 777 data\nVOLUME");
    let several = format!("{name}-several");
    for word in ["one", "two"] {
        let image = format!("{name}:{word}");
        project.write("Dockerfile", &format!("{dockerfile}\nENV WORD={word}"));
        docker(&["build", "--quiet", "--tag", &image, project.dir.to_str().unwrap()]).unwrap();
        for (name, replicas) in [(name, 1), (&several, 2)] {
            let spec =
                json!({"name": name, "image": image, "replicas": replicas, "update": {"settle_seconds": 1}});
            project.write("agent.json", &spec.to_string());
            stage
                .ok(&format!("apply -f {}/agent.json --wait=2m", project.name))
                .await;
        }
    }
    fixture.has(name, "cat data/a.db", "one\ntwo\n").await;
    stage.ok(&format!("agent exec {name} -- mkdir data/made")).await;
    stage.ok(&format!("agent restart {name} --wait")).await;
    stage
        .ok(&format!("agent exec {name} -- cp data/a.db data/made"))
        .await;
    fixture.has(name, "cat data/made/a.db", "one\ntwo\ntwo\n").await;
    fixture.has(&several, "cat data/a.db", "one\ntwo\n").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_pool_keeps_a_container_that_dies_while_its_replica_stops() {
    let (project, fixture) = Project::start().await;
    let (stage, name) = (&fixture.stage, &project.name);
    let dockerfile = fs::read_to_string(project.dir.join("Dockerfile")).unwrap();
    let program = "trap 'echo last > order; echo stopping' TERM; while :; do sleep 1 & wait; done";
    project.write(
        "Dockerfile",
        &format!("{dockerfile}\nCMD [\"sh\", \"-c\", {program:?}]"),
    );
    project.write("quorate.toml", "stop_grace_seconds = 600");
    stage.ok(&format!("deploy {name}")).await;
    let container = fixture.container_of(name).await;
    stage.ok(&format!("agent stop {name}")).await;
    fixture.prints(name, "stopping").await;
    docker(&["kill", &container]).unwrap();

    let kept = format!("{container}-unsaved");
    let is_kept = async || fixture.containers().contains(&kept);
    stage.cluster.eventually("the container is kept", is_kept).await;
    let copy = project.dir.join("order");
    docker(&["cp", &format!("{kept}:/app/order"), copy.to_str().unwrap()]).unwrap();
    assert_eq!(fs::read_to_string(copy).unwrap(), "last\n");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_kept_database_gets_the_release_command_and_outlasts_a_choice_for_the_image() {
    let (project, fixture) = Project::start().await;
    let (stage, name) = (&fixture.stage, &project.name);
    let dockerfile = fs::read_to_string(project.dir.join("Dockerfile")).unwrap();
    let dockerfile = dockerfile.replace("VOLUME /app/data", "COPY data data");
    project.write("Dockerfile", &format!("{dockerfile}\nCMD [\"sleep\", \"1000\"]"));
    project.write("data/a.db", "SQLite format 3\0 first\n");
    project.write("data/prices", "1\n");
    project.write("quorate.toml", "update = { settle_seconds = 1 }");
    stage.ok(&format!("deploy {name}")).await;
    for file in ["a.db", "prices"] {
        let line = format!("agent exec -i {name} -- tee -a data/{file}");
        assert!(stage.fed(&line, b"live\n").await.status.success());
    }

    // The laptop's database is migrated already, so the command changes nothing in the job.
    project.write("data/a.db", "SQLite format 3\0 migrated\n");
    project.write("data/prices", "2\n");
    project.write(
        "quorate.toml",
        "update = { settle_seconds = 1 }\nrelease = 'grep -q migrated data/a.db || echo migrated >> data/a.db'",
    );
    stage.ok(&format!("deploy {name} --prefer-bundle data")).await;
    let expected = "2\nSQLite format 3\0 first\nlive\nmigrated\n";
    fixture.has(name, "cat data/prices data/a.db", expected).await;
    let again = stage.ok(&format!("deploy {name} -o json")).await;
    assert!(again.contains(r#""changed": false"#), "{again}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn an_update_does_not_delete_files_outside_the_workdir_unasked() {
    let (project, fixture) = Project::start().await;
    let (stage, name) = (&fixture.stage, &project.name);
    let dockerfile = fs::read_to_string(project.dir.join("Dockerfile")).unwrap();
    // The `find` of BusyBox compares whole seconds.
    let program = "sleep 1; mkdir -p /uploads; for at in /app /app/data /etc /uploads; do echo 1 > $at/photo; done; \
        echo written; exec sleep 1000";
    let dockerfile = format!("{dockerfile}\nCMD [\"sh\", \"-c\", {program:?}]");
    project.write("Dockerfile", &dockerfile);
    project.write("quorate.toml", "update = { settle_seconds = 1 }");
    stage.ok(&format!("deploy {name}")).await;
    fixture.prints(name, "written").await;

    project.write("Dockerfile", &format!("{dockerfile}\nENV BUILD=2"));
    stage
        .fails(&format!("deploy {name}"), 1, "has written: /uploads/photo\n")
        .await;
    project.write(
        "quorate.toml",
        "update = { settle_seconds = 1 }\nfiles = { exclude = ['/uploads'] }",
    );
    stage.ok(&format!("deploy {name}")).await;
}
