//! Looks a name up in `/etc/hosts` and then in DNS, without the C library.
//!
//! As in glibc, nothing is cached, and changes to the configuration files apply to the next lookup.

use std::{io, net::IpAddr, time::Duration};

use hickory_resolver::{
    config::{LookupIpStrategy, ResolveHosts, ResolverConfig},
    net::runtime::TokioRuntimeProvider,
    proto::rr::Name,
    system_conf::parse_resolv_conf,
};
use tokio::{fs, time::timeout};

/// The number of name servers that are tried, as in resolv.conf(5).
const MAX_SERVERS: usize = 3;

pub(super) async fn addresses(host: &str) -> io::Result<Vec<IpAddr>> {
    let hosts = fs::read("/etc/hosts").await.unwrap_or_default();
    let found = in_hosts(&String::from_utf8_lossy(&hosts), host);
    if found.is_empty() {
        query(host).await
    } else {
        Ok(found)
    }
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
