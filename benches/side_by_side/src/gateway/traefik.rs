//! Traefik with its default settings, as an HTTP proxy on loopback.

use std::{
    fs,
    path::{self, Path},
};

use anyhow::Result;
use tokio::process::Command;

use crate::process::Process;

/// Starts a proxy between two ports.
pub fn start_proxy(traefik: &Path, dir: &Path, from: u16, to: u16) -> Result<Process> {
    let routes = dir.join("traefik-routes.toml");
    let text = format!(
        r#"http.routers.agent = {{ rule = "PathPrefix(`/`)", service = "agent" }}
           http.services.agent.loadBalancer.servers = [{{ url = "http://127.0.0.1:{to}" }}]"#
    );
    fs::write(&routes, text)?;
    let mut command = Command::new(path::absolute(traefik)?);
    command
        .args([
            "--global.checknewversion=false",
            "--global.sendanonymoususage=false",
        ])
        .arg(format!("--entrypoints.web.address=127.0.0.1:{from}"))
        .arg(format!("--providers.file.filename={}", routes.display()));
    Process::spawn(command, dir.join("traefik.log"))
}
