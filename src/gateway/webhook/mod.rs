//! Turns a `POST` into a durable message to an agent, or to one of its keys.

mod signature;

use std::{collections::BTreeMap, time::SystemTime};

use axum::{
    Json,
    body::Bytes,
    extract::Request,
    http::{HeaderValue, Method, StatusCode, header},
    response::{IntoResponse, Response},
};
use data_encoding::HEXLOWER;
use percent_encoding::percent_decode_str;
use serde::de::IgnoredAny;
use serde_json::json;
use sha2::{Digest, Sha256};
use smol_str::SmolStr;

use super::{Call, access::Refusal, stopping};
use crate::{
    http::{Code, Problem, json_text, proxy::PublicRequest},
    model::{
        SignatureScheme, WebhookSignature,
        hub::{Address, HubCall, HubCaller, HubResponse, Key, OutgoingMessage, PayloadForm, is_traceparent},
        text::is_plain,
    },
};

const ID_HEADERS: [&str; 3] = ["idempotency-key", "webhook-id", "x-github-delivery"];

/// Request headers that the agent does not get. An end with `-` stands for all that begin so.
const WITHHELD: [&str; 12] = [
    "accept",
    "accept-",
    "authorization",
    "content-length",
    "cookie",
    "host",
    "quorate-hops",
    "sec-",
    "traceparent",
    "transfer-encoding",
    "via",
    "x-forwarded-",
];

/// The hub's limits on the headers of a message.
const MAX_HEADERS: usize = 32;
const MAX_HEADER_BYTES: usize = 8 << 10;

pub(super) async fn serve(call: &Call, request: Request) -> Result<Response, Problem> {
    if request.method() != Method::POST {
        let problem = Problem::new(Code::MethodNotAllowed, "a webhook accepts only `POST`");
        return Err(problem.header(header::ALLOW, HeaderValue::from_static("POST")));
    }
    let mut request = call.validate(request)?;
    let (to, body) = (address(call, request.uri.path())?, request.take_body());
    let (body, _buffered) = call.read_body(&request.headers, body).await?;
    if let Some(signature) = &call.expose.signature {
        verify(call, signature, &request, &body)?;
    }
    call.still_allowed(&call.gateway.deps.consensus.objects())?;
    let id = message_id(call, &to, delivery_id(call, &request, &body));
    let send = HubCall::Send(vec![message(id, to, &request, body)]);
    let (hub, sender) = (call.gateway.deps.hub.clone(), HubCaller::Webhook(call.agent.id));
    let sent = call
        .gateway
        .on_manager(async move { hub.call(&sender, send).await })
        .await;
    let accepted = match sent
        .ok_or_else(stopping)?
        .map_err(Problem::from)
        .map_err(retryable)?
    {
        HubResponse::Sent(sent) => sent.accepted.into_iter().next(),
        _ => None,
    };
    let accepted =
        accepted.ok_or_else(|| Problem::new(Code::Internal, "the hub did not confirm the message"))?;
    let receipt = json!({"id": accepted.id, "number": accepted.number, "repeated": accepted.repeated});
    Ok((StatusCode::ACCEPTED, Json(receipt)).into_response())
}

/// Many senders give up after a 4xx, so a condition that will pass is reported as 503.
pub(super) fn retryable(problem: Problem) -> Problem {
    if [Code::MailboxFull, Code::QuotaExceeded, Code::NotListening]
        .into_iter()
        .any(|code| problem.is(code))
    {
        let detail = "the agent is stopped, or its mailbox or its keys are at their limit; nothing was stored, so try again later";
        return Problem::new(Code::AgentUnavailable, detail);
    }
    problem
}

/// The agent, or the key that the rest of the path names, if the caller may reach it.
pub(super) fn address(call: &Call, path: &str) -> Result<Address, Problem> {
    let (to, state) = (parse_address(call, path)?, call.gateway.deps.consensus.objects());
    if !call.caller.may_reach(&state, &call.agent.spec, &to) {
        return Err(Problem::new(
            Code::Forbidden,
            "this token is limited to other keys of the agent",
        ));
    }
    Ok(to)
}

fn parse_address(call: &Call, path: &str) -> Result<Address, Problem> {
    let (spec, rest) = (&call.agent.spec, path.strip_prefix('/').unwrap_or(path));
    if rest.is_empty() {
        return Ok(Address::Agent(spec.name.clone()));
    } else if !spec.keyed {
        let detail = format!(
            "agent `{}` has no keys: post to {}",
            spec.name,
            call.site.base_url()
        );
        return Err(Problem::new(Code::NoSuchPath, detail));
    }
    let invalid = |why: String| Problem::new(Code::InvalidName, why);
    let key = percent_decode_str(rest)
        .decode_utf8()
        .map_err(|_| invalid("the key is not valid UTF-8".into()))?;
    let key = key.parse::<Key>().map_err(|error| invalid(error.to_string()))?;
    Ok(Address::Key(spec.name.clone(), key))
}

