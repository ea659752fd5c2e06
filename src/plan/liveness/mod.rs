//! Decides from missed heartbeats whether a container is suspect or lost, and whether the circuit breaker opens.

pub(super) mod breaker;
pub(super) mod health;
