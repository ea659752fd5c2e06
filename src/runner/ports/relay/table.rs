//! The nftables table `inet quorate_relay`, which sends a container's incoming TCP connections through its runner.
//!
//! The runner may be any user, so it switches the table with datagrams, as it does the firewall. The switch outlives the runner:
//! while that is down, connections are refused instead of passing unheld.

use std::{
    io,
    net::{Ipv4Addr, UdpSocket},
};

use netlink_bindings::nftables::{CtKeys, MetaKeys};
use nix::libc;

use super::swap::Swap;
use crate::ports::{
    conditions::{ADDRESS, STATUS_DNAT, SYN, handshake, has_bit, ipv4, is, protocol, tcp},
    netlink::{self, Chain, Field, Set, Step},
};

/// Above the ports that Linux gives to clients. A running table may be from an earlier release, so the number never changes.
pub(super) const PORT: u16 = 61_999;

const ON: Ipv4Addr = Ipv4Addr::new(127, 113, 115, 1);
const OFF: Ipv4Addr = Ipv4Addr::new(127, 113, 115, 2);
const NO_COMMAND: Ipv4Addr = Ipv4Addr::new(127, 113, 115, 254);
const DISCARD_PORT: u16 = 9;

/// A flag. Its key is a packet's direction, which is the same for a command and for the first packet of any connection.
static IS_ON: Set = Set {
    name: c"on",
    key: &[DIRECTION_TYPE],
    key_bytes: 1,
    timeout: None,
    is_map: false,
};
const DIRECTION_TYPE: u32 = 27;
const DIRECTION: Field = Field::Connection(CtKeys::Direction);

/// Turns the redirection on or off. Returns false if this network has no table.
pub(super) fn switch(is_on: bool) -> io::Result<bool> {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    let is_dropped = |address| {
        let sent = socket.send_to(&[], (address, DISCARD_PORT));
        sent.is_err_and(|error| error.raw_os_error() == Some(libc::EPERM))
    };
    // Another firewall that drops the command would drop an unknown one too.
    Ok(is_dropped(if is_on { ON } else { OFF }) && !is_dropped(NO_COMMAND))
}

/// Creates the table, which does nothing until a runner turns it on. It needs `CAP_NET_ADMIN`. Blocks.
///
/// # Errors
/// The kernel's.
pub(crate) fn install() -> io::Result<()> {
    let command = |address: Ipv4Addr, effect| {
        let is_command = Step::Is(ADDRESS, address.octets().into());
        vec![
            ipv4(),
            is_command,
            protocol(libc::IPPROTO_UDP),
            effect,
            Step::Drop,
        ]
    };
    let commands = vec![
        command(ON, Step::Add(&IS_ON, vec![DIRECTION])),
        command(OFF, Step::Remove(&IS_ON, vec![DIRECTION])),
    ];
    let skip_local = || vec![is(Field::Meta(MetaKeys::Iif), 1), Step::Return];
    let is_on = || Step::In(&IS_ON, vec![DIRECTION]);
    // A port without a server must refuse connections, because scripts wait for a service by connecting to it.
    let redirect = vec![
        skip_local(),
        vec![
            tcp(),
            is_on(),
            Step::IsForThisHost,
            Step::HasSocket,
            Step::Redirect(PORT),
        ],
    ];
    // A server may begin to listen just after that lookup.
    let is_direct = has_bit(CtKeys::Status, STATUS_DNAT, false);
    let refuse = vec![
        skip_local(),
        vec![tcp(), handshake(SYN), is_on(), is_direct, Step::Reset],
    ];
    let chain = |name, hook, rules| Chain::new(name, Some(hook), rules);
    let swap = Swap::new(&[], &[]);
    let chains = [
        chain(c"commands", libc::NF_INET_LOCAL_OUT, commands),
        chain(c"to_relay", libc::NF_INET_PRE_ROUTING, redirect),
        chain(c"refuse", libc::NF_INET_LOCAL_IN, refuse),
        chain(c"to_server", libc::NF_INET_LOCAL_OUT, swap.to_server),
        chain(c"from_client", libc::NF_INET_POST_ROUTING, swap.from_client),
    ];
    netlink::install(c"quorate_relay", &[&IS_ON], &chains)
}
