//! Secrets at rest: AES-256-GCM under a key that only managers have.
//!
//! The key is derived from the cluster's symmetric key, never from a CA's signing key. It is kept in the keyring, in no
//! log or snapshot, and is replaced together with the CA: so also when a manager is removed. The secret's name is
//! authenticated with it, so that no value passes for another secret's.

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use bytes::Bytes;
use zeroize::Zeroizing;

use super::{Ca, Keyring, SecurityError};
use crate::model::{Name, Sealed};

impl Keyring {
    /// Seals a secret's value with the latest key.
    ///
    /// # Errors
    /// `Refused` when the cipher does not take it.
    pub fn seal(&self, name: &Name, value: &[u8]) -> Result<Sealed, SecurityError> {
        // Random nonces of 96 bits are good for 2^32 values under one key (NIST SP 800-38D, section 8.3).
        let (ca, nonce) = (self.ca(), rand::random());
        // With room for the tag, so that no copy in the clear is left behind.
        let mut bytes = Vec::with_capacity(value.len() + AES_256_GCM.tag_len());
        bytes.extend_from_slice(value);
        let aad = Aad::from(name.as_str());
        let sealed = key(&ca)?.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), aad, &mut bytes);
        sealed.map_err(|_| SecurityError::Refused(format!("secret `{name}` cannot be encrypted")))?;
        Ok(Sealed {
            key: ca.fingerprint().bytes(),
            nonce,
            bytes: bytes.into(),
        })
    }

    /// A secret's value. Its memory is zeroed when it goes.
    ///
    /// # Errors
    /// `Refused` when its key is not here, or it is not what was sealed under this name.
    pub fn unseal(&self, name: &Name, sealed: &Sealed) -> Result<Bytes, SecurityError> {
        let refused = |why| SecurityError::Refused(format!("secret `{name}` cannot be read: {why}"));
        let ca = self
            .find(sealed.key)
            .ok_or_else(|| refused("this manager has not received its key yet"))?;
        let mut bytes = Zeroizing::new(sealed.bytes.to_vec());
        let nonce = Nonce::assume_unique_for_key(sealed.nonce);
        let value = key(&ca)?.open_in_place(nonce, Aad::from(name.as_str()), &mut bytes);
        let length = value.map_err(|_| refused("it is damaged"))?.len();
        Ok(Bytes::from_owner(bytes).slice(..length))
    }

    /// Whether this manager has received the key of a sealed value.
    pub fn has_key_of(&self, sealed: &Sealed) -> bool {
        self.find(sealed.key).is_some()
    }
}

fn key(ca: &Ca) -> Result<LessSafeKey, SecurityError> {
    derived_key(ca, "sealing of secrets")
}

/// Derives the encryption key for one purpose from a CA's symmetric key.
pub(super) fn derived_key(ca: &Ca, purpose: &str) -> Result<LessSafeKey, SecurityError> {
    let key = Zeroizing::new(ca.token_secret(purpose, &[0; 32], 0));
    let key = UnboundKey::new(&AES_256_GCM, &*key);
    key.map(LessSafeKey::new)
        .map_err(|_| SecurityError::Refused(format!("the encryption key for {purpose} is not usable")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_its_cluster_reads_a_secret_and_only_under_its_name() {
        let keyring = || Keyring::of(&Ca::generate("test").unwrap()).unwrap();
        let (ours, theirs, name) = (keyring(), keyring(), "one".parse().unwrap());
        let sealed = ours.seal(&name, b"hunter2").unwrap();
        assert_eq!(ours.unseal(&name, &sealed).unwrap(), "hunter2");
        assert_ne!(ours.seal(&name, b"hunter2").unwrap().bytes, sealed.bytes);
        ours.unseal(&"two".parse().unwrap(), &sealed).unwrap_err();
        let key = theirs.ca().fingerprint().bytes();
        theirs
            .unseal(
                &name,
                &Sealed {
                    key,
                    ..sealed.clone()
                },
            )
            .unwrap_err();
        let bytes = sealed.bytes.slice(..3);
        ours.unseal(&name, &Sealed { bytes, ..sealed }).unwrap_err();
    }
}
