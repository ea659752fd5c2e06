//! The caller of `server.py`, and that server as a plain process. Both sides of a comparison are timed by the same caller.

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use hyper::Method;
use tokio::{
    process::Command,
    time::{sleep, timeout},
};

pub use crate::caller::Site;
use crate::{
    caller::Gateways,
    connect::{Endpoint, free_ports},
    hub::until,
    process::Process,
};

/// The server's `PATH`. A version manager's wrapper for Python would add to each start.
pub const PATH: &str = "/usr/local/bin:/usr/bin:/bin";

/// The command that starts the server in its project's directory.
pub const COMMAND: [&str; 3] = ["python3", "-S", "server.py"];

/// The longest wait for any step: a gibibyte in a debug build on a busy machine.
pub const PATIENCE: Duration = Duration::from_secs(900);

/// The pause between two calls, and so the resolution of times.
const PAUSE: Duration = Duration::from_millis(5);

/// A replacement of the server's process, as a caller saw it. Times are in seconds.
pub struct Replacement {
    /// The longest time between two successful responses.
    pub gap: f64,
    /// The time from the start of the step until the new process responded.
    pub until_served: f64,
    pub failed_calls: u32,
    /// The first response of the new process.
    pub response: String,
}

impl Site {
    /// Waits until the server responds, and returns its version and process.
    pub async fn identify(&mut self) -> Result<String> {
        until("a response", async || self.call(Method::GET, "/").await).await
    }

    /// Calls the server from before `step` until another process responds, and waits for the end of `step`.
    pub async fn watch(&mut self, step: impl Future<Output = Result<()>>) -> Result<Replacement> {
        let old = self.identify().await?;
        let acting = async {
            // The step must not be in phase with a periodic task, such as the renewal of the gateway's connection.
            sleep(Duration::from_millis(rand::random_range(500..1500))).await;
            let began = Instant::now();
            step.await.map(|()| began)
        };
        let mut gap = Duration::ZERO;
        let mut served = Instant::now();
        let mut failed_calls = 0;
        let calling = async {
            loop {
                sleep(PAUSE).await;
                let Ok(response) = self.call(Method::GET, "/").await else {
                    failed_calls += 1;
                    continue;
                };
                gap = gap.max(served.elapsed());
                served = Instant::now();
                if response != old {
                    return anyhow::Ok(response);
                }
            }
        };
        let both = timeout(PATIENCE, async { tokio::try_join!(acting, calling) }).await;
        let (began, response) = both.context("no new process responded")??;
        Ok(Replacement {
            gap: gap.as_secs_f64(),
            until_served: (served - began).as_secs_f64(),
            failed_calls,
            response,
        })
    }
}

/// The server without Quorate. Dropping it kills the process.
pub struct Alone {
    process: Process,
    dir: PathBuf,
    port: u16,
}

impl Alone {
    /// Starts the server of a project. Also returns its caller, whose token the server ignores.
    pub fn start(dir: &Path, gateways: &Gateways) -> Result<(Self, Site)> {
        let [port] = free_ports()?;
        let server = Self {
            process: spawn(dir, port)?,
            dir: dir.to_owned(),
            port,
        };
        let endpoint = Endpoint::plain(SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
        Ok((server, Site::new(gateways, endpoint, String::new())))
    }

    /// Sends SIGTERM, and starts the server again when it has exited.
    pub async fn restart(&mut self) -> Result<()> {
        self.process.stop().await;
        self.process = spawn(&self.dir, self.port)?;
        Ok(())
    }
}

fn spawn(dir: &Path, port: u16) -> Result<Process> {
    let mut command = Command::new(COMMAND[0]);
    command.args(&COMMAND[1..]).current_dir(dir);
    command.env("PATH", PATH).env("PORT", port.to_string());
    Process::spawn(command, dir.with_extension("log"))
}
