//! The endpoints for failure detection: the heartbeat timeouts and the circuit breaker, which suspends failure detection while
//! too many containers miss heartbeats at once.

pub(super) mod breaker;
pub(super) mod timeouts;
