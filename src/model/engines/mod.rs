//! Docker Engines and the ways to get containers: network scans (searches for runners that have not joined the cluster), adoption
//! (starting a runner in a running container) and pools (containers that Quorate creates on demand).

pub(super) mod adoption;
pub(super) mod cidr;
pub(super) mod discovery;
pub(super) mod engine;
pub(super) mod exact_image;
pub(super) mod images;
pub(super) mod mount;
pub(super) mod network;
pub(super) mod observed;
pub(super) mod pool;
pub(super) mod project;
pub(super) mod service;
