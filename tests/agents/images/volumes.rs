//! An update keeps the data of services and Dockerfiles or is refused, and replicas do not share that data by accident.

use std::{fs, path::PathBuf};

use quorate::dev::docker::docker;

use super::Fixture;

/// A project whose image has the `VOLUME` /app/data. Its volumes have its name in theirs, and are removed afterwards.
pub(super) struct Project {
    pub(super) name: String,
    pub(super) dir: PathBuf,
}

impl Drop for Project {
    fn drop(&mut self) {
        let listed = docker(&[
            "volume",
            "ls",
            "--quiet",
            "--filter",
            &format!("name={}", self.name),
        ]);
        for volume in listed.unwrap_or_default().lines() {
            let _ = docker(&["volume", "rm", volume]);
        }
    }
}

impl Project {
    /// It comes first, so that it is dropped after the containers are removed.
    pub(super) async fn start() -> (Self, Fixture) {
        let (fixture, name) = (Fixture::new().await, format!("p{:08x}", rand::random::<u32>()));
        let Fixture { stage, label, .. } = &fixture;
        let policy = format!("--engine local --max 6 --network host --label {label} --allow *");
        stage
            .ok(&format!(
                "pool images {policy} --uploads as-image-user --grant image-user"
            ))
            .await;
        let dir = stage.cluster.bundle().join(&name);
        let project = Self { name, dir };
        project.write(
            "Dockerfile",
            &format!(
                r#"FROM scratch
LABEL {label}
COPY busybox /bin/
RUN ["/bin/busybox", "--install", "-s", "/bin"]
WORKDIR /app
VOLUME /app/data
CMD ["sh", "-c", "echo $WORD >> data/a.db; echo has $(cat data/a.db); exec sleep 1000"]"#
            ),
        );
        fs::copy("/bin/busybox", project.dir.join("busybox")).unwrap();
        (project, fixture)
    }

