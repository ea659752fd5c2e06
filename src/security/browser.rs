//! The credentials of a browser: short-lived browser tokens, and the one-time codes of sign-in links.
//!
//! A browser token reads `qbt_<id>_<sealed>`. It contains its parent API token's secret and its own validity, encrypted with a
//! key from the keyring. Managers therefore store nothing about it, and it stops working when its parent is revoked. A signature
//! would not be enough: a removed manager or a backup has the keyring, and could then sign a token for any parent.
//!
//! A sign-in code reads `qsc_<manager>_<secret>`, and names the manager that remembers it.

use std::{fmt, str::FromStr};

use aws_lc_rs::aead::{Aad, MAX_TAG_LEN, NONCE_LEN, Nonce};
use zeroize::Zeroizing;

use super::{
    ApiToken, Keyring, SecurityError, TokenError, decode_id, encode_id,
    seal::derived_key,
    token::{SECRET_BYTES, Secret, decode, encode, parts},
};
use crate::model::{ManagerId, Timestamp};

const TOKEN_PREFIX: &str = "qbt";
const CODE_PREFIX: &str = "qsc";
const KEY_PURPOSE: &str = "browser tokens";

/// The nonce, the parent's secret, two timestamps and the tag.
const SEALED_BYTES: usize = NONCE_LEN + SECRET_BYTES + 2 * size_of::<u64>() + MAX_TAG_LEN;

/// The lifetime of a browser token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validity {
    /// The time from which the token is rejected.
    pub expires_at: Timestamp,
    /// The latest expiry that a renewal can have.
    pub renewable_until: Timestamp,
}

/// The content of a browser token.
#[derive(Debug, Clone)]
pub struct BrowserToken {
    /// The API token that it stands in for.
    pub parent: ApiToken,
    /// Its lifetime.
    pub validity: Validity,
}

impl BrowserToken {
    /// Whether `text` is meant as a browser token. It may still be invalid.
    pub fn has_prefix(text: &str) -> bool {
        text.trim_start().starts_with(TOKEN_PREFIX)
    }

    /// Returns the token's text, encrypted with the latest key.
    ///
    /// # Errors
    /// `Refused` if the cipher fails.
    pub fn seal(&self, keyring: &Keyring) -> Result<String, SecurityError> {
        let (id, nonce) = (self.parent.id(), rand::random::<[u8; NONCE_LEN]>());
        let mut bytes = Zeroizing::new(Vec::with_capacity(SEALED_BYTES));
        bytes.extend_from_slice(self.parent.secret());
        bytes.extend(self.validity.expires_at.0.to_be_bytes());
        bytes.extend(self.validity.renewable_until.0.to_be_bytes());
        let (unique, aad) = (Nonce::assume_unique_for_key(nonce), Aad::from(id.to_be_bytes()));
        derived_key(&keyring.ca(), KEY_PURPOSE)?
            .seal_in_place_append_tag(unique, aad, &mut *bytes)
            .map_err(|_| SecurityError::Refused("the browser token cannot be encrypted".into()))?;
        let sealed = encode(&[&nonce[..], &bytes[..]].concat());
        Ok(format!("{TOKEN_PREFIX}_{}_{sealed}", encode_id(id)))
    }

