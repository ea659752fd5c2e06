//! The commands of the command line.
//!
//! This crate is internal, and any release may change it. Use the crate `quorate`, whose documentation maps all crates.

#![cfg_attr(not(test), warn(unused_crate_dependencies))]

pub mod cli;

use quorate_archive::{archive, backup_store};
use quorate_client::client;
use quorate_model::model;
use quorate_runtime::{config, dns};
use quorate_security::security;
