//! The address that is recorded for a runner's connection.
//!
//! A restarted runner keeps its agents only if it connects from the same host as before, through whichever manager. All managers
//! must therefore give a machine the same address, whether they listen on both IP families or run on that machine themselves.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use quorate_runtime::interfaces;

use crate::{config::Address, consensus::Consensus};

pub(super) fn normalize(from: SocketAddr, consensus: &Consensus) -> SocketAddr {
    let mut from = interfaces::unmapped(from);
    if from.ip() == Ipv4Addr::LOCALHOST
        && let Some(own) = own_address(consensus)
    {
        from.set_ip(own);
    }
    from
}

fn own_address(consensus: &Consensus) -> Option<IpAddr> {
    let status = consensus.status();
    let own: Address = status.managers.get(&status.id)?.info.session.parse().ok()?;
    if own.is_loopback() {
        return None;
    }
    own.host()
        .parse()
        .ok()
        .or_else(|| Some(interfaces::default_address()?.ip))
}
