//! Limits how many connections of a port are open that have not said who they are.
//!
//! When there is no room, a new connection replaces an old one that says nothing: the oldest of the source that has the
//! most. So a crowd of silent connections keeps nobody out, and one source takes nothing from the others.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap, HashSet},
    mem,
    net::{IpAddr, Ipv6Addr},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use tokio_util::sync::CancellationToken;

use super::handshakes::Turns;

/// Sources that are remembered because somebody known is there: from so many to twice as many.
const KNOWN: usize = 65_536;

/// Of so many old connections one is chosen to go.
const CHOICE: usize = 16;

/// How many connections there may be.
#[derive(Debug, Clone, Copy)]
pub struct Bounds {
    /// All of them.
    pub connections: usize,
    /// Those of sources from which nobody known came lately.
    pub strangers: usize,
    /// Those of one such source.
    pub of_one_source: usize,
}

/// The source that an address belongs to. With IPv6 that is its network: who has one address has all of it.
pub fn source(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into(),
        address => address,
    }
}

/// The connections of one port that have not said who they are.
#[derive(Debug)]
pub struct ConnectionLimits {
    bounds: Bounds,
    open: Mutex<OpenConnections>,
}

#[derive(Debug, Default)]
struct OpenConnections {
    /// The number of the next one.
    next: u64,
    /// By number: the oldest first.
    connections: BTreeMap<u64, OpenConnection>,
    by_source: HashMap<IpAddr, OfOneSource>,
    strangers: usize,
    known: KnownSources,
}

#[derive(Debug, Default)]
struct OfOneSource {
    connections: usize,
    /// Those of them that no other one may replace.
    held: usize,
    turns: Arc<Turns>,
}

#[derive(Debug)]
struct OpenConnection {
    source: IpAddr,
    /// Whether somebody known came from its source lately.
    is_known: bool,
    /// Whether another one may replace it.
    replaceable: bool,
    leave: CancellationToken,
}

/// Sources from which somebody known came lately: the last ones. The older half is forgotten when the younger one is full.
#[derive(Debug, Default)]
struct KnownSources {
    younger: HashSet<IpAddr>,
    older: HashSet<IpAddr>,
}

impl KnownSources {
    fn note(&mut self, source: IpAddr) {
        self.younger.insert(source);
        if self.younger.len() >= KNOWN {
            self.older = mem::take(&mut self.younger);
        }
    }

    fn has(&self, source: IpAddr) -> bool {
        self.younger.contains(&source) || self.older.contains(&source)
    }
}

impl OpenConnections {
    /// Gives its number, and the turns of its source.
    fn insert(&mut self, connection: OpenConnection) -> (u64, Arc<Turns>) {
        let number = self.next;
        self.next += 1;
        let of_source = self.by_source.entry(connection.source).or_default();
        of_source.connections += 1;
        let turns = of_source.turns.clone();
        self.strangers += usize::from(!connection.is_known);
        self.connections.insert(number, connection);
        (number, turns)
    }

    /// Does nothing for one that was removed before.
    fn remove(&mut self, number: u64) -> Option<OpenConnection> {
        let removed = self.connections.remove(&number)?;
        self.strangers -= usize::from(!removed.is_known);
        if let Some(of_source) = self.by_source.get_mut(&removed.source) {
            of_source.held -= usize::from(!removed.replaceable);
            of_source.connections -= 1;
            if of_source.connections == 0 {
                self.by_source.remove(&removed.source);
            }
        }
        Some(removed)
    }

    /// Keeps others from replacing a connection, unless its source has as many such as it may.
    fn hold(&mut self, number: u64, most: usize) {
        let connection = self.connections.get_mut(&number);
        if let Some(connection) = connection.filter(|connection| connection.replaceable)
            && let Some(of_source) = self.by_source.get_mut(&connection.source)
            && of_source.held < most
        {
            of_source.held += 1;
            connection.replaceable = false;
        }
    }

    fn release(&mut self, number: u64) {
        let connection = self.connections.get_mut(&number);
        if let Some(connection) = connection.filter(|connection| !connection.replaceable)
            && let Some(of_source) = self.by_source.get_mut(&connection.source)
        {
            of_source.held -= 1;
            connection.replaceable = true;
        }
    }

    fn of(&self, source: IpAddr) -> usize {
        self.by_source.get(&source).map_or(0, |of_it| of_it.connections)
    }

    /// Closes one of those that `among` picks, if any of them may be replaced.
    fn replace_one(&mut self, among: impl Fn(&OpenConnection) -> bool) -> Option<()> {
        let oldest = self
            .connections
            .iter()
            .filter(|(_, connection)| connection.replaceable && among(connection))
            .take(CHOICE);
        let (number, _) =
            oldest.max_by_key(|(number, connection)| (self.of(connection.source), Reverse(**number)))?;
        let number = *number;
        self.remove(number)?.leave.cancel();
        Some(())
    }
}

