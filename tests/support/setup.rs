//! What managers are started with. All tests that want real managers set them up here.

use std::{fmt::Display, fs};

use quorate_security::{Bundle, install_crypto};
use tempfile::TempDir;

use super::{Cluster, Manager, ports::Ports};

/// Managers that are to form a cluster, each a process on loopback with a directory of its own.
#[must_use]
pub struct Setup {
    managers: u64,
    settings: Vec<String>,
    env: Vec<(&'static str, String)>,
    open_files: Option<u32>,
    gateways: bool,
}

impl Setup {
    pub(super) fn of(managers: u64) -> Self {
        Self {
            managers,
            settings: Vec::new(),
            env: Vec::new(),
            open_files: None,
            gateways: false,
        }
    }

    /// Sets a key of each manager's configuration, such as `raft.snapshot_every`.
    pub fn set(mut self, key: &str, value: impl Display) -> Self {
        self.settings.push(format!("{key}={value}"));
        self
    }

    /// Sets a variable of each manager's environment.
    pub fn env(mut self, name: &'static str, value: impl Display) -> Self {
        self.env.push((name, value.to_string()));
        self
    }

    /// Lets each manager open no more files than these at a time, connections among them.
    pub fn open_files(mut self, limit: u32) -> Self {
        self.open_files = Some(limit);
        self
    }

    /// Gives each manager a gateway without TLS.
    pub fn with_gateways(mut self) -> Self {
        self.gateways = true;
        self.set("gateway.plain", true)
    }

    /// Starts them, and waits until each of them serves.
    pub async fn start(self) -> Cluster {
        let cluster = self.spawn();
        cluster.serving().await;
        cluster
    }

    fn spawn(self) -> Cluster {
        install_crypto();
        let dir = TempDir::new().unwrap();
        Bundle::create(&dir.path().join("bundle")).unwrap();
        let ports = Ports::take(4 * u16::try_from(self.managers).unwrap());
        let managers: Vec<_> = (1..=self.managers)
            .zip((ports.first..).step_by(3))
            .map(|(id, port)| Manager {
                id,
                port,
                dir: dir.path().join(format!("manager-{id}")),
                child: None,
                settings: self.settings.clone(),
                env: self.env.clone(),
                open_files: self.open_files,
            })
            .collect();
        let mut cluster = Cluster { dir, managers, ports };
        for at in 0..cluster.managers.len() {
            write_config(&cluster, at);
            let listen = format!("gateway.listen=127.0.0.1:{}", cluster.gateway_port(at));
            cluster.managers[at]
                .settings
                .extend(self.gateways.then_some(listen));
            cluster.managers[at].start();
        }
        cluster
    }
}

/// Who a manager is, and who the others are.
pub(super) fn write_config(cluster: &Cluster, at: usize) {
    let Manager { id, port, dir, .. } = &cluster.managers[at];
    fs::create_dir_all(dir).unwrap();
    let mut config = format!(
        "data_dir = {:?}\nname = \"manager-{id}\"\n[destinations]\nloopback = true\n[api]\nlisten = \"127.0.0.1:{}\"\n[peers]\nlisten = \"127.0.0.1:{}\"\n[sessions]\nlisten = \"127.0.0.1:{}\"\n[bootstrap]\ndir = {:?}\nid = {id}\n",
        dir.join("data"),
        port,
        port + 1,
        port + 2,
        cluster.bundle(),
    );
    for Manager { id, port, .. } in &cluster.managers {
        config += &format!(
            "[[bootstrap.peers]]\nid = {id}\napi = \"127.0.0.1:{}\"\npeer = \"127.0.0.1:{}\"\nsession = \"127.0.0.1:{}\"\n",
            port,
            port + 1,
            port + 2
        );
    }
    fs::write(dir.join("manager.toml"), config).unwrap();
}
