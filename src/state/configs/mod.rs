//! Applies commands to configs and secrets, and updates the agents that use them.

mod config;
mod input;
mod secret;
