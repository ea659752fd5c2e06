//! The root certificates of this system, for servers outside the cluster.

use rustls::pki_types::CertificateDer;

/// Returns those in `SSL_CERT_FILE` and `SSL_CERT_DIR` if either is set, or else the system's. Blocks.
#[cfg(target_os = "linux")]
pub fn load() -> Vec<CertificateDer<'static>> {
    rustls_native_certs::load_native_certs().certs
}

/// Returns those in `SSL_CERT_FILE` if it is set, or else those that come with macOS. Blocks.
///
/// The keychain is not read: linking its framework needs Apple's SDK, which is licensed only for Apple's machines.
#[cfg(target_os = "macos")]
pub fn load() -> Vec<CertificateDer<'static>> {
    use rustls::pki_types::pem::PemObject;

    let file = std::env::var_os("SSL_CERT_FILE").unwrap_or_else(|| "/etc/ssl/cert.pem".into());
    let pem = std::fs::read(file).unwrap_or_default();
    CertificateDer::pem_slice_iter(&pem).flatten().collect()
}
