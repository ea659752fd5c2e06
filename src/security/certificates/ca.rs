//! The certificate authority of a cluster.
//!
//! With its key comes another one, of which tokens are made. Both are secrets of the managers, which have them in common;
//! when the CA is replaced so are both.

use std::fmt;
use std::net::IpAddr;
use std::ops::Range;
use std::path::Path;
use std::time::{Duration, SystemTime};

use hmac::{Hmac, KeyInit, Mac};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DnType, ExtendedKeyUsagePurpose,
    IsCa, Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SanType, SerialNumber,
    SubjectPublicKeyInfo,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use sha2::Sha256;
use zeroize::Zeroizing;

use super::{
    first_ca::FirstCa,
    trust::{pem_block, pem_of, read_block},
};
use crate::{
    Fingerprint, Leaf, MANAGER_NAME, MANAGER_ORG, RUNNER_LIFETIME, RUNNER_ORG, SecurityError, Trust,
    files::{self, Access},
};

/// The CA certificate in a directory.
pub const CA_CERT_FILE: &str = "ca.pem";
/// The CA's keys in a directory.
pub const CA_KEY_FILE: &str = "ca.key";

/// How long a manager's certificate lasts.
pub(super) const MANAGER_LIFETIME: Duration = Duration::from_secs(365 * 24 * 3600);
/// How long the CA lasts.
const CA_LIFETIME: Duration = Duration::from_secs(10 * 365 * 24 * 3600);
/// Certificates are valid from a little before they are made: clocks differ.
const SKEW: Duration = Duration::from_secs(5 * 60);

/// What the second key is called in PEM form.
const TOKEN_KEY: &str = "QUORATE TOKEN KEY";

/// The CA certificate with its keys. P-256.
pub struct Ca {
    trust: Trust,
    issuer: Issuer<'static, KeyPair>,
    /// Tokens are made of it.
    token_key: [u8; 32],
    /// What is shown between a certificate and the CA's own. Who trusts an earlier CA only needs it.
    between: Vec<CertificateDer<'static>>,
}

impl Ca {
    /// Makes a new CA, valid for ten years. `cluster` is shown in its name and means nothing.
    ///
    /// # Errors
    /// `Make`.
    pub fn generate(cluster: &str) -> Result<Self, SecurityError> {
        let make = || SecurityError::make("a CA");
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(make())?;
        let params = authority(&format!("Quorate CA {cluster}"));
        let certificate = params.self_signed(&key).map_err(make())?;
        Ok(Ca {
            trust: Trust::from_pem(&certificate.pem())?,
            issuer: Issuer::new(params, key),
            token_key: rand::random(),
            between: Vec::new(),
        })
    }

