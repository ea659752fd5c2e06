//! Failure detection for containers: the heartbeat timeouts and the circuit breaker.

pub(super) mod breaker;
pub(super) mod timeouts;
