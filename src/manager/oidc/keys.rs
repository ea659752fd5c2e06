//! An issuer's JSON Web Key Set (RFC 7517), reduced to the public keys that can verify a signature.

use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The largest set after reduction. It is stored in the state.
const MAX_SET_BYTES: usize = 64 << 10;

/// The keys that are tried for one JWT. Several can match if the JWT names no key.
const MAX_CANDIDATES: usize = 8;

#[derive(Serialize, Deserialize)]
struct Document<K> {
    keys: Vec<K>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Jwk {
    kid: Option<String>,
    kty: String,
    alg: Option<String>,
    #[serde(rename = "use")]
    purpose: Option<String>,
    key_ops: Option<Vec<String>>,
    crv: Option<String>,
    n: Option<String>,
    e: Option<String>,
    x: Option<String>,
    y: Option<String>,
}

struct PublicKey {
    id: Option<String>,
    algorithms: Vec<Algorithm>,
    key: DecodingKey,
}

/// Some issuers pad their Base64.
fn unpadded(field: &Option<String>) -> Option<&str> {
    field.as_deref().map(|text| text.trim_end_matches('='))
}

impl Jwk {
    /// Returns `None` for a key that is not for signatures, or not of a supported type. Symmetric keys are never supported.
    fn public_key(&self) -> Option<PublicKey> {
        let may_verify = self.purpose.as_ref().is_none_or(|purpose| purpose == "sig")
            && self
                .key_ops
                .as_ref()
                .is_none_or(|ops| ops.iter().any(|op| op == "verify"));
        let point = || DecodingKey::from_ec_components(unpadded(&self.x)?, unpadded(&self.y)?).ok();
        let (key, mut algorithms) = match (self.kty.as_str(), self.crv.as_deref()) {
            ("RSA", _) => (
                DecodingKey::from_rsa_components(unpadded(&self.n)?, unpadded(&self.e)?).ok()?,
                AlgorithmFamily::Rsa.algorithms().to_vec(),
            ),
            ("EC", Some("P-256")) => (point()?, vec![Algorithm::ES256]),
            ("EC", Some("P-384")) => (point()?, vec![Algorithm::ES384]),
            ("OKP", Some("Ed25519")) => (
                DecodingKey::from_ed_components(unpadded(&self.x)?).ok()?,
                vec![Algorithm::EdDSA],
            ),
            _ => return None,
        };
        if let Some(only) = &self.alg {
            let only = only.parse::<Algorithm>().ok()?;
            algorithms.retain(|algorithm| *algorithm == only);
        }
        let id = self.kid.clone();
        (may_verify && !algorithms.is_empty()).then_some(PublicKey { id, algorithms, key })
    }
}

/// The keys with which an issuer signs.
#[derive(Default)]
pub(super) struct KeySet {
    /// The reduced set as JSON. It does not depend on the order of the issuer's keys, so equal sets have equal texts.
    pub jwks: String,
    keys: Vec<PublicKey>,
}

impl KeySet {
    /// Parses a set, and skips the keys that it cannot use.
    pub fn parse(json: &[u8]) -> Result<Self, String> {
        let document: Document<Value> =
            serde_json::from_slice(json).map_err(|_| "its `jwks_uri` does not return a JSON Web Key Set")?;
        let parsed = document
            .keys
            .into_iter()
            .filter_map(|key| serde_json::from_value::<Jwk>(key).ok());
        let mut usable: Vec<Jwk> = parsed.filter(|key| key.public_key().is_some()).collect();
        usable.sort();
        let keys = usable.iter().filter_map(Jwk::public_key).collect();
        let jwks = serde_json::to_string(&Document { keys: usable }).map_err(|error| error.to_string())?;
        if jwks.len() > MAX_SET_BYTES {
            return Err(format!(
                "its signing keys take more than {} KiB",
                MAX_SET_BYTES >> 10
            ));
        }
        Ok(Self { jwks, keys })
    }

    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// The keys that may have signed a JWT with this key id and algorithm.
    pub fn candidates(&self, id: Option<&str>, algorithm: Algorithm) -> Vec<&DecodingKey> {
        let matching = self.keys.iter().filter(|key| {
            key.algorithms.contains(&algorithm)
                && (id.is_none() || key.id.is_none() || key.id.as_deref() == id)
        });
        matching.take(MAX_CANDIDATES).map(|key| &key.key).collect()
    }
}
