//! A typed client of the HTTP API: for the command line, tests, benches and fault injection.
//!
//! It knows several managers and passes over one that does not answer. Every write carries an
//! `Idempotency-Key` (a random one, unless the caller gives its own), so that it may be repeated at
//! another manager even when what became of it is not known: it has one effect all the same. Only
//! changes of the managers themselves have no such key, and are repeated only when it is certain
//! that nobody took them.
//!
//! It accepts answers of newer managers: unknown fields are skipped, and an unknown state or other enum value is read
//! as a neutral one, such as `pending`. [`Client::get`] returns an answer as it was sent. Updates keep what was skipped.
//!
//! It trusts the CA it is given and nothing else; plain `http://` is for loopback only.

mod agents;
mod checkpoints;
mod containers;
mod engines;
mod error;
mod hub;
mod liveness;
mod migrations;
mod request;
mod resources;
mod setup;
mod streams;
mod watch;

use std::sync::{Arc, atomic::AtomicUsize};

use bytes::Bytes;
use reqwest::header::HeaderMap;

pub(crate) use self::request::originals;
pub use self::{
    agents::calls::*, checkpoints::Download, error::*, hub::*, request::options::*, resources::*, setup::*,
    streams::exec::*, watch::*,
};
pub use crate::api_types as types;
use crate::model::Revision;

/// Speaks to a cluster. Cheap to clone; clones share what they learn about which manager answers.
#[derive(Debug, Clone)]
pub struct Client {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    http: reqwest::Client,
    endpoints: Vec<String>,
    /// The endpoint that answered last; the next request begins with it.
    preferred: AtomicUsize,
    headers: HeaderMap,
    limits: setup::Limits,
    /// Whether writes get an idempotency key where the caller chose none.
    keys: bool,
    /// Who is told of each attempt.
    trace: Option<fn(&str)>,
}

/// What was answered.
#[derive(Debug, Clone)]
pub struct Answer {
    /// The HTTP status; below 400.
    pub status: u16,
    /// The headers.
    pub headers: HeaderMap,
    /// The body.
    pub body: Bytes,
}

impl Answer {
    fn number(&self, name: &str) -> Option<u64> {
        self.headers
            .get(name)?
            .to_str()
            .ok()?
            .trim_matches('"')
            .parse()
            .ok()
    }

    /// `Quorate-Revision`: what a read shows, or when a write took effect.
    pub fn revision(&self) -> Option<Revision> {
        self.number("quorate-revision")
    }

    /// The version in the ETag.
    pub fn version(&self) -> Option<Revision> {
        self.number("etag")
    }

    /// Whether this is the answer to an earlier request with the same idempotency key.
    pub fn replayed(&self) -> bool {
        self.headers.contains_key("idempotency-replayed")
    }
}

impl Client {
    /// Sets a client up.
    pub fn builder() -> ClientBuilder {
        ClientBuilder::default()
    }

    /// The same client for each manager alone, in the order of [`endpoints`](Self::endpoints).
    pub fn of_each(&self) -> impl Iterator<Item = Self> {
        self.endpoints().iter().map(|endpoint| Self {
            inner: Arc::new(Inner {
                http: self.inner.http.clone(),
                endpoints: vec![endpoint.clone()],
                preferred: AtomicUsize::new(0),
                headers: self.inner.headers.clone(),
                ..*self.inner
            }),
        })
    }

    /// The managers it knows, as `scheme://host:port`.
    pub fn endpoints(&self) -> &[String] {
        &self.inner.endpoints
    }
}
