//! Applies changes to failure detection: the heartbeat timeouts and the circuit breaker, which slows down failover while
//! too many machines miss heartbeats at once.

mod breaker;
mod timeouts;
