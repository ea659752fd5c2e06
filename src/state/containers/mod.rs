//! Applies commands to containers: registration, sessions (runners' connections to managers), names, labels and cordons.

pub(super) mod container;
mod cordon;
mod cut_off;
mod enroll;
mod fencing;
mod host_info;
mod incarnations;
mod index;
mod label;
pub(super) mod naming;
mod stopped;
