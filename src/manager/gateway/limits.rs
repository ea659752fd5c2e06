//! The gateway's limits on request rates, calls in flight, connections and buffered bodies.

use std::{
    collections::HashMap,
    hash::{BuildHasher, Hash, RandomState},
    net::IpAddr,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll},
    time::Duration,
};

use axum::body::{Body, Bytes};
use axum::http::HeaderMap;
use hyper::body::{Body as HttpBody, Frame, SizeHint};

use super::{
    Call, Settings,
    access::{Caller, CallerId},
};
use crate::{
    admission::{Bounds, ConnectionLimits, SourceRates, source},
    http::{
        Code, Problem, body,
        quota::{Quota, QuotaPermit},
    },
    model::{Role, TokenId, hub::MAX_PAYLOAD_BYTES},
    rate_limit::{RateLimit, TokenBucket},
};

/// The largest body that the gateway reads itself. Bodies that it only forwards have no limit.
pub(super) const MAX_BODY_BYTES: usize = MAX_PAYLOAD_BYTES;

/// The time limit for receiving such a body, unless the spec sets a longer timeout.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// The total size of such bodies. One client may use half of it.
const BUFFERED_BYTES: u64 = 128 << 20;

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Each change under these locks is a single step.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Counts what is in use, by key. A key takes memory only while its count is above zero.
#[derive(Debug)]
pub(super) struct Tally<K>(Arc<Mutex<HashMap<K, usize>>>);

/// One unit of a [`Tally`], until it is dropped.
#[derive(Debug)]
pub(super) struct Counted<K: Hash + Eq>(Tally<K>, K);

impl<K> Default for Tally<K> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<K: Hash + Eq + Copy> Tally<K> {
    /// Counts one more, unless the key has `limit` already. The limit must be at least 1.
    pub fn take(&self, key: K, limit: usize) -> Option<Counted<K>> {
        let mut counts = lock(&self.0);
        let count = counts.entry(key).or_default();
        (*count < limit).then(|| {
            *count += 1;
            Counted(Self(self.0.clone()), key)
        })
    }

    pub fn get(&self, key: K) -> usize {
        lock(&self.0).get(&key).copied().unwrap_or(0)
    }
}

impl<K: Hash + Eq> Drop for Counted<K> {
    fn drop(&mut self) {
        let mut counts = lock(&self.0.0);
        match counts.get_mut(&self.1) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(counts.remove(&self.1)),
        }
    }
}

/// What a limit applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Client {
    All,
    Anonymous,
    /// The clients of all agents that expose `tcp`.
    Tcp,
    Caller(CallerId),
    Source(IpAddr),
}

impl Client {
    fn of(caller: &Caller, address: IpAddr) -> Self {
        caller.id().map_or(Self::Source(source(address)), Self::Caller)
    }
}

/// A client's share and the total's share of a limit, until it is dropped.
#[derive(Debug)]
pub(super) struct Permit {
    _counted: [Option<Counted<Client>>; 3],
}

/// The limits of one manager's gateway.
#[derive(Debug)]
pub(super) struct Limits {
    /// The connections that have not shown a token. When there is no room, a new one replaces the oldest of the busiest source.
    pub anonymous: Arc<ConnectionLimits>,
    total: usize,
    per_client: usize,
    rate: u32,
    sources: SourceRates,
    /// By caller and rate, because a change of a rule can change the rate of a subject.
    callers: Mutex<HashMap<(CallerId, u64), TokenBucket>>,
    calls: Tally<Client>,
    connections: Tally<Client>,
    buffers: Arc<Quota>,
    hasher: RandomState,
}

impl Limits {
    pub fn new(settings: &Settings) -> Self {
        let rate = settings.max_rate.into();
        // One slot of the listener stays free, so that a new connection can be accepted and replace another.
        let connections = (settings.max_connections / 2).saturating_sub(1).max(1);
        Self {
            anonymous: ConnectionLimits::new(Bounds {
                connections,
                strangers: connections,
                of_one_source: settings.max_per_client.min(connections),
            }),
            total: settings.max_connections,
            per_client: settings.max_per_client,
            rate: settings.max_rate,
            sources: SourceRates::new(rate, rate),
            callers: Mutex::default(),
            calls: Tally::default(),
            connections: Tally::default(),
            buffers: Quota::new(BUFFERED_BYTES),
            hasher: RandomState::new(),
        }
    }

    /// Other limits, against which everything that is in use still counts.
    pub fn with(&self, settings: &Settings) -> Self {
        let mut new = Self {
            calls: Tally(self.calls.0.clone()),
            connections: Tally(self.connections.0.clone()),
            buffers: self.buffers.clone(),
            hasher: self.hasher.clone(),
            ..Self::new(settings)
        };
        if (new.total, new.per_client) == (self.total, self.per_client) {
            new.anonymous = self.anonymous.clone();
        }
        new
    }

