//! Finds a `$PORT` that is still free when its process starts to listen, which may be a minute later.
//!
//! The kernel gives its ephemeral ports to outgoing connections in the meantime, so the port is taken from above that range.

use std::{
    fs, io,
    net::{Ipv4Addr, TcpListener},
    sync::{
        LazyLock,
        atomic::{AtomicU32, Ordering},
    },
};

const EPHEMERAL_RANGE: &str = "/proc/sys/net/ipv4/ip_local_port_range";

/// The most ports that are tried before the kernel chooses.
const ATTEMPTS: usize = 64;

/// Ports are given out in turn, so that processes which start together get different ones. Runners on one machine start apart.
static TURN: LazyLock<AtomicU32> = LazyLock::new(|| AtomicU32::new(rand::random()));

fn last_ephemeral_port() -> Option<u16> {
    let range = fs::read_to_string(EPHEMERAL_RANGE).ok()?;
    range.split_whitespace().nth(1)?.parse().ok()
}

/// Blocks.
pub(crate) fn find() -> io::Result<u16> {
    let bind = |port: u16| {
        Ok(TcpListener::bind((Ipv4Addr::UNSPECIFIED, port))?
            .local_addr()?
            .port())
    };
    let count = u32::from(u16::MAX - last_ephemeral_port().unwrap_or(u16::MAX));
    let next = || {
        let offset = TURN.fetch_add(1, Ordering::Relaxed).checked_rem(count)?;
        Some(u16::MAX - u16::try_from(offset).ok()?)
    };
    let mut bound = std::iter::from_fn(next).take(ATTEMPTS).map(bind);
    bound.find(io::Result::is_ok).unwrap_or_else(|| bind(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_outgoing_connection_can_take_a_chosen_port() {
        let (last, ports) = (last_ephemeral_port().unwrap(), [find().unwrap(), find().unwrap()]);
        assert_ne!(ports[0], ports[1]);
        assert!(
            last == u16::MAX || ports.iter().all(|port| *port > last),
            "{ports:?}"
        );
    }
}
