//! nginx with one process, as an HTTP proxy or server on loopback.

use std::{
    fs,
    path::{self, Path},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use tokio::{net::TcpStream, process::Command, time::sleep};

use crate::process::Process;

const PATIENCE: Duration = Duration::from_secs(120);

/// Starts a proxy between two ports, which keeps its connections to the server open.
pub fn start_proxy(nginx: &Path, dir: &Path, name: &str, from: u16, to: u16) -> Result<Process> {
    let forward = format!(
        "upstream agent {{ server 127.0.0.1:{to}; keepalive 128; keepalive_requests 1000000; }}
         server {{ listen 127.0.0.1:{from};
             location / {{ proxy_pass http://agent; proxy_http_version 1.1; proxy_set_header Connection ''; }} }}"
    );
    let mut command = Command::new(path::absolute(nginx)?);
    command.args(configure(dir, name, &forward)?);
    Process::spawn(command, dir.join(format!("{name}.log")))
}

/// Writes the configuration of an nginx with one process, and returns its arguments.
pub fn configure(dir: &Path, name: &str, servers: &str) -> Result<[String; 6]> {
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|kind| format!("{kind}_temp_path {name}-{kind};"));
    let text = format!(
        "daemon off; master_process off; pid {name}.pid; events {{ worker_connections 4096; }}
         http {{ access_log off; keepalive_requests 1000000; {} {servers} }}",
        temporary.join(" ")
    );
    let file = format!("{name}.conf");
    fs::write(dir.join(&file), text).with_context(|| format!("cannot write {file}"))?;
    Ok(["-e", "stderr", "-p", &dir.display().to_string(), "-c", &file].map(str::to_owned))
}

/// Waits until an nginx accepts connections.
pub async fn listens(port: u16) -> Result<()> {
    let began = Instant::now();
    while TcpStream::connect(("127.0.0.1", port)).await.is_err() {
        ensure!(
            began.elapsed() < PATIENCE,
            "nginx does not listen on port {port}; `--keep` keeps its log"
        );
        sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}
