//! TLS configurations: one function for each kind of connection.
//!
//! | connection | server | client |
//! |---|---|---|
//! | manager to manager | [`Credentials::peer_server`]: only managers with their pinned keys | [`Credentials::peer_client`] |
//! | runner to manager | [`Credentials::session_server`]: the client certificate is optional | [`session_client`], [`pinned_client`] to join |
//! | anyone to the API | [`Credentials::api_server`]: tokens, not certificates | needs only the CA certificate |

pub(super) mod engine;
pub(super) mod files;
pub(super) mod key_pinning;
pub(super) mod public;
pub(super) mod scan;

use std::{io, sync::Arc};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, ResolvesServerCert};
use rustls::version::{TLS12, TLS13};
use rustls::{
    AlertDescription, CertificateError, ClientConfig, CommonState, DigitallySignedStruct, Error,
    RootCertStore, ServerConfig, SignatureScheme, SupportedProtocolVersion,
};

use self::key_pinning::{Managers, OptionalClientVerifier};
use super::{Credentials, Fingerprint, KeyPins, Leaf, MANAGER_NAME, SecurityError, Trust};
use crate::model::ShutOut;

/// Inside the cluster both sides are Quorate.
const INSIDE: &[&SupportedProtocolVersion] = &[&TLS13];
/// API clients may be older.
const OUTSIDE: &[&SupportedProtocolVersion] = &[&TLS13, &TLS12];

/// The name to connect with inside the cluster: [`MANAGER_NAME`].
pub fn manager_name() -> ServerName<'static> {
    // A constant DNS name, checked by every test that connects.
    ServerName::try_from(MANAGER_NAME).expect("a DNS name")
}

/// Whether an error of a connection says that the other manager lets this one in under no circumstances.
pub fn shut_out(error: &io::Error) -> Option<ShutOut> {
    match error.get_ref().and_then(|cause| cause.downcast_ref())? {
        Error::AlertReceived(AlertDescription::CertificateRevoked) => Some(ShutOut::Removed),
        Error::AlertReceived(AlertDescription::AccessDenied) => Some(ShutOut::OtherKey),
        _ => None,
    }
}

/// Whether a handshake failed over the dates of the other side's certificate, as this machine's clock has it.
pub fn out_of_date(error: &io::Error) -> bool {
    use CertificateError::{Expired, ExpiredContext, NotValidYet, NotValidYetContext};
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    let Some(Error::InvalidCertificate(why)) = cause else {
        return false;
    };
    matches!(
        why,
        Expired | ExpiredContext { .. } | NotValidYet | NotValidYetContext { .. }
    )
}

/// Whether a handshake failed because the other side's certificate was not accepted.
pub fn is_untrusted(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    matches!(cause, Some(Error::InvalidCertificate(_)))
}

/// Whether the other side ended a connection because it does not trust the CA of this side's certificate.
pub fn is_unknown_to_peer(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    matches!(
        cause,
        // A manager accepts the expired certificate of a runner that it knows.
        Some(Error::AlertReceived(
            rustls::AlertDescription::UnknownCA | rustls::AlertDescription::CertificateExpired
        ))
    )
}

/// A server for clients outside the cluster.
pub fn outside_server(certificate: Arc<dyn ResolvesServerCert>) -> Result<Arc<ServerConfig>, SecurityError> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(OUTSIDE)?
        .with_no_client_auth()
        .with_cert_resolver(certificate);
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

impl Credentials {
    /// The peer port: only managers of this cluster complete the handshake.
    ///
    /// # Errors
    /// `Tls`.
    pub fn peer_server(
        self: &Arc<Self>,
        pins: &Arc<dyn KeyPins>,
    ) -> Result<Arc<ServerConfig>, SecurityError> {
        self.strict_server(Arc::new(self.managers(pins)))
    }

