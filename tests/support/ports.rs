//! Ports that no other test on this machine takes meanwhile, be it of this process or of another one.
//!
//! A port that was found free is not bound yet: two tests, or two managers of one test, could find the
//! same one. So ports are taken in blocks. A test reserves a block by binding its first port for UDP, which no test otherwise uses.

use std::net::{TcpListener, UdpSocket};

/// Ports of a block.
const BLOCK: u16 = 30;

/// Below those that the system gives to outgoing connections.
const FIRST: u16 = 20_000;
const BLOCKS: u16 = 400;

/// Some free ports in a row.
pub struct Ports {
    pub first: u16,
    _held: UdpSocket,
}

impl Ports {
    pub fn take(count: u16) -> Self {
        assert!(count <= BLOCK);
        let begin = rand::random::<u16>();
        for turn in 0..BLOCKS {
            let block = begin.wrapping_add(turn) % BLOCKS;
            let first = FIRST + block * BLOCK;
            let free = |port| TcpListener::bind(("127.0.0.1", port)).is_ok();
            if let Ok(held) = UdpSocket::bind(("127.0.0.1", first))
                && (first..first + count).all(free)
            {
                return Self { first, _held: held };
            }
        }
        panic!("all ports from {FIRST} on are taken");
    }
}
