//! Twilio's signature, which covers the URL and the sorted fields of a form.

use std::collections::BTreeSet;

use aws_lc_rs::hmac;
use axum::http::{Uri, uri::Authority};
use data_encoding::{BASE64, HEXLOWER};
use sha2::{Digest, Sha256};

use super::{Delivery, form};

/// Limits on a form, which is decoded and sorted before its sender is known.
const MAX_FORM_BYTES: usize = 1 << 20;
const MAX_FIELDS: usize = 1000;

/// The URLs that Twilio may have signed for a request to one of these schemes and hosts. It may or may not include the port.
pub(super) fn urls(origins: &[(&str, &str)], uri: &Uri) -> BTreeSet<String> {
    let target = uri.path_and_query().map_or("/", |target| target.as_str());
    let without_slash = target.strip_prefix('/').filter(|_| uri.path() == "/");
    let mut urls = BTreeSet::new();
    for (scheme, authority) in origins {
        let Ok(authority) = authority.parse::<Authority>() else {
            continue;
        };
        let default = if *scheme == "https" { 443 } else { 80 };
        let (host, port) = (authority.host(), authority.port_u16().unwrap_or(default));
        for target in without_slash.into_iter().chain([target]) {
            urls.extend([
                format!("{scheme}://{host}{target}"),
                format!("{scheme}://{host}:{port}{target}"),
            ]);
        }
    }
    urls
}

pub(super) fn is_valid(key: &[u8], signature: &str, delivery: &Delivery<'_>) -> bool {
    let (Ok(signature), Some(fields)) = (BASE64.decode(signature.as_bytes()), signed_fields(delivery)) else {
        return false;
    };
    // An account's auth token signs with SHA-1, and a shared key may use SHA-256.
    let algorithm = match signature.len() {
        32 => hmac::HMAC_SHA256,
        _ => hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY,
    };
    let key = hmac::Key::new(algorithm, key);
    urls(delivery.origins, delivery.uri)
        .iter()
        .any(|url| hmac::verify(&key, &[url.as_bytes(), &fields].concat(), &signature).is_ok())
}

/// The text that is signed after the URL. There is none if the signature would not cover the body.
fn signed_fields(delivery: &Delivery<'_>) -> Option<Vec<u8>> {
    if let Some(hash) = form::field(delivery.query(), "bodySHA256") {
        return (hash == HEXLOWER.encode(&Sha256::digest(delivery.body)).as_bytes()).then(Vec::new);
    }
    let form = delivery.form().filter(|form| form.len() <= MAX_FORM_BYTES)?;
    let mut fields = form::fields(form);
    let sorted: BTreeSet<_> = fields.by_ref().take(MAX_FIELDS).collect();
    let text = sorted
        .into_iter()
        .flat_map(|(name, value)| name.into_iter().chain(value));
    fields.next().is_none().then(|| text.collect())
}
