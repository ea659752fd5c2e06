//! The certificates that the leader orders for the gateway from an ACME server.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::HostName;
use crate::{Name, Timestamp, encoding::named::named};

/// The maximum number of hosts that have a certificate or an order.
pub const MAX_CERTIFICATES: usize = 1000;

/// The system secret that holds the ACME account.
pub const ACME_ACCOUNT: &str = "acme-account";

/// The stored state of one host's certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self", default)]
pub struct HostCertificate {
    /// The latest certificate. A failed order leaves it in place.
    pub issued: Option<Arc<IssuedCertificate>>,
    /// The challenge of the order in progress.
    pub challenge: Option<AcmeChallenge>,
    /// Why the last order failed, unless it succeeded.
    pub failure: Option<OrderFailure>,
    /// Whether an admin has asked for an order now.
    pub is_requested: bool,
}

named!(
    HostCertificate,
    omit & ["issued", "challenge", "failure", "is_requested"]
);

/// A certificate that an ACME server has issued.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct IssuedCertificate {
    /// The chain in PEM, starting with the host's certificate.
    pub chain: String,
    /// The system secret that holds its private key.
    pub key: Name,
    /// The `acme.directory` that issued it.
    pub directory: String,
    /// When it is due for renewal.
    pub renews_at: Timestamp,
    /// When it expires.
    pub expires_at: Timestamp,
}

named!(IssuedCertificate, omit & []);

/// An HTTP-01 challenge (RFC 8555, section 8.3).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct AcmeChallenge {
    /// The last segment of the path that the ACME server requests.
    pub token: String,
    /// The body of the response.
    pub key_authorization: String,
}

named!(AcmeChallenge, omit & []);

/// A failed order, and the backoff that follows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct OrderFailure {
    /// The error.
    pub reason: String,
    /// The number of consecutive failures.
    pub count: u32,
    /// The time of the next order.
    pub retries_at: Timestamp,
    /// A checksum of the settings that the order used. A change of them ends the backoff.
    pub settings: u32,
    /// Whether the server refused the order because of a rate limit.
    pub is_rate_limited: bool,
}

named!(OrderFailure, omit & []);

/// The state of a host's certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum CertificateState {
    /// The host has no valid certificate yet, and no order has failed.
    Pending,
    /// The gateway serves a valid certificate.
    Valid,
    /// The gateway serves a valid certificate, but its renewal failed.
    RenewalFailed,
    /// The host has no valid certificate, and the last order failed.
    Failed,
}

/// The gateway's own names, for which it gets certificates.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewayHosts {
    /// The host of `gateway.url`, if it is a DNS name.
    pub url: Option<HostName>,
    pub domain: Option<HostName>,
}

impl GatewayHosts {
    /// `NAME.DOMAIN`, if that is a valid host name.
    pub fn of_agent(&self, agent: &Name) -> Option<HostName> {
        format!("{agent}.{}", self.domain.as_ref()?).parse().ok()
    }
}

impl HostCertificate {
    /// The certificate, unless it has expired.
    pub fn valid(&self, now: Timestamp) -> Option<&Arc<IssuedCertificate>> {
        self.issued.as_ref().filter(|issued| now < issued.expires_at)
    }

    pub fn state(&self, now: Timestamp) -> CertificateState {
        match (self.valid(now), &self.failure) {
            (None, None) => CertificateState::Pending,
            (Some(_), None) => CertificateState::Valid,
            (Some(_), Some(_)) => CertificateState::RenewalFailed,
            (None, Some(_)) => CertificateState::Failed,
        }
    }

    /// Describes the last order's failure, and what to do about it.
    pub fn problem(&self, host: &HostName, now: Timestamp) -> Option<String> {
        let reason = &self.failure.as_ref()?.reason;
        let effect = match self
            .valid(now)
            .map(|issued| issued.expires_at.since(now).as_secs() / 3600)
        {
            Some(hours @ ..48) => {
                format!("the certificate of {host} expires in {hours} h and was not renewed")
            }
            Some(hours) => format!(
                "the certificate of {host} expires in {} days and was not renewed",
                hours / 24
            ),
            None => format!("{host} has no certificate"),
        };
        Some(format!(
            "{effect}: {reason}; the order is retried, or run `quorate gateway renew {host}` after fixing the cause"
        ))
    }
}