    /// Counts a request against the rate of its caller, or of its source if it has no valid credential.
    pub fn charge(&self, caller: Option<&Caller>, address: IpAddr) -> Result<(), Problem> {
        let rate = u64::from(caller.and_then(Caller::rate).unwrap_or(self.rate).max(1));
        let (is_allowed, whose) = match caller.and_then(Caller::id) {
            Some(id) => {
                let full = || {
                    TokenBucket::full(RateLimit {
                        per_second: rate,
                        saved: rate,
                    })
                };
                let mut buckets = lock(&self.callers);
                // A bucket refills within a second, and full ones are forgotten before the table grows.
                if buckets.len() == buckets.capacity() && !buckets.contains_key(&(id, rate)) {
                    buckets.retain(|_, bucket| !bucket.spent().is_zero());
                }
                let whose = match id {
                    CallerId::Token(_) => "token",
                    CallerId::Subject(_) => "user",
                };
                (buckets.entry((id, rate)).or_insert_with(full).try_spend(1), whose)
            }
            None => (self.sources.admit(address), "address"),
        };
        is_allowed.then_some(()).ok_or_else(|| {
            let detail = format!("this {whose} is limited to {rate} requests a second: slow down");
            Problem::new(Code::RateLimited, detail)
        })
    }

    pub fn begin_call(&self, caller: &Caller, address: IpAddr) -> Result<Permit, Problem> {
        self.share(
            &self.calls,
            Client::of(caller, address),
            self.total,
            "calls in flight",
        )
    }

    /// Counts a raw TCP connection as an anonymous call. These may be idle for days, so they leave half of that share to websites.
    pub fn begin_connection(&self, address: IpAddr) -> Result<(Permit, Counted<Client>), Problem> {
        self.charge(None, address)?;
        let all = self.calls.take(Client::Tcp, self.total.div_ceil(4));
        let all =
            all.ok_or_else(|| Problem::new(Code::Overloaded, "the gateway has too many TCP connections"))?;
        Ok((self.begin_call(&Caller::Anonymous, address)?, all))
    }

    /// Counts a connection of a caller. Half of all connections stay available to clients that have shown no credential.
    pub fn keep_connection(&self, caller: CallerId) -> Result<Permit, Problem> {
        self.share(
            &self.connections,
            Client::Caller(caller),
            self.total.div_ceil(2),
            "connections",
        )
    }

    fn share(
        &self,
        tally: &Tally<Client>,
        client: Client,
        total: usize,
        what: &str,
    ) -> Result<Permit, Problem> {
        let full = |who: &str, limit: usize| {
            let detail =
                format!("{who} has reached its limit of {limit} {what}: try again when some have ended");
            Problem::new(Code::Overloaded, detail)
        };
        let own = tally
            .take(client, self.per_client)
            .ok_or_else(|| full("this client", self.per_client))?;
        // Half of the total stays available to tokens.
        let half = total.div_ceil(2);
        let anonymous = matches!(client, Client::Source(_)).then(|| {
            tally
                .take(Client::Anonymous, half)
                .ok_or_else(|| full("the gateway", half))
        });
        let all = tally
            .take(Client::All, total)
            .ok_or_else(|| full("the gateway", total))?;
        Ok(Permit {
            _counted: [Some(own), anonymous.transpose()?, Some(all)],
        })
    }
}

/// A response whose call counts against the limits until its last byte was sent. HTTP/2 queues the end of a body for as long as
/// the client does not take it, so a client could otherwise leave hundreds of them on each connection.
pub(super) struct CountedBody {
    pub body: Body,
    pub permit: Arc<Permit>,
}

struct CountedChunk {
    data: Bytes,
    _permit: Arc<Permit>,
}

impl AsRef<[u8]> for CountedChunk {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl HttpBody for CountedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let polled = Pin::new(&mut self.body).poll_frame(context);
        let count = |data| {
            Bytes::from_owner(CountedChunk {
                data,
                _permit: self.permit.clone(),
            })
        };
        polled.map_ok(|frame| frame.map_data(count))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Call {
    /// An empty share of the memory for buffered bodies.
    pub(super) fn buffer_share(&self) -> QuotaPermit {
        let limits = &self.gateway.limits;
        let bucket = TokenId(limits.hasher.hash_one(Client::of(&self.caller, self.client)));
        // The lower role leaves a quarter of the memory to clients with a token.
        let role = self.caller.id().map_or(Role::Caller, |_| Role::Admin);
        limits.buffers.share(bucket, role)
    }

    /// Reads a whole body. It counts against the limits until the permit is dropped.
    pub(super) async fn read_body(
        &self,
        headers: &HeaderMap,
        data: Body,
    ) -> Result<(Bytes, QuotaPermit), Problem> {
        let mut share = self.buffer_share();
        let configured = Duration::from_secs(self.expose.timeout_seconds.unwrap_or(0).into());
        let within = BODY_TIMEOUT.max(configured);
        let bytes = body::read(headers, data, MAX_BODY_BYTES, within, &mut share).await?;
        Ok((bytes, share))
    }
}
