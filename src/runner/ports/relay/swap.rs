//! Connects the relay to a server in such a way that the server sees the client's address.
//!
//! ```text
//!  client:any ─> own:5432     is redirected to the relay
//!  own:any ─> client:5432     is what the relay connects to, with a special TTL; the table swaps the two addresses
//!  client:any ─> own:5432     is what the server sees
//! ```
//!
//! The swap needs no capability. If the server saw its host's own address instead, a rule such as "trust the private network" would
//! admit every outside caller.

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
};

use netlink_bindings::nftables::PayloadBase::NetworkHeader;
use nix::{
    libc,
    sys::socket::{getsockopt, setsockopt, sockopt},
};
use tokio::net::{TcpSocket, TcpStream};

use crate::ports::{
    conditions::{family, loopback, tcp},
    netlink::{Field, Step},
};

/// A running table may be from an earlier release, so the number never changes.
const TTL: u8 = 213;

/// The rules that swap the addresses.
#[derive(Default)]
pub(in crate::ports) struct Swap {
    /// For the hook `output`.
    pub to_server: Vec<Vec<Step>>,
    /// For the hook `postrouting`.
    pub from_client: Vec<Vec<Step>>,
}

impl Swap {
    /// The arguments are further steps for each of the two kinds of rules.
    pub(in crate::ports) fn new(to_server: &[Step], from_client: &[Step]) -> Self {
        let mut swap = Self::default();
        for (version, ttl, source) in [
            (
                libc::NFPROTO_IPV4,
                Field::Header(NetworkHeader, 8, 1),
                Field::Header(NetworkHeader, 12, 4),
            ),
            (
                libc::NFPROTO_IPV6,
                Field::Header(NetworkHeader, 7, 1),
                Field::Header(NetworkHeader, 8, 16),
            ),
        ] {
            let is_relayed = [family(version), tcp(), Step::Is(ttl, vec![TTL])];
            let to_own = [Step::DestinationNat(version, source)];
            swap.to_server
                .push([&is_relayed[..], to_server, &to_own].concat());
            let client = Field::OriginalDestination(version);
            let as_client = [loopback(), Step::SourceNat(version, client)];
            swap.from_client
                .push([&is_relayed[..], from_client, &as_client].concat());
        }
        swap
    }
}

/// The two ends of a connection before it was redirected.
#[derive(Debug, Clone, Copy)]
pub(super) struct Route {
    pub client: SocketAddr,
    pub server: SocketAddr,
}

impl Route {
    pub(super) fn of(accepted: &TcpStream) -> io::Result<Self> {
        let client = accepted.peer_addr()?;
        // This keeps the scope of a link-local address.
        let mut server = accepted.local_addr()?;
        if client.is_ipv4() {
            let meant = getsockopt(accepted, sockopt::OriginalDst)?;
            server.set_ip(Ipv4Addr::from(u32::from_be(meant.sin_addr.s_addr)).into());
            server.set_port(u16::from_be(meant.sin_port));
        } else {
            let meant = getsockopt(accepted, sockopt::Ip6tOriginalDst)?;
            server.set_ip(Ipv6Addr::from(meant.sin6_addr.s6_addr).into());
            server.set_port(u16::from_be(meant.sin6_port));
        }
        Ok(Self { client, server })
    }

    /// Connects to the server from the client's address.
    pub(super) async fn connect(self) -> io::Result<TcpStream> {
        let socket = if self.client.is_ipv4() {
            let socket = TcpSocket::new_v4()?;
            setsockopt(&socket, sockopt::Ipv4Ttl, &TTL.into())?;
            socket
        } else {
            let socket = TcpSocket::new_v6()?;
            setsockopt(&socket, sockopt::Ipv6Ttl, &TTL.into())?;
            socket
        };
        // Otherwise each closed connection would reserve its port for a minute, and a busy service would run out of them.
        setsockopt(&socket, sockopt::IpBindAddressNoPort, &true)?;
        let mut from = self.server;
        from.set_port(0);
        socket.bind(from)?;
        let mut to = self.client;
        to.set_port(self.server.port());
        socket.connect(to).await
    }
}
