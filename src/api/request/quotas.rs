//! What callers may have of this manager at a time. `docs/reference/api.md` tells the figures.
//!
//! Each is shared as [`Quota`] does it: no token has more than half, and there always is something left for operators and
//! admins. How often a token may call is bounded beside that, by [`rate`](crate::http::rate).
//!
//! A connection belongs to nobody before the first request with a good token comes on it. Until then it has one of the places
//! for strangers ([`admission`](crate::admission)), which a newer one may take, and its address may make few requests.

use std::{
    io,
    net::IpAddr,
    sync::{Arc, OnceLock},
};

use axum::extract::Request;
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, server::TlsStream};

use crate::{
    access::auth::Caller,
    admission::{Bounds, ConnectionLimits, ConnectionPermit, Handshakes, SourceRates},
    http::{
        Code, ConnectionGuard, Limits, Problem,
        quota::{Quota, QuotaPermit},
    },
};

/// Requests that are answered at a time, those among them that wait for a revision.
const REQUESTS: u64 = 16_384;

/// Watches at a time.
const WATCHES: u64 = 1_000;

/// Watches of topics at a time. Those of the same messages share what waits for them.
const TOPIC_WATCHES: u64 = 4_096;

/// Calls at a time that wait for a message or for a reply.
const WAITS: u64 = 4_096;

/// Streams into containers at a time.
const STREAMS: u64 = 64;

/// Calls through the proxy at a time.
const PROXIED: u64 = 512;

/// Dry runs. Each may keep a processor busy for a moment.
const DRY_RUNS: u64 = 8;

/// Bytes of requests' bodies that are held at a time.
const BODIES: u64 = 64 << 20;

/// The same in bodies of the largest size, where that is more.
const LARGEST: u64 = 16;

/// Requests a second that one address may make on connections that belong to nobody, and how many at once. Supervisors and
/// scrapers make a few.
const TOKENLESS: (u64, u64) = (200, 1_000);

/// The same for the dashboard's files. A browser requests about a hundred of them for each load of the page.
const STATIC_FILES: (u64, u64) = (1_000, 5_000);

/// What one manager has for its callers.
pub(crate) struct Quotas {
    pub requests: Arc<Quota>,
    pub watches: Arc<Quota>,
    pub topic_watches: Arc<Quota>,
    pub waits: Arc<Quota>,
    pub streams: Arc<Quota>,
    pub proxied: Arc<Quota>,
    pub dry_runs: Arc<Quota>,
    pub bodies: Arc<Quota>,
    connections: Arc<Quota>,
    strangers: Arc<ConnectionLimits>,
    handshakes: Arc<Handshakes>,
    tokenless: SourceRates,
    static_files: SourceRates,
}

/// Places for connections that belong to nobody yet: a quarter of all.
fn strangers(connections: usize) -> Bounds {
    let connections = connections.div_ceil(4);
    let strangers = connections - connections / 4;
    Bounds {
        connections,
        strangers,
        of_one_source: strangers,
    }
}

impl Quotas {
    pub fn new(limits: &Limits) -> Self {
        let strangers = strangers(limits.connections);
        let others = limits.connections.saturating_sub(strangers.connections).max(1);
        let (per_second, at_once) = TOKENLESS;
        Self {
            requests: Quota::new(REQUESTS),
            watches: Quota::new(WATCHES),
            topic_watches: Quota::new(TOPIC_WATCHES),
            waits: Quota::new(WAITS),
            streams: Quota::new(STREAMS),
            proxied: Quota::new(PROXIED),
            dry_runs: Quota::new(DRY_RUNS),
            bodies: Quota::new(BODIES.max(LARGEST * limits.body as u64)),
            connections: Quota::new(others as u64),
            strangers: ConnectionLimits::new(strangers),
            handshakes: Arc::default(),
            tokenless: SourceRates::new(per_second, at_once),
            static_files: SourceRates::new(STATIC_FILES.0, STATIC_FILES.1),
        }
    }

    /// A place for a connection that belongs to nobody yet. A Unix socket's belongs to this machine's user.
    pub fn let_in(&self, from: Option<IpAddr>) -> Option<Visitor> {
        let permit = match from {
            Some(from) => Some(self.strangers.admit(from)?),
            None => None,
        };
        Some(Visitor(Arc::new(Visit {
            permit,
            handshakes: self.handshakes.clone(),
            share: OnceLock::new(),
        })))
    }

    /// A request was answered whose connection belonged to nobody. If it still does, and its address makes too many of them,
    /// it ends: to refuse requests costs time as well.
    pub fn answered(&self, visitor: &Visitor) {
        visitor.charge(&self.tokenless);
    }

    /// As [`Self::answered`], for a file of the dashboard.
    pub fn served_file(&self, visitor: &Visitor) {
        visitor.charge(&self.static_files);
    }

    /// Notes whose a connection is, with its first good token.
    ///
    /// # Errors
    /// `overloaded` when its holder has as many as it may.
    pub fn identify(&self, visitor: &Visitor, caller: &Caller) -> Result<(), Problem> {
        let Visitor(visit) = visitor;
        if visit.share.get().is_some() {
            return Ok(());
        }
        let share = share(&self.connections, caller, 1, "connections")?;
        // Another request on the same connection may have been as quick: then it has one already.
        if visit.share.set(share).is_ok()
            && let Some(permit) = &visit.permit
        {
            permit.identified();
        }
        Ok(())
    }
}

