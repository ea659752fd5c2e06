//! The `/api/v1/hub` endpoints with which operators send messages and read them from inboxes.
//!
//! Agents have the same endpoints, and `http::messages` parses the requests for both. This module adds the caller's identity, and
//! releases a request's concurrency slot while it waits. Individual messages are not audited: each one records its sender.

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::{IntoResponse, Response},
};
use tokio::task::spawn_blocking;

use crate::{
    App, Routes,
    api_types::{Changed, InboxRequest, MailboxPurged, PurgeMailboxRequest},
    cluster::activity::LongPoll,
    command::{Command, HubCommand, Outcome},
    http::{
        Code, Problem,
        messages::{HubVerb, MAX_BODY_BYTES, advise_on_size},
    },
    model::{
        Name,
        hub::{
            AcceptedMessages, HubCall, HubCaller, MAX_SUBSCRIPTIONS, MessageNumbers, MessageView,
            NackRequest, NewMessage, NewMessages, ReceiveRequest, ReceivedMessages, SendAck, SettledMessages,
        },
    },
    openapi::parameters::{Keyed, OfInbox, ReplyWithin},
    request::context::RequestContext,
    security::Action,
};

const INBOXES: &str = "/api/v1/hub/inboxes/";

/// A larger body is taken apart on a thread of its own, in bytes.
const QUICKLY_READ: usize = 256 << 10;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes!(routes: send, batch, ask, put_inbox, delete_inbox, purge_mailbox, receive, ack, nack, extend)
}

/// Serves a call that sends. `?inbox=` names its inbox.
async fn sending(app: &App, request: Request, verb: HubVerb, known: &[&str]) -> Result<Response, Problem> {
    let mut call = app.admit_scoped(request, Action::Write).await?;
    let params = call.params(known)?;
    let inbox = params.parse("inbox", "a name")?;
    call.key(&[])?;
    let body = call.large_bytes(MAX_BODY_BYTES).await.map_err(advise_on_size)?;
    let asked = if body.len() <= QUICKLY_READ {
        let asked = verb.call(call.headers(), &params, &body)?;
        drop(body);
        asked
    } else {
        let headers = call.headers().clone();
        let read = spawn_blocking(move || verb.call(&headers, &params, &body)).await;
        read.map_err(|_| Problem::new(Code::Stopping, "this manager is stopping: use another manager"))??
    };
    serve(app, call, inbox, verb, asked).await
}

/// Serves a call that reads the inbox in its path. A repeat does no harm, so a key is passed over.
async fn reading(app: &App, request: Request, verb: HubVerb) -> Result<Response, Problem> {
    let mut call = app.admit_scoped(request, Action::Write).await?;
    let inbox = call.name_in(INBOXES)?;
    let params = call.params(&[])?;
    call.key(&[])?;
    let body = call.bytes(QUICKLY_READ).await?;
    let asked = verb.call(call.headers(), &params, &body)?;
    serve(app, call, Some(inbox), verb, asked).await
}

async fn serve(
    app: &App,
    mut call: RequestContext,
    inbox: Option<Name>,
    verb: HubVerb,
    mut asked: HubCall,
) -> Result<Response, Problem> {
    let token = call.caller.token;
    let party = HubCaller::Operator { token, inbox };
    if asked.wait_mut().is_none_or(|wait| wait.is_zero()) {
        return verb.response(app.hub().call(&party, asked).await?);
    }
    call.stand_aside(&app.quotas().waits)?;
    let mut response = long_poll(app, call, party, verb, asked).await.into_response();
    response.extensions_mut().insert(LongPoll);
    Ok(response)
}

async fn long_poll(
    app: &App,
    mut call: RequestContext,
    party: HubCaller,
    verb: HubVerb,
    asked: HubCall,
) -> Result<Response, Problem> {
    let permit = Box::new(call.take_body_room());
    tokio::select! {
        answer = app.hub().call_with_permit(&party, asked, permit) => {
            let answer = answer?;
            if !app.still_welcome(&call.caller, &app.consensus().objects()) {
                let detail = "the token expired or was revoked while this request was waiting, so the response is withheld: \
                    use another token";
                return Err(Problem::new(Code::OutcomeUnknown, detail));
            }
            verb.response(answer)
        }
        () = app.stopping() => Err(match verb {
            HubVerb::Request => Problem::new(
                Code::OutcomeUnknown,
                "this manager is stopping: repeat the request on another manager with the same `id`",
            ),
            _ => Problem::new(Code::Stopping, "this manager is stopping: continue on another manager"),
        }),
    }
}

