//! Decides from missed heartbeats whether a container is suspect (gets no new replicas) or lost (considered failed), and whether
//! the circuit breaker opens, which suspends failure detection while too many containers miss heartbeats at once.

pub(super) mod breaker;
pub(super) mod health;
