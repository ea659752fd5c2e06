//! Signs short-lived values that a client sends back to any manager.
//!
//! The key is derived from a CA's symmetric key, so a signature is valid for as long as that CA is trusted.

use data_encoding::BASE64URL_NOPAD;
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

use super::{Ca, Keyring};

impl Keyring {
    /// Returns the signature of a text, in 22 characters of base64url. It is valid for no other purpose.
    pub fn sign_text(&self, purpose: &str, text: &str) -> String {
        signature(&self.ca(), purpose, text)
    }

    /// Whether a manager of this cluster has signed a text for this purpose.
    pub fn has_signed(&self, purpose: &str, text: &str, given: &str) -> bool {
        let matches = |ca: &Ca| bool::from(signature(ca, purpose, text).as_bytes().ct_eq(given.as_bytes()));
        self.cas().iter().any(|ca| matches(ca))
    }
}

fn signature(ca: &Ca, purpose: &str, text: &str) -> String {
    let mac = ca.token_secret(purpose, &Sha256::digest(text).into(), 0);
    BASE64URL_NOPAD.encode(&mac[..16])
}
