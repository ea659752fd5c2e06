//! Client methods for Docker Engines, their networks and network scans (searches for runners that have not joined the cluster).

mod discovery;
mod images;
mod networks;
mod registry;