    /// Decrypts a token. Returns `None` if it is malformed or was altered, or if no key in the keyring sealed it. The caller
    /// checks the expiry and the parent.
    pub fn open(text: &str, keyring: &Keyring) -> Option<Self> {
        let [id, sealed] = parts(text, "browser", TOKEN_PREFIX).ok()?;
        let (id, sealed) = (decode_id(id).ok()?, decode::<SEALED_BYTES>(sealed)?);
        let (nonce, encrypted) = sealed.split_first_chunk::<NONCE_LEN>()?;
        keyring.cas().iter().rev().find_map(|ca| {
            let mut bytes = Zeroizing::new(encrypted.to_vec());
            let (nonce, aad) = (Nonce::assume_unique_for_key(*nonce), Aad::from(id.to_be_bytes()));
            let key = derived_key(ca, KEY_PURPOSE).ok()?;
            let plain = key.open_in_place(nonce, aad, &mut bytes).ok()?;
            let (secret, times) = plain.split_first_chunk::<SECRET_BYTES>()?;
            Some(Self {
                parent: ApiToken::from_secret(id, *secret),
                validity: Validity {
                    expires_at: Timestamp(u64::from_be_bytes(*times.first_chunk()?)),
                    renewable_until: Timestamp(u64::from_be_bytes(*times.last_chunk()?)),
                },
            })
        })
    }
}

/// The one-time code of a sign-in link. `Display` shows the secret.
pub struct SignInCode {
    manager: ManagerId,
    secret: Secret,
}

impl SignInCode {
    /// Creates a random code that `manager` will remember.
    ///
    /// # Errors
    /// `Randomness`.
    pub fn generate(manager: ManagerId) -> Result<Self, TokenError> {
        Secret::generate().map(|secret| Self { manager, secret })
    }

    /// The manager that created the code.
    pub fn manager(&self) -> ManagerId {
        self.manager
    }

    /// The SHA-256 of the secret, which is all that the manager stores of it.
    pub fn hash(&self) -> [u8; 32] {
        self.secret.hash()
    }
}

impl fmt::Display for SignInCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (manager, secret) = (encode_id(self.manager), encode(&self.secret.0));
        write!(f, "{CODE_PREFIX}_{manager}_{secret}")
    }
}

impl fmt::Debug for SignInCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{CODE_PREFIX}_{}_(hidden)", encode_id(self.manager))
    }
}

impl FromStr for SignInCode {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Self, TokenError> {
        let [manager, secret] = parts(text, "sign-in", CODE_PREFIX)?;
        Ok(Self {
            manager: decode_id(manager)?,
            secret: Secret::parse(secret)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Ca;

    fn keyring() -> Keyring {
        Keyring::of(&Ca::generate("test").unwrap()).unwrap()
    }

    fn token() -> BrowserToken {
        BrowserToken {
            parent: ApiToken::generate().unwrap(),
            validity: Validity {
                expires_at: Timestamp(1),
                renewable_until: Timestamp(2),
            },
        }
    }

    #[test]
    fn a_browser_token_opens_only_unaltered_and_in_its_own_cluster() {
        let (ours, token) = (keyring(), token());
        let text = token.seal(&ours).unwrap();
        let opened = BrowserToken::open(&text, &ours).unwrap();
        assert_eq!(opened.parent.known(), token.parent.known());
        assert_eq!(opened.validity, token.validity);
        assert!(BrowserToken::open(&text, &keyring()).is_none());
        for at in 0..text.len() {
            let other = if &text[at..=at] == "a" { "q" } else { "a" };
            let altered = format!("{}{other}{}", &text[..at], &text[at + 1..]);
            assert!(BrowserToken::open(&altered, &ours).is_none(), "altered at {at}");
            assert!(BrowserToken::open(&text[..at], &ours).is_none(), "cut at {at}");
        }
    }

    #[test]
    fn a_browser_token_works_until_its_ca_is_retired() {
        let keyring = keyring();
        let (first, text) = (keyring.ca().fingerprint(), token().seal(&keyring).unwrap());
        let (next, entry) = keyring.successor().unwrap();
        keyring.keep(&entry).unwrap();
        keyring.follow(&[first, next]).unwrap();
        let renewed = BrowserToken::open(&text, &keyring).unwrap();
        let renewed = renewed.seal(&keyring).unwrap();
        keyring.follow(&[next]).unwrap();
        assert!(BrowserToken::open(&text, &keyring).is_none());
        assert!(BrowserToken::open(&renewed, &keyring).is_some());
    }
}
