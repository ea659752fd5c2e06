//! Parses a JWT, and verifies its signature and its period of validity.

use data_encoding::BASE64URL_NOPAD;
use jsonwebtoken::{Algorithm, AlgorithmFamily, Validation, errors::ErrorKind};
use serde::de::IgnoredAny;

use super::{claims::Claims, crypto, keys::KeySet};
use crate::model::{
    Timestamp,
    text::{is_plain, sanitize},
};

/// The largest JWT.
pub const MAX_JWT_BYTES: usize = 16 << 10;

const MAX_SUBJECT_BYTES: usize = 512;

/// How far an issuer's clock may be ahead when it sets `nbf`. There is no such allowance for `exp`.
const CLOCK_SKEW_SECONDS: u64 = 60;

/// Why a JWT is not accepted. The messages are for its sender, and never contain the JWT.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum JwtError {
    #[error("the JWT has expired: get a new one from its issuer")]
    Expired,
    #[error(
        "the JWT is not signed by a known key of its issuer; if the issuer has just changed its keys, try again in a few seconds"
    )]
    Signature,
    /// It is malformed, is not valid yet, or has an issuer or audience that no rule names.
    #[error("{0}")]
    Invalid(String),
    /// It is authentic, but the rules give it no access.
    #[error("{0}")]
    Denied(String),
}

fn invalid(why: &str) -> JwtError {
    JwtError::Invalid(why.to_owned())
}

/// Decodes the claims of a JWT without any verification.
pub(super) fn unverified_claims(text: &str) -> Option<Claims> {
    if text.len() > MAX_JWT_BYTES {
        return None;
    }
    let mut parts = text.split('.');
    let (Some(payload), Some(_), None) = (parts.nth(1), parts.next(), parts.next()) else {
        return None;
    };
    serde_json::from_slice(&BASE64URL_NOPAD.decode(payload.as_bytes()).ok()?).ok()
}

/// A well-formed JWT that has not expired. Nothing in it can be trusted before [`Self::verify`] succeeds.
pub(super) struct Jwt<'a> {
    text: &'a str,
    algorithm: Algorithm,
    key_id: Option<String>,
    pub issuer: String,
    pub subject: String,
    pub expires_at: Timestamp,
    pub claims: Claims,
}

impl<'a> Jwt<'a> {
    pub fn parse(text: &'a str, now: Timestamp) -> Result<Self, JwtError> {
        let claims = unverified_claims(text).ok_or_else(|| {
            JwtError::Invalid(format!(
                "this is not a JWT of at most {} KiB",
                MAX_JWT_BYTES >> 10
            ))
        })?;
        let header = jsonwebtoken::decode_header(text).ok();
        let header = header.filter(|header| header.alg.family() != AlgorithmFamily::Hmac).ok_or_else(|| {
            invalid("the JWT must be signed with RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384 or EdDSA")
        })?;
        // Issuers sign other things with the same keys, such as `logout+jwt` (RFC 8725, section 3.11).
        let kind = header.typ.as_deref().unwrap_or_default().to_ascii_lowercase();
        if kind.ends_with("+jwt") && kind.trim_start_matches("application/") != "at+jwt" {
            return Err(invalid(
                "the JWT's `typ` is neither that of an ID token nor that of an access token",
            ));
        }
        let (Some(issuer), Some(subject), Some(expiry)) =
            (claims.text("iss"), claims.text("sub"), claims.number("exp"))
        else {
            return Err(invalid("the JWT must have the claims `iss`, `sub` and `exp`"));
        };
        if !(1..=MAX_SUBJECT_BYTES).contains(&subject.len()) || !is_plain(subject) {
            return Err(JwtError::Invalid(format!(
                "the JWT's `sub` must have 1 to {MAX_SUBJECT_BYTES} bytes, and no control characters"
            )));
        }
        let expires_at = Timestamp((expiry * 1000.0) as u64);
        if expires_at <= now {
            return Err(JwtError::Expired);
        }
        Ok(Self {
            text,
            algorithm: header.alg,
            key_id: header.kid,
            issuer: issuer.to_owned(),
            subject: subject.to_owned(),
            expires_at,
            claims,
        })
    }

    pub fn verify(&self, keys: &KeySet) -> Result<(), JwtError> {
        crypto::install();
        let mut validation = Validation::new(self.algorithm);
        validation.validate_nbf = true;
        validation.leeway = CLOCK_SKEW_SECONDS;
        // Each rule compares the audience with its own.
        validation.validate_aud = false;
        for key in keys.candidates(self.key_id.as_deref(), self.algorithm) {
            let Err(error) = jsonwebtoken::decode::<IgnoredAny>(self.text, key, &validation) else {
                return Ok(());
            };
            return Err(match error.kind() {
                ErrorKind::InvalidSignature => continue,
                ErrorKind::ImmatureSignature => {
                    invalid("the JWT is not valid yet: check the clocks of its issuer and the managers")
                }
                _ => JwtError::Invalid(format!(
                    "the JWT is not valid: {}",
                    sanitize(&error.to_string(), 200)
                )),
            });
        }
        Err(JwtError::Signature)
    }

    /// The error for a JWT whose issuer and audience no rule has. It does not reveal which issuers the rules name.
    pub fn misaddressed(&self) -> JwtError {
        JwtError::Invalid(format!(
            "no rule accepts JWTs of the issuer `{}` for the audience `{}` here",
            sanitize(&self.issuer, 200),
            sanitize(&self.claims.all("aud").join(", "), 200)
        ))
    }
}
