//! Encodes the steps of a rule as the kernel's expressions.

use std::ffi::CStr;

use netlink_bindings::{
    nftables::{
        CmpOps, CtKeys, LookupFlags, PayloadBase, PushExprListAttrs, Registers, RejectInetCode, RejectTypes,
        VerdictCode,
    },
    traits::Pusher,
    utils::{finalize_nested_header, push_nested_header},
};
use nix::libc;

use super::{Field, Set, Step, push_attribute};

const FIRST_REGISTER: u32 = Registers::Reg3200 as u32;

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
            Field::OriginalPort | Field::TranslatedPort => {
                // `NFT_CT_PROTO_DST` of the original direction, and `NFT_CT_PROTO_SRC` of the replies.
                let is_original = matches!(field, Field::OriginalPort);
                next.nested_data_ct()
                    .push_dreg(register)
                    .push_key(if is_original { 12 } else { 11 })
                    .push_direction(if is_original { 0 } else { 1 })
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

pub(super) fn push_step<P: Pusher>(list: PushExprListAttrs<P>, step: &Step) -> PushExprListAttrs<P> {
    match step {
        Step::Is(field, value) => compare(load(list, &[*field]), value),
        Step::IsNot(field, value) => compare_with(load(list, &[*field]), CmpOps::Neq, value),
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
        Step::Redirect(port) => redirect(load_value(list, &port.to_be_bytes())),
        Step::RedirectBy(map, key) => redirect(look_up_value(load(list, &[*key]), map)),
        Step::SetPort(port) => set_port(load(list, &[*port])),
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

fn redirect<P: Pusher>(list: PushExprListAttrs<P>) -> PushExprListAttrs<P> {
    const PORT_REGISTER: u16 = 1;
    encode(list, c"redir", None, &[(PORT_REGISTER, FIRST_REGISTER)])
}

fn set_port<P: Pusher>(list: PushExprListAttrs<P>) -> PushExprListAttrs<P> {
    const BASE: u16 = 2;
    const OFFSET: u16 = 3;
    const LENGTH: u16 = 4;
    const SOURCE_REGISTER: u16 = 5;
    const CHECKSUM_TYPE: u16 = 6;
    const CHECKSUM_OFFSET: u16 = 7;
    let numbers = [
        (BASE, PayloadBase::TransportHeader as u32),
        (OFFSET, 2),
        (LENGTH, 2),
        (SOURCE_REGISTER, FIRST_REGISTER),
        (CHECKSUM_TYPE, libc::NFT_PAYLOAD_CSUM_INET as u32),
        (CHECKSUM_OFFSET, 16),
    ];
    encode(list, c"payload", None, &numbers)
}

fn compare<P: Pusher>(list: PushExprListAttrs<P>, value: &[u8]) -> PushExprListAttrs<P> {
    compare_with(list, CmpOps::Eq, value)
}

fn compare_with<P: Pusher>(
    list: PushExprListAttrs<P>,
    operator: CmpOps,
    value: &[u8],
) -> PushExprListAttrs<P> {
    let compare = list
        .nested_elem()
        .nested_data_cmp()
        .push_sreg(FIRST_REGISTER)
        .push_op(operator as u32);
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

/// Replaces the key in the first register with its value. A missing key ends the rule.
fn look_up_value<P: Pusher>(list: PushExprListAttrs<P>, map: &Set) -> PushExprListAttrs<P> {
    const KEY_REGISTER: u16 = 2;
    const VALUE_REGISTER: u16 = 3;
    let numbers = [(KEY_REGISTER, FIRST_REGISTER), (VALUE_REGISTER, FIRST_REGISTER)];
    encode(list, c"lookup", Some(map), &numbers)
}

/// The bindings lack this expression. `operation` is `NFT_DYNSET_OP_UPDATE` (1) or `NFT_DYNSET_OP_DELETE` (2).
fn change<P: Pusher>(list: PushExprListAttrs<P>, set: &Set, operation: u32) -> PushExprListAttrs<P> {
    const OPERATION: u16 = 3;
    const KEY_REGISTER: u16 = 4;
    const VALUE_REGISTER: u16 = 5;
    let mut numbers = vec![(OPERATION, operation), (KEY_REGISTER, FIRST_REGISTER)];
    if set.is_map {
        numbers.push((VALUE_REGISTER, FIRST_REGISTER + set.key.len() as u32));
    }
    encode(list, c"dynset", Some(set), &numbers)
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
