//! Sends a table to the kernel, in the format of `linux/netfilter/nf_tables.h`.

use std::{ffi::CStr, io, time::Duration};

use netlink_bindings::{
    nftables::{
        Chained, CmpOps, CtKeys, LookupFlags, MetaKeys, Nfgenmsg, PayloadBase, PushExprListAttrs, Registers,
        RejectInetCode, RejectTypes, SetFlags, VerdictCode,
    },
    traits::Pusher,
    utils::{finalize_nested_header, push_nested_header, write_header},
};
use netlink_socket2::NetlinkSocket;
use nix::libc;

/// The most elements of a set.
const SET_SIZE: u32 = 1 << 17;

/// After connection tracking and NAT, and before the usual filters.
const FILTER_PRIORITY: i32 = -10;

/// Before the usual rules for NAT, of which only the first match counts.
const NAT_PRIORITY: i32 = -110;

/// `NFTA_SET_TIMEOUT`.
const SET_TIMEOUT: u16 = 11;

/// The number that `nft` has for the type `uid`.
pub(super) const USER_TYPE: u32 = 24;

const FIRST_REGISTER: u32 = Registers::Reg3200 as u32;

/// A value of a packet.
#[derive(Debug, Clone, Copy)]
pub(super) enum Field {
    Meta(MetaKeys),
    Connection(CtKeys),
    /// The destination address before NAT, in this family.
    OriginalDestination(i32),
    /// The offset and the length in a header.
    Header(PayloadBase, u32, u32),
}