/// Permits one connection, until it is dropped.
#[derive(Debug)]
pub struct ConnectionPermit {
    all: Arc<ConnectionLimits>,
    number: u64,
    source: IpAddr,
    turns: Arc<Turns>,
    is_known: bool,
    leave: CancellationToken,
    /// Whether another connection was closed to make room.
    pub crowded: bool,
}

impl ConnectionLimits {
    /// No connection is open yet.
    pub fn new(bounds: Bounds) -> Arc<Self> {
        Arc::new(Self {
            bounds,
            open: Mutex::default(),
        })
    }

    fn lock(&self) -> MutexGuard<'_, OpenConnections> {
        // Each change is one step: fit for use whatever happened.
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that somebody known is at this address.
    pub fn know(&self, address: IpAddr) {
        self.lock().known.note(source(address));
    }

    /// Permits a connection from this address, if there is room or room can be made.
    pub fn admit(self: &Arc<Self>, address: IpAddr) -> Option<ConnectionPermit> {
        let source = source(address);
        let mut open = self.lock();
        let is_known = open.known.has(source);
        let Bounds {
            connections,
            strangers,
            of_one_source,
        } = self.bounds;
        let mut crowded = true;
        if !is_known && open.of(source) >= of_one_source {
            open.replace_one(|other| other.source == source)?;
        } else if !is_known && open.strangers >= strangers {
            open.replace_one(|other| !other.is_known)?;
        } else if open.connections.len() >= connections {
            open.replace_one(|_| true)?;
        } else {
            crowded = false;
        }
        let leave = CancellationToken::new();
        let (number, turns) = open.insert(OpenConnection {
            source,
            is_known,
            replaceable: true,
            leave: leave.clone(),
        });
        Some(ConnectionPermit {
            all: self.clone(),
            number,
            source,
            turns,
            is_known,
            leave,
            crowded,
        })
    }
}

impl ConnectionPermit {
    /// From now on no other connection replaces this one: it has said all that it has to, and waits for this side. One source
    /// has that for half of the strangers' places at most, so that it does not keep others out by asking much.
    pub fn hold(&self) {
        let most = self.all.bounds.strangers.div_ceil(2);
        self.all.lock().hold(self.number, most);
    }

    /// This side waits for the other one again: another connection may replace this one.
    pub fn release(&self) {
        self.all.lock().release(self.number);
    }

    /// Whoever calls has said who it is, and is known: it has no place among strangers any more, and nobody replaces it. Its
    /// source is remembered.
    pub fn identified(&self) {
        let mut open = self.all.lock();
        open.known.note(self.source);
        open.remove(self.number);
    }

    /// Like [`Self::identified`], but the source's other connections get no preference.
    pub fn transferred(&self) {
        self.all.lock().remove(self.number);
    }

    /// Ends the connection: whoever calls asks for too much.
    pub fn end(&self) {
        self.leave.cancel();
    }

    /// Whether somebody known came from the same source lately.
    pub fn is_known(&self) -> bool {
        self.is_known
    }

    /// The turns that all connections of its source share.
    pub(super) fn turns(&self) -> &Arc<Turns> {
        &self.turns
    }

    /// The source of the connection.
    pub fn source(&self) -> IpAddr {
        self.source
    }

