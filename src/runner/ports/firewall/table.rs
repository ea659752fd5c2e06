//! The nftables table `inet quorate`. Its rules never change, and all runners of a network namespace share it.
//!
//! The kernel knows the user of a socket only for packets that leave it. So a connection is judged by its SYN-ACK, which has the
//! listener's user. A hash of the caller's user travels in the connection's mark. Except on a relayed port, no later packet is judged, so
//! connections that are older than the table are not affected.
//!
//! An element can outlive its runner, and must not harm the machine's own services then. Those without a timeout name only users
//! that are reserved for agents. The sets that name a port without a user expire within seconds.

use std::{
    ffi::CStr,
    io,
    net::{Ipv4Addr, Ipv6Addr},
    time::Duration,
};

use netlink_bindings::nftables::{CtKeys, MetaKeys, PayloadBase};
use nix::libc;

use super::{
    commands::{COMMAND_NETWORK, Command},
    redirects::{self, OWNERS, RELAY_PORTS, RELAYS},
};
use crate::{
    model::BRIDGE_PREFIX,
    ports::{
        conditions::{
            ACK, ADDRESS, STATUS_DNAT, SYN, family, handshake, has_bit, ipv4, is, loopback, protocol, tcp,
        },
        netlink::{self, Chain, Field, PORT_TYPE, Set, Step, USER_TYPE},
    },
};

const MARK_TYPE: u32 = 19;

/// How long a published port stays open, and a shared user's stays closed, without a runner.
const WITHOUT_RUNNER: Option<Duration> = Some(Duration::from_secs(600));

/// How long a port counts as held after it was last seen.
pub(super) const UNTIL_NEXT_SCAN: Option<Duration> = Some(Duration::from_secs(3));

pub(super) const fn set(name: &'static CStr, key: &'static [u32], timeout: Option<Duration>) -> Set {
    let key_bytes = match key {
        [PORT_TYPE] => 2,
        _ => 4 * key.len() as u32,
    };
    Set {
        name,
        key,
        key_bytes,
        timeout,
        is_map: false,
    }
}

/// The users that replicas have for themselves.
static AGENTS: Set = set(c"agents", &[USER_TYPE], None);
/// Those of them whose ports are closed.
static CLOSED: Set = set(c"closed", &[USER_TYPE], None);
/// Each user of an agent with its own mark. A rule cannot compare two fields.
static OWN: Set = set(c"own", &[USER_TYPE, MARK_TYPE], None);
static PUBLISHED: Set = set(c"published", &[USER_TYPE, PORT_TYPE], WITHOUT_RUNNER);
/// The closed ports of users that other programs may have too.
static DECLARED: Set = set(c"declared", &[USER_TYPE, PORT_TYPE], WITHOUT_RUNNER);
/// The closed ports that are listened on, and the marks that may connect to them.
static HELD: Set = set(c"held", &[PORT_TYPE], UNTIL_NEXT_SCAN);
static HOLDERS: Set = set(c"holders", &[MARK_TYPE, PORT_TYPE], UNTIL_NEXT_SCAN);
/// The ports of links, and the users that may connect to them.
static LINKS: Set = set(c"links", &[PORT_TYPE], UNTIL_NEXT_SCAN);
static LINKED: Set = set(c"linked", &[USER_TYPE, PORT_TYPE], UNTIL_NEXT_SCAN);

pub(super) const USER: Field = Field::Meta(MetaKeys::Skuid);
pub(super) const MARK: Field = Field::Connection(CtKeys::Mark);
pub(super) const SOURCE_PORT: Field = Field::Header(PayloadBase::TransportHeader, 0, 2);
pub(super) const PORT: Field = Field::Header(PayloadBase::TransportHeader, 2, 2);
const ADDRESS_V6: Field = Field::Header(PayloadBase::NetworkHeader, 24, 16);

/// The mark of root's connections: "quor". Zero is the mark of all other hosts.
pub(super) const ROOT: u32 = 0x7175_6f72;

