//! Peers that speak the protocols and lie, and crowds that may reach a port: each test is an attack that must come to
//! nothing.

mod agent;
mod authority;
mod crowd;
mod engine;
mod hub;
mod impostor;
mod manager;
mod neighbour;
mod people;
mod runner;
mod siege;
#[path = "../support/mod.rs"]
mod support;
