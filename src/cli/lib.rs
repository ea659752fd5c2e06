//! The commands of the command line.
//!
//! This crate is internal, and any release may change it. Use the crate `quorate`, whose documentation maps all crates.
//!
//! | module | purpose | may import from this crate |
//! |---|---|---|
//! | `terminal` | errors, progress, input and units | |
//! | `prefix` | adds a namespace's prefix to names | `terminal` |
//! | `project` | turns a project directory, a Compose file or a spec file into specs and bundles | `terminal` `prefix` |
//! | `cli` | the commands: their arguments, requests and output | `terminal` `prefix` `project` |

#![cfg_attr(not(test), warn(unused_crate_dependencies))]

pub mod cli;
mod prefix;
mod project;
mod terminal;

use quorate_archive::{archive, backup_store};
use quorate_client::client;
use quorate_model::model;
use quorate_runtime::{backoff, config, dns};
use quorate_security::security;
