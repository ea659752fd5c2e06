//! Verifies the HMAC-SHA256 signatures of webhooks.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::http::HeaderMap;
use data_encoding::{BASE64, HEXLOWER_PERMISSIVE};
use hmac::{Hmac, Mac};
use sha2::Sha256;

use crate::model::{SignatureScheme, WebhookSignature};

/// How far a signed timestamp may be from this manager's clock.
const TOLERANCE: Duration = Duration::from_secs(300);

/// What a request claims: the text that precedes the body in the signed content, and signatures of which one must match.
struct Claim<'a> {
    preamble: String,
    signatures: Vec<&'a str>,
}

/// Whether the request has a valid signature. The comparison takes constant time.
pub(super) fn is_valid(
    expected: &WebhookSignature,
    key: &[u8],
    headers: &HeaderMap,
    body: &[u8],
    now: SystemTime,
) -> bool {
    let decoded = key
        .strip_prefix(b"whsec_")
        .and_then(|key| BASE64.decode(key).ok());
    let key = decoded
        .as_deref()
        .filter(|_| expected.scheme == SignatureScheme::Standard)
        .unwrap_or(key);
    let (Some(claim), Ok(mac)) = (claim(expected, headers, now), Hmac::<Sha256>::new_from_slice(key)) else {
        return false;
    };
    let mac = mac.chain_update(claim.preamble).chain_update(body);
    claim.signatures.iter().any(|text| {
        let bytes = HEXLOWER_PERMISSIVE
            .decode(text.as_bytes())
            .or_else(|_| BASE64.decode(text.as_bytes()));
        bytes.is_ok_and(|bytes| mac.clone().verify_slice(&bytes).is_ok())
    })
}

fn claim<'a>(expected: &WebhookSignature, headers: &'a HeaderMap, now: SystemTime) -> Option<Claim<'a>> {
    let header = |name: &str| headers.get(name)?.to_str().ok();
    let signed = |default| header(expected.header.as_deref().unwrap_or(default));
    let is_recent = |seconds: &&str| {
        let (then, now) = (
            seconds.parse().map(Duration::from_secs),
            now.duration_since(UNIX_EPOCH),
        );
        matches!((then, now), (Ok(then), Ok(now)) if then.abs_diff(now) <= TOLERANCE)
    };
    Some(match expected.scheme {
        SignatureScheme::Body => {
            let signature = signed("x-hub-signature-256")?;
            Claim {
                preamble: String::new(),
                signatures: vec![signature.strip_prefix("sha256=").unwrap_or(signature)],
            }
        }
        SignatureScheme::Standard => {
            let (id, time) = (
                header("webhook-id")?,
                header("webhook-timestamp").filter(is_recent)?,
            );
            let entries = signed("webhook-signature")?.split(' ');
            Claim {
                preamble: format!("{id}.{time}."),
                signatures: entries.filter_map(|entry| entry.strip_prefix("v1,")).collect(),
            }
        }
        SignatureScheme::Stripe => {
            let entries = signed("stripe-signature")?.split(',').map(str::trim);
            let time = entries
                .clone()
                .find_map(|entry| entry.strip_prefix("t="))
                .filter(is_recent)?;
            Claim {
                preamble: format!("{time}."),
                signatures: entries.filter_map(|entry| entry.strip_prefix("v1=")).collect(),
            }
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIGNED_AT: u64 = 1_800_000_000;

    /// Checks a signature that Python's `hmac` computed, and that any other body, key or time fails.
    fn check(scheme: SignatureScheme, key: &str, headers: &[(&'static str, &str)]) {
        let expected = WebhookSignature {
            secret: "key".parse().unwrap(),
            scheme,
            header: None,
            verify_token: None,
        };
        let headers = headers
            .iter()
            .map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
        let headers: HeaderMap = headers.collect();
        let passes = |key: &str, headers, body: &str, seconds| {
            is_valid(
                &expected,
                key.as_bytes(),
                headers,
                body.as_bytes(),
                UNIX_EPOCH + Duration::from_secs(seconds),
            )
        };
        assert!(passes(key, &headers, "{}", SIGNED_AT + 300));
        assert!(!passes(key, &headers, "{} ", SIGNED_AT) && !passes("other", &headers, "{}", SIGNED_AT));
        let none = HeaderMap::new();
        assert!(!passes(key, &none, "{}", SIGNED_AT));
        for seconds in [SIGNED_AT - 301, SIGNED_AT + 301] {
            assert_eq!(
                passes(key, &headers, "{}", seconds),
                scheme == SignatureScheme::Body
            );
        }
    }

    #[test]
    fn each_scheme_accepts_only_its_own_signature() {
        for signature in [
            "sha256=77325902caca812dc259733aacd046b73817372c777b8d95b402647474516e13",
            "dzJZAsrKgS3CWXM6rNBGtzgXNyx3e42VtAJkdHRRbhM=",
        ] {
            check(
                SignatureScheme::Body,
                "secret",
                &[("x-hub-signature-256", signature)],
            );
        }
        let standard = [
            ("webhook-id", "msg_1"),
            ("webhook-timestamp", "1800000000"),
            (
                "webhook-signature",
                "v1,AAAA v1,O+nAl75pcWDICUxOtGxAfRQQXT4PwM4Q9Y5NQzdCPag=",
            ),
        ];
        check(SignatureScheme::Standard, "whsec_c2VjcmV0", &standard);
        let stripe = "t=1800000000,v0=00,v1=f6eb5ef1f933bc96875300f35a1b93b283547dd6cdb3e5e7427bf141a6b585d9";
        check(
            SignatureScheme::Stripe,
            "whsec_c2VjcmV0",
            &[("stripe-signature", stripe)],
        );
    }
}
