//! Sends a table to the kernel, in the format of `linux/netfilter/nf_tables.h`.

mod expressions;

use std::{ffi::CStr, io, time::Duration};

use netlink_bindings::{
    nftables::{Chained, CtKeys, MetaKeys, Nfgenmsg, PayloadBase, SetFlags},
    traits::Pusher,
    utils::{finalize_nested_header, write_header},
};
use netlink_socket2::NetlinkSocket;
use nix::libc;

use self::expressions::push_step;

/// The most elements of a set.
const SET_SIZE: u32 = 1 << 17;

/// After connection tracking and NAT, and before the usual filters.
const FILTER_PRIORITY: i32 = -10;

/// Before the usual rules for NAT, of which only the first match counts.
const NAT_PRIORITY: i32 = -110;

/// `NFTA_SET_DATA_TYPE`, `NFTA_SET_DATA_LEN` and `NFTA_SET_TIMEOUT`.
const SET_DATA_TYPE: u16 = 6;
const SET_DATA_BYTES: u16 = 7;
const SET_TIMEOUT: u16 = 11;

/// The numbers that `nft` has for the types `uid` and `inet_service`.
pub(super) const USER_TYPE: u32 = 24;
pub(super) const PORT_TYPE: u32 = 13;

/// A value of a packet.
#[derive(Debug, Clone, Copy)]
pub(super) enum Field {
    Meta(MetaKeys),
    Connection(CtKeys),
    /// The destination address before NAT, in this family.
    OriginalDestination(i32),
    /// The destination port before NAT, and after it.
    OriginalPort,
    TranslatedPort,
    /// The offset and the length in a header.
    Header(PayloadBase, u32, u32),
}

