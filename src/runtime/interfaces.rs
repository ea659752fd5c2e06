//! This machine's IP addresses, and the one at which other machines most likely reach it.

use std::{
    fs,
    net::{IpAddr, Ipv6Addr, SocketAddr},
};

use nix::ifaddrs::getifaddrs;

/// `IFA_F_TEMPORARY`, `IFA_F_DADFAILED` and `IFA_F_DEPRECATED` of `linux/if_addr.h`.
const UNSTABLE: u32 = 0x01 | 0x08 | 0x20;

/// The names of Docker's interfaces start with these.
const BRIDGES: [&str; 3] = ["docker", "br-", "veth"];

/// An address of a network interface.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalAddress {
    pub interface: String,
    pub ip: IpAddr,
}

fn all() -> Vec<LocalAddress> {
    let found = getifaddrs().into_iter().flatten().filter_map(|one| {
        let address = one.address?;
        let v4 = address.as_sockaddr_in().map(|v4| IpAddr::V4(v4.ip()));
        let v6 = address.as_sockaddr_in6().map(|v6| IpAddr::V6(v6.ip()));
        Some(LocalAddress {
            ip: v4.or(v6)?,
            interface: one.interface_name,
        })
    });
    found.collect()
}

/// The rows of a table in `/proc/net`.
fn table(name: &str) -> Vec<Vec<String>> {
    let text = fs::read_to_string(format!("/proc/net/{name}")).unwrap_or_default();
    text.lines()
        .map(|line| line.split_whitespace().map(str::to_owned).collect())
        .collect()
}

/// The addresses that are worth advertising, IPv4 first. A temporary IPv6 address (RFC 8981) expires within days.
fn stable() -> Vec<LocalAddress> {
    let unstable = Vec::from_iter(table("if_inet6").iter().filter_map(|row| {
        let ip = Ipv6Addr::from(u128::from_str_radix(row.first()?, 16).ok()?);
        let flags = u32::from_str_radix(row.get(4)?, 16).ok()?;
        (flags & UNSTABLE != 0).then_some(ip)
    }));
    let mut addresses = all();
    addresses.retain(|one| match one.ip {
        // A machine with only IPv6 uses 192.0.0.0/29 for its own translation (RFC 7335).
        IpAddr::V4(ip) => {
            !ip.is_loopback() && !ip.is_link_local() && !matches!(ip.octets(), [192, 0, 0, 0..=7])
        }
        IpAddr::V6(ip) => !ip.is_loopback() && !ip.is_unicast_link_local() && !unstable.contains(&ip),
    });
    addresses.sort_by_key(|one| one.ip.is_ipv6());
    addresses
}

/// Whether this machine has the address.
pub fn is_local(ip: IpAddr) -> bool {
    ip.is_loopback() || all().iter().any(|one| one.ip == ip)
}

/// The address of the interface with the default route, or else of the first one that is not Docker's. IPv4 is preferred.
pub fn default_address() -> Option<LocalAddress> {
    let addresses = stable();
    // Each table has its own columns for the length of the prefix and for the interface.
    let routed = |name: &str, prefix: usize, interface: usize, is_ipv6: bool| {
        table(name).iter().find_map(|row| {
            row.get(prefix)
                .filter(|digits| digits.bytes().all(|digit| digit == b'0'))?;
            let name = row.get(interface)?;
            addresses
                .iter()
                .find(|one| one.interface == *name && one.ip.is_ipv6() == is_ipv6)
                .cloned()
        })
    };
    let is_plausible = |one: &&LocalAddress| !BRIDGES.iter().any(|kind| one.interface.starts_with(kind));
    routed("route", 7, 0, false)
        .or_else(|| routed("ipv6_route", 1, 9, true))
        .or_else(|| addresses.iter().find(is_plausible).cloned())
}

/// An address of this family that is not a loopback address.
pub fn any_address(is_ipv6: bool) -> Option<IpAddr> {
    stable()
        .into_iter()
        .map(|one| one.ip)
        .find(|ip| ip.is_ipv6() == is_ipv6)
}

/// A stable address of an interface: `preferred` if it is one, or else another of the same family.
pub fn address_of(interface: &str, preferred: IpAddr) -> Option<IpAddr> {
    let own = stable()
        .into_iter()
        .filter(|one| one.interface == interface)
        .map(|one| one.ip);
    own.filter(|ip| ip.is_ipv6() == preferred.is_ipv6())
        .min_by_key(|ip| *ip != preferred)
}

/// The address to advertise to a machine that this one connects to from `source`.
pub fn for_source(source: IpAddr) -> Option<LocalAddress> {
    let interface = all().into_iter().find(|one| one.ip == source)?.interface;
    let ip = address_of(&interface, source)
        .filter(|_| !source.is_loopback())
        .unwrap_or(source);
    Some(LocalAddress { interface, ip })
}

/// A caller's address without the prefix `::ffff:`, which a listener on both families gives to IPv4 callers.
pub fn unmapped(mut address: SocketAddr) -> SocketAddr {
    address.set_ip(address.ip().to_canonical());
    address
}
