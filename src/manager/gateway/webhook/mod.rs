//! Turns a `POST` into a durable message to an agent, or to one of its keys.

mod form;
mod senders;
mod signature;
mod twilio;

use std::{collections::BTreeMap, time::SystemTime};

use axum::{
    body::Bytes,
    extract::Request,
    http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header},
    response::{IntoResponse, Response},
};
use data_encoding::HEXLOWER;
use metrics::counter;
use percent_encoding::percent_decode_str;
use serde::de::IgnoredAny;
use serde_json::json;
use sha2::{Digest, Sha256};
use smol_str::SmolStr;

use self::signature::Fault;
use super::{Call, access::Caller, stopping};
use crate::{
    http::{Code, Problem, json_text, proxy::PublicRequest},
    model::{
        Name, SignatureScheme,
        hub::{Address, HubCall, HubCaller, HubResponse, Key, OutgoingMessage, PayloadForm, is_traceparent},
        text::is_plain,
    },
    telemetry::GATEWAY_REFUSED_SIGNATURES,
};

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

/// The path at which the subject of a JWT reaches its own key.
const OWN_KEY: &str = "@me";

/// The hub's limits on the headers of a message.
const MAX_HEADERS: usize = 32;
const MAX_HEADER_BYTES: usize = 8 << 10;

/// A request as its sender made it.
struct Delivery<'a> {
    /// The schemes and hosts at which the sender may see the gateway.
    origins: &'a [(&'a str, &'a str)],
    uri: &'a Uri,
    headers: &'a HeaderMap,
    body: &'a [u8],
}

impl Delivery<'_> {
    fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    fn query(&self) -> &[u8] {
        self.uri.query().unwrap_or_default().as_bytes()
    }

    /// The body, or nothing if it is not UTF-8.
    fn text(&self) -> &str {
        str::from_utf8(self.body).unwrap_or_default()
    }

    /// The body, if it is a form or empty.
    fn form(&self) -> Option<&[u8]> {
        let kind = self.header("content-type").unwrap_or_default();
        (kind.starts_with("application/x-www-form-urlencoded") || self.body.is_empty()).then_some(self.body)
    }

    /// How the names of the headers of Standard Webhooks begin. Svix sends the same format under its own name.
    fn standard_family(&self) -> &'static str {
        let has = |name| self.headers.contains_key(name);
        if has("svix-id") && !has("webhook-id") {
            "svix"
        } else {
            "webhook"
        }
    }
}

pub(super) async fn serve(call: &Call, request: Request) -> Result<Response, Problem> {
    if request.method() != Method::POST {
        return check_by_get(call, &request);
    }
    let uri = request.uri().clone();
    let mut request = call.validate(request)?;
    let (to, body) = (address(call, request.uri.path())?, request.take_body());
    let (body, _buffered) = call.read_body(&request.headers, body).await?;
    // A load balancer may have replaced `Host`.
    let configured = &call.gateway.settings.address;
    let delivery = Delivery {
        origins: &[
            (call.site.scheme, call.site.authority.as_str()),
            (configured.scheme(), configured.authority.as_str()),
        ],
        uri: &uri,
        headers: &request.headers,
        body: &body,
    };
    if let Some(response) = authenticate(call, &delivery)? {
        return Ok(response);
    }
    call.still_allowed(&call.gateway.deps.consensus.objects())?;
    let id = message_id(call, &to, senders::delivery_id(&call.expose, &delivery));
    let scheme = scheme_of(call);
    if let (Some(expected), SignatureScheme::Telegram) = (&call.expose.signature, scheme) {
        // This header is the secret itself.
        let name = signature::header_name(expected, &delivery);
        request.headers.remove(name);
    }
    let send = HubCall::Send(vec![message(call, id, to, &request, body)]);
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
    Ok(senders::accepted(scheme, receipt))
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
    if rest == OWN_KEY && matches!(call.caller, Caller::Jwt(_)) {
        let key = call.caller.own_key(spec).ok_or_else(|| {
            let detail =
                format!("`{OWN_KEY}` needs a rule with `key_claim` for this agent: put a key into the path");
            Problem::new(Code::Forbidden, detail)
        })?;
        return Ok(Address::Key(spec.name.clone(), key));
    }
    let invalid = |why: String| Problem::new(Code::InvalidName, why);
    let key = percent_decode_str(rest)
        .decode_utf8()
        .map_err(|_| invalid("the key is not valid UTF-8".into()))?;
    let key = key.parse::<Key>().map_err(|error| invalid(error.to_string()))?;
    Ok(Address::Key(spec.name.clone(), key))
}

