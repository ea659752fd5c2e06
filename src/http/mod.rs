//! Serving HTTP: everything about it that is the same whatever is served.
//!
//! [`serve`] takes connections of a [`Listener`] (TCP, TLS or a Unix socket) and gives their requests to whatever
//! implements [`Serve`]. It bounds how many connections there are and how long each may take for anything, reads what a
//! client still sends when it has its answer already, and ends by letting requests finish. A handler takes a request apart with `body`, `params` (with pages of lists),
//! `path` and `precondition`, and bounds its callers with `rate` and `quota`. What it can't do it answers with a [`Problem`].
//! [`proxy`] passes a request on to another server.
//!
//! Nothing here knows a resource, a command or who may call: `api` does, and whatever else is served beside it. The one
//! exception is `messages`: two servers have those calls, and must not differ in them.

pub mod messages;
mod problem;
pub mod proxy;
pub mod quota;
pub mod rate;
mod request;
mod serving;
pub mod websocket;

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
