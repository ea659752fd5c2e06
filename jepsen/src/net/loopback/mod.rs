//! The network where namespaces are not permitted: each node has a loopback address of its own, and a proxy before each
//! port.
//!
//! A manager listens on ports that nobody else knows; all others are told the ports of the proxies. So every connection
//! goes through a proxy, which knows who opened it ([`owner`]) and treats each direction as it is told to ([`direction`]).
//! A proxy carries streams, not packets: links can be cut, slow and narrow, but packets can't be lost, doubled or
//! reordered. Nothing of it outlives this process.

mod direction;
mod owner;
mod proxy;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::{Context, Result, ensure};
use async_trait::async_trait;
use tokio::net::TcpListener;
use tokio::process::Command;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use self::direction::Direction;
use self::owner::NodeProcesses;
use self::proxy::Proxy;
use super::{Blocked, LinkEnd, Network, NetworkKind, PacketCounts, Shape};

/// Managers listen on ports so much above those that others are told.
const BEHIND: u16 = 100;
/// Subnets that are tried before none is said to be free.
const TRIES: u32 = 200;

/// Networks of this process so far.
static MADE: AtomicU32 = AtomicU32::new(0);

/// Each direction between any two ends.
#[derive(Debug)]
pub struct Directions(BTreeMap<(LinkEnd, LinkEnd), Direction>);

impl Directions {
    fn between(nodes: u64) -> Self {
        let ends: Vec<LinkEnd> = std::iter::once(LinkEnd::Clients)
            .chain((1..=nodes).map(LinkEnd::Node))
            .collect();
        let pairs = ends
            .iter()
            .flat_map(|from| ends.iter().map(move |to| (*from, *to)));
        Self(pairs.map(|pair| (pair, Direction::default())).collect())
    }

    fn get(&self, from: LinkEnd, to: LinkEnd) -> Option<&Direction> {
        self.0.get(&(from, to))
    }
}

/// The network.
pub struct Loopback {
    addresses: Vec<(u64, Ipv4Addr)>,
    directions: Arc<Directions>,
    processes: Arc<NodeProcesses>,
    /// The proxies; dropped with it.
    _proxies: JoinSet<()>,
}

impl Loopback {
    /// Puts a proxy before each of `ports` of `nodes` nodes, numbered from 1.
    ///
    /// # Errors
    /// No addresses are free.
    pub async fn make(nodes: u64, ports: &[u16]) -> Result<Self> {
        let number = MADE.fetch_add(1, Ordering::Relaxed);
        let begin = std::process::id().wrapping_mul(7).wrapping_add(number);
        let mut taken = None;
        for step in 0..TRIES {
            let at = begin.wrapping_add(step) % (64 * 256);
            // Both fit a byte by the line above.
            let subnet = [64 + (at / 256) as u8, (at % 256) as u8];
            match bind(subnet, nodes, ports).await {
                Ok(bound) => return Ok(Self::open(bound)),
                Err(error) if error.kind() == ErrorKind::AddrInUse => taken = Some(error),
                Err(error) => return Err(error).context("a loopback address cannot be listened on"),
            }
        }
        let why = taken.context("no subnet was tried")?;
        Err(why).with_context(|| {
            format!(
                "of the ports {ports:?}, or those {BEHIND} above, some are taken on all loopback addresses"
            )
        })
    }

    fn open(bound: Vec<(u64, Ipv4Addr, Vec<TcpListener>)>) -> Self {
        let directions = Arc::new(Directions::between(bound.len() as u64));
        let processes = Arc::<NodeProcesses>::default();
        let (mut addresses, mut proxies) = (Vec::new(), JoinSet::new());
        let (queries, asked) = mpsc::unbounded_channel();
        proxies.spawn(owner::answer(asked, Arc::clone(&processes)));
        for (node, address, listeners) in bound {
            addresses.push((node, address));
            for (port, listener) in listeners.into_iter().filter_map(with_port) {
                let proxy = Proxy {
                    node,
                    front: SocketAddrV4::new(address, port),
                    behind: SocketAddrV4::new(address, port + BEHIND),
                    directions: Arc::clone(&directions),
                    queries: queries.clone(),
                };
                proxies.spawn(proxy::serve(listener, Arc::new(proxy)));
            }
        }
        Self {
            addresses,
            directions,
            processes,
            _proxies: proxies,
        }
    }

