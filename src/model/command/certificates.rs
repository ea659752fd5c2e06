//! The steps in which the leader records its orders of certificates for the gateway.

use serde::{Deserialize, Serialize};

use crate::{AcmeChallenge, HostName, IssuedCertificate, OrderFailure, Sealed};

/// The progress of the leader's work with the ACME server.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum AcmeStep {
    /// Replaces the account.
    SaveAccount(Sealed),
    /// Publishes the challenge of a host's order, so that every manager can answer it.
    Challenge(HostName, AcmeChallenge),
    /// Replaces a host's certificate and its private key, and ends the order.
    Issue(HostName, IssuedCertificate, Sealed),
    /// Ends a host's order without a new certificate.
    Fail(HostName, OrderFailure),
    /// Stops ordering for a host that is no longer declared. Its certificate stays, in case the host returns.
    Abandon(HostName),
    /// Deletes a host's certificate and its private key.
    Forget(HostName),
}
