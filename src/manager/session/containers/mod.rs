//! Handles what runners report about their containers: host information, resource usage, and which Docker container they are in.
//! Also handles a second runner process that claims the same container.

pub(super) mod host_info;
pub(super) mod location;
pub(super) mod samples;
pub(super) mod takeover;
