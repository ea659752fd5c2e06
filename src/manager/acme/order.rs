//! One order, from the request to the stored certificate or the recorded failure.

use std::{sync::Arc, time::Duration};

use data_encoding::HEXLOWER;
use instant_acme::{
    Account, AuthorizationStatus, ChallengeStatus, ChallengeType, Error, Identifier, NewOrder, Order,
    OrderStatus, Problem, RetryPolicy,
};
use sha2::{Digest, Sha256};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep, timeout_at},
};
use tracing::{debug, info, warn};

use super::{
    now,
    plan::{OrderError, Settings, renewal_time},
    transport::{not_before, with_retry_after},
};
use crate::{
    command::{AcmeStep, ClusterCommand, Command, Principal},
    consensus::Consensus,
    model::{AcmeChallenge, HostName, IssuedCertificate, Name, Sealed, error_chain},
    security::{HostKey, Keyring, SecurityError},
};

/// The time limit for an order, until its certificate has arrived.
const ORDER_TIMEOUT: Duration = Duration::from_secs(300);

/// How the server is polled for a validation, and then for the certificate.
const POLLING: RetryPolicy = RetryPolicy::new().backoff(1.5).timeout(Duration::from_secs(120));

/// The pause before another attempt to fetch a certificate.
const FETCH_PAUSE: Duration = Duration::from_secs(3);

/// The attempts to record a step, one second apart. A certificate that is lost counts against the server's limits.
const RECORD_ATTEMPTS: u32 = 60;

/// The time limit for this manager to apply its own proposal.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// Phrases of [Let's Encrypt's limits](https://letsencrypt.org/docs/rate-limits/) that apply to a single host. ACME has no field
/// for the scope of a limit, so any other one is assumed to apply to the account or the domain.
const HOST_LIMITS: [&str; 3] = ["exact set of", "failed authorizations", "temporarily prevented"];

/// Orders certificates for the leader of one term.
pub(super) struct Issuer {
    pub consensus: Consensus,
    pub keyring: Arc<Keyring>,
    pub term: u64,
    pub settings: Settings,
    pub account: Mutex<Option<Account>>,
}

fn kind_of(problem: &Problem) -> &str {
    let kind = problem.r#type.as_deref().unwrap_or_default();
    kind.strip_prefix("urn:ietf:params:acme:error:").unwrap_or(kind)
}

/// Whether the error is one that a deleted or deactivated account gets.
fn rejects_account(error: &Error) -> bool {
    matches!(error, Error::Api(problem) if matches!(kind_of(problem), "accountDoesNotExist" | "unauthorized"))
}

impl From<Error> for OrderError {
    fn from(error: Error) -> Self {
        let problem = match error {
            Error::Api(problem) => problem,
            Error::Timeout(_) => return Self::refused("the ACME server did not finish the order in time"),
            error => {
                return Self::transient(format!(
                    "no valid response from the ACME server ({error}); check `acme.directory` and `acme.ca`"
                ));
            }
        };
        let (kind, detail) = (kind_of(&problem), problem.detail.as_deref().unwrap_or_default());
        let reason = format!("the ACME server reports `{kind}` ({detail})");
        match kind {
            // An overloaded Let's Encrypt responds with 503 and the type `rateLimited`, although no limit was reached.
            _ if problem.status >= Some(500) => Self::transient(reason),
            "rateLimited" if HOST_LIMITS.iter().any(|phrase| detail.contains(phrase)) => {
                Self::host_limited(reason)
            }
            "rateLimited" => Self::rate_limited(reason),
            "badNonce" | "serverInternal" => Self::transient(reason),
            _ => Self::refused(reason + advice(kind)),
        }
    }
}

/// The next step after one of [ACME's errors](https://www.rfc-editor.org/rfc/rfc8555#section-6.7).
fn advice(kind: &str) -> &'static str {
    match kind {
        "connection" | "dns" | "tls" | "unauthorized" | "incorrectResponse" => {
            "; the host's DNS records must lead to the managers, and its port 80 to `gateway.http_listen`"
        }
        "caa" => "; allow this CA in the domain's CAA records",
        "rejectedIdentifier" | "unsupportedIdentifier" => "; use a host name that this CA accepts",
        "invalidContact" | "unsupportedContact" => "; correct `acme.email`",
        "externalAccountRequired" => {
            "; external account binding is not supported, so use another `acme.directory`"
        }
        _ => "",
    }
}

