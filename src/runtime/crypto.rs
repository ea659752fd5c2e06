//! The cryptography behind all TLS connections.

use rustls::crypto::CryptoProvider;

/// The provider that uses ring, which also encrypts secrets and verifies signatures.
#[expect(
    deprecated,
    reason = "the provider with post-quantum key exchange would add a second cryptographic library"
)]
pub fn provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}
