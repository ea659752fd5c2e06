//! Routes the Agent2Agent protocol (1.0, and 0.3 over JSON-RPC), and publishes agent cards.
//!
//! A task's id is not changed, because it also appears in push notifications, which do not pass through the gateway. To find the
//! replica that has a task or a context, the gateway asks each one with the caller's own headers, and remembers the answer. It also
//! learns the owner of a context from the responses to messages. MCP uses the same search for its tasks.
//!
//! Before that, a request is confined to the [`contexts`] and [`tasks`] of its caller.

mod card;
mod contexts;
mod owners;
mod references;
#[cfg(test)]
mod references_tests;
mod subject;
mod tasks;

use std::{cell::Cell, time::Duration};

use axum::{
    body::Bytes,
    extract::Request,
    http::{HeaderValue, Method, header},
    response::Response,
};
use futures::{StreamExt, future::join_all, stream};
use serde_json::json;
use tokio::time::timeout;

use self::{contexts::Contexts, owners::Owner, subject::Operation};
pub(super) use self::{
    owners::{Owners, shared_with},
    subject::{MAX_ID_BYTES, Probe, Subject},
};
use super::{
    Call,
    balancer::{Pin, finishing, serving},
    forward::{AnsweredBy, BeforeSend, ForwardError, OnStop},
    rewrite,
};
use crate::{
    http::{Code, Problem, json_text, proxy::PublicRequest},
    model::ReplicaId,
};

/// The most replicas that are asked for a task, and how many of them at a time.
const ASKED: usize = 64;
const AT_ONCE: usize = 8;

/// The time limit for one replica's answer.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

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

/// Finds the process that has a task among those that are stopping.
pub(super) async fn finishing_owner(call: &Call, request: &mut PublicRequest, probe: &Probe) -> Option<Pin> {
    let mut probes = Vec::new();
    for process in finishing_processes(call) {
        probes.push(ask(call, question(request, probe), process, probe));
    }
    let mut answers = join_all(probes).await.into_iter();
    answers.find_map(|(process, has_it)| has_it?.then_some(process))
}

/// Finds the replica that has a task or a context.
pub(super) async fn locate(
    call: &Call,
    request: &mut PublicRequest,
    subject: &Subject,
    probe: &Probe,
) -> Result<Pin, Problem> {
    let (owners, replicas) = (&call.gateway.owners, call.agent.spec.replicas);
    let (key, running) = (subject.fingerprint(call.agent.id), running_processes(call));
    let context = match subject {
        Subject::Context(id) => Some(id),
        Subject::Task(_) => None,
    };
    let is_current = |&(ordinal, epoch): &Owner| {
        running.contains(&Pin::Process(ordinal, epoch)) || context.is_some() && has_saved(call, ordinal)
    };
    let remembered = owners.get(key);
    if let Some((ordinal, _)) = remembered.filter(is_current) {
        return Ok(Pin::Replica(ordinal));
    }
    let named = context.and_then(|id| contexts::replica_named_by(id));
    let named = named.filter(|ordinal| *ordinal <= replicas);
    if let Some(ordinal) = named.filter(|ordinal| has_saved(call, *ordinal)) {
        return Ok(Pin::Replica(ordinal));
    }

    // Asking a replica that is not running wakes it or waits for it, so those come last. For a context they are not asked at all:
    // a client's own id is unknown at its first message, which must not depend on every replica.
    let is_running = |ordinal: u32| running.iter().any(|pin| pin.ordinal() == Some(ordinal));
    let stopped = (1..=replicas).filter(|ordinal| {
        context.is_none()
            && remembered.is_none_or(|(known, _)| known == *ordinal)
            && !is_running(*ordinal)
            && has_saved(call, *ordinal)
    });
    let stopped = Vec::from_iter(stopped.map(Pin::Replica).take(ASKED - running.len()));
    let mut is_certain = true;
    for pins in [&running, &stopped] {
        let mut probes = Vec::new();
        for pin in pins {
            probes.push(ask(call, question(request, probe), *pin, probe));
        }
        let mut answers = stream::iter(probes).buffer_unordered(AT_ONCE);
        while let Some((pin, has_it)) = answers.next().await {
            if let (Some(ordinal), Some(true)) = (pin.ordinal(), has_it) {
                if let Pin::Process(_, epoch) = pin {
                    owners.put(key, (ordinal, epoch));
                }
                return Ok(Pin::Replica(ordinal));
            }
            is_certain &= has_it.is_some();
        }
    }
    // A replica that lists no task of a context may have it all the same, or may not have understood the request.
    if context.is_some() {
        let known = call.gateway.owners_elsewhere(key).await;
        if let Some(owner) = known.into_iter().find(is_current) {
            owners.put(key, owner);
            return Ok(Pin::Replica(owner.0));
        }
    }
    if !is_certain {
        // Another replica would report that the task does not exist, or start the conversation anew.
        let detail = "a replica that may have this task or context did not respond; nothing was sent to the agent, so try again";
        return Err(Problem::new(Code::AgentUnavailable, detail));
    }
    let hashed = || Pin::of_key(context?.as_bytes(), replicas).ordinal();
    Ok(match named.or_else(hashed) {
        Some(ordinal) if has_saved(call, ordinal) => Pin::Replica(ordinal),
        Some(ordinal) => Pin::Prefer(ordinal),
        None => Pin::Any,
    })
}

