//! Connection settings of the command line: endpoints, credentials, saved contexts and timeouts.

pub(super) mod connect;
pub(super) mod contexts;
pub(super) mod membership;
pub(super) mod timeouts;
