//! Finds the replica that has an A2A task or context, or an MCP task.
//!
//! The gateway asks replicas with the caller's own headers, and remembers the answer in [`Owners`](super::Owners).

use std::time::Duration;

use axum::http::HeaderValue;
use futures::{StreamExt, future::join_all, stream};
use tokio::time::timeout;

use super::{
    contexts::replica_named_by,
    owners::Owner,
    subject::{Probe, Subject},
};
use crate::{
    gateway::{
        Call,
        balancer::{Pin, finishing, serving},
        forward::ForwardError,
        recent::Fingerprint,
        rewrite,
    },
    http::{Code, Problem, proxy::PublicRequest},
    model::ReplicaId,
};

/// The most replicas that are asked for a task, and how many of them at a time.
const ASKED: usize = 64;
const AT_ONCE: usize = 8;

/// The time limit for one replica's answer.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// Finds the process that has a task among those that are stopping.
pub(in crate::gateway) async fn finishing_owner(
    call: &Call,
    request: &mut PublicRequest,
    probe: &Probe,
) -> Option<Pin> {
    let mut probes = Vec::new();
    for process in finishing_processes(call) {
        probes.push(ask(call, question(request, probe), process, probe));
    }
    let mut answers = join_all(probes).await.into_iter();
    answers.find_map(|(process, has_it)| has_it?.then_some(process))
}

/// Finds the replica that has a task or a context.
pub(in crate::gateway) async fn locate(
    call: &Call,
    request: &mut PublicRequest,
    subject: &Subject,
    probe: &Probe,
) -> Result<Pin, Problem> {
    let mut search = Search {
        call,
        request,
        probe,
        key: subject.fingerprint(call.agent.id),
        running: running_processes(call),
        is_certain: true,
    };
    match subject {
        Subject::Task(_) => search.for_task().await,
        Subject::Context(id) => search.for_context(id).await,
    }
}

struct Search<'a> {
    call: &'a Call,
    request: &'a mut PublicRequest,
    probe: &'a Probe,
    key: Fingerprint,
    /// The processes that were running when the search began.
    running: Vec<Pin>,
    /// Whether every replica that was asked has responded.
    is_certain: bool,
}

impl Search<'_> {
    async fn for_task(&mut self) -> Result<Pin, Problem> {
        let call = self.call;
        let remembered = call.gateway.owners.get(self.key);
        if let Some((ordinal, _)) = remembered.filter(|owner| self.is_running(*owner)) {
            return Ok(Pin::Replica(ordinal));
        }
        // Asking any other replica wakes it or waits for it, so the running ones come first.
        if let Some(pin) = self.ask_each(self.running.clone()).await {
            return Ok(pin);
        }
        if let Some((ordinal, _)) = remembered.filter(|(ordinal, _)| has_saved(call, *ordinal)) {
            return Ok(Pin::Replica(ordinal));
        }
        // A process that has stopped meanwhile did not look into its files.
        let mut asked = running_processes(call);
        asked.retain(|pin| self.running.contains(pin));
        let was_asked = |ordinal: u32| asked.iter().any(|pin| pin.ordinal() == Some(ordinal));
        let others = (1..=call.agent.spec.replicas).filter(|one| !was_asked(*one) && has_saved(call, *one));
        let others = others.map(Pin::Replica).take(ASKED - asked.len()).collect();
        match self.ask_each(others).await {
            Some(pin) => Ok(pin),
            None => self.if_certain(Pin::Any),
        }
    }

    /// Only running replicas are asked. Otherwise the first message with a client's own id would wake all the others.
    async fn for_context(&mut self, id: &str) -> Result<Pin, Problem> {
        let (call, owners) = (self.call, &self.call.gateway.owners);
        if let Some((ordinal, _)) = owners.get(self.key).filter(|owner| self.has_context(*owner)) {
            return Ok(Pin::Replica(ordinal));
        }
        if let Some(pin) = self.ask_each(self.running.clone()).await {
            return Ok(pin);
        }
        // A replica that lists no task of a context may have it all the same, or may not have understood the request.
        let known = call.gateway.owners_elsewhere(self.key).await;
        if let Some(owner) = known.into_iter().find(|owner| self.has_context(*owner)) {
            owners.put(self.key, owner);
            return Ok(Pin::Replica(owner.0));
        }
        // The id comes last, because another replica may have taken the conversation over.
        let replicas = call.agent.spec.replicas;
        let named = replica_named_by(id).filter(|ordinal| *ordinal <= replicas);
        if let Some(ordinal) = named.filter(|ordinal| has_saved(call, *ordinal)) {
            return Ok(Pin::Replica(ordinal));
        }
        let hashed = || Pin::of_key(id.as_bytes(), replicas).ordinal();
        self.if_certain(match named.or_else(hashed) {
            // A sleeping replica is woken even if it has no files yet, so that the id still selects the one that writes them.
            Some(ordinal) if has_saved(call, ordinal) || call.agent.is_asleep(ordinal) => {
                Pin::Replica(ordinal)
            }
            other => other.map_or(Pin::Any, Pin::Prefer),
        })
    }

    fn is_running(&self, (ordinal, epoch): Owner) -> bool {
        self.running.contains(&Pin::Process(ordinal, epoch))
    }

    /// Whether the replica of a process that had a context still has it.
    fn has_context(&self, owner: Owner) -> bool {
        self.is_running(owner) || has_saved(self.call, owner.0)
    }

    /// Returns the first of these replicas that reports having the subject.
    async fn ask_each(&mut self, pins: Vec<Pin>) -> Option<Pin> {
        let mut probes = Vec::new();
        for pin in pins {
            probes.push(ask(
                self.call,
                question(self.request, self.probe),
                pin,
                self.probe,
            ));
        }
        let mut answers = stream::iter(probes).buffer_unordered(AT_ONCE);
        while let Some((pin, has_it)) = answers.next().await {
            if let (Some(ordinal), Some(true)) = (pin.ordinal(), has_it) {
                if let Pin::Process(_, epoch) = pin {
                    self.call.gateway.owners.put(self.key, (ordinal, epoch));
                }
                return Some(Pin::Replica(ordinal));
            }
            self.is_certain &= has_it.is_some();
        }
        None
    }

    fn if_certain(&self, pin: Pin) -> Result<Pin, Problem> {
        if self.is_certain {
            return Ok(pin);
        }
        // Another replica would report that the task does not exist, or start the conversation anew.
        let detail = "a replica that may have this task or context did not respond; nothing was sent to the agent, so try again";
        Err(Problem::new(Code::AgentUnavailable, detail))
    }
}

/// The request that asks a replica whether it has a subject.
pub(super) fn question(request: &PublicRequest, probe: &Probe) -> PublicRequest {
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
