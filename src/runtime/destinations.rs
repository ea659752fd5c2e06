//! Where a manager dials because somebody asked it to: the address of an engine, places of a scan.
//!
//! Whoever names a destination would otherwise reach with the manager's hands what he can't reach with his own: what
//! listens on its machine for that machine alone, the metadata of a cloud, other managers. One rule decides for all of
//! them, here. It is about addresses, never names: a name is looked up once, and the address that was checked is the one
//! that is dialled, so that a name server which changes its mind leads nowhere else. An address of IPv6 that gateways take for
//! one of IPv4 is judged as that.
//!
//! Unix sockets have no address: who may name one is an admin, and learns nothing of what else is under its path.

use std::{
    fmt, io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    sync::Arc,
};

use tokio::net::TcpStream;

use crate::dns;

/// Where clouds tell a machine its secrets, beside the link-local address that most of them have: Amazon and Google over
/// IPv6, Alibaba, Azure, Oracle.
const METADATA: [IpAddr; 5] = [
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
    IpAddr::V6(Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254)),
    IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
    IpAddr::V4(Ipv4Addr::new(168, 63, 129, 16)),
    IpAddr::V4(Ipv4Addr::new(192, 0, 0, 192)),
];

/// Why a manager does not dial an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Forbidden {
    /// This very machine.
    #[error(
        "managers do not connect to loopback addresses: use an address that all managers can reach, \
         or set `destinations.loopback` in their configuration"
    )]
    Loopback,
    /// Of one link only, as a cloud's metadata.
    #[error("managers do not connect to link-local or cloud metadata addresses")]
    LinkLocal,
    /// Nobody in particular is there.
    #[error("the address does not identify a single host")]
    Nobody,
    /// A port of a manager.
    #[error("a manager of this cluster listens on that address")]
    Manager,
}

/// Why there is no connection.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    /// The name stands for no address.
    #[error("cannot resolve the host name")]
    Unknown(#[source] io::Error),
    /// It may not be dialled.
    #[error(transparent)]
    Forbidden(#[from] Forbidden),
    /// It was dialled.
    #[error("{}", words(.0.kind()))]
    Io(#[from] io::Error),
}

fn words(kind: io::ErrorKind) -> &'static str {
    match kind {
        io::ErrorKind::ConnectionRefused => "connection refused",
        io::ErrorKind::TimedOut => "connection timed out",
        io::ErrorKind::NetworkUnreachable | io::ErrorKind::HostUnreachable => "no route to host",
        _ => "connection failed",
    }
}

/// The addresses, `host:port`, on which managers listen now.
pub type Managers = Arc<dyn Fn() -> Vec<String> + Send + Sync>;

/// The rule of one manager.
#[derive(Clone)]
pub struct Destinations {
    loopback: bool,
    managers: Managers,
}

impl fmt::Debug for Destinations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let loopback = self.loopback;
        f.debug_struct("Destinations")
            .field("loopback", &loopback)
            .finish_non_exhaustive()
    }
}

impl Destinations {
    /// Everywhere but where nobody may, and where `managers` listen; to this machine only with `loopback`.
    pub fn new(loopback: bool, managers: Managers) -> Self {
        Self { loopback, managers }
    }

    /// For a program that dials for itself alone, and not for somebody else.
    pub fn own() -> Self {
        Self::new(true, Arc::new(Vec::new))
    }

    /// Whether an address may be dialled, whatever the port.
    ///
    /// # Errors
    /// [`Forbidden`].
    pub fn check_address(&self, address: IpAddr) -> Result<(), Forbidden> {
        let address = meant(address);
        // Linux takes the address of no machine for this one's.
        if address.is_loopback() || address.is_unspecified() {
            return if self.loopback {
                Ok(())
            } else {
                Err(Forbidden::Loopback)
            };
        }
        let (link_local, nobody) = match address {
            IpAddr::V4(v4) => (v4.is_link_local(), v4.is_broadcast() || v4.octets()[0] == 0),
            IpAddr::V6(v6) => (v6.is_unicast_link_local(), false),
        };
        if link_local || METADATA.contains(&address) {
            return Err(Forbidden::LinkLocal);
        }
        if nobody || address.is_multicast() {
            return Err(Forbidden::Nobody);
        }
        Ok(())
    }

    /// Whether a place may be dialled.
    ///
    /// # Errors
    /// [`Forbidden`].
    pub async fn check(&self, place: SocketAddr) -> Result<(), Forbidden> {
        self.check_address(place.ip())?;
        let address = place.ip().to_canonical();
        for manager in (self.managers)() {
            let port = manager.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
            // Only of the same port is there anything to find out.
            if port != Some(place.port()) {
                continue;
            }
            // One that listens on all addresses of this machine is at each of them.
            let theirs = is_here(address) || stands_for(&manager, address).await;
            if theirs {
                return Err(Forbidden::Manager);
            }
        }
        Ok(())
    }