    /// To another manager's peer port. The certificate of the other side says which manager it is:
    /// see [`PeerIdentity::manager_id`](super::PeerIdentity::manager_id).
    ///
    /// # Errors
    /// `Tls`.
    pub fn peer_client(
        self: &Arc<Self>,
        pins: &Arc<dyn KeyPins>,
    ) -> Result<Arc<ClientConfig>, SecurityError> {
        let mut config = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(INSIDE)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(self.managers(pins)))
            .with_client_cert_resolver(Arc::clone(self) as _);
        config.resumption = Resumption::disabled();
        Ok(Arc::new(config))
    }

    /// The session port: a client without a certificate may connect (to enrol), one with a certificate
    /// of another CA, or an expired one, may not, unless it is a runner whose key is known.
    ///
    /// # Errors
    /// `Tls`.
    pub fn session_server(
        self: &Arc<Self>,
        pins: &Arc<dyn KeyPins>,
    ) -> Result<Arc<ServerConfig>, SecurityError> {
        self.strict_server(Arc::new(OptionalClientVerifier {
            credentials: Arc::clone(self),
            pins: Arc::clone(pins),
        }))
    }

    /// The API: TLS 1.2 or 1.3, HTTP/2 or HTTP/1.1, no client certificates.
    ///
    /// # Errors
    /// `Tls`.
    pub fn api_server(self: &Arc<Self>) -> Result<Arc<ServerConfig>, SecurityError> {
        outside_server(Arc::clone(self) as _)
    }

    fn managers(self: &Arc<Self>, pins: &Arc<dyn KeyPins>) -> Managers {
        Managers {
            credentials: Arc::clone(self),
            pins: Arc::clone(pins),
        }
    }

    /// A server that looks at every client certificate, each time: nothing is resumed.
    fn strict_server(
        self: &Arc<Self>,
        clients: Arc<dyn ClientCertVerifier>,
    ) -> Result<Arc<ServerConfig>, SecurityError> {
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(INSIDE)?
            .with_client_cert_verifier(clients)
            .with_cert_resolver(Arc::clone(self) as _);
        // Managers and runners offer no protocol, clients of the API offer HTTP: who took this port for the API's is told so
        // by the handshake, and sends nothing.
        config.alpn_protocols = vec![b"quorate".to_vec()];
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(Arc::new(config))
    }
}

/// To a session port of a known cluster, as a runner with its leaf or without one.
///
/// # Errors
/// `Tls` when the leaf or the trust are not usable.
pub fn session_client(trust: &Trust, leaf: Option<&Leaf>) -> Result<Arc<ClientConfig>, SecurityError> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(INSIDE)?
        .with_root_certificates(trust.roots());
    let mut config = match leaf {
        Some(leaf) => builder.with_client_auth_cert(leaf.chain(), leaf.key())?,
        None => builder.with_no_client_auth(),
    };
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}

/// To the session port of a cluster known only by a join token: the server must show a manager's
/// certificate and the CA certificate with this fingerprint that signed it.
///
/// # Errors
/// `Tls`.
pub fn pinned_client(ca: Fingerprint) -> Result<Arc<ClientConfig>, SecurityError> {
    let provider = provider();
    let verifier = UnknownCaVerifier {
        takes: Takes::ManagersOf(ca),
        provider: Arc::clone(&provider),
    };
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(INSIDE)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}

/// The CA that the manager at the other end has: the last one that it shows, if its certificate is of that one.
pub fn signing_ca(connection: &CommonState) -> Option<Fingerprint> {
    let [own, between @ .., ca] = connection.peer_certificates()? else {
        return None;
    };
    let signed = verify_by(ca, own, between, UnixTime::now());
    signed.is_ok().then(|| Fingerprint::of(ca))
}

/// Checks that a manager's certificate leads to this CA, whatever else is trusted.
fn verify_by(
    ca: &CertificateDer<'_>,
    end_entity: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    now: UnixTime,
) -> Result<ServerCertVerified, Error> {
    let mut roots = RootCertStore::empty();
    roots.add(ca.clone().into_owned())?;
    let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider());
    let verifier = verifier
        .build()
        .map_err(|error| Error::General(error.to_string()))?;
    verifier.verify_server_cert(end_entity, intermediates, &manager_name(), &[], now)
}

/// The CA at the end of the chain that the other side has shown. Another one than a fingerprint names may sign by now.
///
/// # Errors
/// `Pem` when there is none.
pub fn shown_ca(connection: &CommonState) -> Result<Trust, SecurityError> {
    let last = connection.peer_certificates().and_then(<[_]>::last);
    let last = last.ok_or_else(|| SecurityError::pem("the server's chain", "it is empty"))?;
    Trust::from_der(last.clone().into_owned())
}

pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(quorate_runtime::crypto::provider())
}

/// Verifies a server whose CA certificate is not available locally. TLS still proves that the server has its certificate's key.
#[derive(Debug)]
pub(super) struct UnknownCaVerifier {
    pub takes: Takes,
    pub provider: Arc<CryptoProvider>,
}

/// Which certificate is taken from it.
#[derive(Debug)]
pub(super) enum Takes {
    /// Any.
    Anybodys,
    /// A manager's, together with that of its CA, which has this fingerprint.
    ManagersOf(Fingerprint),
}

impl ServerCertVerifier for UnknownCaVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        // The address that was dialled means nothing; every manager has the one name.
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Takes::ManagersOf(ca) = self.takes else {
            return Ok(ServerCertVerified::assertion());
        };
        let pinned = intermediates
            .iter()
            .find(|certificate| Fingerprint::of(certificate) == ca);
        let pinned = pinned.ok_or(CertificateError::UnknownIssuer)?;
        verify_by(pinned, end_entity, intermediates, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls12_signature(message, certificate, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider
            .signature_verification_algorithms
            .supported_schemes()
    }
}