/// One step of a rule. A condition that does not hold ends the rule.
#[derive(Debug, Clone)]
pub(super) enum Step {
    /// The field starts with these bytes.
    Is(Field, Vec<u8>),
    /// The field has this value (the last) under this mask.
    Masked(Field, Vec<u8>, Vec<u8>),
    In(&'static Set, Vec<Field>),
    NotIn(&'static Set, Vec<Field>),
    /// Adds an element, or renews its timeout.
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
}

pub(super) struct Chain {
    pub name: &'static CStr,
    /// A chain without a hook is reached only by a jump.
    pub hook: Option<i32>,
    pub rules: Vec<Vec<Step>>,
}

impl Chain {
    fn is_nat(&self) -> bool {
        let is_nat = |step: &Step| {
            matches!(
                step,
                Step::Redirect(_) | Step::SourceNat(..) | Step::DestinationNat(..)
            )
        };
        self.rules.iter().flatten().any(is_nat)
    }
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
        let flags = SetFlags::Eval as u32 | set.timeout.map_or(0, |_| SetFlags::Timeout as u32);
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
            let (kind, priority) = if chain.is_nat() {
                (c"nat", NAT_PRIORITY)
            } else {
                (c"filter", FILTER_PRIORITY)
            };
            attributes
                .push_type(kind)
                .nested_hook()
                .push_num(hook as u32)
                .push_priority(priority);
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

/// Loads the parts of a key into consecutive registers.
fn load<P: Pusher>(mut list: PushExprListAttrs<P>, fields: &[Field]) -> PushExprListAttrs<P> {
    for (register, field) in (FIRST_REGISTER..).zip(fields) {
        let next = list.nested_elem();
        list = match *field {
            Field::Meta(key) => next
                .nested_data_meta()
                .push_dreg(register)
                .push_key(key as u32)
                .end_nested(),
            Field::Connection(key) => next
                .nested_data_ct()
                .push_dreg(register)
                .push_key(key as u32)
                .end_nested(),
            Field::OriginalDestination(family) => {
                // `NFT_CT_DST_IP` and `NFT_CT_DST_IP6`.
                let key = if family == libc::NFPROTO_IPV4 { 20 } else { 22 };
                next.nested_data_ct()
                    .push_dreg(register)
                    .push_key(key)
                    .push_direction(0)
                    .end_nested()
            }
            Field::Header(base, offset, length) => {
                let payload = next
                    .nested_data_payload()
                    .push_dreg(register)
                    .push_base(base as u32);
                payload.push_offset(offset).push_len(length).end_nested()
            }
        }
        .end_nested();
    }
    list
}

fn push_step<P: Pusher>(list: PushExprListAttrs<P>, step: &Step) -> PushExprListAttrs<P> {
    match step {
        Step::Is(field, value) => compare(load(list, &[*field]), value),
        Step::Masked(field, mask, value) => {
            let bitwise = load(list, &[*field]).nested_elem().nested_data_bitwise();
            let bitwise = bitwise
                .push_sreg(FIRST_REGISTER)
                .push_dreg(FIRST_REGISTER)
                .push_len(mask.len() as u32);
            let bitwise = bitwise.nested_mask().push_value(mask).end_nested();
            let bitwise = bitwise.nested_xor().push_value(&vec![0; mask.len()]).end_nested();
            compare(bitwise.end_nested().end_nested(), value)
        }
        Step::In(set, key) => look_up(load(list, key), set, 0),
        Step::NotIn(set, key) => look_up(load(list, key), set, LookupFlags::Invert as u32),
        Step::Add(set, key) => change(load(list, key), set, 1),
        Step::Remove(set, key) => change(load(list, key), set, 2),
        Step::Mark(mark) => set_mark(load_value(list, &mark.to_ne_bytes())),
        Step::MarkWith(field) => set_mark(hash(load(list, &[*field]))),
        Step::IsForThisHost => {
            let (register, address_type, of_destination) = ((1, FIRST_REGISTER), (2, 3), (3, 2));
            let found = encode(list, c"fib", None, &[register, address_type, of_destination]);
            compare(found, &u32::from(libc::RTN_LOCAL).to_ne_bytes())
        }
        Step::HasSocket => {
            // Loading any property of the socket ends the rule if there is none.
            let (is_transparent, destination) = ((1, 0), (2, FIRST_REGISTER));
            encode(list, c"socket", None, &[is_transparent, destination])
        }
        Step::Redirect(port) => {
            const PORT_REGISTER: u16 = 1;
            encode(
                load_value(list, &port.to_be_bytes()),
                c"redir",
                None,
                &[(PORT_REGISTER, FIRST_REGISTER)],
            )
        }
        Step::SourceNat(family, address) => translate(load(list, &[*address]), libc::NFT_NAT_SNAT, *family),
        Step::DestinationNat(family, address) => {
            translate(load(list, &[*address]), libc::NFT_NAT_DNAT, *family)
        }
        Step::Jump(chain) => decide(list, VerdictCode::Jump, Some(chain)),
        Step::Return => decide(list, VerdictCode::Return, None),
        Step::Drop => decide(list, VerdictCode::Drop, None),
        Step::Reset => reject(list, RejectTypes::TcpRst, 0),
        Step::Prohibit => reject(
            list,
            RejectTypes::IcmpxUnreach,
            RejectInetCode::IcmpxAdminProhibited as u8,
        ),
    }
}

fn load_value<P: Pusher>(list: PushExprListAttrs<P>, value: &[u8]) -> PushExprListAttrs<P> {
    let immediate = list
        .nested_elem()
        .nested_data_immediate()
        .push_dreg(FIRST_REGISTER);
    immediate
        .nested_data()
        .push_value(value)
        .end_nested()
        .end_nested()
        .end_nested()
}

fn translate<P: Pusher>(list: PushExprListAttrs<P>, kind: i32, family: i32) -> PushExprListAttrs<P> {
    const TYPE: u16 = 1;
    const FAMILY: u16 = 2;
    const ADDRESS_REGISTER: u16 = 3;
    let numbers = [
        (TYPE, kind as u32),
        (FAMILY, family as u32),
        (ADDRESS_REGISTER, FIRST_REGISTER),
    ];
    encode(list, c"nat", None, &numbers)
}

fn compare<P: Pusher>(list: PushExprListAttrs<P>, value: &[u8]) -> PushExprListAttrs<P> {
    let compare = list
        .nested_elem()
        .nested_data_cmp()
        .push_sreg(FIRST_REGISTER)
        .push_op(CmpOps::Eq as u32);
    compare
        .nested_data()
        .push_value(value)
        .end_nested()
        .end_nested()
        .end_nested()
}

/// The bindings have the wrong numbers for this expression's attributes.
fn look_up<P: Pusher>(list: PushExprListAttrs<P>, set: &Set, flags: u32) -> PushExprListAttrs<P> {
    const KEY_REGISTER: u16 = 2;
    const FLAGS: u16 = 5;
    encode(
        list,
        c"lookup",
        Some(set),
        &[(KEY_REGISTER, FIRST_REGISTER), (FLAGS, flags)],
    )
}

/// The bindings lack this expression. `operation` is `NFT_DYNSET_OP_UPDATE` (1) or `NFT_DYNSET_OP_DELETE` (2).
fn change<P: Pusher>(list: PushExprListAttrs<P>, set: &Set, operation: u32) -> PushExprListAttrs<P> {
    const OPERATION: u16 = 3;
    const KEY_REGISTER: u16 = 4;
    encode(
        list,
        c"dynset",
        Some(set),
        &[(OPERATION, operation), (KEY_REGISTER, FIRST_REGISTER)],
    )
}

/// With this seed, all numbers below 131,072 have different hashes, and none of them is 0 or root's mark.
fn hash<P: Pusher>(list: PushExprListAttrs<P>) -> PushExprListAttrs<P> {
    let (source, destination) = ((1, FIRST_REGISTER), (2, FIRST_REGISTER));
    let (length, modulus, seed) = ((3, 4), (4, u32::MAX), (5, 2));
    encode(list, c"hash", None, &[source, destination, length, modulus, seed])
}

/// Encodes an expression without the bindings. `linux/netfilter/nf_tables.h` has the numbers of the attributes.
fn encode<P: Pusher>(
    list: PushExprListAttrs<P>,
    name: &CStr,
    set: Option<&Set>,
    numbers: &[(u16, u32)],
) -> PushExprListAttrs<P> {
    const DATA: u16 = 2;
    const SET_NAME: u16 = 1;
    let mut expression = list.nested_elem().push_name(name);
    let bytes = expression.as_vec_mut();
    let data = push_nested_header(bytes, DATA);
    if let Some(set) = set {
        push_attribute(bytes, SET_NAME, set.name.to_bytes_with_nul());
    }
    for (kind, number) in numbers {
        push_attribute(bytes, *kind, &number.to_be_bytes());
    }
    finalize_nested_header(bytes, data);
    expression.end_nested()
}

fn set_mark<P: Pusher>(list: PushExprListAttrs<P>) -> PushExprListAttrs<P> {
    let mark = list.nested_elem().nested_data_ct().push_key(CtKeys::Mark as u32);
    mark.push_sreg(FIRST_REGISTER).end_nested().end_nested()
}

fn decide<P: Pusher>(
    list: PushExprListAttrs<P>,
    code: VerdictCode,
    chain: Option<&CStr>,
) -> PushExprListAttrs<P> {
    let immediate = list
        .nested_elem()
        .nested_data_immediate()
        .push_dreg(Registers::RegVerdict as u32);
    let mut verdict = immediate.nested_data().nested_verdict().push_code(code as u32);
    if let Some(chain) = chain {
        verdict = verdict.push_chain(chain);
    }
    verdict.end_nested().end_nested().end_nested().end_nested()
}

fn reject<P: Pusher>(list: PushExprListAttrs<P>, how: RejectTypes, code: u8) -> PushExprListAttrs<P> {
    let reject = list.nested_elem().nested_data_reject().push_type(how as u32);
    reject.push_icmp_code(code).end_nested().end_nested()
}
