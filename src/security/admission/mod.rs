//! Connection limits and fair queuing before authentication.
//!
//! Any client that reaches a port can connect repeatedly, stay idle, and start handshakes. Even so:
//!
//! - Unauthenticated connections have their own slots ([`ConnectionLimits`]). When all are in use, a new connection replaces
//!   an old idle one from the source that has the most, so a flood of connections cannot lock other clients out.
//! - Some of these slots, and a share of the handshake time, are reserved for sources that authenticated recently.
//! - Handshakes cost CPU time. They are queued and run on a dedicated thread, round-robin by source ([`Handshakes`]), so that
//!   they delay no other work, in particular heartbeats.
//! - The work that an unauthenticated source can cause is rate-limited ([`SourceRates`]).
//! - Log lines are rate-limited, and the suppressed lines are counted ([`Complaints`]).
//!
//! Limits on authenticated clients are left to each port's server.

mod complaints;
mod connections;
mod handshakes;
mod rates;

pub use self::connections::source;
pub use self::{
    complaints::Complaints,
    connections::{Bounds, ConnectionLimits, ConnectionPermit},
    handshakes::Handshakes,
    rates::SourceRates,
};