/// One step of a rule. A condition that does not hold ends the rule.
#[derive(Debug, Clone)]
pub(super) enum Step {
    /// The field starts with these bytes.
    Is(Field, Vec<u8>),
    IsNot(Field, Vec<u8>),
    /// The field has this value (the last) under this mask.
    Masked(Field, Vec<u8>, Vec<u8>),
    In(&'static Set, Vec<Field>),
    NotIn(&'static Set, Vec<Field>),
    /// Adds an element, or renews its timeout. In a map, the last field is the value, which a renewal does not change.
    Add(&'static Set, Vec<Field>),
    Remove(&'static Set, Vec<Field>),
    Mark(u32),
    /// Sets the mark to a hash of a field. `nft` could not load a saved ruleset in which a user id itself becomes the mark.
    MarkWith(Field),
    /// The packet's destination is an address of this host.
    IsForThisHost,
    /// A socket would receive the packet.
    HasSocket,
    /// Sends the connection to this port of its interface.
    Redirect(u16),
    /// The same for the port that a map has for a field.
    RedirectBy(&'static Set, Field),
    /// Overwrites the destination port of this TCP packet, and leaves its connection as it is.
    SetPort(Field),
    /// Replaces the connection's source address, or its destination address, with a field of this family.
    SourceNat(i32, Field),
    DestinationNat(i32, Field),
    Jump(&'static CStr),
    Return,
    Drop,
    Reset,
    Prohibit,
}

/// A set that rules can change.
#[derive(Debug)]
pub(super) struct Set {
    pub name: &'static CStr,
    /// The types of the key's parts, by the numbers of `nft`, which needs them to print the table.
    pub key: &'static [u32],
    pub key_bytes: u32,
    pub timeout: Option<Duration>,
    /// Whether it is a map from its keys to ports.
    pub is_map: bool,
}

pub(super) struct Chain {
    pub name: &'static CStr,
    /// A chain without a hook is reached only by a jump.
    pub hook: Option<i32>,
    /// Its place among the chains of its hook. Lower numbers come first.
    pub priority: i32,
    pub rules: Vec<Vec<Step>>,
}

impl Chain {
    /// A chain that comes before the usual ones of its kind.
    pub(super) fn new(name: &'static CStr, hook: Option<i32>, rules: Vec<Vec<Step>>) -> Self {
        let priority = if translates(&rules) {
            NAT_PRIORITY
        } else {
            FILTER_PRIORITY
        };
        Self {
            name,
            hook,
            priority,
            rules,
        }
    }
}

fn translates(rules: &[Vec<Step>]) -> bool {
    rules.iter().flatten().any(|step| {
        matches!(
            step,
            Step::Redirect(_) | Step::RedirectBy(..) | Step::SourceNat(..) | Step::DestinationNat(..)
        )
    })
}

/// Creates a table or replaces its rules, in one transaction. The elements of its sets stay.
pub(super) fn install(table: &CStr, sets: &[&Set], chains: &[Chain]) -> io::Result<()> {
    let mut socket = NetlinkSocket::new();
    let mut batch = Chained::new(socket.reserve_seq(256));
    let mut subsystem = Nfgenmsg::new();
    subsystem.set_res_id(libc::NFNL_SUBSYS_NFTABLES as u16);
    let inet = Nfgenmsg {
        nfgen_family: libc::NFPROTO_INET as u8,
        ..Nfgenmsg::default()
    };
    batch.request().op_batch_begin_do(&subsystem);
    batch
        .request()
        .set_create()
        .op_newtable_do(&inet)
        .encode()
        .push_name(table)
        .push_flags(0);
    batch.request().op_delrule_do(&inet).encode().push_table(table);
    for (id, set) in (1..).zip(sets) {
        let mut request = batch.request().set_create().op_newset_do(&inet);
        let mut flags = SetFlags::Eval as u32 | set.timeout.map_or(0, |_| SetFlags::Timeout as u32);
        if set.is_map {
            flags |= libc::NFT_SET_MAP as u32;
        }
        let mut attributes = request
            .encode()
            .push_table(table)
            .push_name(set.name)
            .push_id(id)
            .push_flags(flags)
            .push_key_type(set.key.iter().fold(0, |all, part| all << 6 | part))
            .push_key_len(set.key_bytes)
            .nested_desc()
            .push_size(SET_SIZE)
            .end_nested();
        if set.key == [USER_TYPE] {
            // Without this note, `nft` prints the users with swapped bytes, and a saved ruleset would leave their ports open.
            let (key_byte_order, host_endian) = (0, 1_u32);
            attributes =
                attributes.push_userdata(&[&[key_byte_order, 4][..], &host_endian.to_ne_bytes()].concat());
        }
        if set.is_map {
            push_attribute(attributes.as_vec_mut(), SET_DATA_TYPE, &PORT_TYPE.to_be_bytes());
            push_attribute(attributes.as_vec_mut(), SET_DATA_BYTES, &2_u32.to_be_bytes());
        }
        if let Some(timeout) = set.timeout {
            // The bindings' `push_timeout` has the wrong byte order.
            let millis = timeout.as_secs() * 1000;
            push_attribute(attributes.as_vec_mut(), SET_TIMEOUT, &millis.to_be_bytes());
        }
    }
    for chain in chains {
        let mut request = batch.request().set_create().op_newchain_do(&inet);
        let attributes = request.encode().push_table(table).push_name(chain.name);
        if let Some(hook) = chain.hook {
            let kind = if translates(&chain.rules) {
                c"nat"
            } else {
                c"filter"
            };
            attributes
                .push_type(kind)
                .nested_hook()
                .push_num(hook as u32)
                .push_priority(chain.priority);
        }
    }
    for chain in chains {
        for rule in &chain.rules {
            let mut request = batch.request().set_create().set_append().op_newrule_do(&inet);
            let list = request
                .encode()
                .push_table(table)
                .push_chain(chain.name)
                .nested_expressions();
            rule.iter().fold(list, push_step);
        }
    }
    batch.request().op_batch_end_do(&subsystem);
    Ok(socket.request_chained(&batch.finalize())?.recv_all()?)
}

fn push_attribute(bytes: &mut Vec<u8>, kind: u16, value: &[u8]) {
    let attribute = write_header(bytes, kind);
    bytes.extend(value);
    finalize_nested_header(bytes, attribute);
}
