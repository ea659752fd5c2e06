//! Docker Engines and their networks.

mod daemon;
mod docker;
mod networks;
mod proxy;
mod registry;