    /// The certificate of another CA as this one signs it: who trusts this one trusts the other by it.
    ///
    /// # Errors
    /// `Pem` when `other` is no CA's certificate, `Make`.
    pub(super) fn vouch(&self, other: &CertificateDer<'_>) -> Result<CertificateDer<'static>, SecurityError> {
        vouch(&self.issuer, other)
    }

    /// What is kept of this one for ever if it is the first of its cluster.
    pub(super) fn as_first(&self) -> Result<FirstCa, SecurityError> {
        FirstCa::new(
            self.trust.certificate().clone(),
            self.issuer.key().serialized_der(),
        )
    }

    /// Shows these certificates, too, with each that it makes.
    #[must_use]
    pub(super) fn showing(mut self, between: Vec<CertificateDer<'static>>) -> Self {
        self.between = between;
        self
    }

    /// Reads `ca.pem` and `ca.key` of `dir`.
    ///
    /// # Errors
    /// `Read` or `Content`, naming the file; also when the two do not belong together.
    pub fn load(dir: &Path) -> Result<Self, SecurityError> {
        let key_path = dir.join(CA_KEY_FILE);
        let trust = Trust::load(&dir.join(CA_CERT_FILE))?;
        Self::from_parts(trust, &files::read_secret(&key_path)?).map_err(|error| error.at(&key_path))
    }

    /// Joins a CA certificate with its keys in PEM form, as a joining manager gets them.
    ///
    /// # Errors
    /// `Pem` when one is missing, or the CA's is not the certificate's.
    pub fn from_parts(trust: Trust, keys_pem: &str) -> Result<Self, SecurityError> {
        let unusable = |reason: String| SecurityError::pem("a CA key", reason);
        let key = PrivateKeyDer::from_pem_slice(keys_pem.as_bytes());
        let key = key.map_err(|error| unusable(error.to_string()))?;
        let key = KeyPair::try_from(&key).map_err(|error| unusable(error.to_string()))?;
        let (_, parsed) = x509_parser::parse_x509_certificate(trust.certificate())
            .map_err(|error| unusable(error.to_string()))?;
        if parsed.public_key().subject_public_key.data != key.public_key_raw() {
            return Err(unusable("it is not the key of the CA certificate".into()));
        }
        let issuer = Issuer::from_ca_cert_der(trust.certificate(), key)
            .map_err(|error| unusable(error.to_string()))?;
        let token_key = read_block(TOKEN_KEY, keys_pem).and_then(|bytes| bytes.try_into().ok());
        Ok(Ca {
            trust,
            issuer,
            token_key: token_key.ok_or_else(|| unusable("the token derivation key is missing".into()))?,
            between: Vec::new(),
        })
    }

    /// Writes `ca.pem` and `ca.key` to `dir`, which is made if need be.
    ///
    /// # Errors
    /// `Write`.
    pub fn save(&self, dir: &Path) -> Result<(), SecurityError> {
        files::make_dir(dir)?;
        // The key first: a certificate in place means that the pair is complete.
        files::write(&dir.join(CA_KEY_FILE), self.keys_pem().as_bytes(), Access::Secret)?;
        files::write(
            &dir.join(CA_CERT_FILE),
            self.trust.pem().as_bytes(),
            Access::Public,
        )
    }

    /// The keys in PEM form: the greatest secrets of a cluster. For [`Ca::from_parts`] on another manager.
    pub fn keys_pem(&self) -> Zeroizing<String> {
        Zeroizing::new(self.issuer.key().serialize_pem() + &pem_block(TOKEN_KEY, &self.token_key))
    }

    /// The secret of a token: the same each time for the same id and `by`, which is known to who made the token alone.
    /// So neither who has the managers' keys nor who has a token that made others can tell any other's secret.
    pub(crate) fn token_secret(&self, purpose: &str, by: &[u8; 32], id: u64) -> [u8; 32] {
        // Any length is a key, and this one is fixed.
        let mut mac = Hmac::<Sha256>::new_from_slice(&self.token_key).expect("a key");
        mac.update(by);
        mac.update(&id.to_be_bytes());
        mac.update(purpose.as_bytes());
        mac.finalize().into_bytes().into()
    }

    /// What is shown after a certificate that it made.
    pub(crate) fn chain(&self) -> impl Iterator<Item = &CertificateDer<'static>> {
        self.between.iter().chain([self.trust.certificate()])
    }

    /// The certificate alone.
    pub fn trust(&self) -> &Trust {
        &self.trust
    }

    /// What join tokens pin.
    pub fn fingerprint(&self) -> Fingerprint {
        self.trust.fingerprint()
    }

    /// Makes a manager's key and certificate, valid for a year: for its API under the names and
    /// addresses in `hosts`, `localhost` and the loopback addresses, inside the cluster under
    /// [`MANAGER_NAME`], and as a client.
    ///
    /// # Errors
    /// `Refused` when a host is neither an IP address nor a DNS name, `Make`.
    pub fn issue_manager(&self, id: u64, hosts: &[String]) -> Result<Leaf, SecurityError> {
        self.issue_manager_at(id, hosts, SystemTime::now())
    }

    pub fn issue_manager_at(
        &self,
        id: u64,
        hosts: &[String],
        now: SystemTime,
    ) -> Result<Leaf, SecurityError> {
        self.certify_manager(id, hosts, manager_key()?, now)
    }

    /// As [`issue_manager`](Self::issue_manager), for a key that is there.
    pub(super) fn certify_manager(
        &self,
        id: u64,
        hosts: &[String],
        key: KeyPair,
        now: SystemTime,
    ) -> Result<Leaf, SecurityError> {
        let mut params = blank(&lifetime(now, MANAGER_LIFETIME));
        params
            .distinguished_name
            .push(DnType::OrganizationName, MANAGER_ORG);
        params
            .distinguished_name
            .push(DnType::CommonName, manager_common_name(id));
        params.subject_alt_names = manager_names(hosts)
            .iter()
            .map(|host| alt_name(host))
            .collect::<Result<_, _>>()?;
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        let certificate = self.sign(params, &key)?;
        let chain = [certificate].into_iter().chain(self.chain().cloned());
        Leaf::new(chain.collect(), key.serialize_pem())
    }

    /// Signs a runner's key for 24 hours and returns the chain in PEM form, the CA last. Of the
    /// request only the key counts, which its signature shows the sender to hold.
    ///
    /// # Errors
    /// `Refused` when the request is malformed, not signed by its own key, or not for a P-256 key,
    /// and when `container_id` is not an id. `Make`.
    pub fn sign_runner(&self, csr_pem: &str, container_id: &str) -> Result<String, SecurityError> {
        self.sign_runner_at(csr_pem, container_id, SystemTime::now())
    }

