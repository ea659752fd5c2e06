//! `exec` and the proxy.

mod exec;
mod nginx;
mod proxy;
pub(super) mod proxy_ends;
mod screen;
