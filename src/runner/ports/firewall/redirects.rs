//! The part of the table that sends the connections to published ports through their replicas' relays.
//!
//! Such a port is closed like any other, so only root and the replica's user reach the server directly. All others are redirected to
//! the relay, which is root. Each element expires within seconds, so a dead runner leaves a closed port, and no redirection.

use std::{
    collections::BTreeSet,
    io,
    sync::{Mutex, MutexGuard, PoisonError},
};

use netlink_bindings::nftables::CtKeys;
use nix::libc;

use super::{
    commands::{Command, NO_PORT, Sender},
    table::{MARK, PORT, ROOT, SOURCE_PORT, UNTIL_NEXT_SCAN, USER, set},
};
use crate::ports::{
    conditions::{STATUS_DNAT, has_bit, is, loopback, tcp},
    netlink::{Chain, Field, PORT_TYPE, Set, Step, USER_TYPE},
    relay::swap::Swap,
};

/// The port of each published port's relay.
pub(super) static RELAYS: Set = Set {
    name: c"relays",
    key: &[PORT_TYPE],
    key_bytes: 2,
    timeout: UNTIL_NEXT_SCAN,
    is_map: true,
};
/// The values of that map.
pub(super) static RELAY_PORTS: Set = set(c"relay_ports", &[PORT_TYPE], UNTIL_NEXT_SCAN);
/// The redirected ports, each with root and with its replica's user.
pub(super) static OWNERS: Set = set(c"owners", &[USER_TYPE, PORT_TYPE], UNTIL_NEXT_SCAN);

/// These enclose the filters of iptables and ufw (0), and of firewalld (10).
const BEFORE_FILTERS: i32 = -5;
const AFTER_FILTERS: i32 = 90;

fn is_translated() -> Step {
    has_bit(CtKeys::Status, STATUS_DNAT, true)
}

/// Rejects the SYN-ACK of another user who has taken the port of a dead runner's relay.
pub(super) fn refuse_impostor() -> Vec<Step> {
    vec![
        tcp(),
        Step::In(&RELAY_PORTS, vec![SOURCE_PORT]),
        is_translated(),
        Step::IsNot(USER, 0_u32.to_ne_bytes().into()),
        Step::Reset,
    ]
}

pub(super) fn chains() -> [Chain; 5] {
    let to_relay = || Step::RedirectBy(&RELAYS, PORT);
    let is_owner = || Step::In(&OWNERS, vec![USER, PORT]);
    // The chain `call` would not mark the relay's connection, because that does not begin on the loopback interface.
    let swap = Swap::new(
        &[is(USER, 0), is_owner(), Step::Mark(ROOT)],
        &[is(MARK, ROOT), is_translated()],
    );
    let mut local = swap.to_server;
    local.extend([
        vec![is(USER, 0), Step::Return],
        vec![tcp(), is_owner(), Step::Return],
        vec![loopback(), tcp(), to_relay()],
    ]);
    let remote = vec![vec![tcp(), Step::IsForThisHost, to_relay()]];
    // The machine's own filters have rules for the published port, and none for the relay's. So they are shown the former.
    let set_port = |name, priority, port| {
        let rule = vec![
            Step::Is(Field::Connection(CtKeys::Direction), vec![0]),
            tcp(),
            // Without a condition on TCP's header at this place, `nft` prints a rule that it cannot load.
            Step::IsNot(PORT, vec![0; 2]),
            is_translated(),
            Step::In(&RELAY_PORTS, vec![Field::TranslatedPort]),
            Step::SetPort(port),
        ];
        Chain {
            name,
            hook: Some(libc::NF_INET_LOCAL_IN),
            priority,
            rules: vec![rule],
        }
    };
    [
        Chain::new(c"remote_to_relay", Some(libc::NF_INET_PRE_ROUTING), remote),
        Chain::new(c"local_to_relay", Some(libc::NF_INET_LOCAL_OUT), local),
        Chain::new(c"from_client", Some(libc::NF_INET_POST_ROUTING), swap.from_client),
        set_port(c"show_published_port", BEFORE_FILTERS, Field::OriginalPort),
        set_port(c"restore_relay_port", AFTER_FILTERS, Field::TranslatedPort),
    ]
}

/// Redirects the published ports of one process to its relay.
pub(crate) struct Redirects {
    /// Its socket has the number of the relay's port, which is how the table learns that.
    root: Sender,
    user: Sender,
    ports: Vec<u16>,
    redirected: Mutex<BTreeSet<u16>>,
}

impl Redirects {
    pub(super) fn new(user: u32, ports: Vec<u16>, relay: u16) -> io::Result<Self> {
        Ok(Self {
            root: Sender::on_port(0, relay)?,
            user: Sender::of(user)?,
            ports,
            redirected: Mutex::default(),
        })
    }

    pub(crate) fn ports(&self) -> &[u16] {
        &self.ports
    }

    fn redirected(&self) -> MutexGuard<'_, BTreeSet<u16>> {
        self.redirected.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Redirects a port for the next few seconds, or stops that.
    pub(crate) fn set(&self, port: u16, is_redirected: bool) {
        let has_changed = if is_redirected {
            self.redirected().insert(port)
        } else {
            self.redirected().remove(&port)
        };
        // A renewal would keep the relay of an earlier process in the map.
        if has_changed {
            self.root.send(Command::EndRedirect, port);
        }
        if is_redirected {
            self.user.send(Command::Own, port);
            self.root.send(Command::Redirect, port);
        }
    }

    pub(crate) fn clear(&self) {
        self.ports.iter().for_each(|port| self.set(*port, false));
    }

    /// Whether the table has these rules now.
    pub(crate) fn reach_table(&self) -> bool {
        self.root.send(Command::CheckRedirects, NO_PORT)
    }
}
