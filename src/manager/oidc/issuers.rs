//! Keeps the keys of each issuer current.
//!
//! Every manager fetches keys itself, and uses them at once, even without a quorum. It records them in the state if they differ
//! from the recorded ones. It adopts recorded keys that are newer than its last fetch, which also gives it keys after a restart.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::future::join_all;
use metrics::counter;
use tokio::time::Instant;
use tracing::warn;

use super::{
    Verifier,
    fetch::{Fetch, FetchError},
    jwt::{Jwt, JwtError},
    keys::KeySet,
    lock,
};
use crate::{
    command::SsoCommand,
    model::{IssuerMetadata, Revision, SsoRuleSpec},
    state::State,
    task::spawn_boxed,
    telemetry::SSO_KEY_FETCHES,
};

/// The time between two fetches, and thus the longest time for which a withdrawn key is accepted.
const REFRESH: Duration = Duration::from_secs(300);

/// The same after a fetch that failed.
const RETRY: Duration = Duration::from_secs(30);

/// The shortest time between two fetches, however many JWTs have unknown keys.
const COOLDOWN: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Issuer {
    url: String,
    current: Mutex<CurrentKeys>,
    /// The discovery document of the last successful fetch.
    metadata: Mutex<Option<Arc<IssuerMetadata>>>,
    /// The lock is held during a fetch, so concurrent requests share one.
    last_fetch: Arc<tokio::sync::Mutex<Option<LastFetch>>>,
}

#[derive(Clone, Copy)]
struct LastFetch {
    ended: Instant,
    /// After a failure, the delay that the issuer has asked for.
    result: Result<(), Duration>,
}

#[derive(Default)]
struct CurrentKeys {
    keys: Arc<KeySet>,
    /// The version of the recorded keys that these are at least as recent as.
    recorded: Option<Revision>,
}

impl CurrentKeys {
    /// Keeps the `Arc` of an unchanged set, because the cache of callers compares sets by identity.
    fn replace(&mut self, keys: Arc<KeySet>, recorded: Option<Revision>) {
        if self.keys.jwks != keys.jwks {
            self.keys = keys;
        }
        self.recorded = recorded;
    }
}

impl Issuer {
    pub fn keys(&self, state: &State) -> Arc<KeySet> {
        let mut current = lock(&self.current);
        if let Some(recorded) = state.issuer_keys(&self.url)
            && Some(recorded.version) > current.recorded
        {
            let keys = KeySet::parse(recorded.jwks.as_bytes()).unwrap_or_default();
            current.replace(Arc::new(keys), Some(recorded.version));
        }
        Arc::clone(&current.keys)
    }
}

/// The result of a fetch, for [`Verifier::record`].
pub struct FetchedKeys {
    issuer: String,
    keys: Arc<KeySet>,
    /// The version of the recorded keys before the fetch began.
    replaces: Option<Revision>,
}

impl Verifier {
    /// Checks that the issuer of a new rule responds, and offers what the rule needs. The error says what is wrong.
    pub async fn check_issuer(&self, rule: &SsoRuleSpec) -> Result<FetchedKeys, String> {
        let unusable = |why: String| format!("cannot use the issuer `{}`: {why}", rule.issuer);
        let ca = rule.ca.as_deref().unwrap_or_default();
        let (metadata, fetched) = self
            .fetch(&rule.issuer, ca)
            .await
            .map_err(|error| unusable(error.why))?;
        if fetched.keys.is_empty() {
            return Err(unusable(
                "it publishes no RSA, P-256, P-384 or Ed25519 key for signatures".into(),
            ));
        }
        if rule.browser {
            metadata.browser_endpoints(&rule.issuer).map_err(unusable)?;
        }
        Ok(fetched)
    }

    /// Records fetched keys in the state, unless it has them already. If that fails, the next fetch tries again.
    pub async fn record(&self, fetched: FetchedKeys) {
        let FetchedKeys {
            issuer,
            keys,
            replaces,
        } = fetched;
        let is_recorded = self
            .state()
            .issuer_keys(&issuer)
            .is_some_and(|recorded| recorded.jwks == keys.jwks);
        if !is_recorded {
            let jwks = keys.jwks.clone();
            self.propose(SsoCommand::RecordKeys {
                issuer,
                jwks,
                replaces,
            })
            .await;
        }
    }

    /// Returns the entry of an issuer. A rule must name it, because its keys will be fetched.
    pub(super) fn issuer(&self, url: &str) -> Arc<Issuer> {
        let mut issuers = lock(&self.0.issuers);
        let issuer = issuers.entry(url.to_owned()).or_insert_with(|| {
            Arc::new(Issuer {
                url: url.to_owned(),
                ..Issuer::default()
            })
        });
        Arc::clone(issuer)
    }

