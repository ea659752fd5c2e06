//! Failure detection for containers: the heartbeat timeouts and the circuit breaker, which slows down failover while too
//! many machines miss heartbeats at once.

pub(super) mod breaker;
pub(super) mod timeouts;
