//! The conditions that the rules of several tables share.

use netlink_bindings::nftables::{CtKeys, MetaKeys, PayloadBase};
use nix::libc;

use super::netlink::{Field, Step};

/// The destination of an IPv4 packet.
pub(super) const ADDRESS: Field = Field::Header(PayloadBase::NetworkHeader, 16, 4);
pub(super) const SYN: u8 = 0x02;
pub(super) const ACK: u8 = 0x10;
pub(super) const STATUS_DNAT: u32 = 1 << 5;

pub(super) fn is(field: Field, number: u32) -> Step {
    Step::Is(field, number.to_ne_bytes().into())
}

pub(super) fn has_bit(key: CtKeys, bit: u32, is_set: bool) -> Step {
    let value = if is_set { bit } else { 0 };
    Step::Masked(
        Field::Connection(key),
        bit.to_ne_bytes().into(),
        value.to_ne_bytes().into(),
    )
}

pub(super) fn protocol(number: i32) -> Step {
    Step::Is(Field::Meta(MetaKeys::L4Proto), vec![number as u8])
}

pub(super) fn tcp() -> Step {
    protocol(libc::IPPROTO_TCP)
}

pub(super) fn handshake(flags: u8) -> Step {
    Step::Masked(
        Field::Header(PayloadBase::TransportHeader, 13, 1),
        vec![SYN | ACK],
        vec![flags],
    )
}

pub(super) fn loopback() -> Step {
    is(Field::Meta(MetaKeys::Oif), 1)
}

pub(super) fn family(number: i32) -> Step {
    Step::Is(Field::Meta(MetaKeys::Nfproto), vec![number as u8])
}

pub(super) fn ipv4() -> Step {
    family(libc::NFPROTO_IPV4)
}
