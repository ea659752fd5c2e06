//! Closes the TCP ports of replicas to everyone but root and the replica's own user, unless the spec publishes them.
//!
//! A replica's rules are in effect before its process starts, and stay in effect if the runner dies. Each second, the runner
//! restores the table if it was deleted, and lists the ports that replicas listen on. [`table`] explains the rules.

mod commands;
mod redirects;
mod table;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::Duration,
};

use caps::{CapSet, Capability};
use tokio::{sync::watch, time::sleep};

use self::commands::{Command, NO_PORT, Sender};
pub(super) use self::{redirects::Redirects, table::install};
use super::{ownership::Ownership, sockets};
use crate::{
    blocking,
    model::{AgentSpec, FirewallState},
};

const SCAN: Duration = Duration::from_secs(1);

/// All rules are repeated after this many scans. That renews their timeouts, and corrects a table that was loaded from a file.
const SCANS_PER_RENEWAL: u32 = 5;

/// A runner's part of the firewall.
pub(crate) struct Firewall {
    pub state: watch::Sender<FirewallState>,
    /// `None` if this runner closes no ports.
    root: Option<Sender>,
    may_install: bool,
    /// Whether published ports can wait for saves. It never changes, because the saves of a process rely on it from their start.
    pub can_relay: bool,
    shared: Mutex<Shared>,
}

#[derive(Default)]
struct Shared {
    replicas: Vec<Weak<ReplicaRules>>,
    links: Vec<Weak<LinkRule>>,
    /// The ports of the last scan.
    held: BTreeSet<u16>,
}

/// The rules of one process. They are in effect until this is dropped.
pub(crate) struct ReplicaRules {
    sender: Sender,
    user: u32,
    ownership: Ownership,
    /// Whether only this replica has its user.
    has_own_user: bool,
    is_closed: bool,
    ports: Vec<u16>,
    /// The published ports that are open.
    published: Vec<u16>,
    /// Those that are closed, because their callers go through the relay.
    relayed: Vec<u16>,
    /// Those of `ports` on which another program of its user was listening when the process started.
    taken: Vec<u16>,
}

/// Lets a user connect to a link's port, which refuses all others but root. It expires a few seconds after this is dropped.
pub(crate) struct LinkRule {
    sender: Sender,
    port: u16,
}

impl LinkRule {
    fn apply(&self, root: &Sender) {
        if self.sender.send(Command::Join, self.port) {
            root.send(Command::Reserve, self.port);
        }
    }
}

impl ReplicaRules {
    pub(super) fn needs_relay(&self) -> bool {
        !self.relayed.is_empty()
    }

    /// Prepares to redirect the published ports to a relay that listens on this port.
    pub(super) fn redirects_to(&self, relay: u16) -> io::Result<Redirects> {
        Redirects::new(self.user, self.relayed.clone(), relay)
    }

    /// Returns whether the table has confirmed all of them.
    fn apply(&self) -> bool {
        let of_port = |port: &u16| match (self.published.contains(port), self.has_own_user) {
            (true, true) => Command::Publish,
            // A port that had another program's listener may be a service of the machine.
            (false, false) if self.is_closed && !self.taken.contains(port) => Command::Declare,
            // An earlier process of this user may have published it.
            _ => Command::Forget,
        };
        let of_user = if self.is_closed {
            Command::Close
        } else {
            Command::Open
        };
        (!self.has_own_user || self.sender.send(of_user, NO_PORT))
            && self
                .ports
                .iter()
                .all(|port| self.sender.send(of_port(port), *port))
    }

    fn closes(&self, listener: &sockets::Socket) -> bool {
        let port = listener.address.port();
        self.is_closed
            && self.ownership.owns(listener)
            && !self.published.contains(&port)
            && (self.has_own_user || self.ports.contains(&port))
    }
}

impl Drop for ReplicaRules {
    /// The user itself stays closed. Its replica may already have started under another runner of this machine.
    fn drop(&mut self) {
        for port in &self.ports {
            self.sender.send(Command::Forget, *port);
        }
    }
}