impl From<SecurityError> for OrderError {
    fn from(error: SecurityError) -> Self {
        Self::refused(error_chain(&error))
    }
}

impl Issuer {
    pub fn new(consensus: Consensus, keyring: Arc<Keyring>, term: u64, settings: Settings) -> Self {
        Self {
            consensus,
            keyring,
            term,
            settings,
            account: Mutex::default(),
        }
    }

    pub fn directory(&self) -> &str {
        self.settings.acme.directory.as_deref().unwrap_or_default()
    }

    /// Orders a certificate, and records the result.
    pub async fn obtain(self: Arc<Self>, host: HostName) {
        debug!(%host, "ordering a certificate");
        let order = async {
            let result = Box::pin(self.order(&host)).await;
            result.map_err(|error| error.not_before(not_before()))
        };
        let Err(error) = with_retry_after(order).await else {
            return info!(%host, "the gateway has a new certificate");
        };
        let record = self.consensus.objects().certificate(host.as_str()).cloned();
        let failure = self.settings.failure(&record.unwrap_or_default(), &error, now());
        let pause = failure.retries_at.since(now());
        warn!(%host, reason = failure.reason, "cannot get a certificate; retrying in {} s", pause.as_secs());
        let failed = || Ok(AcmeStep::Fail(host.clone(), failure.clone()));
        if self.record(failed).await.is_err() {
            // The next pass would order again at once.
            sleep(pause).await;
        }
    }

    async fn order(&self, host: &HostName) -> Result<(), OrderError> {
        let deadline = Instant::now() + ORDER_TIMEOUT;
        let validated = timeout_at(deadline, self.validate(host)).await;
        let mut order = validated.map_err(|_| Error::Timeout(None))??;
        let key = HostKey::generate(host)?;
        let fetched = fetch_certificate(&mut order, &key.request, deadline).await;
        let chain = fetched.map_err(OrderError::after_request)?;
        let stored = self.store(host, &key, &chain).await;
        stored.map_err(OrderError::after_request)
    }

    /// Returns an order that is ready for the certificate request.
    async fn validate(&self, host: &HostName) -> Result<Order, OrderError> {
        if self.settings.http_listen.is_none() {
            return Err(OrderError::refused(
                "the challenge needs a plain HTTP listener: run `quorate cluster settings 'gateway.http_listen=[::]:80'`",
            ));
        }
        let mut order = self.begin(host).await?;
        self.publish_challenge(host, &mut order).await?;
        let status = order.poll_ready(&POLLING).await;
        if !matches!(status, Ok(OrderStatus::Ready)) {
            // The order's own error, if it has one, says less than that of its challenge.
            let error = challenge_error(&mut order).await.map(Error::Api).or(status.err());
            return Err(error.map_or_else(
                || OrderError::refused("the ACME server rejected the order"),
                Into::into,
            ));
        }
        Ok(order)
    }

    async fn store(&self, host: &HostName, key: &HostKey, chain: &str) -> Result<(), OrderError> {
        let (starts_at, expires_at) = key.check(chain, host)?;
        if expires_at <= now() {
            return Err(OrderError::refused(
                "the new certificate has already expired: check the leader's clock",
            ));
        }
        // A host name can be longer than the name of a secret.
        let name = format!(
            "acme-key-{}",
            HEXLOWER.encode(&Sha256::digest(host.as_str())[..16])
        );
        let issue = || {
            let (name, sealed) = self.seal(&name, key.pem.as_bytes())?;
            let issued = IssuedCertificate {
                chain: chain.to_owned(),
                key: name,
                directory: self.directory().to_owned(),
                renews_at: renewal_time(starts_at, expires_at, now()),
                expires_at,
            };
            Ok(AcmeStep::Issue(host.clone(), issued, sealed))
        };
        self.record(issue).await
    }

    async fn begin(&self, host: &HostName) -> Result<Order, OrderError> {
        let identifiers = [Identifier::Dns(host.to_string())];
        let (account, new) = (self.account(None).await?, NewOrder::new(&identifiers));
        let result = account.new_order(&new).await;
        // `unauthorized` can also be about the host, so a request about the account itself must confirm it.
        if result.as_ref().is_err_and(rejects_account)
            && self
                .set_contact(&account)
                .await
                .as_ref()
                .is_err_and(rejects_account)
        {
            return Ok(self.account(Some(account.id())).await?.new_order(&new).await?);
        }
        Ok(result?)
    }

