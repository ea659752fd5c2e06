//! The JSON types of the HTTP API, and its typed client.
//!
//! This crate is internal, and any release may change it. Use the crate `quorate`, whose documentation maps all crates.
//!
//! | module | purpose | may import from this crate |
//! |---|---|---|
//! | `api_types` | the JSON request and response types, shared by `api` and `client` | |
//! | `client` | the typed HTTP client | `api_types` |
//! | `views` | builds the response types that need the state | `api_types` |

#![cfg_attr(not(test), warn(unused_crate_dependencies))]

pub mod api_types;
pub mod client;
pub mod views;

use quorate_model::{command, model};
use quorate_runtime::dns;
use quorate_state::state;
