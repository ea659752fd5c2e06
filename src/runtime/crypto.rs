//! The cryptography behind all TLS connections.

use rustls::crypto::CryptoProvider;

/// The provider that uses AWS-LC, which also encrypts secrets and verifies signatures. It prefers post-quantum key exchange.
pub fn provider() -> CryptoProvider {
    rustls::crypto::aws_lc_rs::default_provider()
}
