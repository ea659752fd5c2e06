//! The TCP ports of replicas: who may connect to them, which server on a port is theirs, and their links to other agents.
//!
//! All three tell processes apart by the user that owns a socket. `docs/reference/ports.md` describes the behaviour.

pub(crate) mod firewall;
pub(crate) mod links;
pub(crate) mod ownership;
pub(crate) mod sockets;
