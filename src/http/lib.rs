//! HTTP server infrastructure that is independent of the API being served.
//!
//! [`serve`] accepts connections from a [`Listener`] (TCP, TLS or a Unix socket) and passes their requests to an implementation
//! of [`Serve`]. It limits the number of connections, applies timeouts to each, drains request data that arrives after the
//! response was sent, and lets requests finish at shutdown. Handlers use this module to parse bodies, query parameters (including
//! pagination), paths and preconditions, and to apply rate limits and quotas. They report errors as a [`Problem`]. A reverse
//! proxy forwards requests to other servers.
//!
//! Resources, commands and authorization belong to `api` and the other servers. The only exception is the message endpoints
//! of the hub (the message broker), which are defined here because two servers expose them and must behave identically.
//!
//! This crate is internal, and any release may change it. The crate `quorate` maps all crates.

#![cfg_attr(not(test), warn(unused_crate_dependencies))]

mod conversions;
pub mod json_text;
pub mod messages;
mod problem;
pub mod proxy;
pub mod quota;
pub mod rate;
mod request;
mod serving;
pub mod websocket;
pub mod workers;

use quorate_model::{self as model, command, errors};

pub use self::request::body;
pub use self::request::params;
pub use self::request::path;
pub use self::request::precondition;
pub use self::request::semantics;
pub use axum::{
    Json,
    body::Body,
    extract::Request,
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};

pub use self::{
    problem::{Code, Problem},
    proxy::splice::splice,
    serving::{
        hosts::Hosts,
        listener::{Listener, Transport, UnixSocket},
        server::{ConnectionGuard, Lasting, Limits, PeerAddress, Serve, routed, serve},
    },
};