    /// Stores the challenge before the server is told to validate it. The server may remember an earlier validation.
    async fn publish_challenge(&self, host: &HostName, order: &mut Order) -> Result<(), OrderError> {
        let mut authorizations = order.authorizations();
        let Some(mut authorization) = authorizations.next().await.transpose()? else {
            return Ok(());
        };
        if authorization.status != AuthorizationStatus::Pending {
            return Ok(());
        }
        let Some(mut challenge) = authorization.challenge(ChallengeType::Http01) else {
            return Err(OrderError::refused("the ACME server offers no HTTP-01 challenge"));
        };
        let published = AcmeChallenge {
            token: challenge.token.clone(),
            key_authorization: challenge.key_authorization().as_str().to_owned(),
        };
        self.record(|| Ok(AcmeStep::Challenge(host.clone(), published.clone())))
            .await?;
        // An earlier leader may have started the validation.
        if challenge.status == ChallengeStatus::Pending {
            challenge.set_ready().await?;
        }
        Ok(())
    }

    pub fn seal(&self, name: &str, value: &[u8]) -> Result<(Name, Sealed), String> {
        let name = name.parse::<Name>().map_err(|error| error.to_string())?;
        let sealed = self.keyring.seal(&name, value);
        Ok((name, sealed.map_err(|error| error_chain(&error))?))
    }

    /// Proposes a step until it is applied. The step is built again each time, because the key that seals it may be rotated.
    pub async fn record(&self, step: impl Fn() -> Result<AcmeStep, String>) -> Result<(), OrderError> {
        let mut why = String::new();
        for _ in 0..RECORD_ATTEMPTS {
            match self.propose(step().map_err(OrderError::transient)?).await {
                Ok(()) => return Ok(()),
                Err(error) => why = error,
            }
            sleep(Duration::from_secs(1)).await;
        }
        Err(OrderError::transient(format!(
            "cannot store the order's progress: {why}"
        )))
    }

    pub async fn propose(&self, step: AcmeStep) -> Result<(), String> {
        let (term, step) = (self.term, Box::new(step));
        let command = Command::Cluster(ClusterCommand::Acme { term, step });
        let reply = Box::pin(self.consensus.propose(Principal::Manager, None, command)).await;
        let reply = reply.map_err(|error| error.to_string())?;
        let applied = self
            .consensus
            .at_least(reply.revision, Instant::now() + APPLY_TIMEOUT);
        applied.await.map_err(|error| error.to_string())?;
        reply.result.map(drop).map_err(|rejection| rejection.to_string())
    }
}

/// Requests the certificate and downloads it. Transient errors are retried, because a new order would get a second certificate.
async fn fetch_certificate(
    order: &mut Order,
    request: &[u8],
    deadline: Instant,
) -> Result<String, OrderError> {
    loop {
        let attempt = async {
            // The response to an earlier attempt may have been lost.
            if order.refresh().await?.status == OrderStatus::Ready {
                order.finalize_csr(request).await?;
            }
            order.poll_certificate(&POLLING).await
        };
        let fetched = timeout_at(deadline, attempt).await;
        let error = match fetched.map_err(|_| Error::Timeout(None))? {
            Ok(chain) => return Ok(chain),
            Err(error) => OrderError::from(error),
        };
        let is_final = !error.is_transient() || order.state().status == OrderStatus::Invalid;
        let pause = FETCH_PAUSE.max(not_before().since(now()));
        if is_final || Instant::now() + pause >= deadline {
            return Err(error);
        }
        debug!(?error, "cannot fetch a certificate; retrying");
        sleep(pause).await;
    }
}

/// Why the validation of an order's challenge failed.
async fn challenge_error(order: &mut Order) -> Option<Problem> {
    let mut authorizations = order.authorizations();
    let mut authorization = authorizations.next().await?.ok()?;
    let challenges = &authorization.refresh().await.ok()?.challenges;
    challenges.iter().find_map(|challenge| challenge.error.clone())
}
