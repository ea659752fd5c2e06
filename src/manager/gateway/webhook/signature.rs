//! Verifies the signatures of webhooks. All comparisons with a secret take constant time.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use data_encoding::{BASE64, HEXLOWER_PERMISSIVE};
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use subtle::ConstantTimeEq;

use super::{Delivery, twilio};
use crate::model::{SignatureScheme, WebhookSignature};

/// How far a signed timestamp may be from this manager's clock.
const TOLERANCE: Duration = Duration::from_secs(300);

/// Why a request is refused.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Fault {
    #[error(
        "the request has no `{0}` header: check that the sender signs its requests, and that `expose.signature` names its scheme"
    )]
    Missing(String),
    #[error(
        "the signature does not match: check that the sender and the secret in `expose.signature` have the same key"
    )]
    Wrong,
    #[error(
        "the signature does not match: check the secret in `expose.signature`, and that `gateway.url` is the URL that Twilio calls"
    )]
    WrongForUrl,
    #[error(
        "`hub.verify_token` does not match: enter the value of the secret in `expose.signature.verify_token`"
    )]
    WrongVerifyToken,
    #[error(
        "the signed timestamp is more than 5 minutes from the gateway's time: sign the request again, or correct the clock"
    )]
    Stale,
}

impl Fault {
    /// The label in the metric.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Missing(_) => "missing",
            Self::Wrong | Self::WrongForUrl | Self::WrongVerifyToken => "wrong",
            Self::Stale => "stale",
        }
    }
}

/// The header that has the signature.
pub(super) fn header_name(expected: &WebhookSignature, delivery: &Delivery<'_>) -> String {
    expected.header.clone().unwrap_or_else(|| match expected.scheme {
        SignatureScheme::Body | SignatureScheme::Meta => "x-hub-signature-256".into(),
        SignatureScheme::Standard => format!("{}-signature", delivery.standard_family()),
        SignatureScheme::Stripe => "stripe-signature".into(),
        SignatureScheme::Slack => "x-slack-signature".into(),
        SignatureScheme::Twilio => "x-twilio-signature".into(),
        SignatureScheme::Telegram => "x-telegram-bot-api-secret-token".into(),
    })
}

pub(super) fn verify(
    expected: &WebhookSignature,
    key: &[u8],
    delivery: &Delivery<'_>,
    now: SystemTime,
) -> Result<(), Fault> {
    let header = |name: &str| delivery.header(name).ok_or_else(|| Fault::Missing(name.into()));
    let (given, body) = (header(&header_name(expected, delivery))?, delivery.body);
    let time = match expected.scheme {
        SignatureScheme::Body | SignatureScheme::Meta => {
            return check_hmac(key, "", body, [given.strip_prefix("sha256=").unwrap_or(given)]);
        }
        SignatureScheme::Twilio => {
            return twilio::is_valid(key, given, delivery)
                .then_some(())
                .ok_or(Fault::WrongForUrl);
        }
        SignatureScheme::Telegram => {
            return bool::from(given.as_bytes().ct_eq(key))
                .then_some(())
                .ok_or(Fault::Wrong);
        }
        SignatureScheme::Standard => {
            let family = delivery.standard_family();
            let (id, time) = (
                header(&format!("{family}-id"))?,
                header(&format!("{family}-timestamp"))?,
            );
            let decoded = key
                .strip_prefix(b"whsec_")
                .and_then(|key| BASE64.decode(key).ok());
            let signatures = given.split(' ').filter_map(|entry| entry.strip_prefix("v1,"));
            check_hmac(
                decoded.as_deref().unwrap_or(key),
                &format!("{id}.{time}."),
                body,
                signatures,
            )?;
            time
        }
        SignatureScheme::Stripe => {
            let entries = given.split(',').map(str::trim);
            let time = entries.clone().find_map(|entry| entry.strip_prefix("t="));
            let time = time.ok_or(Fault::Wrong)?;
            let signatures = entries.filter_map(|entry| entry.strip_prefix("v1="));
            check_hmac(key, &format!("{time}."), body, signatures)?;
            time
        }
        SignatureScheme::Slack => {
            let time = header("x-slack-request-timestamp")?;
            check_hmac(key, &format!("v0:{time}:"), body, given.strip_prefix("v0="))?;
            time
        }
    };
    match (
        time.parse().map(Duration::from_secs),
        now.duration_since(UNIX_EPOCH),
    ) {
        (Ok(then), Ok(now)) if then.abs_diff(now) <= TOLERANCE => Ok(()),
        _ => Err(Fault::Stale),
    }
}

