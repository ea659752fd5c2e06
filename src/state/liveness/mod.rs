//! Applies changes to failure detection: the heartbeat timeouts and the circuit breaker, which suspends failure detection while
//! too many containers miss heartbeats at once.

mod breaker;
mod timeouts;
