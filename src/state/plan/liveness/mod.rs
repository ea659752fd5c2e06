//! Decides from missed heartbeats whether a container is suspect (gets no new replicas) or lost (considered failed), and whether
//! the circuit breaker opens, which slows down failover while too many machines miss heartbeats at once.

pub(super) mod breaker;
pub(super) mod health;
