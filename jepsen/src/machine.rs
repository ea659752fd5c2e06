//! What this machine lets us do: which network managers get, and what faults need that is not here.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use anyhow::{Context, Result};
use clap::ValueEnum;

use crate::cluster::{self, Clock};
use crate::disk::{Disk, Volume};
use crate::nemesis::Tools;
use crate::net::{self, NetworkKind};

/// Which network is asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Choice {
    /// Namespaces, or the loopback where they are not permitted
    Auto,
    /// A network namespace for each manager; needs root
    Namespaces,
    /// Loopback addresses, with a proxy before each port
    Loopback,
}

/// This machine.
#[derive(Debug)]
pub struct Machine {
    pub network: NetworkKind,
    /// What managers bring into containers, if their own program is not static.
    pub static_binary: Option<PathBuf>,
    /// Whether the managers' own program is static.
    is_static: bool,
    /// Why it is not namespaces.
    why: Option<String>,
    disks: OnceLock<Option<String>>,
    volumes: OnceLock<Option<String>>,
    engines: OnceLock<Option<String>>,
}

impl Machine {
    /// Finds out which network there is.
    ///
    /// # Errors
    /// Namespaces were asked for, and are not permitted; or the static binary is not there.
    pub async fn find(choice: Choice, static_binary: Option<&Path>) -> Result<Self> {
        let static_binary = static_binary.map(|path| {
            let found = path.canonicalize();
            found.with_context(|| format!("{} is not there", path.display()))
        });
        let (network, why) = match choice {
            Choice::Loopback => (NetworkKind::Loopback, Some("it was asked for".to_owned())),
            Choice::Namespaces => {
                net::permitted()
                    .await
                    .context("network namespaces and iptables are needed, and root for both")?;
                (NetworkKind::Namespaces, None)
            }
            Choice::Auto => match net::permitted().await {
                Ok(()) => (NetworkKind::Namespaces, None),
                Err(why) => (
                    NetworkKind::Loopback,
                    Some(format!("namespaces are not permitted: {why:#}")),
                ),
            },
        };
        Ok(Self {
            network,
            static_binary: static_binary.transpose()?,
            is_static: cfg!(target_feature = "crt-static"),
            why,
            disks: OnceLock::new(),
            volumes: OnceLock::new(),
            engines: OnceLock::new(),
        })
    }

    /// For managers with another binary than the one that was built with this program.
    pub(crate) fn with_binary(mut self, binary: Option<&Path>) -> Self {
        if let Some(libraries) = binary.and_then(|path| Command::new("ldd").arg(path).output().ok()) {
            self.is_static = !String::from_utf8_lossy(&libraries.stdout).contains("libc.so");
        }
        self
    }

    /// The network in a line.
    pub fn network(&self) -> String {
        match (self.network, &self.why) {
            (NetworkKind::Namespaces, _) => "namespaces".to_owned(),
            (NetworkKind::Loopback, why) => {
                let why = why.as_deref().unwrap_or_default();
                format!("loopback with proxies: streams, not packets ({why})")
            }
        }
    }

    /// What of `tools` is not to be had here; none when all is. A disk is mounted, once, to find out.
    pub fn lacks(&self, tools: Tools) -> Option<String> {
        if tools.packets && self.network == NetworkKind::Loopback {
            return Some(net::PACKETS.to_owned());
        }
        if tools.engines && self.network == NetworkKind::Loopback {
            return Some("an engine of our own needs a network namespace".to_owned());
        }
        let engines = || cluster::engines_permitted().err().map(|why| format!("{why:#}"));
        if tools.engines
            && let Some(why) = self.engines.get_or_init(engines)
        {
            return Some(why.clone());
        }
        if tools.adoption && self.static_binary.is_none() && !self.is_static {
            let why = "only static programs are brought into containers: `make static` builds one, and `--static-binary` names it";
            return Some(why.to_owned());
        }
        let disks = || Disk::permitted().err().map(|why| format!("{why:#}"));
        if tools.disks
            && let Some(why) = self.disks.get_or_init(disks)
        {
            return Some(why.clone());
        }
        let volumes = || Volume::permitted().err().map(|why| format!("{why:#}"));
        if tools.volumes
            && let Some(why) = self.volumes.get_or_init(volumes)
        {
            return Some(why.clone());
        }
        let has_static = self.is_static || self.static_binary.is_some();
        if tools.calendar && !(has_static && cfg!(target_arch = "x86_64")) {
            let why = "skipping a week needs a static x86-64 binary: `make static` builds one, and `--static-binary` names it";
            return Some(why.to_owned());
        }
        if tools.clocks && self.is_static {
            return Some(
                "libfaketime has no effect on static programs; name another with `--binary`".to_owned(),
            );
        }
        let clocks = tools.clocks.then(Clock::library)?;
        clocks.err().map(|why| format!("{why:#}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_managers_binary_decides_whether_they_are_static() {
        let machine = Machine::find(Choice::Loopback, None).await.unwrap();
        let adoption = Tools {
            adoption: true,
            ..Tools::default()
        };
        assert!(
            machine
                .with_binary(Some(Path::new("/bin/sh")))
                .lacks(adoption)
                .unwrap()
                .contains("--static-binary")
        );
    }

    #[tokio::test]
    async fn a_loopback_has_no_packets_and_says_why_it_is_one() {
        let machine = Machine::find(Choice::Loopback, None).await.unwrap();
        assert!(machine.network().starts_with("loopback"));
        assert!(machine.network().contains("asked for"));
        let packets = Tools {
            packets: true,
            ..Tools::default()
        };
        assert!(machine.lacks(packets).unwrap().contains("namespaces"));
        assert_eq!(machine.lacks(Tools::default()), None);
    }
}