/// A part of a quota for whoever calls.
///
/// # Errors
/// `overloaded`, which says of what there is too much.
pub(crate) fn share(
    quota: &Arc<Quota>,
    caller: &Caller,
    amount: u64,
    what: &str,
) -> Result<QuotaPermit, Problem> {
    quota.take(caller.token, caller.role, amount).ok_or_else(|| {
        let (name, most) = (&caller.name, quota.most());
        let detail = format!(
            "token `{name}` can have no more {what} on this manager (the limit is {most} in total and half of that per token, \
             with some reserved for admins): close some, or use another manager"
        );
        Problem::new(Code::Overloaded, detail)
    })
}

/// A connection to the API.
#[derive(Clone)]
pub(crate) struct Visitor(Arc<Visit>);

struct Visit {
    permit: Option<ConnectionPermit>,
    handshakes: Arc<Handshakes>,
    /// What it takes of its caller's connections, once that one is known.
    share: OnceLock<QuotaPermit>,
}

impl Visitor {
    /// Who makes a request, if its connection belongs to nobody yet.
    pub fn nobody(request: &Request) -> Option<Self> {
        let visitor = request.extensions().get::<Self>()?;
        visitor.0.share.get().is_none().then(|| visitor.clone())
    }

    /// Counts a request on an unauthenticated connection, and closes the connection if its address exceeds the rate.
    fn charge(&self, rates: &SourceRates) {
        if let Some(permit) = &self.0.permit
            && self.0.share.get().is_none()
            && !rates.admit(permit.source())
        {
            permit.end();
        }
    }
}

impl ConnectionGuard for Visitor {
    async fn shake_hands(
        &self,
        acceptor: &TlsAcceptor,
        stream: TcpStream,
    ) -> io::Result<TlsStream<TcpStream>> {
        match &self.0.permit {
            Some(permit) => self.0.handshakes.accept(permit, acceptor, stream).await,
            None => acceptor.accept(stream).await,
        }
    }

    async fn stay(&self, connection: impl Future<Output = ()> + Send) {
        match &self.0.permit {
            Some(permit) => {
                permit.stay(connection).await;
            }
            None => connection.await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Role, TokenId};

    fn caller(token: u64, role: Role) -> Caller {
        Caller {
            token: TokenId(token),
            name: "eye".parse().unwrap(),
            role,
            scope: crate::model::Scope::default(),
            logs: false,
            identity: None,
            browser: None,
        }
    }

    /// Whoever reached the port could take all connections, without a token.
    #[tokio::test]
    async fn a_crowd_without_tokens_costs_nobody_a_connection_and_a_token_has_half_of_them() {
        let limits = Limits {
            connections: 64,
            ..Limits::default()
        };
        let quotas = Quotas::new(&limits);
        let from = Some(IpAddr::from([10, 0, 0, 1]));
        let known = quotas.let_in(from).unwrap();
        quotas.identify(&known, &caller(1, Role::Viewer)).unwrap();
        let crowd: Vec<_> = (0..1000)
            .map(|_| quotas.let_in(Some(IpAddr::from([10, 0, 0, 66]))))
            .collect();
        assert!(crowd.iter().all(Option::is_some), "the newest always gets in");
        let mut stays = false;
        known.stay(async { stays = true }).await;
        assert!(stays, "who has a token is not replaced");
        let mut mine = vec![known];
        let refused = loop {
            let next = quotas.let_in(from).unwrap();
            match quotas.identify(&next, &caller(1, Role::Viewer)) {
                Ok(()) => mine.push(next),
                Err(problem) => break problem,
            }
        };
        assert_eq!((mine.len(), refused.code()), (24, Code::Overloaded));
        let admin = quotas.let_in(from).unwrap();
        quotas.identify(&admin, &caller(2, Role::Admin)).unwrap();
    }

    /// One connection without a token kept a processor busy with being refused.
    #[tokio::test]
    async fn who_asks_again_and_again_without_a_good_token_is_cut_off_and_nobody_else() {
        let quotas = Quotas::new(&Limits::default());
        let come = |last| quotas.let_in(Some(IpAddr::from([10, 0, 0, last]))).unwrap();
        let is_served = async |visitor: &Visitor| {
            let mut served = false;
            visitor.stay(async { served = true }).await;
            served
        };
        let (greedy, scraper, known) = (come(66), come(1), come(66));
        quotas.identify(&known, &caller(1, Role::Viewer)).unwrap();
        let (_, at_once) = TOKENLESS;
        for _ in 0..at_once {
            quotas.answered(&greedy);
        }
        assert!(is_served(&greedy).await);
        for _ in 0..at_once {
            quotas.answered(&greedy);
            quotas.answered(&known);
        }
        quotas.answered(&scraper);
        assert!(!is_served(&greedy).await);
        assert!(is_served(&scraper).await && is_served(&known).await);
    }
}