/// Send a message
///
/// A durable message is accepted once a quorum has stored it on disk. `Idempotency-Key` can be used in place of the message's
/// `id`.
#[utoipa::path(post, path = "/api/v1/hub/send", tag = "hub",
    operation_id = "hub.send",
    params(OfInbox, Keyed),
    request_body = NewMessage,
    responses(
        (status = 200, body = SendAck),
        (status = 404, description = "`not_found`: there is no such agent, replica, container, inbox or request"),
        (status = 409, description = "`mailbox_full`: the mailbox is full; `not_listening`: the receiver is stopped; \
            `quota_exceeded`: there are too many recipients"),
        (status = 413, description = "`too_large`: the payload is over 8 MiB, or over 64 KiB in a transient message"),
        (status = 422, description = "`idempotency_key_reused`: the id was used for another address or payload"),
    ))]
pub(crate) async fn send(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    sending(&app, request, HubVerb::Send, &["inbox"]).await
}

/// Send a batch of messages
///
/// Sends up to 1,000 messages in order, and stops at the first one that is rejected.
#[utoipa::path(post, path = "/api/v1/hub/batch", tag = "hub",
    operation_id = "hub.batch",
    params(OfInbox, Keyed),
    request_body = NewMessages,
    responses(
        (status = 200, body = AcceptedMessages, description = "At least the first message was accepted"),
        (status = 404, description = "`not_found`: the first message's recipient does not exist, or there is no such inbox"),
        (status = 409, description = "`mailbox_full`: the mailbox is full; `not_listening`: the receiver is stopped; \
            `quota_exceeded`: there are too many recipients"),
        (status = 413, description = "`too_large`: a payload exceeds its size limit, or the batch exceeds 10 MiB"),
        (status = 422, description = "`idempotency_key_reused`: the first message's id was used for another address or payload"),
    ))]
pub(crate) async fn batch(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    sending(&app, request, HubVerb::Batch, &["inbox"]).await
}

/// Send a request and wait for the first reply
///
/// Repeating a durable request with the same `id` returns the same reply.
#[utoipa::path(post, path = "/api/v1/hub/request", tag = "hub",
    operation_id = "hub.request",
    params(ReplyWithin, OfInbox, Keyed),
    request_body = NewMessage,
    responses(
        (status = 200, body = MessageView, description = "The reply"),
        (status = 404, description = "`not_found`: there is no such agent, replica, container or inbox"),
        (status = 409, description = "`mailbox_full`: the mailbox is full; `not_listening`: no receiver is listening; \
            `quota_exceeded`: there are too many recipients"),
        (status = 413, description = "`too_large`: the payload is over 8 MiB, or over 64 KiB in a transient message"),
        (status = 422, description = "`request_rejected`: the receiver rejected the request; \
            `idempotency_key_reused`: the id was used for another address or payload"),
        (status = 502, description = "`request_failed`: the request used up its attempts, or was removed from its mailbox"),
        (status = 504, description = "`no_reply`: no reply arrived in time; the request may still be processed"),
    ))]
pub(crate) async fn ask(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    sending(&app, request, HubVerb::Request, &["inbox", "timeout"]).await
}

/// Create or update an inbox
///
/// An inbox stores messages for a program that is not an agent.
#[utoipa::path(put, path = "/api/v1/hub/inboxes/{name}", tag = "hub",
    operation_id = "inboxes.put",
    params(("name" = Name, Path), Keyed),
    request_body = Option<InboxRequest>,
    responses(
        (status = 200, body = Changed, description = "Updated"),
        (status = 201, body = Changed, description = "Created"),
        (status = 409, description = "`quota_exceeded`: there are too many inboxes or subscriptions"),
        (status = 422, description = "`invalid_spec`: a value in `mailbox` is out of range"),
    ))]
pub(super) async fn put_inbox(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit_scoped(request, Action::Write).await?;
    let name: Name = call.name_in(INBOXES)?;
    call.params(&[])?;
    let (asked, body) = call.json_or_default::<InboxRequest>().await?;
    let InboxRequest {
        subscribe,
        mailbox: policy,
    } = asked;
    policy.check()?;
    // What apply would refuse is kept out of the log.
    if subscribe.len() > MAX_SUBSCRIPTIONS {
        let detail = format!("a mailbox can have at most {MAX_SUBSCRIPTIONS} subscriptions: use wildcards");
        return Err(Problem::new(Code::QuotaExceeded, detail));
    }
    let command = Command::Hub(HubCommand::PutInbox {
        name,
        subscribe,
        policy,
    });
    let accepted = app.write(call.origin(&body)?, command, |_| None).await?;
    let status = match accepted.outcome {
        Outcome::InboxPut { created: true } => StatusCode::CREATED,
        _ => StatusCode::OK,
    };
    let revision = accepted.revision;
    Ok(accepted.json(status, &Changed { revision }))
}

