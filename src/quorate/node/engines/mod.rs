//! Connects a manager to Docker Engines: settings for adoption (starting a runner in a running container), and access to an
//! engine's Unix socket through another manager.

pub(super) mod adoption;
pub(super) mod sockets;
