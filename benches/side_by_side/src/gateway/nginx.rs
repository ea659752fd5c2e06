//! nginx with one process, as an HTTP proxy on loopback.

use std::{
    fs,
    path::{self, Path},
};

use anyhow::{Context, Result};
use tokio::process::Command;

use crate::process::Process;

/// Starts a proxy between two ports, which keeps its connections to the server open, and passes on uploads and WebSockets.
///
/// Its default buffers and temporary files would make large transfers several times slower.
pub fn start_proxy(nginx: &Path, dir: &Path, name: &str, from: u16, to: u16) -> Result<Process> {
    let forward = format!(
        "upstream agent {{ server 127.0.0.1:{to}; keepalive 128; keepalive_requests 1000000; }}
         map $http_upgrade $connection_option {{ default upgrade; '' ''; }}
         server {{ listen 127.0.0.1:{from}; client_max_body_size 0; proxy_request_buffering off;
             proxy_max_temp_file_size 0; proxy_buffers 8 64k; client_body_buffer_size 64k;
             location / {{ proxy_pass http://agent; proxy_http_version 1.1;
                 proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection $connection_option; }} }}"
    );
    let mut command = Command::new(path::absolute(nginx)?);
    command.args(configure(dir, name, &forward)?);
    Process::spawn(command, dir.join(format!("{name}.log")))
}

/// Writes the configuration of an nginx with one process, and returns its arguments.
fn configure(dir: &Path, name: &str, servers: &str) -> Result<[String; 6]> {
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
