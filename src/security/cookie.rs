//! Values that the gateway gives to a browser and gets back: its cookies, and the state of a sign-in.
//!
//! They are encrypted with the latest key only. So replacing the CA, as the removal of a manager does, ends all sessions.

use aws_lc_rs::aead::{Aad, NONCE_LEN, Nonce};
use data_encoding::BASE64URL_NOPAD;
use serde::{Serialize, de::DeserializeOwned};
use zeroize::Zeroizing;

use super::{Keyring, seal::derived_key};

const KEY_PURPOSE: &str = "gateway cookies";

impl Keyring {
    /// Encrypts a value into text for a cookie or a URL. It opens only with the same `context`.
    pub fn seal_for_browser(&self, context: &str, value: &impl Serialize) -> Option<String> {
        let nonce = rand::random::<[u8; NONCE_LEN]>();
        let mut bytes = Zeroizing::new(postcard::to_vec(value).ok()?);
        let key = derived_key(&self.ca(), KEY_PURPOSE).ok()?;
        key.seal_in_place_append_tag(
            Nonce::assume_unique_for_key(nonce),
            Aad::from(context),
            &mut *bytes,
        )
        .ok()?;
        Some(BASE64URL_NOPAD.encode(&[&nonce[..], &bytes[..]].concat()))
    }

    /// Returns `None` if the text was altered, or was sealed for another context or with another key.
    pub fn open_from_browser<T: DeserializeOwned>(&self, context: &str, text: &[u8]) -> Option<T> {
        let mut bytes = Zeroizing::new(BASE64URL_NOPAD.decode(text).ok()?);
        let (nonce, sealed) = bytes.split_first_chunk_mut::<NONCE_LEN>()?;
        let key = derived_key(&self.ca(), KEY_PURPOSE).ok()?;
        let plain = key
            .open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(context), sealed)
            .ok()?;
        postcard::from_bytes(plain).ok()
    }
}
