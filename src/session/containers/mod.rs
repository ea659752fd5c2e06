//! Handles what runners report about their containers: host facts, location on an engine, resource usage and competing runner processes.

pub(super) mod host_info;
pub(super) mod location;
pub(super) mod samples;
pub(super) mod takeover;