const STATE_UNTRACKED: u32 = 1 << 6;

fn bridge(interface: MetaKeys) -> Step {
    Step::Is(Field::Meta(interface), BRIDGE_PREFIX.into())
}

/// Refuses connections to the containers that Quorate has created, except through a published port.
fn refuse_to_containers(condition: Option<Step>) -> Vec<Step> {
    let mut rule = vec![bridge(MetaKeys::Oifname)];
    rule.extend(condition);
    rule.extend([
        Step::Is(Field::Connection(CtKeys::Direction), vec![0]),
        has_bit(CtKeys::Status, STATUS_DNAT, false),
        Step::Prohibit,
    ]);
    rule
}

fn command(command: Command) -> Vec<Step> {
    let own = || [Step::MarkWith(USER), Step::Add(&OWN, vec![USER, MARK])];
    let agent = || [&own()[..], &[Step::Add(&AGENTS, vec![USER])]].concat();
    let effect = match command {
        Command::Check | Command::CheckRedirects => vec![],
        Command::Close => [agent(), vec![Step::Add(&CLOSED, vec![USER])]].concat(),
        Command::Open => [agent(), vec![Step::Remove(&CLOSED, vec![USER])]].concat(),
        Command::Publish => vec![Step::Add(&PUBLISHED, vec![USER, PORT])],
        Command::Declare => [&own()[..], &[Step::Add(&DECLARED, vec![USER, PORT])]].concat(),
        Command::Forget => vec![
            Step::Remove(&PUBLISHED, vec![USER, PORT]),
            Step::Remove(&DECLARED, vec![USER, PORT]),
        ],
        Command::Admit => vec![Step::MarkWith(USER), Step::Add(&HOLDERS, vec![MARK, PORT])],
        Command::Join => vec![Step::Add(&LINKED, vec![USER, PORT])],
        Command::Own => vec![Step::Add(&OWNERS, vec![USER, PORT])],
        // These affect every user, so only root may send them.
        Command::Hold => vec![is(USER, 0), Step::Add(&HELD, vec![PORT])],
        Command::Reserve => vec![is(USER, 0), Step::Add(&LINKS, vec![PORT])],
        Command::Release => vec![is(USER, 0), Step::Remove(&HELD, vec![PORT])],
        Command::Redirect => vec![
            is(USER, 0),
            Step::Add(&OWNERS, vec![USER, PORT]),
            Step::Add(&RELAY_PORTS, vec![SOURCE_PORT]),
            Step::Add(&RELAYS, vec![PORT, SOURCE_PORT]),
        ],
        Command::EndRedirect => vec![is(USER, 0), Step::Remove(&RELAYS, vec![PORT, SOURCE_PORT])],
    };
    let address = Step::Is(ADDRESS, command.address().octets().into());
    [
        vec![ipv4(), address, protocol(libc::IPPROTO_UDP)],
        effect,
        vec![Step::Drop],
    ]
    .concat()
}

/// Creates the table, or restores its rules. It needs `CAP_NET_ADMIN`. Blocks.
///
/// # Errors
/// The kernel's.
pub(crate) fn install() -> io::Result<()> {
    // A kernel without the modules for NAT must still close the ports.
    install_with(true).or_else(|_| install_with(false))
}