    pub fn sign_runner_at(&self, csr_pem: &str, id: &str, now: SystemTime) -> Result<String, SecurityError> {
        let plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        if id.is_empty() || id.len() > 64 || !id.bytes().all(plain) {
            return Err(SecurityError::cannot_sign("invalid container id"));
        }
        let request = CertificateSigningRequestParams::from_pem(csr_pem).map_err(|error| {
            SecurityError::cannot_sign(format!("the certificate request is not usable: {error}"))
        })?;
        if PublicKeyData::algorithm(&request.public_key) != &PKCS_ECDSA_P256_SHA256 {
            return Err(SecurityError::cannot_sign(
                "the certificate request is not for a P-256 key",
            ));
        }
        let mut params = blank(&lifetime(now, RUNNER_LIFETIME));
        params
            .distinguished_name
            .push(DnType::OrganizationName, RUNNER_ORG);
        params.distinguished_name.push(DnType::CommonName, id);
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        let leaf = pem_of(&self.sign(params, &request.public_key)?);
        Ok(self.chain().fold(leaf, |chain, above| chain + &pem_of(above)))
    }

    fn sign(
        &self,
        mut params: CertificateParams,
        key: &impl PublicKeyData,
    ) -> Result<CertificateDer<'static>, SecurityError> {
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = true;
        let certificate = params
            .signed_by(key, &self.issuer)
            .map_err(SecurityError::make("a certificate"))?;
        Ok(certificate.der().clone())
    }
}

impl fmt::Debug for Ca {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ca")
            .field("fingerprint", &self.fingerprint())
            .finish_non_exhaustive()
    }
}

/// The certificate of a CA as `issuer` signs it.
pub(super) fn vouch(
    issuer: &Issuer<'_, KeyPair>,
    other: &CertificateDer<'_>,
) -> Result<CertificateDer<'static>, SecurityError> {
    let unusable = |error: &dyn fmt::Display| SecurityError::pem("a CA certificate", error);
    let (_, parsed) = x509_parser::parse_x509_certificate(other).map_err(|error| unusable(&error))?;
    let key = SubjectPublicKeyInfo::from_der(parsed.public_key().raw).map_err(|error| unusable(&error))?;
    let name = parsed.subject().iter_common_name().next();
    let name = name.and_then(|name| name.as_str().ok());
    let mut params = authority(name.ok_or_else(|| unusable(&"it has no name"))?);
    params.use_authority_key_identifier_extension = true;
    let signed = params.signed_by(&key, issuer);
    let signed = signed.map_err(SecurityError::make("a certificate for another CA"))?;
    Ok(signed.der().clone())
}

/// What is in a CA's certificate.
fn authority(name: &str) -> CertificateParams {
    let mut params = blank(&lifetime(SystemTime::now(), CA_LIFETIME));
    params.distinguished_name.push(DnType::CommonName, name);
    // It signs those that come after it, and they the next.
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

/// A new key for a manager.
pub(super) fn manager_key() -> Result<KeyPair, SecurityError> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(SecurityError::make("a manager's key"))
}

/// The common name in a manager's certificate.
pub(super) fn manager_common_name(id: u64) -> String {
    format!("manager-{id}")
}

/// All names of a manager's certificate: sorted, each once, addresses in their one written form.
pub(super) fn manager_names(hosts: &[String]) -> Vec<String> {
    let fixed = [MANAGER_NAME, "localhost", "127.0.0.1", "::1"];
    let mut names: Vec<String> = fixed
        .into_iter()
        .chain(hosts.iter().map(String::as_str))
        .map(|host| host.trim_start_matches('[').trim_end_matches(']'))
        .map(|host| {
            host.parse::<IpAddr>()
                .map_or_else(|_| host.to_ascii_lowercase(), |address| address.to_string())
        })
        .collect();
    names.sort_unstable();
    names.dedup();
    names
}

fn alt_name(host: &str) -> Result<SanType, SecurityError> {
    let refused = || SecurityError::cannot_sign(format!("`{host}` is neither an IP address nor a DNS name"));
    let below_wildcard = host.strip_prefix("*.").unwrap_or(host);
    match rustls::pki_types::ServerName::try_from(below_wildcard).map_err(|_| refused())? {
        rustls::pki_types::ServerName::IpAddress(address) => Ok(SanType::IpAddress(IpAddr::from(address))),
        _ => Ok(SanType::DnsName(host.try_into().map_err(|_| refused())?)),
    }
}

fn lifetime(now: SystemTime, length: Duration) -> Range<SystemTime> {
    now - SKEW..now + length
}

/// A certificate with a lifetime, a random serial number, and nothing else.
fn blank(lifetime: &Range<SystemTime>) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.not_before = lifetime.start.into();
    params.not_after = lifetime.end.into();
    // Positive, never zero, and with 119 random bits: RFC 5280 section 4.1.2.2.
    let mut serial: [u8; 16] = rand::random();
    serial[0] = serial[0] & 0x7f | 0x40;
    params.serial_number = Some(SerialNumber::from_slice(&serial));
    params
}
