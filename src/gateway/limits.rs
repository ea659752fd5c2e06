//! The gateway's limits on request rates, calls in flight, connections and buffered bodies.

use std::{
    collections::HashMap,
    hash::{BuildHasher, Hash, RandomState},
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use axum::body::{Body, Bytes};
use axum::http::HeaderMap;

use super::{Call, Settings, access::Caller};
use crate::{
    admission::{SourceRates, source},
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
    Token(TokenId),
    Source(IpAddr),
}

impl Client {
    fn of(caller: &Caller, address: IpAddr) -> Self {
        caller.id().map_or(Self::Source(source(address)), Self::Token)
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
    total: usize,
    per_client: usize,
    rate: u32,
    sources: SourceRates,
    tokens: Mutex<HashMap<TokenId, TokenBucket>>,
    calls: Tally<Client>,
    connections: Tally<Client>,
    buffers: Arc<Quota>,
    hasher: RandomState,
}

impl Limits {
    pub fn new(settings: &Settings) -> Self {
        let rate = settings.max_rate.into();
        Self {
            total: settings.max_connections,
            per_client: settings.max_per_client,
            rate: settings.max_rate,
            sources: SourceRates::new(rate, rate),
            tokens: Mutex::default(),
            calls: Tally::default(),
            connections: Tally::default(),
            buffers: Quota::new(BUFFERED_BYTES),
            hasher: RandomState::new(),
        }
    }

    /// Counts a request against the rate of its token, or of its source if it has no valid token.
    pub fn charge(&self, caller: Option<&Caller>, address: IpAddr) -> Result<(), Problem> {
        let token = caller.and_then(|caller| caller.token.as_ref());
        let scope = token.and_then(|token| token.scope.as_ref());
        let rate = scope.map_or(self.rate, |scope| scope.rate).max(1).into();
        let (is_allowed, whose) = match token {
            Some(token) => {
                let full = || {
                    TokenBucket::full(RateLimit {
                        per_second: rate,
                        saved: rate,
                    })
                };
                let mut buckets = lock(&self.tokens);
                // Idle tokens are forgotten before the table grows.
                if buckets.len() == buckets.capacity() && !buckets.contains_key(&token.id) {
                    buckets.retain(|_, bucket| !bucket.spent().is_zero());
                }
                (buckets.entry(token.id).or_insert_with(full).try_spend(1), "token")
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

    /// Counts a connection of a token. Half of all connections stay available to clients that have not shown one.
    pub fn keep_connection(&self, token: TokenId) -> Result<Permit, Problem> {
        self.share(
            &self.connections,
            Client::Token(token),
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
