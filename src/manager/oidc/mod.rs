//! Verifies the JWTs of OpenID Connect issuers, and finds the rules that accept them.
//!
//! A JWT is either for a sign-in at the API or for a call through the gateway, and its audience decides which. It is never valid
//! for both. An issuer is contacted only if a rule names it, or if an admin is adding such a rule.
//!
//! Anyone can send a JWT, so the work for one is bounded: its size is limited, the cheap checks come first, and an unknown key
//! causes at most one fetch in a few seconds. Keys are recorded in the state, so verification continues while an issuer is down.
//!
//! For a sign-in at the API, the browser's part is in `cli`, and this module sees only the resulting JWT.

mod browser;
mod callers;
mod claims;
mod crypto;
mod fetch;
mod issuers;
mod jwt;
mod keys;
mod refusal;
mod rules;
mod sign_in;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, SystemTime},
};

use futures::future::join;
use tokio::{sync::Semaphore, time::sleep};
use tokio_util::sync::CancellationToken;
use tracing::debug;

pub(crate) use self::{browser::code_in, callers::CallerGrant, callers::JwtCaller, callers::is_caller_jwt};
use self::{callers::CallerCache, issuers::Issuer};
pub use self::{jwt::JwtError, jwt::MAX_JWT_BYTES, rules::check_rule, sign_in::SignIn};
use crate::{
    command::{Command, Principal, SsoCommand},
    consensus::Consensus,
    destinations::Destinations,
    model::Timestamp,
    rate_limit::TokenBucket,
    state::State,
    task::spawn_boxed,
};

/// The time between two checks for keys to refresh and for tokens to delete.
const TICK: Duration = Duration::from_secs(5);

/// A manager's verifier of JWTs. Cheap to clone.
#[derive(Clone)]
pub struct Verifier(Arc<Shared>);

struct Shared {
    consensus: Consensus,
    destinations: Destinations,
    /// The issuers that rules name, by URL.
    issuers: Mutex<BTreeMap<String, Arc<Issuer>>>,
    callers: CallerCache,
    refusal_log: Mutex<TokenBucket>,
    exchanges: Semaphore,
}

impl fmt::Debug for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Verifier").finish_non_exhaustive()
    }
}

impl Verifier {
    /// Starts a verifier, which refreshes keys and deletes expired sign-ins until `shutdown`.
    pub fn start(consensus: Consensus, destinations: Destinations, shutdown: CancellationToken) -> Self {
        let verifier = Self(Arc::new(Shared {
            consensus,
            destinations,
            issuers: Mutex::default(),
            callers: CallerCache::default(),
            refusal_log: Mutex::new(TokenBucket::full(refusal::LOG_RATE)),
            exchanges: Semaphore::new(browser::EXCHANGES),
        }));
        spawn_boxed(shutdown.run_until_cancelled_owned(verifier.clone().maintain()));
        verifier
    }

    /// Like [`Self::start`], for an API that is served without a manager's configuration. It refuses loopback issuers.
    pub fn start_standalone(consensus: Consensus, shutdown: CancellationToken) -> Self {
        Self::start(consensus, Destinations::new(false, Arc::new(Vec::new)), shutdown)
    }

    fn state(&self) -> Arc<State> {
        Arc::clone(&self.0.consensus.objects())
    }

    async fn maintain(self) {
        loop {
            self.0.callers.forget_expired(now());
            join(self.refresh_all(), self.delete_expired_tokens()).await;
            sleep(TICK).await;
        }
    }

    async fn delete_expired_tokens(&self) {
        let consensus = &self.0.consensus;
        let is_due = consensus.leader() == Some(consensus.id()) && self.state().has_expired_sign_ins(now());
        if is_due {
            self.propose(SsoCommand::DeleteExpiredTokens).await;
        }
    }

    /// Proposes a command that a later tick or fetch repeats if it has no effect.
    async fn propose(&self, command: SsoCommand) {
        let reply = self
            .0
            .consensus
            .propose(Principal::Manager, None, Command::Sso(command))
            .await;
        debug!(result = ?reply.map(|reply| reply.result), "proposed a change of single sign-on");
    }
}

fn now() -> Timestamp {
    SystemTime::now().into()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
