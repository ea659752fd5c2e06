//! The network between managers, and between clients and managers.
//!
//! In **namespaces** each manager has an address of its own, joined to the others and to the clients by a bridge.
//! Partitions are packet filters inside the namespaces, so that connections just go silent, as they do when a cable is
//! cut. Slow and lossy links send packets through [`links`], a small switch of our own. Where namespaces are not
//! permitted there is the **loopback** with proxies ([`loopback`]), which do the same to streams. Whoever breaks
//! something speaks to a [`Network`] and does not know which it is.

mod bridge;
mod command;
mod filter;
mod links;
mod loopback;
mod namespaces;
#[cfg(test)]
mod tests;

use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use async_trait::async_trait;
use serde::Serialize;
use tokio::process::Command;

pub use self::bridge::{Bridge, Host, permitted};
pub use self::command::run;
pub use self::filter::Filter;
pub use self::links::Links;
pub use self::loopback::Loopback;
pub use self::namespaces::Namespaces;
use crate::cluster::ledger::Ledger;

/// What the loopback does not have.
pub const PACKETS: &str = "packets can be lost, doubled or overtake each other in network namespaces only; \
                           on the loopback there are streams";

/// One end of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum LinkEnd {
    /// All clients.
    Clients,
    /// The manager on this node.
    Node(u64),
}

/// What one direction of a cut link did not let through.
#[derive(Debug, Clone, Serialize)]
pub struct Blocked {
    pub from: LinkEnd,
    pub to: LinkEnd,
    /// Packets that were dropped; on the loopback parts of streams, and connections, that were held.
    pub count: u64,
}

/// How a link misbehaves.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub struct Shape {
    pub delay: Duration,
    /// At most so much more, at random.
    pub jitter: Duration,
    /// Shares of all packets, from 0 to 1.
    pub loss: f64,
    pub twice: f64,
    /// These overtake those before them.
    pub early: f64,
    /// Bytes a second; without a bound when absent.
    pub rate: Option<u64>,
}

impl Shape {
    /// Whether it can be had only where there are packets.
    pub fn needs_packets(&self) -> bool {
        self.loss > 0.0 || self.twice > 0.0 || self.early > 0.0
    }
}

/// What was done so far to packets, or on the loopback to parts of streams.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct PacketCounts {
    pub carried: u64,
    pub delayed: u64,
    pub lost: u64,
    pub doubled: u64,
    pub overtaking: u64,
}

/// Which network it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NetworkKind {
    Namespaces,
    Loopback,
}

/// A network, and what can be done to it.
#[async_trait]
pub trait Network: Send + Sync {
    /// Which network it is.
    fn kind(&self) -> NetworkKind;

    /// The nodes with their addresses.
    fn addresses(&self) -> Vec<(u64, Ipv4Addr)>;

    /// Managers listen on ports so much above those that others are told.
    fn behind(&self) -> u16;

    /// The command that starts a program on a node; its arguments follow.
    ///
    /// # Errors
    /// There is no such node.
    fn command(&self, node: u64, program: &Path) -> Result<Command>;

    /// Says that this process runs on the node from now on.
    fn started(&self, node: u64, pid: i32);

    /// Cuts links, each one way, all at about the same time.
    ///
    /// # Errors
    /// It does not work.
    async fn cut(&self, links: &[(LinkEnd, LinkEnd)]) -> Result<()>;

    /// What each cut link did not let through since it was cut.
    ///
    /// # Errors
    /// It is not known.
    async fn blocked(&self) -> Result<Vec<Blocked>>;

    /// Mends some links.
    ///
    /// # Errors
    /// It does not work.
    async fn mend(&self, links: &[(LinkEnd, LinkEnd)]) -> Result<()>;

    /// Lets links between nodes misbehave, each one way.
    ///
    /// # Errors
    /// It does not work, or this network can't misbehave like that.
    async fn shape(&self, links: &[(u64, u64)], shape: Shape) -> Result<()>;

    /// What links that misbehave did so far.
    ///
    /// # Errors
    /// It is not known.
    async fn counts(&self) -> Result<PacketCounts>;

    /// No link misbehaves any more.
    ///
    /// # Errors
    /// It does not work.
    async fn unshape(&self) -> Result<()>;

    /// All links are as they were made.
    ///
    /// # Errors
    /// It does not work.
    async fn heal(&self) -> Result<()>;
}

/// Makes a network of `nodes` nodes, numbered from 1, in which each has `ports`.
///
/// # Errors
/// Something cannot be made; what was is undone with the ledger.
pub async fn make(
    kind: NetworkKind,
    ledger: Arc<Ledger>,
    nodes: u64,
    ports: &[u16],
) -> Result<Arc<dyn Network>> {
    Ok(match kind {
        NetworkKind::Namespaces => Arc::new(Namespaces::make(ledger, nodes).await?),
        NetworkKind::Loopback => Arc::new(Loopback::make(nodes, ports).await?),
    })
}