    /// Connects to `address`, a host or its number with a port. The first of the host's addresses that may be dialled and
    /// answers is taken.
    ///
    /// # Errors
    /// [`DialError`], of the last address that was looked at.
    pub async fn connect(&self, address: &str) -> Result<TcpStream, DialError> {
        let places = dns::lookup(address).await.map_err(DialError::Unknown)?;
        let mut failed = DialError::Unknown(io::ErrorKind::NotFound.into());
        for place in places {
            match self.connect_to(place).await {
                Ok(stream) => return Ok(stream),
                Err(error) => failed = error,
            }
        }
        Err(failed)
    }

    /// Connects to a place.
    ///
    /// # Errors
    /// [`DialError`].
    pub async fn connect_to(&self, place: SocketAddr) -> Result<TcpStream, DialError> {
        self.check(place).await?;
        Ok(TcpStream::connect(place).await?)
    }
}

/// The address of IPv4 that stands in one of IPv6, where something on the way may take it out: a translator (NAT64, RFC 6052) or
/// a relay (6to4, RFC 3056).
fn meant(address: IpAddr) -> IpAddr {
    let IpAddr::V6(v6) = address.to_canonical() else {
        return address.to_canonical();
    };
    let inside = match v6.segments() {
        [0x64, 0xff9b, 0, 0, 0, 0, high, low] | [0x2002, high, low, ..] => (high, low),
        // The old way to write one of IPv4, but for `::` and `::1`.
        [0, 0, 0, 0, 0, 0, high @ 1..=u16::MAX, low] => (high, low),
        _ => return address,
    };
    Ipv4Addr::from((u32::from(inside.0) << 16) | u32::from(inside.1)).into()
}

/// Whether this machine has an address. Sends nothing.
fn is_here(address: IpAddr) -> bool {
    // `::1` counts even if IPv6 is disabled, because `localhost` may still resolve to it.
    address.is_unspecified() || address.is_loopback() || UdpSocket::bind((address, 0)).is_ok()
}

async fn stands_for(manager: &str, address: IpAddr) -> bool {
    // Whom nobody can look up nobody reaches by that name either.
    let places = dns::lookup(manager).await;
    places.is_ok_and(|places| places.iter().any(|place| place.ip().to_canonical() == address))
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    fn rule(loopback: bool, managers: &[&str]) -> Destinations {
        let managers: Vec<_> = managers.iter().map(|address| (*address).to_owned()).collect();
        Destinations::new(loopback, Arc::new(move || managers.clone()))
    }

    #[test]
    fn addresses_that_lead_where_nobody_outside_gets_are_refused_however_they_are_written() {
        use Forbidden::{LinkLocal, Loopback, Nobody};
        for (address, verdict) in [
            ("10.1.2.3", Ok(())),
            ("fd00:1::7", Ok(())),
            ("127.0.0.1", Err(Loopback)),
            ("127.9.9.9", Err(Loopback)),
            ("::1", Err(Loopback)),
            ("0.0.0.0", Err(Loopback)),
            ("::", Err(Loopback)),
            ("::ffff:127.0.0.1", Err(Loopback)),
            ("169.254.169.254", Err(LinkLocal)),
            ("::ffff:169.254.169.254", Err(LinkLocal)),
            ("fe80::1", Err(LinkLocal)),
            ("64:ff9b::169.254.169.254", Err(LinkLocal)),
            ("2002:a9fe:a9fe::1", Err(LinkLocal)),
            ("64:ff9b::127.0.0.1", Err(Loopback)),
            ("::127.0.0.1", Err(Loopback)),
            ("64:ff9b::10.1.2.3", Ok(())),
            ("2001:db8::1", Ok(())),
            ("fd00:ec2::254", Err(LinkLocal)),
            ("168.63.129.16", Err(LinkLocal)),
            ("0.1.2.3", Err(Nobody)),
            ("224.0.0.1", Err(Nobody)),
            ("ff02::1", Err(Nobody)),
            ("255.255.255.255", Err(Nobody)),
        ] {
            let parsed = address.parse().unwrap();
            assert_eq!(rule(false, &[]).check_address(parsed), verdict, "{address}");
            let allowed = if verdict == Err(Loopback) { Ok(()) } else { verdict };
            assert_eq!(rule(true, &[]).check_address(parsed), allowed, "{address}");
        }
    }

    #[tokio::test]
    async fn a_name_is_judged_by_the_address_that_is_dialled_and_managers_are_left_alone() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let named = format!("localhost:{port}");
        let refused = rule(false, &[]).connect(&named).await;
        assert!(
            matches!(refused, Err(DialError::Forbidden(Forbidden::Loopback))),
            "{refused:?}"
        );
        rule(true, &["10.0.0.1:1"]).connect(&named).await.unwrap();
        // By its name elsewhere, it listens on all addresses of this machine.
        for manager in [format!("127.0.0.1:{port}"), format!("manager.invalid:{port}")] {
            let refused = rule(true, &[&manager]).connect(&named).await;
            assert!(
                matches!(refused, Err(DialError::Forbidden(Forbidden::Manager))),
                "{refused:?}"
            );
        }
    }
}
