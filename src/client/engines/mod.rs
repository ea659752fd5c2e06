//! Client methods for Docker Engines, their networks and network scans.

mod discovery;
mod networks;
mod registry;
