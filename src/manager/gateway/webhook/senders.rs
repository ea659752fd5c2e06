//! What each sender needs besides its signature: its check of the URL, its delivery id, and the response that it expects.

use axum::{
    Json,
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use serde_json::{Value, json};
use subtle::ConstantTimeEq;

use super::{Delivery, form, signature::Fault};
use crate::{
    http::json_text,
    model::{Expose, SignatureScheme},
};

const ID_HEADERS: [&str; 4] = ["idempotency-key", "webhook-id", "svix-id", "x-github-delivery"];

/// Whether this is Slack's check of the certificate of a slash command's URL, which is not signed.
pub(super) fn is_slack_ssl_check(delivery: &Delivery<'_>) -> bool {
    let flag = delivery.form().and_then(|form| form::field(form, "ssl_check"));
    flag.is_some_and(|flag| flag == b"1")
}

/// The response to Slack's check of an event URL, if this is one.
pub(super) fn slack_challenge(delivery: &Delivery<'_>) -> Option<Response> {
    json_text::string(delivery.text(), &["type"]).filter(|kind| kind == "url_verification")?;
    let challenge = json_text::string(delivery.text(), &["challenge"])?;
    Some(Json(json!({"challenge": challenge})).into_response())
}

/// Whether a `GET` is Meta's check of a callback URL.
pub(super) fn is_meta_check(query: &[u8]) -> bool {
    form::field(query, "hub.mode").is_some_and(|mode| mode == b"subscribe")
}

/// The response to that check.
pub(super) fn meta_challenge(query: &[u8], verify_token: &[u8]) -> Result<Response, Fault> {
    let given = form::field(query, "hub.verify_token").unwrap_or_default();
    if !bool::from(given.ct_eq(verify_token)) {
        return Err(Fault::WrongVerifyToken);
    }
    let headers = [
        (header::CONTENT_TYPE, "text/plain"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    Ok((headers, form::field(query, "hub.challenge").unwrap_or_default()).into_response())
}

/// Whether a scheme's delivery id is signed while the path is not. Such an id must count for all keys, or a recorded request could be
/// replayed to another key.
pub(super) fn is_id_shared_by_keys(scheme: SignatureScheme) -> bool {
    use SignatureScheme::{Meta, Slack, Standard, Stripe};
    matches!(scheme, Standard | Stripe | Slack | Meta)
}

/// The sender's id of the delivery. Where the scheme signs an id, only that one counts, so a replay cannot pose as a new delivery.
pub(super) fn delivery_id(expose: &Expose, delivery: &Delivery<'_>) -> Option<Vec<u8>> {
    let of_header =
        |name: &str| Some(delivery.headers.get(name)?.as_bytes().to_vec()).filter(|id| !id.is_empty());
    let member = |name: &str| json_text::string(delivery.text(), &[name]).map(Vec::from);
    let scheme = expose
        .signature
        .as_ref()
        .map(|one| one.scheme)
        .unwrap_or_default();
    match (scheme, &expose.id_header) {
        (SignatureScheme::Standard, _) => of_header(&format!("{}-id", delivery.standard_family())),
        (SignatureScheme::Stripe, _) => member("id"),
        // Commands and interactions have no id. Slack does not repeat them, so only a replay has the same time and body.
        (SignatureScheme::Slack, _) => member("event_id").or_else(|| {
            let time = of_header("x-slack-request-timestamp")?;
            Some([&time, &b":"[..], delivery.body].concat())
        }),
        // A notification has no id, but its body has the ids and times of its entries.
        (SignatureScheme::Meta, _) => Some(delivery.body.to_vec()),
        (_, Some(name)) => of_header(name),
        // All status callbacks of a message have its `MessageSid`, so that alone is no id.
        (SignatureScheme::Twilio, None) => of_header("i-twilio-idempotency-token").or_else(|| {
            form::field(delivery.form()?, "MessageSid")?;
            Some([delivery.query(), &b" "[..], delivery.body].concat())
        }),
        (SignatureScheme::Telegram, None) => json_text::find(delivery.text(), &["update_id"]).map(Vec::from),
        (SignatureScheme::Body, None) => ID_HEADERS.into_iter().find_map(of_header),
    }
}

/// The response to a delivery that was stored.
pub(super) fn accepted(scheme: SignatureScheme, receipt: Value) -> Response {
    match scheme {
        SignatureScheme::Body | SignatureScheme::Standard | SignatureScheme::Stripe => {
            (StatusCode::ACCEPTED, Json(receipt)).into_response()
        }
        SignatureScheme::Telegram | SignatureScheme::Meta => Json(receipt).into_response(),
        // Slack shows a body to the user of a slash command.
        SignatureScheme::Slack => StatusCode::OK.into_response(),
        // Twilio reports an error for a body that is not TwiML.
        SignatureScheme::Twilio => ([(header::CONTENT_TYPE, "text/xml")], "<Response/>").into_response(),
    }
}
