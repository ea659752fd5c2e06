//! What every process needs: configuration, logs, metrics, tasks, name resolution and framing.
//!
//! This crate is internal, and any release may change it. Use the crate `quorate`, whose documentation maps all crates.
//!
//! | module | purpose | may import from this crate |
//! |---|---|---|
//! | `backoff` | exponential backoff with jitter | |
//! | `rate_limit` | token-bucket rate limits | |
//! | `destinations` | checks which addresses a manager may connect to on a user's behalf | `dns` |
//! | `machine` | the resource limits of this process: open files, threads, memory and disk | |
//! | `interfaces` | this machine's IP addresses | |
//! | `task` | spawns boxed tasks, to save compile time | |
//! | `wire` | length-prefixed frames, and stream multiplexing over one connection | |
//! | `config` | loads the configuration of managers and runners from files, the environment and flags | |
//! | `telemetry` | logging, and the names of all metrics | `config` |
//! | `otlp` | sends logs and spans to an OpenTelemetry collector; the only user of prost | `task` `backoff` `telemetry` `dns` `root_certificates` `crypto` |
//! | `dns` | host name resolution without NSS; the only user of hickory-resolver | |
//! | `root_certificates` | the root certificates of this system | |
//! | `crypto` | the cryptography behind TLS | |

#![cfg_attr(not(test), warn(unused_crate_dependencies))]

pub mod backoff;
pub mod config;
pub mod crypto;
pub mod destinations;
pub mod dns;
pub mod interfaces;
pub mod machine;
pub mod otlp;
pub mod rate_limit;
pub mod root_certificates;
pub mod task;
pub mod telemetry;
pub mod wire;

use quorate_model as model;
