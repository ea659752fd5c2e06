//! Tests of the heartbeat timeouts and the circuit breaker.

mod breaker;
mod timeouts;
