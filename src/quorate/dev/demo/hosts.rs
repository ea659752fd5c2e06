//! Where the demonstration's agent runs: Docker containers, or runner processes.

use std::{
    io,
    path::{Path, PathBuf},
};

use super::{python::Python, stage::Stage};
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
    /// The two of `quorate dev`.
    Processes,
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
        Self::Processes
    }

    /// Starts the two hosts, and returns their names in the cluster. Containers get a copy of `python`.
    pub fn start(&mut self, stage: &Stage, python: Option<&Python>) -> io::Result<Vec<String>> {
        let Self::Docker {
            work,
            image,
            containers,
        } = self
        else {
            return Ok(vec!["runner-1".into(), "runner-2".into()]);
        };
        remove_left_over()?;
        let id = std::process::id();
        let tag = format!("quorate-demo:{id}");
        // A Python that cannot be copied must not end the demo. `can_run` finds that it is missing.
        let files = python
            .and_then(|python| python.image_files().ok())
            .unwrap_or_default();
        docker::make_image_with(&std::env::current_exe()?, &files, &tag, work)?;
        let tag = image.insert(tag);
        let (managers, token) = stage.for_runners()?;
        let label = format!("{LABEL}={id}");
        for letter in ["a", "b"] {
            let name = format!("quorate-demo-{id}-{letter}");
            // Before it is started: one that was made and can't be started is to be removed too.
            containers.push(name.clone());
            docker::docker_with(
                ("QUORATE_JOIN_TOKEN", &token),
                &[
                    "run",
                    "--detach",
                    "--network",
                    "host",
                    "--name",
                    &name,
                    "--label",
                    "quorate.enable=true",
                    "--label",
                    &label,
                    "--env",
                    "QUORATE_JOIN_TOKEN",
                    tag,
                    "runner",
                    "--name",
                    &name,
                    "--managers",
                    &managers,
                    "--data-dir",
                    "/data",
                ],
            )?;
            println!("      started container {name}");
        }
        Ok(containers.clone())
    }

    /// Whether this interpreter can load the guest book on these hosts.
    pub fn can_run(&self, python: &Python) -> bool {
        match self {
            Self::Docker { containers, .. } => containers.first().is_some_and(|name| {
                docker::docker(&[&["exec", name, &python.program][..], &Python::probe()].concat()).is_ok()
            }),
            Self::Processes => true,
        }
    }

    /// The program of the example agent, on these hosts.
    pub fn program(&self) -> io::Result<String> {
        match self {
            Self::Docker { .. } => Ok(docker::PROGRAM.into()),
            Self::Processes => Ok(std::env::current_exe()?.to_string_lossy().into_owned()),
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
            Self::Processes => stage.kill(name),
        }
    }

    /// How a kill is done, for people.
    pub fn way(&self) -> &'static str {
        match self {
            Self::Docker { .. } => "docker kill",
            Self::Processes => "kill -9 of its runner",
        }
    }

    /// Removes containers and image.
    pub fn remove(&mut self) {
        let Self::Docker {
            image, containers, ..
        } = self
        else {
            return;
        };
        for name in containers.drain(..) {
            tell(docker::docker(&["rm", "--force", "--volumes", &name]));
        }
        if let Some(image) = image.take() {
            tell(docker::docker(&["rmi", "--force", &image]));
        }
    }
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
