//! Renews runners' certificates, and records the key and CA of each in the Raft log.
//!
//! A runner's key is in the log before the runner gets a certificate, so a certificate that does not match the log is forged.

use std::time::{Duration, SystemTime};

use tokio::time::Instant;

use super::admit;
use crate::{
    command::{Command, ContainerCommand},
    model::{ContainerId, KeyFingerprint, RunnerPin},
    security::{self, Fingerprint, RUNNER_LIFETIME},
    session::{
        Core, Refusal,
        connection::{open::SessionParams, outbox::Waiting},
    },
    state::State,
};

/// Between certificates of one session at least.
const PAUSE: Duration = Duration::from_secs(5);

/// The state of certificate renewal in one session.
#[derive(Default)]
pub(in crate::session) struct CertificateRenewal {
    asked: Option<Instant>,
    /// The CA of the last certificate issued, until the runner confirms that it has stored the certificate.
    given: Option<Fingerprint>,
    /// The CA of the last certificate that the runner stored, until it is recorded in the log.
    kept: Option<Fingerprint>,
}

impl CertificateRenewal {
    /// Another certificate for the runner's key; `None` for any other.
    pub(in crate::session) fn renew(
        &mut self,
        core: &Core,
        id: ContainerId,
        terms: &mut SessionParams,
        csr: &str,
    ) -> Result<Option<String>, Refusal> {
        if self.asked.is_some_and(|at| at.elapsed() < PAUSE) {
            return Err(Refusal::for_now("too many certificate requests"));
        }
        self.asked = Some(Instant::now());
        let ca = Some(core.keyring.ca().fingerprint());
        match sign_again(core, csr, terms.key, id) {
            Ok(chain) => {
                terms.not_after = SystemTime::now() + RUNNER_LIFETIME;
                (terms.ca, self.given) = (ca, ca);
                Ok(Some(chain))
            }
            // The runner has a certificate that still serves, and asks again.
            Err(refusal) => {
                tracing::warn!(container = %id, reason = %refusal.reason, "cannot issue a certificate");
                Ok(None)
            }
        }
    }

    /// The runner keeps the last one. The log must not have it earlier: once all runners have moved the CA before counts no
    /// more, and one that was never reached by its new certificate would be shut out with the old one.
    pub(in crate::session) fn keeps(&mut self) {
        self.kept = self.given.take().or(self.kept);
    }
}

impl Waiting for CertificateRenewal {
    type Batch = Fingerprint;

    const APART: Duration = Duration::ZERO;

    fn take(&mut self) -> Option<Fingerprint> {
        self.kept.take()
    }

    fn put_back(&mut self, ca: Fingerprint) {
        self.kept.get_or_insert(ca);
    }
}

/// The command that notes a runner's certificate; `None` when it is known here.
pub(in crate::session) fn news(
    state: &State,
    id: ContainerId,
    key: KeyFingerprint,
    ca: Fingerprint,
) -> Option<Command> {
    let (ca, quarantined) = (ca.bytes(), false);
    let known = state.runner_pin(id) == Some(RunnerPin { key, ca, quarantined });
    (!known).then_some(Command::Container(ContainerCommand::PinRunner { id, key, ca }))
}

/// Another certificate for the same key. Whoever else has got at the key for a moment must not have one of his own for good.
pub(super) fn sign_again(
    core: &Core,
    csr: &str,
    key: KeyFingerprint,
    id: ContainerId,
) -> Result<String, Refusal> {
    match security::requested_key(csr) {
        Ok(asked) if asked == key => admit::sign(core, csr, id),
        Ok(_) => Err(Refusal::for_good(
            "the certificate request is for another key than the runner's",
        )),
        Err(error) => Err(Refusal::for_good(error.to_string())),
    }
}
