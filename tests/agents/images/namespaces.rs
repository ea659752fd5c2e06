//! A scoped token deploys images, and namespaces share no container.

use std::{ffi::OsStr, fs, process::Stdio};

use quorate::dev::docker::docker;
use tokio::process::Command;

use super::volumes::Project;
use crate::stage::Stage;

/// A namespace and its operator.
struct Team<'a> {
    stage: &'a Stage,
    name: &'a str,
}

impl<'a> Team<'a> {
    async fn create(stage: &'a Stage, name: &'a str) -> Self {
        stage.ok(&format!("namespace create {name}")).await;
        let line = format!("token create {name} --role operator --namespace {name}");
        let token = stage.ok(&line).await;
        fs::write(stage.cluster.bundle().join(format!("{name}.token")), token).unwrap();
        Self { stage, name }
    }

    /// Runs a command line with the team's token and prefix, and returns its standard output.
    async fn ok(&self, line: &str) -> String {
        let as_admin = self.stage.command(&format!("--namespace {} {line}", self.name));
        let (as_admin, token) = (as_admin.as_std(), format!("{}.token", self.name));
        let args = as_admin.get_args().map(|arg| match arg == "admin.token" {
            true => OsStr::new(&token),
            false => arg,
        });
        let mut command = Command::new(as_admin.get_program());
        command
            .args(args)
            .env("XDG_CACHE_HOME", self.stage.cluster.dir.path())
            .current_dir(self.stage.cluster.bundle())
            .stdin(Stdio::null())
            .kill_on_drop(true);
        let output = command.output().await.unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        // A scoped token cannot run this command.
        for note in String::from_utf8_lossy(&output.stderr).lines() {
            assert!(
                !note.contains("pool projects") || note.contains("an admin"),
                "{note}"
            );
        }
        String::from_utf8(output.stdout).unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn scoped_tokens_deploy_images_into_containers_and_volumes_of_their_own() {
    let (project, fixture) = Project::start().await;
    let (stage, name) = (&fixture.stage, &project.name);
    let teams = [
        Team::create(stage, "shop").await,
        Team::create(stage, "bank").await,
    ];

    // The second team uploads the layers that the first one has stored.
    for team in &teams {
        team.ok(&format!("deploy {name} --env WORD={}", team.name)).await;
        let agent = format!("{}-{name}", team.name);
        fixture.prints(&agent, &format!("has {}", team.name)).await;
        team.ok(&format!("agent rm {name} --yes")).await;
    }

    let image = format!("{name}:1");
    docker(&["build", "--quiet", "--tag", &image, project.dir.to_str().unwrap()]).unwrap();
    for team in &teams {
        let web = format!(
            "image: '{image}', environment: [WORD={}], volumes: ['data:/app/data']",
            team.name
        );
        let compose = format!("services: {{web: {{{web}}}}}\nvolumes: {{data: {{}}}}");
        project.write("compose.yaml", &compose);
        team.ok(&format!("apply -f {name}/compose.yaml --wait=2m")).await;
        let agent = format!("{}-{name}-web", team.name);
        fixture.prints(&agent, &format!("has {}", team.name)).await;
    }

    let mut containers = Vec::new();
    for (team, agent) in [(&teams[0], "one"), (&teams[1], "one"), (&teams[0], "two")] {
        let spec = serde_json::json!({"name": agent, "image": fixture.image});
        project.write("agent.json", &spec.to_string());
        team.ok(&format!("agent deploy --wait -f {name}/agent.json"))
            .await;
        let running = stage.running(&format!("{}-{agent}", team.name)).await;
        containers.push(running.container_name.unwrap().to_string());
    }
    assert_ne!(containers[0], containers[1]);
    assert_eq!(containers[0], containers[2]);
    let listed = teams[0].ok("container ls").await;
    assert!(
        listed.contains(&containers[0]) && !listed.contains(&containers[1]),
        "{listed}"
    );
}
