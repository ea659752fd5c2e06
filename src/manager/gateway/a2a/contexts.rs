//! Gives each caller A2A contexts of its own, without storing anything.
//!
//! Every context id that an agent gets from the gateway is a UUID whose last 7 bytes are a hash of the others and of the caller. Any
//! other id in a request is replaced with one of the caller's own, so the id of another caller names a new, empty context. The hash
//! needs no key: anyone may compute an id of another caller, but the gateway passes it on only for that caller.
//!
//! It has the form of a UUID because the task stores of some SDKs accept nothing longer, or nothing else.
//!
//! The first bits of a generated id name the replica that got its first message, so a manager that has never seen the id still finds
//! that replica. They are the ordinal plus one, in [Elias gamma code](https://en.wikipedia.org/wiki/Elias_gamma_coding). That leaves
//! as many bits as possible random, which matters because only its id protects the context of an anonymous caller.

use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};

/// The bytes of an id that tell one caller's contexts apart.
const UNIQUE_BYTES: usize = 9;

/// The contexts of one caller. Agents store their ids, so every manager and version must compute the same.
#[derive(Debug, Clone)]
pub(super) struct Contexts {
    /// The caller's label, which is empty for all anonymous callers.
    caller: String,
}

impl Contexts {
    pub fn of(caller: Option<String>) -> Self {
        Self {
            caller: caller.unwrap_or_default(),
        }
    }

    pub fn is_anonymous(&self) -> bool {
        self.caller.is_empty()
    }

    /// A new id that names the replica `ordinal`. With zero, the id names no replica.
    pub fn generate(&self, ordinal: u32) -> String {
        self.id(with_ordinal(rand::random(), ordinal))
    }

    pub fn contains(&self, id: &str) -> bool {
        let bytes = HEXLOWER
            .decode(id.replace('-', "").as_bytes())
            .unwrap_or_default();
        bytes.first_chunk().is_some_and(|unique| self.id(*unique) == id)
    }

    /// The id that the agent gets when the caller sends this one.
    pub fn resolve(&self, given: &str) -> String {
        if self.contains(given) {
            return given.to_owned();
        }
        let mut unique = [0; UNIQUE_BYTES];
        unique.copy_from_slice(&self.hash(given.as_bytes())[..UNIQUE_BYTES]);
        self.id(with_ordinal(unique, 0))
    }

    fn id(&self, mut unique: [u8; UNIQUE_BYTES]) -> String {
        // The version and the variant of a random UUID (RFC 9562, section 5.4).
        unique[6] = (unique[6] & 0x0f) | 0x40;
        unique[8] = (unique[8] & 0x3f) | 0x80;
        let mut id = HEXLOWER.encode(&unique) + &HEXLOWER.encode(&self.hash(&unique)[UNIQUE_BYTES..16]);
        for at in [20, 16, 12, 8] {
            id.insert(at, '-');
        }
        id
    }

    fn hash(&self, data: &[u8]) -> [u8; 32] {
        let hasher = Sha256::new()
            .chain_update((self.caller.len() as u64).to_be_bytes())
            .chain_update(&self.caller);
        hasher.chain_update(data).finalize().into()
    }
}

fn with_ordinal(mut unique: [u8; UNIQUE_BYTES], ordinal: u32) -> [u8; UNIQUE_BYTES] {
    let code = ordinal + 1;
    let width = 2 * code.ilog2() + 1;
    let [a, b, c, d, ..] = unique;
    let rest = u32::from_be_bytes([a, b, c, d]) & (u32::MAX >> width);
    unique[..4].copy_from_slice(&((code << (u32::BITS - width)) | rest).to_be_bytes());
    unique
}

/// The ordinal of the replica that an id names. An id that stands for a client's own names none.
pub(super) fn replica_named_by(id: &str) -> Option<u32> {
    let first = u32::from_str_radix(id.get(..8)?, 16).ok()?;
    let width = 2 * first.leading_zeros() + 1;
    let code = first >> u32::BITS.checked_sub(width)?;
    (code > 1).then(|| code - 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::MAX_REPLICAS;

    #[test]
    fn only_a_generated_id_names_a_replica() {
        let ada = Contexts::of(Some("ada".into()));
        for ordinal in 1..=MAX_REPLICAS {
            let id = ada.generate(ordinal);
            assert!(ada.contains(&id), "{id}");
            assert_eq!(replica_named_by(&id), Some(ordinal), "{id}");
            assert_eq!(replica_named_by(&ada.resolve(&format!("trip-{ordinal}"))), None);
        }
        assert_eq!(replica_named_by("5fffffff"), Some(1));
        assert_eq!(replica_named_by("20000000"), Some(3));
        for other in ["", "trip", "00000000", "0000ffff"] {
            assert_eq!(replica_named_by(other), None, "{other}");
        }
    }

    #[test]
    fn no_id_names_the_same_context_for_two_callers() {
        let ada = Contexts::of(Some("ada".into()));
        let own = ada.generate(1);
        assert_eq!(ada.resolve(&own), own);
        assert_ne!(ada.generate(1), own);
        assert!(!ada.contains(&own.replace('-', "")));
        for other in [Contexts::of(Some("bob".into())), Contexts::of(None)] {
            for given in [own.as_str(), "trip"] {
                let resolved = other.resolve(given);
                assert!(other.contains(&resolved) && !ada.contains(&resolved), "{given}");
            }
        }
    }

    #[test]
    fn a_chosen_id_resolves_as_it_always_did() {
        let resolved = Contexts::of(Some("ada".into())).resolve("trip");
        assert_eq!(resolved, "abdbe763-eb44-4ac9-bdb4-fa106c9dd449");
    }
}
