//! Host name resolution, from `/etc/hosts` and then DNS.
//!
//! The binary links glibc statically. Its `getaddrinfo` would load the NSS modules of the machine or image, which can
//! crash the process. So never pass a host name to the sockets of `std` or tokio: resolve it here.
//!
//! As in glibc, nothing is cached, and changes to the configuration files apply to the next lookup.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6},
    time::Duration,
};

use futures::future::BoxFuture;
use hickory_resolver::{
    config::{LookupIpStrategy, ResolveHosts, ResolverConfig},
    net::runtime::TokioRuntimeProvider,
    proto::rr::Name,
    system_conf::parse_resolv_conf,
};
use nix::{
    net::if_::if_nametoindex,
    sys::socket::{setsockopt, sockopt::Ipv6V6Only},
};
use reqwest::dns::{Addrs, Resolve, Resolving};
use tokio::{
    fs,
    net::{TcpListener, TcpSocket, TcpStream},
    time::timeout,
};

/// The number of name servers that are tried, as in resolv.conf(5).
const MAX_SERVERS: usize = 3;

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
        let hosts = fs::read("/etc/hosts").await.unwrap_or_default();
        let mut found = in_hosts(&String::from_utf8_lossy(&hosts), host);
        if found.is_empty() {
            found = query(host)
                .await
                .map_err(|why| io::Error::other(format!("cannot resolve {host:?}: {why}")))?;
        }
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

/// Looks a name up in a hosts file. hickory would still query DNS for the search domains and the other address family.
fn in_hosts(hosts: &str, host: &str) -> Vec<IpAddr> {
    let address = |line: &str| {
        let mut words = line.split('#').next()?.split_whitespace();
        let ip: IpAddr = words.next()?.parse().ok()?;
        words.any(|name| name.eq_ignore_ascii_case(host)).then_some(ip)
    };
    hosts.lines().filter_map(address).collect()
}

/// Queries the name servers in order. hickory's own pool either races them, which breaks private zones that only the first
/// one knows, or spends its whole timeout on a first server that is down.
async fn query(host: &str) -> io::Result<Vec<IpAddr>> {
    // Compose service names may contain underscores.
    let name = Name::from_str_relaxed(host).map_err(io::Error::other)?;
    let text = fs::read("/etc/resolv.conf").await.unwrap_or_default();
    let (config, mut options) = parse_resolv_conf(&text)
        .or_else(|_| parse_resolv_conf([&text[..], b"\nnameserver 127.0.0.1\n"].concat()))
        .map_err(io::Error::other)?;
    options.use_hosts_file = ResolveHosts::Never;
    options.ip_strategy = LookupIpStrategy::Ipv4AndIpv6;
    options.cache_size = 0;
    options.attempts = 0;
    options.timeout = options.timeout.max(Duration::from_secs(1));
    // Slightly longer than one query, so that an A record is still used when the server drops the query for AAAA.
    let per_server = options.timeout + Duration::from_millis(500);
    let domain = config.domain.filter(|_| config.search.is_empty());
    let mut failure = String::new();
    for server in config.name_servers.into_iter().take(MAX_SERVERS) {
        let ip = server.ip;
        let single = ResolverConfig::from_parts(domain.clone(), config.search.clone(), vec![server]);
        let resolver =
            hickory_resolver::Resolver::builder_with_config(single, TokioRuntimeProvider::default())
                .with_options(options.clone())
                .build()
                .map_err(io::Error::other)?;
        failure = match timeout(per_server, resolver.lookup_ip(name.clone())).await {
            Ok(Ok(found)) => return Ok(found.iter().collect()),
            Ok(Err(error)) if error.is_no_records_found() => {
                return Err(io::Error::other("the name is neither in /etc/hosts nor in DNS"));
            }
            Ok(Err(error)) => format!("name server {ip} of /etc/resolv.conf failed: {error}"),
            Err(_) => format!("name server {ip} of /etc/resolv.conf did not respond"),
        };
    }
    Err(io::Error::other(failure))
}