impl Firewall {
    /// Installs the table if that is wanted and possible. Blocks.
    pub(crate) fn new(is_wanted: bool, has_own_users: bool) -> Self {
        let (state, root) = match (has_own_users, is_wanted) {
            (false, _) => (FirewallState::SharedUsers, None),
            (true, false) => (FirewallState::Disabled, None),
            (true, true) => (FirewallState::Unavailable, Sender::of(0).ok()),
        };
        let mut firewall = Self {
            state: watch::Sender::new(state),
            root,
            may_install: caps::has_cap(None, CapSet::Effective, Capability::CAP_NET_ADMIN).unwrap_or(false),
            can_relay: false,
            shared: Mutex::default(),
        };
        firewall.restore();
        let can_redirect =
            |root: &Sender| root.reaches_table() && root.send(Command::CheckRedirects, NO_PORT);
        firewall.can_relay = firewall.root.as_ref().is_some_and(can_redirect);
        let gap = firewall.state.borrow().gap();
        gap.inspect(|why| tracing::info!(why, "the ports of this container's agents are open"));
        firewall
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn replicas(&self) -> Vec<Arc<ReplicaRules>> {
        let mut shared = self.lock();
        shared.replicas.retain(|one| one.strong_count() > 0);
        shared.replicas.iter().filter_map(Weak::upgrade).collect()
    }

    /// Puts the rules of a process into effect. `ports` are those that the runner knows of. Blocks.
    ///
    /// # Errors
    /// If no socket can be opened, or a published port could not be held. The process must not start then.
    pub(crate) fn guard(
        &self,
        spec: &AgentSpec,
        ownership: &Ownership,
        has_own_user: bool,
        ports: Vec<u16>,
    ) -> io::Result<Option<Arc<ReplicaRules>>> {
        let Some(user) = ownership.user else {
            return Ok(None);
        };
        let Some(root) = &self.root else {
            // The table may still have the rules from before the firewall was turned off.
            if has_own_user && *self.state.borrow() == FirewallState::Disabled {
                Sender::of(user)?.send(Command::Open, NO_PORT);
            }
            return Ok(None);
        };
        // The rules name the user, so they cannot affect the listener of another one.
        let is_earlier = |one: &sockets::Socket| one.user == user && ownership.earlier.contains(&one.inode);
        let is_taken = |port: &u16| sockets::listeners(*port).iter().any(is_earlier);
        let is_relayed = self.can_relay && spec.holds_published_ports();
        // A taken port of a shared user stays open, so its callers would bypass the relay.
        if is_relayed
            && !has_own_user
            && let Some(port) = spec.published().iter().find(|port| is_taken(port))
        {
            return Err(io::Error::other(format!(
                "another program of its user listens on its published port {port}: use another port or user"
            )));
        }
        let (relayed, published) = spec.published().iter().copied().partition(|_| is_relayed);
        let rules = Arc::new(ReplicaRules {
            sender: Sender::of(user)?,
            user,
            ownership: ownership.clone(),
            has_own_user,
            is_closed: spec.closes_ports(),
            taken: ports.iter().copied().filter(is_taken).collect(),
            ports,
            published,
            relayed,
        });
        self.lock().replicas.push(Arc::downgrade(&rules));
        if root.reaches_table() && rules.apply() {
            // Its predecessor may have held a port that is published now.
            rules
                .published
                .iter()
                .for_each(|port| _ = root.send(Command::Release, *port));
        } else if self.may_install {
            self.restore();
        }
        Ok(Some(rules))
    }

    /// Reserves a port on which the runner is about to listen for a link of `user`.
    ///
    /// # Errors
    /// If no socket can be opened.
    pub(crate) fn guard_link(&self, port: u16, user: Option<u32>) -> io::Result<Option<Arc<LinkRule>>> {
        let Some((root, user)) = self.root.as_ref().zip(user) else {
            return Ok(None);
        };
        let sender = Sender::of(user)?;
        let rule = Arc::new(LinkRule { sender, port });
        rule.apply(root);
        self.lock().links.push(Arc::downgrade(&rule));
        Ok(Some(rule))
    }

    /// Installs the table if this runner may, and repeats all rules.
    fn restore(&self) {
        if self.root.is_some()
            && self.may_install
            && let Err(error) = install()
            && *self.state.borrow() != FirewallState::Failed
        {
            tracing::error!(%error, "cannot install the nftables table `inet quorate`, so agents' ports are open");
        }
        self.renew();
    }

    /// Repeats all rules, and records whether they are in effect.
    fn renew(&self) {
        let Some(root) = &self.root else { return };
        let is_active = root.reaches_table() && self.replicas().iter().all(|one| one.apply());
        self.state.send_if_modified(|state| {
            let next = match *state {
                _ if is_active => FirewallState::Active,
                FirewallState::Unavailable if !self.may_install => FirewallState::Unavailable,
                _ => FirewallState::Failed,
            };
            std::mem::replace(state, next) != next
        });
    }

    /// Lists the closed ports that are listened on, unless another program has the same port on another address.
    fn hold_ports(&self, root: &Sender) {
        let replicas = self.replicas();
        let listeners = if replicas.is_empty() {
            Vec::new()
        } else {
            sockets::listeners(0)
        };
        let mut by_user = BTreeMap::<_, Vec<_>>::new();
        for one in &replicas {
            by_user.entry(one.ownership.user).or_default().push(one);
        }
        let mut held = BTreeSet::new();
        let mut shared = BTreeSet::new();
        for listener in &listeners {
            let port = listener.address.port();
            let mut of_user = by_user.get(&Some(listener.user)).into_iter().flatten();
            match of_user.find(|one| one.closes(listener)) {
                Some(owner) if owner.sender.send(Command::Admit, port) => held.insert(port),
                _ => shared.insert(port),
            };
        }
        let held = &held - &shared;
        let earlier = std::mem::replace(&mut self.lock().held, held.clone());
        held.iter().for_each(|port| _ = root.send(Command::Hold, *port));
        earlier
            .difference(&held)
            .for_each(|port| _ = root.send(Command::Release, *port));
    }

    fn scan(&self, renews: bool) {
        let Some(root) = &self.root else { return };
        let was_active = *self.state.borrow() == FirewallState::Active;
        if !root.reaches_table() {
            if was_active {
                tracing::warn!("the nftables table `inet quorate` was deleted or changed; restoring it");
            }
            self.restore();
        } else if renews || !was_active {
            self.renew();
        }
        if *self.state.borrow() == FirewallState::Active {
            self.hold_ports(root);
        }
        self.lock()
            .links
            .retain(|rule| rule.upgrade().inspect(|rule| rule.apply(root)).is_some());
    }

    /// Keeps the table up to date, until this future is dropped.
    pub(crate) async fn watch(self: Arc<Self>) {
        for scan in (0..SCANS_PER_RENEWAL).cycle().take_while(|_| self.root.is_some()) {
            sleep(SCAN).await;
            let firewall = self.clone();
            blocking(move || firewall.scan(scan == 0)).await;
        }
    }
}
