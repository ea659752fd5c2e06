//! Gives each caller A2A contexts of its own, without storing anything.
//!
//! Every context id that an agent gets from the gateway is a UUID whose last 7 bytes are a hash of the others and of the caller. Any
//! other id in a request is replaced with one of the caller's own, so the id of another caller names a new, empty context. The hash
//! needs no key: anyone may compute an id of another caller, but the gateway passes it on only for that caller.
//!
//! It has the form of a UUID because the task stores of some SDKs accept nothing longer, or nothing else.
//!
//! A generated id also hashes to the replica that was chosen for its first message, so a manager that has never seen the id still
//! finds that replica.

use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};

use crate::gateway::balancer::Pin;

/// The bytes of an id that tell one caller's contexts apart.
const UNIQUE_BYTES: usize = 9;

/// The contexts of one caller. Agents store their ids, so every manager and version must compute the same.
#[derive(Debug, Clone)]
pub(super) struct Contexts {
    /// The caller's label, which is empty for all anonymous callers.
    caller: String,
    /// The replica that a generated id must hash to, and the agent's number of replicas.
    home: Option<(u32, u32)>,
}

impl Contexts {
    pub fn of(caller: Option<String>) -> Self {
        Self {
            caller: caller.unwrap_or_default(),
            home: None,
        }
    }

    /// Makes the generated ids hash to the replica `ordinal`, if that is one of the agent's `replicas`.
    pub fn starting_at(self, ordinal: Option<u32>, replicas: u32) -> Self {
        // While an agent is scaled down, a replica may be outside the range. No id hashes to it.
        let ordinal = ordinal.filter(|ordinal| (1..=replicas).contains(ordinal));
        Self {
            home: ordinal.map(|ordinal| (ordinal, replicas)),
            ..self
        }
    }

    /// Where the first message of a generated context goes.
    pub fn start(&self) -> Pin {
        self.home.map_or(Pin::Any, |(ordinal, _)| Pin::Prefer(ordinal))
    }

    pub fn is_anonymous(&self) -> bool {
        self.caller.is_empty()
    }

    pub fn generate(&self) -> String {
        // On average, this takes as many attempts as there are replicas.
        loop {
            let id = self.id(rand::random());
            let is_at = |(ordinal, replicas)| Pin::of_key(id.as_bytes(), replicas) == Pin::Replica(ordinal);
            if self.home.is_none_or(is_at) {
                return id;
            }
        }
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
        self.id(unique)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_id_names_the_same_context_for_two_callers() {
        let ada = Contexts::of(Some("ada".into()));
        let own = ada.generate();
        assert_eq!(ada.resolve(&own), own);
        assert_ne!(ada.generate(), own);
        assert!(!ada.contains(&own.replace('-', "")));
        for other in [Contexts::of(Some("bob".into())), Contexts::of(None)] {
            for given in [own.as_str(), "trip"] {
                let resolved = other.resolve(given);
                assert!(other.contains(&resolved) && !ada.contains(&resolved), "{given}");
            }
        }
    }

    #[test]
    fn a_generated_id_hashes_to_the_replica_of_its_first_message() {
        for ordinal in 1..=20 {
            let contexts = Contexts::of(None).starting_at(Some(ordinal), 20);
            let id = contexts.generate();
            assert_eq!(Pin::of_key(id.as_bytes(), 20), Pin::Replica(ordinal));
            assert_eq!(contexts.start(), Pin::Prefer(ordinal));
        }
        let surplus = Contexts::of(None).starting_at(Some(3), 2);
        assert_eq!(surplus.start(), Pin::Any);
        assert!(surplus.contains(&surplus.generate()));
    }

    #[test]
    fn a_chosen_id_resolves_as_it_always_did() {
        let resolved = Contexts::of(Some("ada".into())).resolve("trip");
        assert_eq!(resolved, "abdbe763-eb44-4ac9-bdb4-fa106c9dd449");
    }
}