/// Delete an inbox
///
/// Messages that are still in the inbox become dead letters.
#[utoipa::path(delete, path = "/api/v1/hub/inboxes/{name}", tag = "hub",
    operation_id = "inboxes.delete",
    params(("name" = Name, Path), Keyed),
    responses(
        (status = 200, body = Changed),
        (status = 404, description = "`not_found`: there is no such inbox"),
    ))]
pub(super) async fn delete_inbox(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit_scoped(request, Action::Write).await?;
    let name = call.name_in(INBOXES)?;
    call.params(&[])?;
    let command = Command::Hub(HubCommand::DeleteInbox(name));
    let accepted = app.write(call.origin(&[])?, command, |_| None).await?;
    let revision = accepted.revision;
    Ok(accepted.json(StatusCode::OK, &Changed { revision }))
}

/// Purge a mailbox
///
/// Drops all messages, including delayed ones and those delivered but not yet acknowledged. Dead letters and subscriptions
/// are retained.
#[utoipa::path(post, path = "/api/v1/hub/mailboxes/purge", tag = "hub",
    operation_id = "mailboxes.purge",
    params(Keyed),
    request_body = PurgeMailboxRequest,
    responses(
        (status = 200, body = MailboxPurged),
        (status = 404, description = "`not_found`: the address names no agent, replica or inbox"),
    ))]
pub(super) async fn purge_mailbox(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit_scoped(request, Action::Write).await?;
    call.params(&[])?;
    let (PurgeMailboxRequest { address }, body) = call.json().await?;
    let command = Command::Hub(HubCommand::PurgeMailbox(address));
    let accepted = app.write(call.origin(&body)?, command, |_| None).await?;
    match accepted.outcome {
        Outcome::MailboxPurged(count) => Ok(accepted.json(StatusCode::OK, &MailboxPurged { count })),
        _ => Err(accepted.unexpected()),
    }
}

/// Receive messages from an inbox
///
/// Acknowledges earlier messages and returns the next ones, optionally waiting for them to arrive.
#[utoipa::path(post, path = "/api/v1/hub/inboxes/{name}/receive", tag = "hub",
    operation_id = "inboxes.receive",
    params(("name" = Name, Path), Keyed),
    request_body = Option<ReceiveRequest>,
    responses(
        (status = 200, body = ReceivedMessages),
        (status = 404, description = "`not_found`: there is no such inbox"),
    ))]
pub(super) async fn receive(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    reading(&app, request, HubVerb::Receive).await
}

/// Acknowledge messages in an inbox
#[utoipa::path(post, path = "/api/v1/hub/inboxes/{name}/ack", tag = "hub",
    operation_id = "inboxes.ack",
    params(("name" = Name, Path), Keyed),
    request_body = MessageNumbers,
    responses(
        (status = 200, body = SettledMessages),
        (status = 404, description = "`not_found`: there is no such inbox"),
    ))]
pub(super) async fn ack(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    reading(&app, request, HubVerb::Ack).await
}

/// Reject (nack) messages in an inbox
///
/// The messages are redelivered or become dead letters.
#[utoipa::path(post, path = "/api/v1/hub/inboxes/{name}/nack", tag = "hub",
    operation_id = "inboxes.nack",
    params(("name" = Name, Path), Keyed),
    request_body = NackRequest,
    responses(
        (status = 200, body = SettledMessages),
        (status = 404, description = "`not_found`: there is no such inbox"),
    ))]
pub(super) async fn nack(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    reading(&app, request, HubVerb::Nack).await
}

/// Extend the acknowledgement deadline of messages
///
/// Gives the inbox's reader another `ack_seconds` for messages that it has received.
#[utoipa::path(post, path = "/api/v1/hub/inboxes/{name}/extend", tag = "hub",
    operation_id = "inboxes.extend",
    params(("name" = Name, Path), Keyed),
    request_body = MessageNumbers,
    responses(
        (status = 200, body = SettledMessages),
        (status = 404, description = "`not_found`: there is no such inbox"),
    ))]
pub(crate) async fn extend(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    reading(&app, request, HubVerb::Extend).await
}
