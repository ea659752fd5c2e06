//! Tar archives of bundles and state directories, and the stores of backups.
//!
//! This crate is internal, and any release may change it. Use the crate `quorate`, whose documentation maps all crates.
//!
//! | module | purpose | may import from this crate |
//! |---|---|---|
//! | `backup_store` | encrypted backups in a directory or S3; the only user of rusty-s3 | |
//! | `archive` | writes and safely unpacks the tar archives of bundles and state directories | |
//! | `save_format` | the format of incremental saves of state directories | `archive` |

#![cfg_attr(not(test), warn(unused_crate_dependencies))]

pub mod archive;
pub mod backup_store;
pub mod save_format;

use quorate_model::model;
use quorate_runtime::{backoff, config, dns, machine, task};
use quorate_security::security;
