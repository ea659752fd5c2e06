//! How containers of this machine's Docker Engine become hosts of a `quorate dev`.
//!
//! A container does not reach this machine's loopback address. So managers also let runners in on the engine's bridge,
//! and bring a static binary into the containers that have the label. The API and the port for managers stay on loopback.

use std::{
    net::Ipv4Addr,
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
};

use nix::ifaddrs::getifaddrs;

use super::DevArgs;
use crate::{engine::Program, model::Selector};

/// Where a Docker Engine listens unless it was told otherwise.
pub(super) const DOCKER: &str = "/var/run/docker.sock";

/// The interface by which its containers reach this machine.
const BRIDGE: &str = "docker0";

/// What it takes to adopt containers.
#[derive(Debug)]
pub(super) struct Adoption {
    /// This machine's address on the bridge.
    pub bridge: Ipv4Addr,
    /// The static binary; `None` for this very program.
    pub binary: Option<PathBuf>,
    /// Which of the containers with the label are meant.
    pub selector: Selector,
}

/// Why no container is adopted.
#[derive(Debug, thiserror::Error)]
pub(super) enum NoAdoption {
    #[error("--no-adopt was given")]
    Unwanted,
    #[error("no Docker Engine is reachable at {DOCKER} for this user")]
    NoEngine,
    #[error(
        "this machine has no address on `{BRIDGE}` for containers to connect to; start a container with `--network host` \
         and run `quorate runner` in it"
    )]
    NoBridge,
    #[error(
        "this binary is not statically linked, so it cannot be copied into containers; use a release binary, or run \
         `make install PROFILE=quick` in a clone of the repository"
    )]
    NotStatic,
}

impl Adoption {
    /// Looks at this machine.
    pub fn find(args: &DevArgs) -> Result<Self, NoAdoption> {
        if args.no_adopt {
            return Err(NoAdoption::Unwanted);
        }
        UnixStream::connect(DOCKER).map_err(|_| NoAdoption::NoEngine)?;
        Ok(Self {
            bridge: bridge().ok_or(NoAdoption::NoBridge)?,
            binary: binary()?,
            selector: args.adopt.clone().unwrap_or_default(),
        })
    }

    /// How to give the cluster a container, in one line.
    pub fn hint(&self) -> String {
        let more = if self.selector == Selector::default() {
            String::new()
        } else {
            format!(", with labels that match `{}`", self.selector)
        };
        format!(
            "to add a container to the cluster: `docker run -d --label quorate.enable=true IMAGE sleep infinity`{more}"
        )
    }
}

fn bridge() -> Option<Ipv4Addr> {
    let mut addresses = getifaddrs().ok()?.filter(|found| found.interface_name == BRIDGE);
    addresses.find_map(|found| Some(found.address?.as_sockaddr_in()?.ip()))
}

/// This program if it is static. Otherwise what `make release` left in the sources that it was built in.
fn binary() -> Result<Option<PathBuf>, NoAdoption> {
    let this = std::env::current_exe().map_err(|_| NoAdoption::NotStatic)?;
    if Program::open(&this).is_ok() {
        return Ok(None);
    }
    let target = this.ancestors().find(|dir| dir.ends_with("target"));
    let sources = target
        .and_then(Path::parent)
        .filter(|dir| dir.join("Cargo.toml").exists());
    let released = sources.map(|dir| dir.join("dist/quorate"));
    let released = released.filter(|path| Program::open(path).is_ok());
    released.map(Some).ok_or(NoAdoption::NotStatic)
}