fn scheme_of(call: &Call) -> SignatureScheme {
    call.expose
        .signature
        .as_ref()
        .map(|one| one.scheme)
        .unwrap_or_default()
}

/// Answers Meta's check of the URL, which is the only request that is not a `POST`.
fn check_by_get(call: &Call, request: &Request) -> Result<Response, Problem> {
    let query = request.uri().query().unwrap_or_default().as_bytes();
    match call
        .expose
        .signature
        .as_ref()
        .and_then(|one| one.verify_token.as_ref())
    {
        Some(name) if request.method() == Method::GET && senders::is_meta_check(query) => {
            senders::meta_challenge(query, &secret(call, name)?).map_err(|fault| refuse(call, &fault))
        }
        _ => {
            let problem = Problem::new(Code::MethodNotAllowed, "a webhook accepts only `POST`");
            Err(problem.header(header::ALLOW, HeaderValue::from_static("POST")))
        }
    }
}

/// Verifies the signature, if the agent requires one. Returns a response if the request is only its sender's check of the URL.
fn authenticate(call: &Call, delivery: &Delivery<'_>) -> Result<Option<Response>, Problem> {
    let Some(expected) = &call.expose.signature else {
        return Ok(None);
    };
    let is_slack = expected.scheme == SignatureScheme::Slack;
    if is_slack && senders::is_slack_ssl_check(delivery) {
        return Ok(Some(StatusCode::OK.into_response()));
    }
    let key = secret(call, &expected.secret)?;
    signature::verify(expected, &key, delivery, SystemTime::now()).map_err(|fault| refuse(call, &fault))?;
    Ok(is_slack.then(|| senders::slack_challenge(delivery)).flatten())
}

/// The value of a secret, without the white space around it.
fn secret(call: &Call, name: &Name) -> Result<Bytes, Problem> {
    let deps = &call.gateway.deps;
    let secret = deps.consensus.objects().secret(name).cloned();
    let value = secret.and_then(|secret| deps.keyring.unseal(name, &secret.sealed).ok());
    let value = value.map(|value| value.slice_ref(value.trim_ascii()));
    value.filter(|value| !value.is_empty()).ok_or_else(|| {
        let detail = "the webhook's secret is missing or empty; nothing was stored, so try again later";
        Problem::new(Code::AgentUnavailable, detail)
    })
}

/// Counts a refused signature.
fn refuse(call: &Call, fault: &Fault) -> Problem {
    tracing::debug!(%fault, "refused a webhook");
    counter!(GATEWAY_REFUSED_SIGNATURES, "reason" => fault.reason()).increment(1);
    call.gateway.deps.traffic.record_refused_signature(call.agent.id);
    Problem::new(Code::Unauthenticated, fault.to_string())
}

/// Delivery ids are scoped to a caller and a key, so that one caller cannot suppress the deliveries of another.
pub(super) fn message_id(call: &Call, to: &Address, delivery: Option<Vec<u8>>) -> SmolStr {
    let Some(delivery) = delivery else {
        return format!("{:032x}", rand::random::<u128>()).into();
    };
    let (caller, key) = (
        call.caller
            .id()
            .map_or_else(|| "0".to_owned(), |id| id.to_string()),
        to.key().map_or("", Key::as_str),
    );
    let scope = match senders::is_id_shared_by_keys(scheme_of(call)) {
        true => "signed/".to_owned(),
        false => format!("{caller}/{}/{key}", key.len()),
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

pub(super) fn message(
    call: &Call,
    id: SmolStr,
    to: Address,
    request: &PublicRequest,
    body: Bytes,
) -> OutgoingMessage {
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
    let Some(text) = str::from_utf8(&body).ok().filter(|_| !call.expose.raw_body) else {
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

/// The request's headers and query, as far as they fit. The gateway's own come first, starting with the caller's identity.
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
    all.sort_by_key(|(name, _)| {
        let is_ordinary = !name.starts_with("quorate-") && *name != "content-type";
        (!name.starts_with("quorate-caller"), is_ordinary)
    });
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
