//! The TCP ports of replicas: who may connect to them, which server on a port is theirs, their links to other agents, and the
//! relay that holds their direct connections.
//!
//! The first three tell processes apart by the user that owns a socket. `docs/reference/ports.md` describes the behaviour.

mod conditions;
pub(crate) mod firewall;
pub(crate) mod links;
mod netlink;
pub(crate) mod ownership;
pub(crate) mod relay;
pub(crate) mod sockets;

use std::{ffi::OsStr, io};

use crate::model::RELAY_TABLE_ARGUMENT;

/// Installs the firewall's nftables table, or the relay's if the argument names it. It needs `CAP_NET_ADMIN`. Blocks.
///
/// # Errors
/// The kernel's.
pub fn install_table(argument: Option<&OsStr>) -> io::Result<()> {
    match argument {
        Some(name) if name == RELAY_TABLE_ARGUMENT => relay::install(),
        _ => firewall::install(),
    }
}