/// The request that asks a replica whether it has a subject.
fn question(request: &PublicRequest, probe: &Probe) -> PublicRequest {
    let mut asked = request.sibling(probe.method.clone(), probe.uri.clone(), probe.body.clone());
    rewrite::prepare(&mut asked.headers);
    if let Some(version) = probe.version {
        asked
            .headers
            .insert("a2a-version", HeaderValue::from_static(version));
    }
    asked
        .headers
        .insert("accept", HeaderValue::from_static(probe.accept));
    asked
}

/// The processes that are stopping. They may still be working on a task for a call in flight.
fn finishing_processes(call: &Call) -> Vec<Pin> {
    let state = call.gateway.deps.consensus.objects();
    let stopping = finishing(&state, state.agent(call.agent.id).unwrap_or(&call.agent));
    stopping
        .take(AT_ONCE)
        .map(|one| Pin::Finishing(one.replica.ordinal, one.epoch))
        .collect()
}

/// Whether a replica's tasks and conversations may outlive its process, in a checkpoint or in its saved files.
fn has_saved(call: &Call, ordinal: u32) -> bool {
    let state = call.gateway.deps.consensus.objects();
    let agent = state.agent(call.agent.id).unwrap_or(&call.agent);
    let replica = ReplicaId {
        agent: agent.id,
        ordinal,
    };
    let has_files = state.checkpoint(replica).is_some() && !state.is_stateless(replica);
    agent.is_available(ordinal) && (agent.spec.checkpoint.is_some() || has_files)
}

fn running_processes(call: &Call) -> Vec<Pin> {
    let state = call.gateway.deps.consensus.objects();
    let running = serving(&state, state.agent(call.agent.id).unwrap_or(&call.agent));
    running
        .take(ASKED)
        .map(|one| Pin::Process(one.replica.ordinal, one.epoch))
        .collect()
}

/// Returns whether a replica has the subject, or `None` if it did not respond.
async fn ask(call: &Call, request: PublicRequest, pin: Pin, probe: &Probe) -> (Pin, Option<bool>) {
    let answer = async {
        let (head, body) = match call.forward(request, pin).await {
            Ok(response) => response.into_parts(),
            Err(ForwardError::Gone) => return Some(false),
            Err(ForwardError::Failed(_)) => return None,
        };
        match call.read_body(&head.headers, body).await {
            Ok((body, _)) => probe.verdict(head.status, str::from_utf8(&body).unwrap_or_default()),
            // Only a task can be that large.
            Err(problem) => problem.is(Code::TooLarge).then_some(true),
        }
    };
    (pin, timeout(PROBE_TIMEOUT, answer).await.ok().flatten())
}