    pub(super) fn write(&self, name: &str, text: &str) {
        let path = self.dir.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn the_volume_of_a_dockerfile_outlives_its_image() {
    let (project, fixture) = Project::start().await;
    let (stage, name) = (&fixture.stage, &project.name);
    stage.ok(&format!("deploy {name} --env WORD=one")).await;
    stage
        .fails(&format!("agent scale {name} 2"), 4, "only one replica")
        .await;

    let dockerfile = fs::read_to_string(project.dir.join("Dockerfile")).unwrap();
    project.write("Dockerfile", &format!("{dockerfile}\nENV BUILD=2"));
    project.write("quorate.toml", "release = 'echo released >> data/a.db'");
    stage
        .ok(&format!("agent exec {name} -- cp data/a.db beside.db"))
        .await;
    stage.ok(&format!("deploy {name} --env WORD=two")).await;
    fixture.prints(name, "has one released two").await;
    assert_eq!(
        stage.ok(&format!("agent exec {name} -- cat beside.db")).await,
        "one\n"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_volume_goes_back_to_an_earlier_save() {
    let (project, fixture) = Project::start().await;
    let (stage, name) = (&fixture.stage, &project.name);
    project.write("quorate.toml", "update = { settle_seconds = 1 }");
    stage.ok(&format!("deploy {name} --env WORD=one")).await;
    stage.ok(&format!("deploy {name} --env WORD=two")).await;
    let exec = async |line: &str| stage.ok(&format!("agent exec {name} -- {line}")).await;
    exec("touch data/added").await;

    stage
        .ok(&format!("agent rollback {name} --restore-data --wait"))
        .await;
    fixture.prints(name, "has one one").await;
    assert_eq!(exec("ls -A data").await, "a.db\n");

    let listed = stage.ok(&format!("agent checkpoint ls {name} -o json")).await;
    let listed: serde_json::Value = serde_json::from_str(&listed).unwrap();
    let mut pairs = listed["items"].as_array().unwrap().windows(2);
    let replaced = &pairs.find(|pair| pair[1]["restored_from"].is_u64()).unwrap()[0]["version"];
    stage.ok(&format!("agent restore {name} --to {replaced}")).await;
    assert_eq!(exec("cat data/a.db data/added").await, "one\ntwo\none\n");

    // Only the first start after a restore overwrites the volume.
    stage.ok(&format!("agent restart {name} --wait")).await;
    fixture.prints(name, "has one two one one").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_restore_fails_and_keeps_a_volume_that_cannot_be_saved() {
    let (project, fixture) = Project::start().await;
    let (stage, name) = (&fixture.stage, &project.name);
    // The sparse file exceeds the size limit of a save. It appears when the program stops, so only the last save fails.
    let program = "trap 'truncate -s 100G data/huge; exit' TERM; touch data/a.db; sleep 1000 & wait";
    let dockerfile = fs::read_to_string(project.dir.join("Dockerfile")).unwrap();
    project.write(
        "Dockerfile",
        &format!("{dockerfile}\nCMD [\"sh\", \"-c\", {program:?}]"),
    );
    stage.ok(&format!("deploy {name}")).await;
    let is_saved = async || {
        let listed = stage.ok(&format!("agent checkpoint ls {name} -o json")).await;
        listed.contains(r#""version""#)
    };
    stage.cluster.eventually("a save", is_saved).await;

    let listed = stage.ok(&format!("agent checkpoint ls {name} -o json")).await;
    let listed: serde_json::Value = serde_json::from_str(&listed).unwrap();
    let restore = format!("agent restore {name} --to {}", listed["items"][0]["version"]);
    stage.fails(&restore, 1, "was not restored").await;
    let files = stage.ok(&format!("agent exec {name} -- ls data")).await;
    assert_eq!(files, "a.db\nhuge\n");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_service_keeps_its_data_and_is_not_scaled_onto_it() {
    let (project, fixture) = Project::start().await;
    let (stage, name) = (&fixture.stage, &project.name);
    let (image, web) = (format!("{name}:1"), format!("{name}-web"));
    docker(&["build", "--quiet", "--tag", &image, project.dir.to_str().unwrap()]).unwrap();
    let describe = |keys: &str| {
        let service = format!("image: '{image}', x-quorate: {{update: {{settle_seconds: 1}}}}, {keys}");
        project.write("compose.yaml", &format!("services: {{web: {{{service}}}}}"));
    };
    let apply = format!("apply -f {name}/compose.yaml --wait=2m");
    describe("scale: 2");
    stage.ok(&apply).await;

    for file in ["uploads/list", "src/page", "settings"] {
        project.write(file, "shipped\n");
    }
    let mounts = "volumes: ['./uploads:/uploads', './src:/src', './settings:/settings']";
    describe(&format!("environment: [WORD=one], {mounts}"));
    // The second replica has a database of its own.
    stage.ok(&format!("{apply} --discard-data")).await;
    stage
        .fails(&format!("agent scale {web} 2"), 4, "only one replica")
        .await;
    describe(&format!("environment: [WORD=one], scale: 2, {mounts}"));
    stage.fails(&apply, 4, "only one replica").await;

    let exec = async |line: &str| stage.ok(&format!("agent exec {web} -- {line}")).await;
    for target in ["/uploads/list", "/src/made", "/src/a.log", "/settings"] {
        exec(&format!("cp /app/data/a.db {target}")).await;
    }
    project.write("src/page", "edited\n");
    describe(&format!("environment: [WORD=two], {mounts}"));
    stage.ok(&apply).await;
    fixture.prints(&web, "has one two").await;
    assert_eq!(
        exec("cat /uploads/list /src/page /src/made /settings").await,
        "one\nedited\none\none\n"
    );

    describe(&format!("scale: 2, tmpfs: /app/data, {mounts}"));
    stage.fails(&apply, 4, "a.db in volume").await;
    stage
        .ok(&format!("{apply} --discard-data --separate-files"))
        .await;
    assert_eq!(exec("cat /uploads/list").await, "one\n");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_program_can_save_its_data_when_docker_stops_its_container() {
    let (project, fixture) = Project::start().await;
    let (stage, name) = (&fixture.stage, &project.name);
    let dockerfile = fs::read_to_string(project.dir.join("Dockerfile")).unwrap();
    let program =
        "trap 'echo saved >> data/a.db; exit' TERM; echo has $(cat data/a.db); while sleep 1; do :; done";
    project.write(
        "Dockerfile",
        &format!("{dockerfile}\nCMD [\"sh\", \"-c\", \"{program}\"]"),
    );
    stage.ok(&format!("deploy {name}")).await;
    fixture.prints(name, "has").await;
    for container in fixture.containers() {
        docker(&["stop", "--time", "100", &container]).unwrap();
    }
    fixture.prints(name, "has saved").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_volume_that_its_program_has_emptied_is_not_seeded_again() {
    let (project, fixture) = Project::start().await;
    let (stage, name) = (&fixture.stage, &project.name);
    let image = format!("{name}:1");
    docker(&["build", "--quiet", "--tag", &image, project.dir.to_str().unwrap()]).unwrap();
    project.write("uploads/list", "shipped\n");
    let apply = async |word: &str| {
        let keys = format!("environment: [WORD={word}], x-quorate: {{update: {{settle_seconds: 1}}}}");
        // A changed file replaces the container.
        project.write("settings", word);
        let mounts = "volumes: ['./uploads:/uploads', './settings:/settings:ro']";
        project.write(
            "compose.yaml",
            &format!("services: {{web: {{image: '{image}', {keys}, {mounts}}}}}"),
        );
        stage.ok(&format!("apply -f {name}/compose.yaml --wait=2m")).await;
    };
    let exec = async |line: &str| stage.ok(&format!("agent exec {name}-web -- {line}")).await;
    apply("one").await;
    assert_eq!(exec("cat /uploads/list").await, "shipped\n");
    exec("find /uploads -type f -exec rm {} +").await;
    apply("two").await;
    assert_eq!(exec("cat /settings").await, "two");
    assert_eq!(exec("ls -A /uploads").await, "");
    let volumes = docker(&["volume", "ls", "--quiet", "--filter", &format!("name={name}")]).unwrap();
    assert!(!volumes.contains("quorate-seeding."), "{volumes}");
}
