//! Certificates of a CA outside the cluster: requesting and reading them, and connecting to that CA.

use std::sync::Arc;

use rcgen::{CertificateParams, DistinguishedName, KeyPair, PKCS_ECDSA_P256_SHA256};
use rustls::{
    ClientConfig, RootCertStore,
    client::verify_server_name,
    pki_types::{CertificateDer, ServerName, pem::PemObject},
    server::ParsedCertificate,
    sign::CertifiedKey,
};
use zeroize::Zeroizing;

use super::{OUTSIDE, provider};
use crate::{
    Leaf, SecurityError,
    model::{HostName, Timestamp},
    root_certificates,
};

/// A new private key, and a request to certify it for one host.
pub struct HostKey {
    pub pem: Zeroizing<String>,
    /// The certificate signing request, in DER.
    pub request: Vec<u8>,
}

impl HostKey {
    pub fn generate(host: &HostName) -> Result<Self, SecurityError> {
        let make = || SecurityError::make("a certificate request");
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(make())?;
        let mut params = CertificateParams::new([host.to_string()]).map_err(make())?;
        // A common name is limited to 64 characters, and clients ignore it.
        params.distinguished_name = DistinguishedName::new();
        Ok(Self {
            request: params.serialize_request(&key).map_err(make())?.der().to_vec(),
            pem: Zeroizing::new(key.serialize_pem()),
        })
    }

    /// Checks that a chain in PEM certifies this key for `host`, and returns the start and the end of its validity.
    pub fn check(&self, chain: &str, host: &HostName) -> Result<(Timestamp, Timestamp), SecurityError> {
        let what = "the issued certificate";
        let certified = certified_key(chain, &self.pem)?;
        let own = certified.end_entity_cert()?;
        let name = ServerName::try_from(host.as_str()).map_err(|error| SecurityError::pem(what, error))?;
        verify_server_name(&ParsedCertificate::try_from(own)?, &name)?;
        let parsed = x509_parser::parse_x509_certificate(own);
        let (_, parsed) = parsed.map_err(|error| SecurityError::pem(what, error))?;
        let at = |seconds: i64| Timestamp(u64::try_from(seconds).unwrap_or(0).saturating_mul(1000));
        let validity = parsed.validity();
        Ok((
            at(validity.not_before.timestamp()),
            at(validity.not_after.timestamp()),
        ))
    }
}

/// A chain and its private key, both in PEM, as a TLS server presents them.
pub fn certified_key(chain: &str, key: &str) -> Result<CertifiedKey, SecurityError> {
    Leaf::from_pem(chain, key)?.certified()
}

/// The TLS settings of a client that trusts the system's root certificates, and those in `extra` (PEM). Blocks.
pub fn public_client(extra: Option<&str>) -> Result<Arc<ClientConfig>, SecurityError> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(root_certificates::load());
    for root in CertificateDer::pem_slice_iter(extra.unwrap_or_default().as_bytes()) {
        roots.add(root.map_err(|error| SecurityError::pem("a root certificate", error))?)?;
    }
    if roots.is_empty() {
        let why = "this machine has no root certificates: install the package `ca-certificates`";
        return Err(SecurityError::Refused(why.into()));
    }
    let config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(OUTSIDE)?
        .with_root_certificates(roots)
        .with_no_client_auth();
    Ok(Arc::new(config))
}
