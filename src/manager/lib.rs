//! The services of a manager: sessions, messages, blobs, the gateway, backups and the cache.
//!
//! This crate is internal, and any release may change it. Use the crate `quorate`, whose documentation maps all crates.
//!
//! | module | purpose | may import from this crate |
//! |---|---|---|
//! | `blobs` | replicated file storage for data that is too large for the log | |
//! | `saves` | batches, folds and exports the saves of state directories | `blobs` |
//! | `backups` | streams the cluster's data, and makes backups on a schedule | `blobs` |
//! | `hub` | the message broker: sends, receives and relays messages; the only user of async-nats | `blobs` |
//! | `cache` | the read cache in Redis; the only user of redis | |
//! | `session` | the manager's side of runner connections | `blobs` `saves` `hub` |
//! | `oidc` | verifies JWTs with their issuers' keys; the only user of jsonwebtoken | |
//! | `gateway` | the listener through which outside callers reach exposed agents | `hub` `session` `oidc` |
//! | `acme` | orders and renews the gateway's certificates; the only user of instant-acme | |
//! | `problems` | converts errors to HTTP responses | `blobs` `session` |

#![cfg_attr(not(test), warn(unused_crate_dependencies))]

#[macro_use]
extern crate quorate_model;

pub mod acme;
pub mod backups;
pub mod blobs;
pub mod cache;
pub mod gateway;
pub mod hub;
pub mod oidc;
mod problems;
pub mod saves;
pub mod session;

use quorate_archive::{backup_store, save_format};
use quorate_consensus::{self as consensus, peers};
use quorate_control as control;
use quorate_http as http;
use quorate_model::{self as model, command};
use quorate_runtime::{
    backoff, config, destinations, dns, otlp, rate_limit, root_certificates, task, telemetry, wire,
};
use quorate_security::{self as security, admission};
use quorate_state::{self as state, plan};
