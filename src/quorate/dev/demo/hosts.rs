//! Where the demonstration's agent runs: Docker containers, or runner processes.

use std::{
    io,
    path::{Path, PathBuf},
};

use super::{
    python::Python,
    stage::{AddedRunner, Stage},
};
use crate::{dev::docker, task::run_blocking};

/// What containers of a demonstration carry, with its process id.
const LABEL: &str = "quorate.demo";

/// What the agent can run on.
pub(super) enum Hosts {
    Docker {
        work: PathBuf,
        image: Option<String>,
        containers: Vec<String>,
    },
    /// The two runners of `quorate dev`, and those that the demo has added.
    Processes { added: Vec<AddedRunner> },
}

impl Hosts {
    pub fn docker(work: &Path) -> Self {
        Self::Docker {
            work: work.to_owned(),
            image: None,
            containers: Vec::new(),
        }
    }

    pub fn processes() -> Self {
        Self::Processes { added: Vec::new() }
    }

    /// Starts the first two hosts, and returns their names in the cluster. Containers get a copy of `python`.
    pub fn start(&mut self, stage: &Stage, python: Option<&Python>) -> io::Result<Vec<String>> {
        let Self::Docker { work, image, .. } = self else {
            return Ok(vec!["runner-1".into(), "runner-2".into()]);
        };
        remove_left_over()?;
        // A Python that cannot be copied must not end the demo. `can_run` finds that it is missing.
        let files = python
            .and_then(|python| python.image_files().ok())
            .unwrap_or_default();
        docker::make_image_with(&std::env::current_exe()?, &files, &image_tag(), work)?;
        *image = Some(image_tag());
        Ok(vec![self.add(stage)?, self.add(stage)?])
    }

    /// Starts one more host, and returns its name in the cluster.
    pub fn add(&mut self, stage: &Stage) -> io::Result<String> {
        match self {
            Self::Docker { containers, .. } => {
                let name = format!("quorate-demo-{}-{}", std::process::id(), containers.len() + 1);
                // It is recorded first, because a container that fails to start must be removed too.
                containers.push(name.clone());
                run_container(stage, &name)?;
                println!("      started container {name}");
                Ok(name)
            }
            Self::Processes { added } => {
                let name = format!("runner-{}", added.len() + 3);
                added.push(stage.start_runner(&name)?);
                println!("      started {name}");
                Ok(name)
            }
        }
    }

    /// Whether this interpreter can load the guest book on these hosts.
    pub fn can_run(&self, python: &Python) -> bool {
        match self {
            Self::Docker { containers, .. } => containers.first().is_some_and(|name| {
                docker::docker(&[&["exec", name, &python.program][..], &Python::probe()].concat()).is_ok()
            }),
            Self::Processes { .. } => true,
        }
    }

    /// The program of the example agent, on these hosts.
    pub fn program(&self) -> io::Result<String> {
        match self {
            Self::Docker { .. } => Ok(docker::PROGRAM.into()),
            Self::Processes { .. } => Ok(std::env::current_exe()?.to_string_lossy().into_owned()),
        }
    }

    /// Kills one, with all in it.
    pub async fn kill(&self, name: &str, stage: &Stage) -> io::Result<()> {
        match self {
            Self::Docker { .. } => {
                // The guest book's visitor must keep writing up to the kill.
                let name = name.to_owned();
                run_blocking(move || docker::docker(&["kill", &name]).map(drop)).await?
            }
            Self::Processes { .. } => stage.kill(name),
        }
    }

    /// How a kill is done, for people.
    pub fn way(&self) -> &'static str {
        match self {
            Self::Docker { .. } => "docker kill",
            Self::Processes { .. } => "kill -9 of its runner",
        }
    }

    /// Removes the containers and their image, or stops the added runners.
    pub async fn remove(&mut self) {
        match self {
            Self::Docker {
                image, containers, ..
            } => {
                for name in containers.drain(..) {
                    tell(docker::docker(&["rm", "--force", "--volumes", &name]));
                }
                if let Some(image) = image.take() {
                    tell(docker::docker(&["rmi", "--force", &image]));
                }
            }
            Self::Processes { added } => {
                for runner in added.drain(..) {
                    runner.stop().await;
                }
            }
        }
    }
}

fn image_tag() -> String {
    format!("quorate-demo:{}", std::process::id())
}

fn run_container(stage: &Stage, name: &str) -> io::Result<()> {
    let (managers, token) = stage.for_runners()?;
    let label = format!("{LABEL}={}", std::process::id());
    let image = image_tag();
    let line = [
        &["run", "--detach", "--network", "host", "--name", name][..],
        &["--label", "quorate.enable=true", "--label", &label],
        &["--env", "QUORATE_JOIN_TOKEN", &image],
        &["runner", "--name", name, "--managers", &managers],
        &["--data-dir", "/data"],
    ];
    docker::docker_with(("QUORATE_JOIN_TOKEN", &token), &line.concat()).map(drop)
}

fn tell(removed: io::Result<String>) {
    if let Err(error) = removed {
        println!("{error}");
    }
}

/// Removes containers of demonstrations that were killed before they could do it.
fn remove_left_over() -> io::Result<()> {
    let format = format!("{{{{.ID}}}} {{{{.Label \"{LABEL}\"}}}}");
    let filter = format!("label={LABEL}");
    for line in docker::docker(&["ps", "--all", "--filter", &filter, "--format", &format])?.lines() {
        if let Some((container, process)) = line.split_once(' ')
            && !Path::new("/proc").join(process).exists()
        {
            docker::docker(&["rm", "--force", "--volumes", container])?;
        }
    }
    Ok(())
}
