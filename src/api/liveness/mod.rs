//! The endpoints for failure detection: the heartbeat timeouts and the circuit breaker.

pub(super) mod breaker;
pub(super) mod timeouts;
