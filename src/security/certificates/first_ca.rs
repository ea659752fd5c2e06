//! The first CA of a cluster, which goes on vouching for those that replace it.
//!
//! Its certificate is the `ca.pem` that most clients were given, and they keep it for years. The way from it through all later
//! CAs grows with each replacement, and TLS libraries follow only a few steps. So each CA hands the first one's signing key on
//! to the next, and the way stays short.
//!
//! A manager gains no trust by this key. Whoever trusts the first CA trusts the manager's own CA as well, and managers stop
//! trusting the first one when it is dropped. The first CA's keys for tokens and secrets are not handed on.
//!
//! What has to outlive every CA is signed with a secret that is derived from this key: the messages that wait in JetStream.

use aws_lc_rs::hmac;
use rcgen::{Issuer, KeyPair};
use rustls::pki_types::CertificateDer;
use zeroize::Zeroizing;

use super::{
    ca::vouch,
    trust::{pem_block, read_block},
};
use crate::{Keyring, SecurityError};

/// What its parts are called in PEM form.
const CERTIFICATE: &str = "QUORATE FIRST CA";
const KEY: &str = "QUORATE FIRST CA KEY";

/// The first CA's certificate and signing key.
pub(crate) struct FirstCa {
    certificate: CertificateDer<'static>,
    issuer: Issuer<'static, KeyPair>,
}

impl FirstCa {
    /// Joins a certificate with its key in PKCS #8 form.
    pub fn new(certificate: CertificateDer<'static>, key: &[u8]) -> Result<Self, SecurityError> {
        let unusable = |error: rcgen::Error| SecurityError::pem("the first CA of a cluster", error);
        let key = KeyPair::try_from(key).map_err(unusable)?;
        Ok(FirstCa {
            issuer: Issuer::from_ca_cert_der(&certificate, key).map_err(unusable)?,
            certificate,
        })
    }

    /// Finds what [`pem`](Self::pem) has written in a longer text; `None` when it is not there.
    pub fn read(pem: &str) -> Result<Option<Self>, SecurityError> {
        let parts = read_block(CERTIFICATE, pem).zip(read_block(KEY, pem).map(Zeroizing::new));
        parts
            .map(|(certificate, key)| Self::new(certificate.into(), &key))
            .transpose()
    }

    /// The certificate and the key in PEM form.
    pub fn pem(&self) -> Zeroizing<String> {
        let key = Zeroizing::new(pem_block(KEY, self.issuer.key().serialized_der()));
        Zeroizing::new(pem_block(CERTIFICATE, &self.certificate) + &key)
    }

    /// A secret that is derived from its key, and tells nothing of that.
    pub fn secret(&self, purpose: &str) -> Zeroizing<[u8; 32]> {
        let key = hmac::Key::new(hmac::HMAC_SHA256, self.issuer.key().serialized_der());
        let mut secret = Zeroizing::new([0; 32]);
        secret.copy_from_slice(hmac::sign(&key, purpose.as_bytes()).as_ref());
        secret
    }

    /// The certificate that clients have.
    pub fn certificate(&self) -> &CertificateDer<'static> {
        &self.certificate
    }

    /// The certificate of a later CA as this one signs it.
    pub fn vouch(&self, later: &CertificateDer<'_>) -> Result<CertificateDer<'static>, SecurityError> {
        vouch(&self.issuer, later)
    }
}

impl Keyring {
    /// A secret of all managers that stays the same when the CA is replaced. So a manager that was removed knows it, too.
    ///
    /// # Errors
    /// `Pem` when the first CA's key is not usable.
    pub fn lasting_secret(&self, purpose: &str) -> Result<Zeroizing<[u8; 32]>, SecurityError> {
        let last = self.ca();
        let kept = Zeroizing::new(self.share(last.fingerprint()).unwrap_or_default());
        let first = FirstCa::read(&kept)?.map_or_else(|| last.as_first(), Ok)?;
        Ok(first.secret(purpose))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Ca;

    #[test]
    fn a_lasting_secret_outlives_the_ca() {
        let keyring = || Keyring::of(&Ca::generate("test").unwrap()).unwrap();
        let ours = keyring();
        let secret = ours.lasting_secret("one").unwrap();
        for _ in 0..2 {
            let (next, coming) = ours.successor().unwrap();
            ours.keep(&coming).unwrap();
            ours.follow(&[next]).unwrap();
            assert_eq!(ours.ca().fingerprint(), next);
            assert_eq!(ours.lasting_secret("one").unwrap(), secret);
        }
        assert_ne!(ours.lasting_secret("two").unwrap(), secret);
        assert_ne!(keyring().lasting_secret("one").unwrap(), secret);
    }
}
