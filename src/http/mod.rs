//! Serving HTTP: everything about it that is the same whatever is served.
//!
//! [`serve`] takes connections of a [`Listener`] (TCP, TLS or a Unix socket) and gives their requests to whatever
//! implements [`Serve`]. It bounds how many connections there are and how long each may take for anything, reads what a
//! client still sends when it has its answer already, and ends by letting requests finish. A handler takes a request apart with `body`, `params` (with pages of lists),
//! `path` and `precondition`, and bounds its callers with `rate` and `quota`. What it can't do it answers with a [`Problem`].
//!
//! Nothing here knows a resource, a command or who may call: `api` does, and whatever else is served beside it.

mod activity;
pub mod body;
mod close_signal;
mod hosts;
mod listener;
pub mod params;
pub mod path;
pub mod precondition;
mod problem;
pub mod quota;
pub mod rate;
mod server;
mod unread;
pub mod websocket;

pub use axum::{
    Json,
    body::Body,
    extract::Request,
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};

pub use self::{
    hosts::Hosts,
    listener::{Listener, Transport, UnixSocket},
    problem::{Code, Problem},
    server::{Guest, Lasting, Limits, PeerAddress, Serve, routed, serve},
};
