//! `quorate setup`, `join`, `invite` and `leave`: put a machine into a cluster, or take it out, with one command.
//!
//! `setup` and `join` check everything that they can before they change anything. They then write the ordinary configuration
//! files and start the ordinary manager and runner. Each step can be repeated, so an interrupted run is finished by running
//! the command again. No command here deletes data.

mod checks;
mod copies;
mod defaults;
pub(crate) mod found;
mod host;
pub(crate) mod invite;
pub(crate) mod join;
pub(crate) mod leave;
mod membership;
mod plan;
mod ports;
mod removal;
mod restore;
mod services;

use std::path::PathBuf;

use clap::{Args, ValueHint};

use crate::model::Name;

/// The options that `setup` and `join` share.
#[derive(Debug, Args)]
struct MachineOptions {
    /// Name of this machine in the cluster [default: its host name]
    #[arg(long)]
    name: Option<Name>,
    /// IP address or host name at which other machines and users reach this machine's manager [default: detected, and updated
    /// when it changes]
    #[arg(long, value_name = "HOST")]
    address: Option<String>,
    /// Port of the manager's API; the next two ports are for other managers and for runners [default: 7400]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=65533))]
    port: Option<u16>,
    /// Socket of the Docker Engine that this machine offers to the cluster [default: /var/run/docker.sock, if it exists and no
    /// earlier run had --no-docker]
    #[arg(long, value_name = "PATH", value_hint = ValueHint::FilePath)]
    docker_socket: Option<PathBuf>,
    /// Do not offer this machine's Docker Engine; agents then run only as plain processes here
    #[arg(long, conflicts_with = "docker_socket")]
    no_docker: bool,
    /// Run the checks and show what would be done, without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Run the manager and the runner as children of this command, instead of as systemd services
    #[arg(long)]
    foreground: bool,
    /// Keep the configuration and the data below this directory instead of below `/`; root is then not required
    #[arg(long, value_name = "DIR", requires = "foreground", value_hint = ValueHint::DirPath)]
    prefix: Option<PathBuf>,
}

/// Reports progress on standard error, so that standard output has only the result.
fn step(text: &str) {
    eprintln!("-- {}", crate::model::text::escaped(text));
}
