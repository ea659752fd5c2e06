//! Applies changes to failure detection: the heartbeat timeouts and the circuit breaker.

mod breaker;
mod timeouts;