    fn direction(&self, from: LinkEnd, to: LinkEnd) -> Result<&Direction> {
        self.directions
            .get(from, to)
            .with_context(|| format!("there is no link from {from:?} to {to:?}"))
    }
}

fn with_port(listener: TcpListener) -> Option<(u16, TcpListener)> {
    Some((listener.local_addr().ok()?.port(), listener))
}

/// Listens on all ports of all nodes in a subnet; the managers' own must be free too.
async fn bind(
    [x, y]: [u8; 2],
    nodes: u64,
    ports: &[u16],
) -> std::io::Result<Vec<(u64, Ipv4Addr, Vec<TcpListener>)>> {
    let mut bound = Vec::new();
    for node in 1..=nodes {
        let last = u8::try_from(10 + node).map_err(std::io::Error::other)?;
        let address = Ipv4Addr::new(127, x, y, last);
        let mut listeners = Vec::new();
        for port in ports {
            listeners.push(TcpListener::bind((address, *port)).await?);
            TcpListener::bind((address, port + BEHIND)).await?;
        }
        bound.push((node, address, listeners));
    }
    Ok(bound)
}

#[async_trait]
impl Network for Loopback {
    fn kind(&self) -> NetworkKind {
        NetworkKind::Loopback
    }

    fn addresses(&self) -> Vec<(u64, Ipv4Addr)> {
        self.addresses.clone()
    }

    fn behind(&self) -> u16 {
        BEHIND
    }

    fn command(&self, _node: u64, program: &Path) -> Result<Command> {
        Ok(Command::new(program))
    }

    fn started(&self, node: u64, pid: i32) {
        self.processes.started(node, pid);
    }

    async fn cut(&self, links: &[(LinkEnd, LinkEnd)]) -> Result<()> {
        for (from, to) in links {
            self.direction(*from, *to)?.cut();
        }
        Ok(())
    }

    async fn blocked(&self) -> Result<Vec<Blocked>> {
        let cut = self
            .directions
            .0
            .iter()
            .filter(|(_, direction)| direction.is_cut());
        let blocked = cut.map(|((from, to), direction)| Blocked {
            from: *from,
            to: *to,
            count: direction.held(),
        });
        Ok(blocked.collect())
    }

    async fn mend(&self, links: &[(LinkEnd, LinkEnd)]) -> Result<()> {
        for (from, to) in links {
            self.direction(*from, *to)?.mend();
        }
        Ok(())
    }

    async fn shape(&self, links: &[(u64, u64)], shape: Shape) -> Result<()> {
        ensure!(!shape.needs_packets(), super::PACKETS);
        for (from, to) in links {
            self.direction(LinkEnd::Node(*from), LinkEnd::Node(*to))?
                .shape(shape);
        }
        Ok(())
    }

    async fn counts(&self) -> Result<PacketCounts> {
        let each = self.directions.0.values().map(Direction::counts);
        Ok(each.fold(PacketCounts::default(), |sum, one| PacketCounts {
            carried: sum.carried + one.carried,
            delayed: sum.delayed + one.delayed,
            ..sum
        }))
    }

    async fn unshape(&self) -> Result<()> {
        for direction in self.directions.0.values() {
            direction.shape(Shape::default());
        }
        Ok(())
    }

    async fn heal(&self) -> Result<()> {
        self.unshape().await?;
        for direction in self.directions.0.values() {
            direction.mend();
        }
        Ok(())
    }
}
