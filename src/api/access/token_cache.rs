//! Caches recently verified `Authorization` headers.
//!
//! Parsing a token and hashing its secret costs more than the rest of a small read. A verified header is therefore stored with
//! the exact token record that it was verified against. While the state still holds that record, the same header is not
//! verified again. The token's expiry and permissions are checked on every request.

use std::sync::Arc;

use arc_swap::ArcSwapOption;
use axum::http::HeaderValue;
use subtle::ConstantTimeEq;

use crate::model::Token;

/// More tokens than this in use at once take each other's place; that is slower and nothing else.
const PLACES: usize = 64;

/// Where the id stands in `Bearer qat_<id>_<secret>`: the public part, so that the choice of a place
/// tells nothing of the secret.
const ID: std::ops::Range<usize> = 11..24;

struct KnownHeader {
    header: HeaderValue,
    token: Arc<Token>,
}

/// Verified headers, indexed by the token id that they contain.
pub struct TokenCache(Vec<ArcSwapOption<KnownHeader>>);

impl Default for TokenCache {
    fn default() -> Self {
        Self((0..PLACES).map(|_| ArcSwapOption::empty()).collect())
    }
}

impl TokenCache {
    fn place(&self, header: &HeaderValue) -> Option<&ArcSwapOption<KnownHeader>> {
        let id = header.as_bytes().get(ID)?;
        let mixed = id.iter().fold(0_usize, |sum, byte| {
            sum.wrapping_mul(31).wrapping_add(usize::from(*byte))
        });
        self.0.get(mixed % PLACES)
    }

    /// The token that this very header was verified against.
    pub fn find(&self, header: &HeaderValue) -> Option<Arc<Token>> {
        let seen = self.place(header)?.load();
        let seen = seen.as_ref()?;
        let same = constant_time_eq(seen.header.as_bytes(), header.as_bytes());
        same.then(|| Arc::clone(&seen.token))
    }

    /// Keeps a header with the token it was just verified against.
    pub fn keep(&self, header: HeaderValue, token: Arc<Token>) {
        if let Some(place) = self.place(&header) {
            place.store(Some(Arc::new(KnownHeader { header, token })));
        }
    }
}

/// Compares eight bytes at a time, in a time that depends only on the lengths. On a slice, `ct_eq` makes a call for each byte.
fn constant_time_eq(left: &[u8], right: &[u8]) -> bool {
    if left.len() != right.len() {
        return false;
    }
    let (left_words, left_rest) = left.as_chunks::<8>();
    let (right_words, right_rest) = right.as_chunks::<8>();
    let mut same = left_rest.ct_eq(right_rest);
    for (left, right) in left_words.iter().zip(right_words) {
        same &= u64::from_ne_bytes(*left).ct_eq(&u64::from_ne_bytes(*right));
    }
    same.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        model::{Role, TokenId},
        security::ApiToken,
    };

    #[test]
    fn every_byte_and_the_length_are_compared() {
        for length in 0..=80 {
            let header = vec![b'a'; length];
            assert!(constant_time_eq(&header, &b"a".repeat(length)));
            assert!(!constant_time_eq(&header, &b"a".repeat(length + 8)));
            for at in 0..length {
                let mut other = header.clone();
                other[at] = b'b';
                assert!(!constant_time_eq(&header, &other), "byte {at} of {length}");
            }
        }
    }

    #[test]
    fn only_the_same_header_is_found() {
        let verified = TokenCache::default();
        let of = |token: &ApiToken| HeaderValue::try_from(format!("Bearer {token}")).unwrap();
        let shown = ApiToken::generate().unwrap();
        let token = Arc::new(Token {
            id: TokenId(shown.id()),
            name: "x".parse().unwrap(),
            role: Role::Viewer,
            hash: shown.hash(),
            expires_at: None,
            version: 1,
            scope: None,
            namespaces: Default::default(),
            logs: false,
            identity: None,
        });
        assert!(verified.find(&of(&shown)).is_none());
        verified.keep(of(&shown), Arc::clone(&token));
        assert!(Arc::ptr_eq(&verified.find(&of(&shown)).unwrap(), &token));
        let forged = ApiToken::from_secret(shown.id(), [7; 32]);
        assert!(verified.find(&of(&forged)).is_none());
        for short in ["", "Bearer", "Bearer qat_"] {
            let short = HeaderValue::from_static(short);
            assert!(verified.find(&short).is_none());
            verified.keep(short, Arc::clone(&token));
        }
    }
}
