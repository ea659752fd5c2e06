//! The handlers of the HTTP API, and the dashboard.
//!
//! This crate is internal, and any release may change it. Use the crate `quorate`, whose documentation maps all crates.

#![cfg_attr(not(test), warn(unused_crate_dependencies))]

pub mod api;

use quorate_archive::backup_store;
use quorate_client::{api_types, views};
use quorate_consensus::{consensus, peers};
use quorate_engine::engine;
use quorate_http::http;
use quorate_manager::{backups, blobs, cache, gateway, hub, oidc, saves, session};
use quorate_model::{command, model};
use quorate_runtime::{config, otlp, task, telemetry, wire};
use quorate_security::{admission, probe, security};
use quorate_state::{plan, state};
