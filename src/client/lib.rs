//! A typed client for the HTTP API, used by the command line, tests, benchmarks and fault injection.
//!
//! The client takes several manager endpoints and skips those that do not respond. Every write carries an
//! `Idempotency-Key` (random, unless the caller provides one), so it can be retried on another manager even when its
//! outcome is unknown, and still takes effect only once. Requests that have no such key, such as changes to the managers
//! themselves, are retried only when it is certain that no manager accepted them.
//!
//! The client accepts responses from newer managers: it skips unknown fields, and reads an unknown state or other enum value
//! as a neutral one, such as `pending`. [`Client::get`] returns a response unmodified. Updates preserve the skipped fields.
//!
//! The client trusts only the CA that it is given. Plain `http://` is allowed only for loopback addresses.
//!
//! This crate is internal, and any release may change it. The crate `quorate` maps all crates.
//!
//! In this table, `client` stands for the root and all modules without a row of their own.
//!
//! | module | purpose | may import from this crate |
//! |---|---|---|
//! | `api_types` | the JSON request and response types, shared by `api` and `client` | |
//! | `client` | the typed HTTP client | `api_types` |

#![cfg_attr(not(test), warn(unused_crate_dependencies))]

mod access;
mod agents;
pub mod api_types;
mod bundles;
pub mod checkpoints;
mod cluster;
mod configs;
mod containers;
mod engines;
mod error;
mod gateway;
mod hub;
mod liveness;
mod migrations;
mod request;
mod resources;
mod setup;
mod streams;
mod watch;

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use quorate_model as model;
use quorate_runtime::dns;
use reqwest::header::HeaderMap;

pub use self::request::originals;
pub use self::{
    agents::calls::*, agents::keys::KeyFilter, bundles::UploadError, checkpoints::Download,
    configs::ConfigRead, error::*, hub::*, request::options::*, setup::*, streams::exec::*,
    streams::relay::Relay, watch::*,
};
pub use crate::api_types as types;
use crate::model::{NamespaceName, Revision};

/// Speaks to a cluster. Cheap to clone; clones share what they learn about which manager answers.
#[derive(Debug, Clone)]
pub struct Client {
    inner: Arc<Inner>,
    /// The namespace that lists are narrowed to.
    namespace: Option<NamespaceName>,
    /// The `allow` parameter of its changes to agents and checkpoints.
    allow: Option<String>,
    gate: Option<Arc<dyn ChangeGate>>,
}

/// Decides whether a client may send a request that changes something.
pub trait ChangeGate: std::fmt::Debug + Send + Sync {
    /// An error is returned to the caller, and the request is not sent.
    fn pass(&self) -> Result<(), ClientError>;
}

#[derive(Debug)]
struct Inner {
    http: reqwest::Client,
    /// The TLS configuration of `http`, for connections that do not go through it.
    tls: Arc<rustls::ClientConfig>,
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

    /// Returns the same client, whose lists of agents, configs, secrets, mailboxes, topics, dead letters, migrations and events
    /// contain only the objects of one namespace. It adds no prefix to names.
    #[must_use]
    pub fn listing_only(&self, namespace: NamespaceName) -> Self {
        Self {
            namespace: Some(namespace),
            ..self.clone()
        }
    }

    /// Returns the same client, whose updates, scaling, rollbacks and uploads of checkpoints may have these dangers.
    #[must_use]
    pub fn allowing(&self, dangers: &[types::Danger]) -> Self {
        Self {
            allow: (!dangers.is_empty()).then(|| types::Danger::join(dangers.iter().copied())),
            ..self.clone()
        }
    }

    /// Returns the same client, which asks `gate` before each change and each `exec`. A dry run is no change.
    #[must_use]
    pub fn gated(self, gate: Arc<dyn ChangeGate>) -> Self {
        Self {
            gate: Some(gate),
            ..self
        }
    }

    /// The namespace that was given to [`Self::listing_only`].
    pub fn listed_namespace(&self) -> Option<&NamespaceName> {
        self.namespace.as_ref()
    }

    /// The same client for each manager alone, in the order of [`endpoints`](Self::endpoints).
    pub fn of_each(&self) -> impl Iterator<Item = Self> {
        self.endpoints()
            .iter()
            .map(|endpoint| self.of_one(endpoint, self.inner.limits))
    }

    /// Returns a client of one manager that makes a single attempt for each request.
    fn probe_of(&self, endpoint: &str, timeout: Duration) -> Self {
        let limits = setup::Limits {
            attempt: timeout,
            total: Duration::ZERO,
            strict: false,
            ..self.inner.limits
        };
        self.of_one(endpoint, limits)
    }

    fn of_one(&self, endpoint: &str, limits: setup::Limits) -> Self {
        Self {
            inner: Arc::new(Inner {
                http: self.inner.http.clone(),
                tls: Arc::clone(&self.inner.tls),
                endpoints: vec![endpoint.to_owned()],
                preferred: AtomicUsize::new(0),
                headers: self.inner.headers.clone(),
                limits,
                ..*self.inner
            }),
            ..self.clone()
        }
    }

    /// Returns the manager that responded last, which gets the next request first.
    pub fn current_endpoint(&self) -> &str {
        &self.inner.endpoints[self.inner.preferred.load(Ordering::Relaxed)]
    }

    /// The managers it knows, as `scheme://host:port`.
    pub fn endpoints(&self) -> &[String] {
        &self.inner.endpoints
    }
}