fn install_with(has_redirects: bool) -> io::Result<()> {
    let chain = Chain::new;
    let to_link = |family: Step, address: Step| {
        let is_foreign = Step::NotIn(&LINKED, vec![USER, PORT]);
        vec![
            family,
            address,
            tcp(),
            Step::In(&LINKS, vec![PORT]),
            is_foreign,
            Step::Reset,
        ]
    };
    let call = vec![
        vec![is(USER, 0), Step::Mark(ROOT), Step::Return],
        to_link(ipv4(), Step::Is(ADDRESS, Ipv4Addr::LOCALHOST.octets().into())),
        to_link(
            family(libc::NFPROTO_IPV6),
            Step::Is(ADDRESS_V6, Ipv6Addr::LOCALHOST.octets().into()),
        ),
        vec![Step::In(&AGENTS, vec![USER]), Step::MarkWith(USER)],
        vec![tcp(), Step::In(&DECLARED, vec![USER, PORT]), Step::MarkWith(USER)],
    ];
    let mut answer = vec![
        vec![is(MARK, ROOT), Step::Return],
        vec![Step::In(&OWN, vec![USER, MARK]), Step::Return],
        vec![tcp(), Step::In(&PUBLISHED, vec![USER, SOURCE_PORT]), Step::Return],
        // If the machine does not track its loopback traffic, not even the runner has a mark.
        vec![
            loopback(),
            has_bit(CtKeys::State, STATE_UNTRACKED, true),
            Step::Return,
        ],
        // The reset goes to the listener. After a mere drop its queue would fill, and it would turn to SYN cookies.
        vec![tcp(), Step::In(&CLOSED, vec![USER]), Step::Reset],
        vec![tcp(), Step::In(&DECLARED, vec![USER, SOURCE_PORT]), Step::Reset],
    ];
    let mut output = vec![
        vec![
            ipv4(),
            Step::Is(ADDRESS, COMMAND_NETWORK.into()),
            is(Field::Meta(MetaKeys::Skgid), 0),
            Step::Jump(c"command"),
        ],
        vec![loopback(), tcp(), handshake(SYN), Step::Jump(c"call")],
        vec![tcp(), handshake(SYN | ACK), Step::Jump(c"answer")],
        // Docker lets every process of the machine reach every container. Agents may reach only the published ports.
        refuse_to_containers(Some(Step::In(&AGENTS, vec![USER]))),
    ];
    // Before version 28, Docker may also forward the packets of any host that has a route to a container.
    let forward = vec![
        vec![bridge(MetaKeys::Iifname), Step::Return],
        refuse_to_containers(None),
    ];
    // A SYN-ACK with a SYN cookie has no socket, and so no user. These rules also refuse a caller at once.
    let refuse = vec![
        vec![is(MARK, ROOT), Step::Return],
        vec![tcp(), Step::NotIn(&HOLDERS, vec![MARK, PORT]), Step::Reset],
    ];
    let input = vec![vec![
        tcp(),
        handshake(SYN),
        Step::In(&HELD, vec![PORT]),
        Step::Jump(c"refuse"),
    ]];
    let mut commands = Vec::from(Command::FOR_FILTERS.map(command));
    let mut sets = vec![
        &AGENTS, &CLOSED, &OWN, &PUBLISHED, &DECLARED, &HELD, &HOLDERS, &LINKS, &LINKED,
    ];
    let mut chains = Vec::new();
    if has_redirects {
        commands.extend(Command::FOR_REDIRECTS.map(command));
        answer.insert(0, redirects::refuse_impostor());
        let is_relayed = || Step::In(&OWNERS, vec![USER, SOURCE_PORT]);
        output.extend([
            // Peer-to-peer programs call others from the port on which they listen.
            vec![tcp(), handshake(SYN), is_relayed(), Step::MarkWith(USER)],
            vec![tcp(), handshake(SYN), is_relayed(), is(USER, 0), Step::Mark(ROOT)],
            // A connection that began while the table was missing has bypassed the relay, so all packets of such a port are judged.
            vec![tcp(), is_relayed(), Step::Jump(c"answer")],
        ]);
        sets.extend([&RELAYS, &RELAY_PORTS, &OWNERS]);
        chains.extend(redirects::chains());
    }
    chains.extend([
        chain(c"command", None, commands),
        chain(c"call", None, call),
        chain(c"answer", None, answer),
        chain(c"refuse", None, refuse),
        chain(c"output", Some(libc::NF_INET_LOCAL_OUT), output),
        chain(c"forward", Some(libc::NF_INET_FORWARD), forward),
        chain(c"input", Some(libc::NF_INET_LOCAL_IN), input),
    ]);
    netlink::install(c"quorate", &sets, &chains)
}
