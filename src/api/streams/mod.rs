//! The endpoints that open a stream into a container: logs, `exec`, the HTTP and TCP proxy, resource usage, and the latency test.

pub(super) mod echo;
pub(super) mod exec;
pub(super) mod logs;
pub(super) mod proxy;
pub(super) mod screen;
pub(super) mod usage;
