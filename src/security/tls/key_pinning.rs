//! Verifies the certificates of managers and runners against their pinned public keys.
//!
//! Managers and runners are identified by their public keys, which are in the replicated state; a certificate only introduces a
//! key. A stolen CA key therefore cannot be used to impersonate them, a removed manager is rejected whatever it presents, and
//! managers that were all down for a year can reconnect: the issuer and expiry of a manager's certificate matter only until its
//! key is pinned. A runner's certificate must also be unexpired. With an expired one it can only request a new one, which
//! `session` grants or rejects.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use super::provider;
use crate::{
    Credentials, PeerIdentity, PeerRole,
    model::{KeyFingerprint, ManagerId, ManagerPin},
};

/// By which keys others are known here.
pub trait KeyPins: fmt::Debug + Send + Sync {
    /// What tells a manager from whoever else comes under its id. `retired` says that nobody may come under it.
    fn manager(&self, id: ManagerId) -> ManagerPin {
        let _ = id;
        ManagerPin::default()
    }

    /// The key of the runner that has this name in its certificate.
    fn runner(&self, name: &str) -> Option<KeyFingerprint> {
        let _ = name;
        None
    }
}

/// Nobody is known yet: the CA's word counts.
#[derive(Debug)]
pub struct NoPins;

impl KeyPins for NoPins {}

/// Takes managers alone, each with its own key.
#[derive(Debug)]
pub(crate) struct Managers {
    pub credentials: Arc<Credentials>,
    pub pins: Arc<dyn KeyPins>,
}

impl Managers {
    /// Whether its key shows who it is. Where none is known the CA's word counts.
    fn is_known(&self, certificate: &CertificateDer<'_>) -> Result<bool, CertificateError> {
        let refused = CertificateError::ApplicationVerificationFailure;
        let identity = PeerIdentity::from_chain(std::slice::from_ref(certificate));
        let Ok(identity) = identity else {
            return Err(refused);
        };
        let pin = self.pins.manager(identity.manager_id().ok_or(refused.clone())?);
        match pin.key {
            _ if pin.retired => Err(CertificateError::Revoked),
            None => Ok(false),
            Some(key) if key == identity.key => Ok(true),
            Some(_) => Err(refused),
        }
    }
}

/// Accepts clients without a certificate, and clients with a certificate from a trusted CA. A known runner is accepted only with
/// its pinned key, even if its certificate has expired.
#[derive(Debug)]
pub(crate) struct OptionalClientVerifier {
    pub credentials: Arc<Credentials>,
    pub pins: Arc<dyn KeyPins>,
}

/// What TLS itself checks: that the other side has the key of the certificate that it shows.
macro_rules! proof_of_the_key {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            crypto::verify_tls12_signature(message, certificate, signature, &algorithms())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            crypto::verify_tls13_signature(message, certificate, signature, &algorithms())
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            algorithms().supported_schemes()
        }
    };
}

fn algorithms() -> WebPkiSupportedAlgorithms {
    provider().signature_verification_algorithms
}

impl ClientCertVerifier for Managers {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if self.is_known(end_entity)? {
            return Ok(ClientCertVerified::assertion());
        }
        let trusted = self.credentials.trusted();
        trusted
            .managers
            .verify_client_cert(end_entity, intermediates, now)
    }

    proof_of_the_key!();
}

impl ServerCertVerifier for Managers {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.is_known(end_entity)? {
            return Ok(ServerCertVerified::assertion());
        }
        let trusted = self.credentials.trusted();
        let dialled = &trusted.dialled;
        dialled.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now)
    }

    proof_of_the_key!();
}

impl ClientCertVerifier for OptionalClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let trusted = self.credentials.trusted();
        let checked = trusted.runners.verify_client_cert(end_entity, intermediates, now);
        let identity = PeerIdentity::from_chain(std::slice::from_ref(end_entity)).ok();
        let runner = identity.filter(|identity| identity.role == PeerRole::Runner);
        let known = runner.and_then(|runner| Some((self.pins.runner(&runner.name)?, runner)));
        let Some((known, runner)) = known else {
            return checked;
        };
        if known != runner.key {
            return Err(CertificateError::ApplicationVerificationFailure.into());
        }
        // Whoever has signed it: no more can be had by it than by none.
        let has_ended = runner.not_after <= SystemTime::UNIX_EPOCH + Duration::from_secs(now.as_secs());
        if has_ended {
            return Ok(ClientCertVerified::assertion());
        }
        checked
    }

    proof_of_the_key!();
}
