//! Host name resolution.
//!
//! On Linux the binary links glibc statically. Its `getaddrinfo` would load the NSS modules of the machine or image, which can
//! crash the process. So never pass a host name to the sockets of `std` or tokio: resolve it here.

#[cfg_attr(target_os = "linux", path = "linux.rs")]
#[cfg_attr(target_os = "macos", path = "macos.rs")]
mod system;

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6},
};

use futures::future::BoxFuture;
use nix::{
    net::if_::if_nametoindex,
    sys::socket::{setsockopt, sockopt::Ipv6V6Only},
};
use reqwest::dns::{Addrs, Resolve, Resolving};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

/// The length of a listener's queue. The kernel caps it at `net.core.somaxconn`.
const BACKLOG: u32 = 4096;

/// Connects to the first address of `host:port` that accepts.
pub async fn connect(address: &str) -> io::Result<TcpStream> {
    TcpStream::connect(&*lookup(address).await?).await
}

/// Listens on the first address of a host that can be bound. `::` stands for both IP families, as far as the kernel has them.
pub async fn bind(host: &str, port: u16) -> io::Result<TcpListener> {
    let addresses = resolve(host, port).await?;
    let everywhere = SocketAddr::from((Ipv6Addr::UNSPECIFIED, port));
    if addresses != [everywhere] {
        return TcpListener::bind(&*addresses).await;
    }
    let Ok(socket) = TcpSocket::new_v6() else {
        return TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await;
    };
    // The default depends on `net.ipv6.bindv6only`; see ipv6(7).
    setsockopt(&socket, Ipv6V6Only, &false)?;
    socket.set_reuseaddr(true)?;
    socket.bind(everywhere)?;
    socket.listen(BACKLOG)
}

/// Resolves `host:port`.
pub async fn lookup(address: &str) -> io::Result<Vec<SocketAddr>> {
    let (host, port) = address
        .rsplit_once(':')
        .and_then(|(host, port)| Some((host, port.parse().ok()?)))
        .ok_or_else(|| {
            io::Error::new(
                io::ErrorKind::InvalidInput,
                "the address is not in the form `host:port`",
            )
        })?;
    resolve(host, port).await
}

/// Returns the addresses of a host, IPv4 first.
pub fn resolve(host: &str, port: u16) -> BoxFuture<'_, io::Result<Vec<SocketAddr>>> {
    Box::pin(async move {
        if let Some(address) = literal(host, port) {
            return Ok(vec![address]);
        }
        let mut found = system::addresses(host)
            .await
            .map_err(|why| io::Error::other(format!("cannot resolve {host:?}: {why}")))?;
        found.sort_by_key(IpAddr::is_ipv6);
        Ok(found.into_iter().map(|ip| SocketAddr::new(ip, port)).collect())
    })
}

/// Replaces reqwest's use of `getaddrinfo`.
pub struct Resolver;

impl Resolve for Resolver {
    fn resolve(&self, name: reqwest::dns::Name) -> Resolving {
        // reqwest fills in the port.
        Box::pin(async move { Ok(Box::new(resolve(name.as_str(), 0).await?.into_iter()) as Addrs) })
    }
}

/// Parses a numeric host, including the forms `127.1` and `fe80::1%eth0`.
fn literal(host: &str, port: u16) -> Option<SocketAddr> {
    let host = host.trim_start_matches('[').trim_end_matches(']');
    if let Some((ip, zone)) = host.split_once('%') {
        let scope = zone.parse().or_else(|_| if_nametoindex(zone)).ok()?;
        return Some(SocketAddrV6::new(ip.parse().ok()?, port, 0, scope).into());
    }
    let short = || {
        let url = reqwest::Url::parse(&format!("http://{host}")).ok()?;
        let ip: Ipv4Addr = url.host_str()?.parse().ok()?;
        let is_bare = host.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'.');
        is_bare.then_some(IpAddr::V4(ip))
    };
    Some(SocketAddr::new(host.parse().ok().or_else(short)?, port))
}
