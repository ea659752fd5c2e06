//! Networks to look at: an address and how many of its bits are fixed.

use std::{fmt, net::IpAddr, str::FromStr};

use ipnet::{IpAddrRange, IpNet, Ipv4AddrRange, Ipv6AddrRange};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

use crate::encoding::schema::text_schema;

/// Why a text is not a network that can be scanned.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CidrError {
    /// It is something else.
    #[error(
        "`{0}` is not a network: use an address and a prefix length, such as `10.1.0.0/24` or `fd00::/120`"
    )]
    Syntax(String),
    /// Bits behind the prefix are set.
    #[error(
        "`{given}` has host bits set: write `{network}` for the network, or use /{most} for the single address"
    )]
    HostBits {
        /// What was written.
        given: String,
        /// The network it is in.
        network: Cidr,
        /// The prefix of a single address.
        most: u8,
    },
    /// Nobody in particular is there.
    #[error("`{0}` {1}")]
    Unfit(Cidr, &'static str),
}

/// A network in CIDR notation. Its bits behind the prefix are zero.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Cidr(IpNet);

impl Cidr {
    /// The network of one address alone.
    pub fn of(address: IpAddr) -> Self {
        Self(address.into())
    }

    /// How many addresses it holds.
    pub fn size(&self) -> u128 {
        let free = self.0.max_prefix_len() - self.0.prefix_len();
        1_u128.checked_shl(free.into()).unwrap_or(u128::MAX)
    }

    /// Whether an address is in it.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.contains(&address)
    }

    /// Whether all of another one is in it.
    pub fn holds(&self, other: &Self) -> bool {
        self.0.contains(&other.0)
    }

    /// Its addresses, in order; network and broadcast addresses are nothing special.
    pub fn addresses(self) -> impl Iterator<Item = IpAddr> + Send {
        match self.0 {
            IpNet::V4(net) => IpAddrRange::V4(Ipv4AddrRange::new(net.network(), net.broadcast())),
            IpNet::V6(net) => IpAddrRange::V6(Ipv6AddrRange::new(net.network(), net.broadcast())),
        }
    }

    fn fit(self) -> Result<Self, CidrError> {
        let why = match self.0.addr() {
            first if first.is_multicast() => {
                "is a multicast range, which cannot identify individual containers"
            }
            IpAddr::V6(first) if first.is_unicast_link_local() => {
                "is link-local and only valid on one interface: use a global or a unique local (fd00::/8) address"
            }
            IpAddr::V6(first) if self.0.prefix_len() >= 96 && first.to_ipv4_mapped().is_some() => {
                "contains IPv4-mapped addresses: use IPv4 notation"
            }
            _ => return Ok(self),
        };
        Err(CidrError::Unfit(self, why))
    }
}

impl FromStr for Cidr {
    type Err = CidrError;

    /// A single address stands for the network of it alone.
    fn from_str(text: &str) -> Result<Self, CidrError> {
        let given = || text.chars().take(80).collect();
        let wrong = || CidrError::Syntax(given());
        // Not with ipnet's own parser: it reads `010.0.0.0` as `10.0.0.0`, which others take for `8.0.0.0`.
        let (address, prefix) = match text.split_once('/') {
            Some((address, prefix)) => (address, Some(prefix)),
            None => (text, None),
        };
        let address: IpAddr = address.parse().map_err(|_| wrong())?;
        let net = match prefix {
            None => IpNet::from(address),
            Some(digits) if digits.bytes().all(|byte| byte.is_ascii_digit()) => {
                let prefix = digits.parse().map_err(|_| wrong())?;
                IpNet::new(address, prefix).map_err(|_| wrong())?
            }
            Some(_) => return Err(wrong()),
        };
        if net.trunc() != net {
            return Err(CidrError::HostBits {
                given: given(),
                network: Self(net.trunc()),
                most: net.max_prefix_len(),
            });
        }
        Self(net).fit()
    }
}

text_schema!(
    Cidr,
    "A network in CIDR notation, such as `10.1.0.0/24` or `fd00::/120`.",
    "^[0-9a-fA-F.:]+(/[0-9]+)?$",
    // Eight groups of four digits, or the last two as IPv4, and the prefix.
    49
);

impl fmt::Display for Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl fmt::Debug for Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Serialize for Cidr {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Cidr {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        String::deserialize(d)?.parse().map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_of_both_kinds_are_read_and_gone_through() {
        for (text, size, first, last) in [
            ("10.0.0.0/28", 16, "10.0.0.0", "10.0.0.15"),
            ("255.255.255.254/31", 2, "255.255.255.254", "255.255.255.255"),
            ("127.0.0.1", 1, "127.0.0.1", "127.0.0.1"),
            ("fd00::/126", 4, "fd00::", "fd00::3"),
            ("::1", 1, "::1", "::1"),
        ] {
            let cidr: Cidr = text.parse().unwrap();
            assert_eq!(cidr.size(), size, "{text}");
            let all: Vec<IpAddr> = cidr.addresses().collect();
            assert_eq!(all.len() as u128, size);
            assert_eq!(all[0].to_string(), first);
            assert_eq!(all[all.len() - 1].to_string(), last);
            assert!(all.iter().all(|address| cidr.contains(*address)), "{text}");
            assert_eq!(cidr.to_string().parse(), Ok(cidr));
        }
        let cidr: Cidr = "10.0.0.0/28".parse().unwrap();
        for outside in ["10.0.0.16", "9.255.255.255", "::ffff:10.0.0.1", "::"] {
            assert!(!cidr.contains(outside.parse().unwrap()), "{outside}");
        }
        for all in ["0.0.0.0/0", "::/0"] {
            let cidr: Cidr = all.parse().unwrap();
            assert!(cidr.size() > 1 << 31, "{all}");
            assert!(cidr.contains(cidr.0.addr()));
        }
    }

    #[test]
    fn what_is_no_network_is_told_with_what_to_write() {
        for (bad, why) in [
            ("", "is not a network"),
            ("10.0.0.0/33", "is not a network"),
            ("10.0.0.0/-1", "is not a network"),
            ("10.0.0.0/+8", "is not a network"),
            ("10.0.0.0/", "is not a network"),
            ("10.0.0/8", "is not a network"),
            ("010.0.0.0/8", "is not a network"),
            ("10.0.0.0/8 ", "is not a network"),
            ("host/8", "is not a network"),
            ("::1/129", "is not a network"),
            ("10.0.0.5/24", "write `10.0.0.0/24`"),
            ("fd00::1/64", "write `fd00::/64`"),
            ("224.0.0.0/24", "multicast"),
            ("ff02::/120", "multicast"),
            ("fe80::/120", "link-local"),
            ("::ffff:10.0.0.0/120", "IPv4"),
        ] {
            let error = bad.parse::<Cidr>().unwrap_err().to_string();
            assert!(error.contains(why), "{bad}: {error}");
        }
    }
}
