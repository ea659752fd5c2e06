//! `quorate demo` shows a cluster updating an agent, and spreading its load to a new container. Then a guest book keeps every
//! acknowledged entry through the loss of the leader and of its container.
//!
//! The demo starts `quorate dev` and uses only what any user could: it deploys through a follower, kills processes by their
//! PID files and containers with `docker kill`, and verifies each step through the API. If a step does not succeed in time,
//! the demo exits with code 1. It removes the processes, containers, image and directory that it created, except that the
//! directory with the logs is retained after a failure.

mod guestbook;
mod hosts;
mod python;
mod replicas;
mod spreading;
mod stage;
mod steps;

use std::{future::pending, io, path::PathBuf, time::Duration};

use clap::Args;
use tokio::runtime::Builder;

use self::{hosts::Hosts, stage::Stage};
use super::{dashboard, docker};
use crate::{
    process::{block_on, end, shutdown},
    security,
};

/// `quorate demo`.
#[derive(Debug, Clone, Args)]
pub struct DemoArgs {
    /// Exit after the last step instead of leaving the cluster running; the exit code is 0 only if every step succeeded
    #[arg(long)]
    once: bool,
    /// Run the runners as local processes even if a Docker Engine is available
    #[arg(long)]
    no_docker: bool,
    /// API port of the first manager [default: the first free one of 7400, 7500 …]
    #[arg(long)]
    port: Option<u16>,
}

/// Shows it; gives the exit code.
pub fn run(args: &DemoArgs) -> u8 {
    security::install_crypto();
    block_on(Builder::new_current_thread(), async {
        let shutdown = shutdown()?;
        let dir = std::env::temp_dir().join(format!("quorate-demo-{}", std::process::id()));
        std::fs::create_dir(&dir)?;
        let mut scene = Scene::new(dir);
        let shown = tokio::select! {
            shown = scene.show(args) => shown,
            () = shutdown.cancelled() => Err(io::Error::other("the demo was interrupted")),
        };
        if shown.is_ok() && !args.once {
            shutdown.run_until_cancelled(scene.stay()).await;
        }
        scene.clear(shown.is_ok()).await;
        Ok(match shown {
            Ok(()) => end::OK,
            Err(error) => {
                println!("\nFAILED: {error}");
                end::FAILED
            }
        })
    })
}

/// All that the demonstration made.
struct Scene {
    dir: PathBuf,
    stage: Option<Stage>,
    hosts: Option<Hosts>,
}

impl Scene {
    fn new(dir: PathBuf) -> Self {
        Self {
            dir,
            stage: None,
            hosts: None,
        }
    }

    async fn show(&mut self, args: &DemoArgs) -> io::Result<()> {
        let missing = if args.no_docker {
            Some("--no-docker was given".to_owned())
        } else {
            docker::missing()
        };
        match &missing {
            None => println!("Found a Docker Engine: agents will run in Docker containers."),
            Some(why) => println!("Not using Docker ({why}): runners will be local processes."),
        }
        let with_docker = missing.is_none();
        println!("\n[1/7] Start three managers");
        let stage = self
            .stage
            .insert(Stage::start(&self.dir, args.port, !with_docker).await?);
        let hosts = self.hosts.insert(if with_docker {
            Hosts::docker(&self.dir)
        } else {
            Hosts::processes()
        });
        steps::show(stage, hosts).await
    }

    /// Serves the dashboard until the future is dropped.
    async fn stay(&self) {
        let dir = self.dir.join("cluster");
        println!("\nThe cluster is still running. Inspect it with");
        for what in ["cluster status", "container ls", "agent get demo"] {
            println!("    quorate --dir {} {what}", dir.display());
        }
        println!("Press Ctrl-C to stop the cluster and remove everything.\n");
        match &self.stage {
            Some(stage) => {
                let client = stage.client(stage.ids(), Duration::from_secs(10));
                match dashboard::serve(client, 0, &dir, |line| println!("{line}")).await {}
            }
            None => pending().await,
        }
    }

    /// Removes what was made; each part says by itself what it could not do.
    async fn clear(&mut self, worked: bool) {
        if let Some(mut hosts) = self.hosts.take() {
            hosts.remove().await;
        }
        if let Some(stage) = self.stage.take() {
            stage.stop().await;
        }
        if !worked {
            println!("The logs are in {}", self.dir.display());
        } else if let Err(error) = std::fs::remove_dir_all(&self.dir) {
            println!("{} could not be removed: {error}", self.dir.display());
        }
    }
}
