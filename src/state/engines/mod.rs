//! Applies commands to Docker Engines, the containers that they report, adoptions (starting a runner in a running container),
//! network scans (searches for runners that have not joined) and pools (containers that Quorate creates on demand).

mod addresses;
pub(super) mod adopt;
pub(super) mod discovery;
mod engine;
mod image_volumes;
mod images;
mod leftovers;
pub(super) mod locate;
pub(super) mod observe;
pub(super) mod pool;
mod projects;
mod restarts;
pub(super) mod spread;
mod suppose;
mod volume_restores;
mod volumes;
mod workers;