    /// The discovery document of an issuer that a rule names.
    pub(super) async fn metadata(&self, url: &str) -> Result<Arc<IssuerMetadata>, String> {
        let issuer = self.issuer(url);
        if lock(&issuer.metadata).is_none() {
            self.refresh(Arc::clone(&issuer), COOLDOWN).await;
        }
        let metadata = lock(&issuer.metadata).clone();
        metadata
            .ok_or_else(|| "its discovery document cannot be fetched; the manager's log has the cause".into())
    }

    /// Verifies a JWT whose issuer a rule names, and returns the keys that it used.
    pub(super) async fn verify(&self, jwt: &Jwt<'_>, state: &State) -> Result<Arc<KeySet>, JwtError> {
        let issuer = self.issuer(&jwt.issuer);
        let keys = issuer.keys(state);
        let is_current = match jwt.verify(&keys) {
            // The issuer may have a new key, possibly under an old id or none.
            Err(JwtError::Signature) => self.refresh(Arc::clone(&issuer), COOLDOWN).await,
            verdict => return verdict.map(|()| keys),
        };
        let newer = issuer.keys(&self.state());
        if Arc::ptr_eq(&keys, &newer) {
            let why = "the JWT is not signed by a known key, and its issuer's current keys cannot be fetched: try again later, or see the manager's log";
            return Err(match is_current {
                true => JwtError::Signature,
                false => JwtError::Invalid(why.into()),
            });
        }
        jwt.verify(&newer).map(|()| newer)
    }

    /// Fetches the keys that are due, and forgets the issuers that no rule names.
    pub(super) async fn refresh_all(&self) {
        let named: BTreeSet<String> = self
            .state()
            .sso_rules()
            .map(|rule| rule.spec.issuer.clone())
            .collect();
        lock(&self.0.issuers).retain(|url, _| named.contains(url));
        let refreshes: Vec<_> = named
            .iter()
            .map(|url| self.refresh(self.issuer(url), REFRESH))
            .collect();
        join_all(refreshes).await;
    }

    /// Fetches an issuer's keys, unless the last fetch ended less than `max_age` ago. Returns whether the last fetch succeeded.
    async fn refresh(&self, issuer: Arc<Issuer>, max_age: Duration) -> bool {
        let mut last_fetch = Arc::clone(&issuer.last_fetch).lock_owned().await;
        if let Some(LastFetch { ended, result }) = *last_fetch {
            let wait = match result {
                Ok(()) => max_age,
                Err(asked) => max_age.min(RETRY).max(asked.min(REFRESH)),
            };
            if ended.elapsed() < wait {
                return result.is_ok();
            }
        }
        // In a task of its own, the fetch completes and counts even if the client that caused it disconnects.
        let verifier = self.clone();
        let fetch = spawn_boxed(async move {
            let result = verifier.update(&issuer).await;
            *last_fetch = Some(LastFetch {
                ended: Instant::now(),
                result,
            });
            result.is_ok()
        });
        fetch.await.unwrap_or(false)
    }

    /// The error is the delay that the issuer has asked for.
    async fn update(&self, issuer: &Issuer) -> Result<(), Duration> {
        let ca = root_certificates(&self.state(), &issuer.url);
        match self.fetch(&issuer.url, &ca).await {
            Ok((metadata, fetched)) => {
                *lock(&issuer.metadata) = Some(Arc::new(metadata));
                lock(&issuer.current).replace(Arc::clone(&fetched.keys), fetched.replaces);
                // Waiting requests must not depend on a quorum.
                let verifier = self.clone();
                spawn_boxed(async move { verifier.record(fetched).await });
                Ok(())
            }
            Err(FetchError { why, retry_after }) => {
                warn!(issuer = %issuer.url, "cannot fetch an issuer's keys, so the known ones stay in use: {why}");
                Err(retry_after)
            }
        }
    }

    async fn fetch(&self, issuer: &str, ca: &str) -> Result<(IssuerMetadata, FetchedKeys), FetchError> {
        let replaces = self.state().issuer_keys(issuer).map(|keys| keys.version);
        let destinations = &self.0.destinations;
        let fetch = Fetch {
            issuer,
            ca,
            destinations,
        };
        let fetched = Box::pin(fetch.run()).await;
        let result = if fetched.is_ok() { "ok" } else { "failed" };
        counter!(SSO_KEY_FETCHES, "result" => result).increment(1);
        let (metadata, keys) = fetched?;
        let (issuer, keys) = (issuer.to_owned(), Arc::new(keys));
        Ok((
            metadata,
            FetchedKeys {
                issuer,
                keys,
                replaces,
            },
        ))
    }
}

/// The root certificates of all rules that name an issuer.
pub(super) fn root_certificates(state: &State, issuer: &str) -> String {
    let rules = state.sso_rules().filter(|rule| rule.spec.issuer == issuer);
    rules
        .filter_map(|rule| rule.spec.ca.as_deref())
        .collect::<Vec<_>>()
        .join("\n")
}
