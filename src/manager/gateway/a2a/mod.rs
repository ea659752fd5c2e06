//! Routes the Agent2Agent protocol (1.0, and 0.3 over JSON-RPC), and publishes agent cards.
//!
//! A task's id is not changed, because it also appears in push notifications, which do not pass through the gateway. The gateway
//! has to [`search`] for the replica that has a task or a context. It also learns the owner of a context from the responses to messages.
//!
//! Before that, a request is confined to the [`contexts`] and [`tasks`] of its caller.

mod card;
mod contexts;
mod owners;
mod references;
#[cfg(test)]
mod references_tests;
mod search;
mod subject;
mod tasks;

use std::cell::Cell;

use axum::{
    body::Bytes,
    extract::Request,
    http::{Method, header},
    response::Response,
};
use serde_json::json;

use self::{contexts::Contexts, subject::Operation};
pub(super) use self::{
    owners::{Owners, shared_with},
    search::{finishing_owner, locate},
    subject::{MAX_ID_BYTES, Probe, Subject},
};
use super::{
    Call,
    balancer::Pin,
    forward::{AnsweredBy, BeforeSend, ForwardError, OnStop},
    rewrite,
};
use crate::http::{Problem, json_text, proxy::PublicRequest};

pub(super) async fn serve(call: &Call, request: Request) -> Result<Response, Problem> {
    let mut request = call.validate(request)?;
    request.make_local();
    let (mut body, mut _buffered) = (Bytes::new(), None);
    if request.method == Method::POST {
        let data = request.take_body();
        let (data, permit) = call.read_body(&request.headers, data).await?;
        (body, _buffered) = (data, Some(permit));
        request.set_body(body.clone());
        // The agent must read the same bytes as the gateway.
        request.headers.remove(header::CONTENT_ENCODING);
    }
    let contexts = Contexts::of(call.caller.label());
    let confined = references::confine(&contexts, &request.uri, &body)?;
    let given = str::from_utf8(&body).unwrap_or_default();
    for task in &confined.tasks {
        let rpc_id =
            (task.1.method == Method::POST).then(|| json_text::find(given, &["id"]).unwrap_or("null"));
        if let Some(refusal) = Box::pin(tasks::refusal(call, &contexts, &mut request, task, rpc_id)).await? {
            return Ok(refusal);
        }
    }
    let new_context = confined.new_context.as_deref();
    // No replica has a new context yet, so there is nothing to search for.
    let routed = confined.body.as_deref().filter(|_| new_context.is_none());
    let operation = Operation::of(&confined.uri, routed.unwrap_or(given));
    request.uri = confined.uri;
    if let Some(changed) = confined.body {
        body = changed.into();
        request.set_body(body.clone());
    }
    if confined.lists_tasks || confined.context.is_some() {
        rewrite::prepare(&mut request.headers);
    }
    let name_replica = |request: &mut PublicRequest, ordinal| {
        if let Some(id) = new_context {
            let text = str::from_utf8(&body).unwrap_or_default();
            request.set_body(text.replace(id, &contexts.generate(ordinal)).into());
        }
    };
    let mut response = route(call, request, &body, &operation, &name_replica).await?;
    if confined.lists_tasks {
        let named = confined.context.as_ref().map(|(_, own)| own.as_str());
        response = tasks::filter_list(call, &contexts, response, named).await?;
    }
    Ok(match confined.context {
        Some((given, own)) if given != own => restore_context(call, response, &own, &given),
        _ => response,
    })
}

/// Shows the caller the context id that it chose, in place of the one that the agent got.
fn restore_context(call: &Call, response: Response, own: &str, given: &str) -> Response {
    let own = json!(own).to_string();
    let given = json!(given).to_string();
    let restore = move |message: &str| Some(message.replace(&own, &given));
    rewrite::messages(response, call.buffer_share(), Box::new(restore))
}

/// The replica that `Quorate-Key` selects, or else the one that has a task or a context.
async fn replica_of(
    call: &Call,
    request: &mut PublicRequest,
    subject: &Subject,
    probe: &Probe,
) -> Result<Pin, Problem> {
    match call.keyed_replica(request) {
        Some(pin) => Ok(pin),
        None if call.agent.spec.replicas > 1 => locate(call, request, subject, probe).await,
        None => Ok(Pin::Any),
    }
}

/// Sends a request to the replica that has its task or context.
async fn route(
    call: &Call,
    mut request: PublicRequest,
    body: &Bytes,
    operation: &Operation,
    before_send: BeforeSend<'_>,
) -> Result<Response, Problem> {
    let text = str::from_utf8(body).unwrap_or_default();
    let forward = |request, pin| call.forward_with(request, pin, OnStop::Finish, before_send);
    if let Operation::About(Subject::Task(_), probe) = operation
        && let Some(process) = finishing_owner(call, &mut request, probe).await
    {
        let copy = request.sibling(request.method.clone(), request.uri.clone(), body.clone());
        match forward(copy, process).await {
            Err(ForwardError::Gone) => {}
            answered => return Ok(answered?),
        }
    }
    let pin = match operation {
        Operation::About(subject, probe) => replica_of(call, &mut request, subject, probe).await?,
        _ => call.keyed_replica(&request).unwrap_or(Pin::Any),
    };
    if subject::is_message(&request.uri, text) {
        rewrite::prepare(&mut request.headers);
        return Ok(learn_context(call, forward(request, pin).await?));
    }
    let &Operation::Card { is_rpc } = operation else {
        return Ok(forward(request, pin).await?);
    };
    rewrite::prepare(&mut request.headers);
    let is_public = call.gateway.deps.consensus.objects().is_public(&call.agent.spec);
    let (base, name) = (call.site.base_url(), call.agent.spec.name.clone());
    let adds_prefix = call.expose.adds_prefix;
    let edit = move |message: &str| card::publish(message, is_rpc, (&base, &name, adds_prefix), is_public);
    let response = forward(request, pin).await?;
    Ok(rewrite::messages(response, call.buffer_share(), Box::new(edit)))
}

/// Records which process has the context that a response names, before the client can see that context.
fn learn_context(call: &Call, response: Response) -> Response {
    let Some(&AnsweredBy(ordinal, epoch)) = response.extensions().get() else {
        return response;
    };
    let (gateway, agent, is_known) = (call.gateway.clone(), call.agent.id, Cell::new(false));
    let read = move |message: &str| -> Option<String> {
        if !is_known.get() {
            gateway.learn_owner(subject::context_of(message)?.fingerprint(agent), (ordinal, epoch));
            is_known.set(true);
        }
        None
    };
    rewrite::messages(response, call.buffer_share(), Box::new(read))
}