fn verify(
    call: &Call,
    expected: &WebhookSignature,
    request: &PublicRequest,
    body: &[u8],
) -> Result<(), Problem> {
    let (deps, name) = (&call.gateway.deps, &expected.secret);
    let secret = deps.consensus.objects().secret(name).cloned();
    let key = secret.and_then(|secret| deps.keyring.unseal(name, &secret.sealed).ok());
    let key = key
        .as_deref()
        .map(<[u8]>::trim_ascii)
        .filter(|key| !key.is_empty());
    let key = key.ok_or_else(|| {
        let detail = "the webhook's signing key is missing or empty; nothing was stored, so try again later";
        Problem::new(Code::AgentUnavailable, detail)
    })?;
    signature::is_valid(expected, key, &request.headers, body, SystemTime::now())
        .then_some(())
        .ok_or_else(|| Refusal::Anonymous.problem(&request.headers))
}

/// The sender's id of the delivery. Where the scheme signs an id, only that one counts, so a replay cannot pose as a new delivery.
fn delivery_id(call: &Call, request: &PublicRequest, body: &[u8]) -> Option<Vec<u8>> {
    let of_header =
        |name: &str| Some(request.headers.get(name)?.as_bytes().to_vec()).filter(|id| !id.is_empty());
    match (
        call.expose.signature.as_ref().map(|one| one.scheme),
        &call.expose.id_header,
    ) {
        (Some(SignatureScheme::Standard), _) => of_header("webhook-id"),
        (Some(SignatureScheme::Stripe), _) => {
            json_text::string(str::from_utf8(body).ok()?, &["id"]).map(Vec::from)
        }
        (_, Some(name)) => of_header(name),
        (_, None) => ID_HEADERS.into_iter().find_map(of_header),
    }
}

/// Delivery ids are scoped to a token and a key, so that one caller cannot suppress the deliveries of another.
pub(super) fn message_id(call: &Call, to: &Address, delivery: Option<Vec<u8>>) -> SmolStr {
    let Some(delivery) = delivery else {
        return format!("{:032x}", rand::random::<u128>()).into();
    };
    let (token, key) = (
        call.caller.id().map_or(0, |id| id.0),
        to.key().map_or("", Key::as_str),
    );
    let scheme = call.expose.signature.as_ref().map(|one| one.scheme);
    let scope = match scheme {
        // The path is not signed, so a recorded request could otherwise be replayed to another key.
        Some(SignatureScheme::Standard | SignatureScheme::Stripe) => "signed/".to_owned(),
        _ => format!("{token}/{}/{key}", key.len()),
    };
    HEXLOWER
        .encode(
            &Sha256::new()
                .chain_update(scope)
                .chain_update(delivery)
                .finalize()[..16],
        )
        .into()
}

pub(super) fn message(id: SmolStr, to: Address, request: &PublicRequest, body: Bytes) -> OutgoingMessage {
    let mut message = OutgoingMessage::new(id.clone(), to, body.clone());
    message.headers = headers(request);
    message.traceparent = request
        .header("traceparent")
        .filter(|one| is_traceparent(one))
        .map(Into::into);
    if message.to.key().is_none() {
        // Without an ordering key of its own, a delivery that fails would hold up all later ones.
        let ordering = request.headers.get("quorate-key").map(Sha256::digest);
        message.key = Some(ordering.map_or(id, |hash| HEXLOWER.encode(&hash[..16]).into()));
    }
    let Ok(text) = str::from_utf8(&body) else {
        return message;
    };
    message.form = PayloadForm::Text;
    let is_json = request
        .header("content-type")
        .is_some_and(|kind| kind.contains("json"));
    if is_json && serde_json::from_str::<IgnoredAny>(text).is_ok() {
        let mut json = message.clone();
        (json.form, json.payload) = (PayloadForm::Json, json_text::on_one_line(text).into());
        // The hub rejects JSON that is nested too deeply for common parsers.
        return if json.check().is_ok() { json } else { message };
    }
    message
}

/// The request's headers and query, as far as they fit. The gateway's own come first.
fn headers(request: &PublicRequest) -> BTreeMap<SmolStr, String> {
    let is_withheld = |name: &str| {
        WITHHELD
            .iter()
            .any(|one| name == *one || one.ends_with('-') && name.starts_with(one))
    };
    let sent = request
        .headers
        .iter()
        .filter_map(|(name, value)| Some((name.as_str(), value.to_str().ok()?)));
    let mut all: Vec<_> = sent.filter(|(name, _)| !is_withheld(name)).collect();
    all.extend(request.uri.query().map(|query| ("quorate-query", query)));
    all.sort_by_key(|(name, _)| !name.starts_with("quorate-") && *name != "content-type");
    let (mut kept, mut room) = (BTreeMap::new(), MAX_HEADER_BYTES);
    for (name, value) in all {
        let bytes = name.len() + value.len();
        if kept.len() < MAX_HEADERS && bytes <= room && name.len() <= 128 && is_plain(value) {
            room -= bytes;
            kept.insert(name.into(), value.to_owned());
        }
    }
    kept
}