/// Checks that one of `signatures` is the HMAC-SHA256 of `preamble` and `body`, in hex or base64.
fn check_hmac<'a>(
    key: &[u8],
    preamble: &str,
    body: &[u8],
    signatures: impl IntoIterator<Item = &'a str>,
) -> Result<(), Fault> {
    let mac = Hmac::<Sha256>::new_from_slice(key).map_err(|_| Fault::Wrong)?;
    let mac = mac.chain_update(preamble).chain_update(body);
    let matches = signatures.into_iter().any(|text| {
        let bytes = HEXLOWER_PERMISSIVE
            .decode(text.as_bytes())
            .or_else(|_| BASE64.decode(text.as_bytes()));
        bytes.is_ok_and(|bytes| mac.clone().verify_slice(&bytes).is_ok())
    });
    matches.then_some(()).ok_or(Fault::Wrong)
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderMap;

    use super::*;

    const SIGNED_AT: u64 = 1_800_000_000;

    #[derive(Clone, Copy)]
    struct Case<'a> {
        scheme: SignatureScheme,
        key: &'a str,
        target: &'a str,
        headers: &'a [(&'static str, &'a str)],
        body: &'a str,
        seconds: u64,
    }

    const CASE: Case<'static> = Case {
        scheme: SignatureScheme::Body,
        key: "secret",
        target: "/myapp.php?foo=1&bar=2",
        headers: &[],
        body: "{}",
        seconds: SIGNED_AT + 300,
    };

    impl Case<'_> {
        fn verdict(self) -> Result<(), &'static str> {
            let expected = WebhookSignature {
                secret: "key".parse().unwrap(),
                scheme: self.scheme,
                header: None,
                verify_token: None,
            };
            let headers = self.headers.iter();
            let headers: HeaderMap = headers
                .map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()))
                .collect();
            let delivery = Delivery {
                origins: &[("https", "mycompany.com")],
                uri: &self.target.parse().unwrap(),
                headers: &headers,
                body: self.body.as_bytes(),
            };
            let now = UNIX_EPOCH + Duration::from_secs(self.seconds);
            verify(&expected, self.key.as_bytes(), &delivery, now).map_err(|fault| fault.reason())
        }

        /// Checks that it passes, and that it fails with another body or key, and without its headers.
        fn check(self) {
            assert_eq!(self.verdict(), Ok(()), "{:?}", self.headers);
            let body = &format!("{} ", self.body);
            assert_eq!(Case { body, ..self }.verdict(), Err("wrong"));
            assert_eq!(Case { key: "other", ..self }.verdict(), Err("wrong"));
            assert_eq!(Case { headers: &[], ..self }.verdict(), Err("missing"));
        }

        fn check_with_time(self) {
            self.check();
            for seconds in [SIGNED_AT - 301, SIGNED_AT + 301] {
                assert_eq!(Case { seconds, ..self }.verdict(), Err("stale"));
            }
        }
    }

    /// Python's `hmac` computed these signatures.
    #[test]
    fn signatures_of_the_body_and_of_stripe_are_verified() {
        let hex = "sha256=77325902caca812dc259733aacd046b73817372c777b8d95b402647474516e13";
        for (scheme, signature) in [
            (SignatureScheme::Body, hex),
            (
                SignatureScheme::Body,
                "dzJZAsrKgS3CWXM6rNBGtzgXNyx3e42VtAJkdHRRbhM=",
            ),
            (SignatureScheme::Meta, hex),
        ] {
            let headers = &[("x-hub-signature-256", signature)];
            Case {
                scheme,
                headers,
                ..CASE
            }
            .check();
        }
        let stripe = "t=1800000000,v0=00,v1=f6eb5ef1f933bc96875300f35a1b93b283547dd6cdb3e5e7427bf141a6b585d9";
        let (scheme, key, headers) = (
            SignatureScheme::Stripe,
            "whsec_c2VjcmV0",
            &[("stripe-signature", stripe)],
        );
        Case {
            scheme,
            key,
            headers,
            ..CASE
        }
        .check_with_time();
    }

    /// The packages `svix` 2.9 and `slack_sdk` 3.53 computed these signatures.
    #[test]
    fn signatures_of_svix_and_slack_are_verified() {
        let (scheme, key) = (SignatureScheme::Standard, "whsec_c2VjcmV0");
        let signature = "v1,AAAA v1,O+nAl75pcWDICUxOtGxAfRQQXT4PwM4Q9Y5NQzdCPag=";
        for [id, time, signed] in [
            ["webhook-id", "webhook-timestamp", "webhook-signature"],
            ["svix-id", "svix-timestamp", "svix-signature"],
        ] {
            let headers = &[(id, "msg_1"), (time, "1800000000"), (signed, signature)];
            Case {
                scheme,
                key,
                headers,
                ..CASE
            }
            .check_with_time();
        }
        let signature = "v0=641de45a0eca7ebc2b6d823b682abafec83e150c1b8e32c184f1faabe5ca422d";
        let headers = &[
            ("x-slack-request-timestamp", "1800000000"),
            ("x-slack-signature", signature),
        ];
        Case {
            scheme: SignatureScheme::Slack,
            headers,
            ..CASE
        }
        .check_with_time();
    }

    /// The package `twilio` 9.14 computed these signatures: with SHA-1, with SHA-256, for the URL with its port, and for JSON.
    #[test]
    fn a_signature_of_twilio_covers_the_url_and_the_body() {
        let twilio = Case {
            scheme: SignatureScheme::Twilio,
            key: "12345",
            ..CASE
        };
        let body = "To=%2B18005551212&CallSid=CA1234567890ABCDE&Caller=%2B14158675309&Digits=1234&From=%2B14158675309";
        for signature in [
            "RSOYDt4T1cUTdK1PDd93/VVr8B8=",
            "033hgUJA9M/hXIZsYjwkerEP/DBm35nEri5FhCYjA5s=",
            "kvajT1Ptam85bY51eRf/AJRuM3w=",
        ] {
            let headers = &[
                ("x-twilio-signature", signature),
                ("content-type", "application/x-www-form-urlencoded"),
            ];
            let form = Case {
                headers,
                body,
                ..twilio
            };
            form.check();
            assert_eq!(
                Case {
                    target: "/myapp.php",
                    ..form
                }
                .verdict(),
                Err("wrong")
            );
            assert_eq!(
                Case {
                    headers: &headers[..1],
                    ..form
                }
                .verdict(),
                Err("wrong")
            );
        }
        Case {
            target: "/myapp.php?foo=1&bar=2&bodySHA256=0a1ff7634d9ab3b95db5c9a2dfe9416e41502b283a80c7cf19632632f96e6620",
            headers: &[("x-twilio-signature", "a9nBmqA0ju/hNViExpshrM61xv4=")],
            body: r#"{"property": "value", "boolean": true}"#,
            ..twilio
        }
        .check();
    }

    #[test]
    fn the_token_of_telegram_must_be_the_whole_secret() {
        for (token, expected) in [("secret", Ok(())), ("secre", Err("wrong")), ("", Err("wrong"))] {
            let (scheme, headers) = (
                SignatureScheme::Telegram,
                &[("x-telegram-bot-api-secret-token", token)],
            );
            assert_eq!(
                Case {
                    scheme,
                    headers,
                    ..CASE
                }
                .verdict(),
                expected
            );
        }
    }
}