    /// Runs `talk` to its end, unless this connection is replaced or ended before.
    pub async fn stay<T>(&self, talk: impl Future<Output = T>) -> Option<T> {
        self.leave.run_until_cancelled(talk).await
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.all.lock().remove(self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FEW: Bounds = Bounds {
        connections: 16,
        strangers: 16,
        of_one_source: 2,
    };

    fn address(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    fn speaking(limits: &Arc<ConnectionLimits>, text: &str) -> Option<ConnectionPermit> {
        limits.admit(address(text)).inspect(ConnectionPermit::hold)
    }

    #[test]
    fn places_are_bounded_in_all_and_by_source_and_given_back() {
        let limits = ConnectionLimits::new(FEW);
        let first = [speaking(&limits, "10.0.0.1"), speaking(&limits, "10.0.0.1")];
        assert!(first.iter().all(Option::is_some));
        assert!(limits.admit(address("10.0.0.1")).is_none());
        let others: Vec<_> = (2..=15)
            .map(|n| speaking(&limits, &format!("10.0.0.{n}")).unwrap())
            .collect();
        assert!(limits.admit(address("10.0.0.99")).is_none());
        drop(first);
        assert!(limits.admit(address("10.0.0.99")).is_some());
        drop(others);
        let open = limits.lock();
        assert!(open.connections.is_empty() && open.by_source.is_empty() && open.strangers == 0);
    }

    /// Who has a network of IPv6 had as many places as it wanted.
    #[test]
    fn a_network_of_ipv6_is_one_source() {
        let limits = ConnectionLimits::new(FEW);
        let _first = [
            speaking(&limits, "2001:db8::1").unwrap(),
            speaking(&limits, "2001:db8::ffff:2").unwrap(),
        ];
        assert!(limits.admit(address("2001:db8::3")).is_none());
        assert!(limits.admit(address("2001:db8:0:1::3")).is_some());
        assert_eq!(source(address("::ffff:10.0.0.1")), address("10.0.0.1"));
        assert_ne!(source(address("::ffff:10.0.0.1")), source(address("10.0.0.2")));
    }

    /// The newest was turned away, whoever it was.
    #[tokio::test]
    async fn the_oldest_that_says_nothing_goes_for_the_newest() {
        let limits = ConnectionLimits::new(FEW);
        let known = speaking(&limits, "10.0.0.1").unwrap();
        let silent: Vec<_> = (2..=16)
            .map(|n| limits.admit(address(&format!("10.0.0.{n}"))).unwrap())
            .collect();
        assert!(silent.iter().all(|permit| !permit.crowded));
        let newest = limits.admit(address("10.0.0.99")).unwrap();
        assert!(newest.crowded);
        let gone = silent[0].stay(std::future::pending::<()>()).await;
        assert_eq!(gone, None);
        for permit in [&known, &silent[1], &newest] {
            assert_eq!(permit.stay(std::future::ready(7)).await, Some(7));
        }
        // Of one source its own goes, although others are older.
        let second = limits.admit(address("10.0.0.99")).unwrap();
        assert!(!second.leave.is_cancelled());
        let third = limits.admit(address("10.0.0.99")).unwrap();
        assert!(newest.leave.is_cancelled() && third.crowded);
    }

    #[test]
    fn a_crowd_of_one_source_takes_places_from_itself_alone() {
        let limits = ConnectionLimits::new(Bounds {
            of_one_source: 16,
            ..FEW
        });
        let first = limits.admit(address("10.0.0.1")).unwrap();
        let mut crowd = Vec::new();
        for _ in 0..100 {
            crowd.push(limits.admit(address("10.0.0.66")).unwrap());
        }
        assert!(!first.leave.is_cancelled());
        assert!(!limits.admit(address("10.0.0.2")).unwrap().leave.is_cancelled());
        assert_eq!(crowd.iter().filter(|one| !one.leave.is_cancelled()).count(), 14);
    }

    #[test]
    fn places_are_kept_for_sources_that_are_known() {
        let limits = ConnectionLimits::new(Bounds {
            connections: 16,
            strangers: 12,
            of_one_source: 12,
        });
        limits.admit(address("10.0.0.1")).unwrap().identified();
        // All of them speak, so that none can be replaced.
        let sources = ["10.0.0.66", "10.0.0.67"].iter().cycle();
        let strangers: Vec<_> = sources
            .take(12)
            .map(|one| speaking(&limits, one).unwrap())
            .collect();
        assert!(limits.admit(address("10.0.0.2")).is_none());
        let known: Vec<_> = (0..4).map(|_| speaking(&limits, "10.0.0.1").unwrap()).collect();
        assert!(known.iter().all(|permit| permit.is_known() && !permit.crowded));
        assert!(limits.admit(address("10.0.0.1")).is_none());
        strangers[0].release();
        assert!(limits.admit(address("10.0.0.1")).unwrap().crowded);
    }

    /// Whoever had a join token could have all places held for it, and nobody else could join.
    #[test]
    fn who_has_much_to_ask_keeps_nobody_out() {
        let limits = ConnectionLimits::new(Bounds {
            of_one_source: 16,
            ..FEW
        });
        let asking: Vec<_> = (0..16).map(|_| speaking(&limits, "10.0.0.66").unwrap()).collect();
        let other = speaking(&limits, "10.0.0.1").unwrap();
        assert!(other.crowded && !other.leave.is_cancelled());
        let left = asking.iter().filter(|one| !one.leave.is_cancelled());
        assert_eq!(left.count(), 15);
    }

    #[test]
    fn as_many_known_sources_are_remembered_as_there_is_room_for() {
        let mut known = KnownSources::default();
        for n in 0..3 * KNOWN as u32 {
            known.note(std::net::Ipv4Addr::from(n).into());
        }
        assert!(known.younger.len() + known.older.len() <= 2 * KNOWN);
        let has = |n: u32| known.has(std::net::Ipv4Addr::from(n).into());
        assert!(has(3 * KNOWN as u32 - 1) && !has(0));
    }
}
