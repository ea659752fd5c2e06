//! Sends a call to a replica, and waits for one while the agent starts, moves or wakes up.
//!
//! A request is sent again only if none of it was sent, or if it is safe (such as a `GET`) and its connection closed before the
//! response began. That happens once for a reused connection, and once more with a preference for another replica.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use axum::{extract::Request, response::Response};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use super::{
    Call,
    balancer::{Pin, finishing, serving},
    limits::Counted,
    pool::{PoolKey, Pooled},
};
use crate::{
    backoff::Backoff,
    http::{
        Code, Problem,
        proxy::{Forwarded, PublicRequest, Upstream},
    },
    hub::wake::wake,
    model::{
        Agent, AgentSpec, Desired, ObjectKind, Placement, PlacementId, ProxyError, Revision, StreamService,
        Tables, Timestamp,
    },
    session::Destination,
    state::State,
};

/// The replicas that are tried before a call pauses.
const TRIED: usize = 4;

/// The time between two checks of whether a connection may stay open.
const CHECK: Duration = Duration::from_millis(500);

const CUT_OFF: &str = "this manager is cut off from the cluster, so try another one";

/// Why a call got no response from a replica.
#[derive(Debug)]
pub(super) enum ForwardError {
    /// The process that the call is pinned to is gone.
    Gone,
    Failed(Problem),
}

impl From<Problem> for ForwardError {
    fn from(problem: Problem) -> Self {
        Self::Failed(problem)
    }
}

impl From<ForwardError> for Problem {
    fn from(error: ForwardError) -> Self {
        match error {
            ForwardError::Gone => unavailable("the replica has stopped"),
            ForwardError::Failed(problem) => problem,
        }
    }
}

fn unavailable(why: &str) -> Problem {
    Problem::new(
        Code::AgentUnavailable,
        format!("{why}; nothing was sent to the agent"),
    )
}

/// What happens to a call when its replica is told to stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OnStop {
    /// It gets the drain time to finish.
    Finish,
    /// The same, but it is cut off if new calls would have to wait for it. A WebSocket rarely finishes by itself.
    Yield,
    /// It is cut off, because it would never finish by itself.
    Cut,
}

/// The replica that answered a call: its ordinal and its epoch. It is an extension of the response.
#[derive(Debug, Clone, Copy)]
pub(super) struct AnsweredBy(pub u32, pub u64);

/// A connection that one call is using.
struct Lease {
    connection: Pooled,
    is_reused: bool,
    key: PoolKey,
    destination: Destination,
    in_flight: Option<Counted<PlacementId>>,
}

/// Changes a request once the ordinal of its replica is known. It is called for each attempt.
pub(super) type BeforeSend<'a> = &'a (dyn Fn(&mut PublicRequest, u32) + Sync);

pub(super) const UNCHANGED: BeforeSend<'static> = &|_, _| {};

impl Call {
    /// Validates a request, and adds the headers of a reverse proxy.
    pub(super) fn validate(&self, request: Request) -> Result<PublicRequest, Problem> {
        let forwarded = Forwarded {
            client: self.client,
            scheme: self.site.scheme,
            host: &self.site.authority,
            has_prefix: self.site.has_prefix,
            adds_prefix: self.expose.adds_prefix,
            token: self.caller.token().map(|token| token.name.as_str()),
        };
        let (head, body) = request.into_parts();
        let mut request = PublicRequest::new(head, body, &forwarded)?;
        self.caller
            .describe_subject(&self.agent.spec, &mut request.headers);
        Ok(request)
    }

    /// The replica that `Quorate-Key` selects.
    pub(super) fn keyed_replica(&self, request: &PublicRequest) -> Option<Pin> {
        let key = request.headers.get("quorate-key")?;
        Some(Pin::of_key(key.as_bytes(), self.agent.spec.replicas))
    }

    pub(super) async fn forward(&self, request: PublicRequest, pin: Pin) -> Result<Response, ForwardError> {
        self.forward_with(request, pin, OnStop::Finish, UNCHANGED).await
    }

    pub(super) async fn forward_with(
        &self,
        request: PublicRequest,
        pin: Pin,
        on_stop: OnStop,
        before_send: BeforeSend<'_>,
    ) -> Result<Response, ForwardError> {
        let mut response = Box::pin(self.exchange(request, pin, on_stop, before_send)).await?;
        let noted = response.extensions_mut();
        if let (Some(redirect), Some(by)) = (noted.remove(), noted.get().copied()) {
            Box::pin(self.settle_redirect(&mut response, redirect, by)).await;
        }
        Ok(response)
    }

    /// Sends a request, and returns the response as the proxy's rules leave it.
    pub(super) async fn exchange(
        &self,
        mut request: PublicRequest,
        pin: Pin,
        on_stop: OnStop,
        before_send: BeforeSend<'_>,
    ) -> Result<Response, ForwardError> {
        let (mut may_reuse, mut may_retry) = (on_stop == OnStop::Finish, true);
        loop {
            let lease = self.connect(pin, on_stop, may_reuse).await?;
            let sent = Instant::now();
            let ((upstream, opened), peer) = (lease.connection, &lease.destination.peer);
            let (gateway, held) = (self.gateway.clone(), (self.permit.clone(), lease.in_flight));
            let release = Box::new(move |upstream| {
                if on_stop == OnStop::Finish {
                    gateway.pool.put(lease.key, (upstream, opened));
                }
                drop(held);
            });
            let (ordinal, epoch) = peer.replica.unwrap_or_default();
            before_send(&mut request, ordinal);
            let streams = &self.gateway.deps.streams;
            match request.send(upstream, peer, self.expose.timeout(), release).await {
                Ok(mut response) => {
                    streams.record_response(&lease.destination, Ok(&response));
                    response.extensions_mut().insert(AnsweredBy(ordinal, epoch));
                    return Ok(response);
                }
                Err(failure) => {
                    let Some(retry) = failure.retry.filter(|_| lease.is_reused || may_retry) else {
                        streams.record_response(&lease.destination, Err(&failure.problem));
                        return Err(failure.problem.into());
                    };
                    tracing::debug!(placement = %lease.key.0, "the connection closed without a response; sending the request again");
                    self.gateway.balancer.note_failure(lease.key.0, sent.elapsed());
                    (request, may_reuse, may_retry) = (*retry, false, lease.is_reused);
                }
            }
        }
    }

    async fn connect(&self, pin: Pin, on_stop: OnStop, may_reuse: bool) -> Result<Lease, ForwardError> {
        let (gateway, began) = (&self.gateway, Instant::now());
        let mut backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(100));
        let mut wait = gateway.settings.wait;
        let (mut tried, mut failure, mut is_confirmed) = (Vec::new(), None, false);
        let mut changes = None;
        loop {
            let state = Arc::clone(&gateway.deps.consensus.objects());
            let agent = self.still_allowed(&state)?;
            if gateway.deps.streams.is_cut_off() {
                return Err(unavailable(CUT_OFF).into());
            }
            // During a rollout, a generation that relies on the gateway's tokens takes no anonymous calls.
            let is_public = |spec: &Arc<AgentSpec>| state.is_public(spec) || spec.runs_as(&agent.spec);
            let has_credential = self.caller.has_credential_for(&state, &agent.spec);
            let failures = gateway.deps.streams.failures();
            let chosen = gateway.balancer.choose(&state, agent, pin, failures, |one| {
                !tried.contains(&one.id)
                    && (has_credential || agent.spec_of(one.generation).is_some_and(is_public))
            });
            if let Some(placement) = chosen.filter(|_| tried.len() < TRIED) {
                tried.push(placement.id);
                match self.lease(agent, placement, on_stop, may_reuse).await {
                    Ok(lease) => return Ok(lease),
                    Err(error) => failure = Some(error),
                }
                continue;
            }
            // The wait for a replica begins when the one that the call needs has drained.
            let is_awaited =
                |one: &&Arc<Placement>| pin.ordinal().is_none_or(|ordinal| ordinal == one.replica.ordinal);
            if finishing(&state, agent)
                .filter(is_awaited)
                .any(|one| state.drain_seconds(one) > 0)
            {
                wait = gateway.settings.wait + began.elapsed().min(self.expose.timeout());
            }
            if let Some(error) = self.final_error(&state, agent, pin, failure.as_ref()) {
                // This manager may not have applied the change that the caller relies on.
                if is_confirmed || !gateway.catch_up().await {
                    return Err(error);
                }
                is_confirmed = true;
            } else if began.elapsed() >= wait || gateway.stopping.is_cancelled() {
                let seconds = began.elapsed().as_secs();
                let cause = failure.map_or_else(|| "none is running".into(), |error| error.to_string());
                return Err(
                    unavailable(&format!("no replica was ready within {seconds} s ({cause})")).into(),
                );
            } else {
                let sleeper = state.replica_to_wake(agent.id, pin.ordinal());
                drop(state);
                let is_woken = sleeper.is_some() && self.wake(pin).await;
                if !is_woken && tried.is_empty() {
                    self.await_placements(&mut changes, backoff.pause()).await;
                } else if !is_woken {
                    sleep(backoff.pause()).await;
                }
            }
            (tried, failure) = (Vec::new(), None);
        }
    }

    /// Waits until a placement changes, or for `pause`. The first call only subscribes, and the caller then reads the state again.
    async fn await_placements(&self, changes: &mut Option<watch::Receiver<Revision>>, pause: Duration) {
        let Some(changes) = changes else {
            *changes = Some(
                self.gateway
                    .deps
                    .consensus
                    .watch(Tables::of(&[ObjectKind::Placement])),
            );
            return;
        };
        // This bounds the work of a waiting call while other agents' placements keep changing.
        let _ = tokio::join!(sleep(Duration::from_millis(5)), timeout(pause, changes.changed()));
    }

    /// Returns the agent, unless the caller has lost access to it since the call began.
    pub(super) fn still_allowed<'a>(&self, state: &'a State) -> Result<&'a Arc<Agent>, Problem> {
        let agent = state
            .agent(self.agent.id)
            .filter(|agent| self.caller.may_call(state, &agent.spec));
        agent.ok_or_else(|| unavailable("the agent was deleted, or may no longer be called"))
    }

    /// Returns an error if waiting would not help.
    fn final_error(
        &self,
        state: &State,
        agent: &Agent,
        pin: Pin,
        failure: Option<&ProxyError>,
    ) -> Option<ForwardError> {
        let now = Timestamp::from(SystemTime::now());
        let is_starting = |one: &Arc<Placement>| {
            one.running_since
                .is_none_or(|since| now.since(since) < self.gateway.settings.wait)
        };
        match (pin, failure) {
            (Pin::Process(..), None | Some(ProxyError::NotRunning(_))) | (Pin::Finishing(..), _) => {
                Some(ForwardError::Gone)
            }
            _ if agent.desired != Desired::Running => {
                Some(unavailable("the agent is stopped or paused").into())
            }
            (_, Some(error @ ProxyError::Full(_))) => Some(Problem::from(error.clone()).into()),
            (_, Some(error @ ProxyError::Unreachable(_))) if !serving(state, agent).any(is_starting) => {
                Some(Problem::from(error.clone()).into())
            }
            _ => None,
        }
    }

    /// Wakes a replica, unless another call is doing so. Returns whether it did.
    async fn wake(&self, pin: Pin) -> bool {
        let Some(_turn) = self.gateway.balancer.waking.take(self.agent.id, 1) else {
            return false;
        };
        let (consensus, agent) = (self.gateway.deps.consensus.clone(), self.agent.id);
        let woken = async move { wake(&consensus, agent, pin.ordinal()).await };
        self.gateway.on_manager(woken).await == Some(true)
    }

    async fn lease(
        &self,
        agent: &Agent,
        placement: Arc<Placement>,
        on_stop: OnStop,
        may_reuse: bool,
    ) -> Result<Lease, ProxyError> {
        let (gateway, id) = (&self.gateway, placement.id);
        let in_flight = gateway.balancer.in_flight.take(id, usize::MAX);
        let key = (id, placement.epoch, self.caller.credential_id());
        // During a rollout the replicas differ in their ports.
        let spec = agent.spec_of(placement.generation).unwrap_or(&agent.spec);
        let destination = Destination::of_placement(placement, spec, None);
        let reused = may_reuse.then(|| gateway.pool.take(key)).flatten();
        let is_reused = reused.is_some();
        let connection = match reused {
            Some(connection) => connection,
            None => {
                let began = Instant::now();
                let opened = Box::pin(self.open(&destination, id, on_stop)).await;
                opened.inspect_err(|error| {
                    tracing::debug!(placement = %id, %error, "cannot reach a replica");
                    gateway.balancer.note_failure(id, began.elapsed());
                })?
            }
        };
        Ok(Lease {
            connection,
            is_reused,
            key,
            destination,
            in_flight,
        })
    }

    async fn open(
        &self,
        destination: &Destination,
        id: PlacementId,
        on_stop: OnStop,
    ) -> Result<Pooled, ProxyError> {
        let lost = || ProxyError::NoStream("this manager is stopping".into());
        let (streams, to) = (self.gateway.deps.streams.clone(), destination.clone());
        let opened = async move {
            tokio::select! {
                opened = streams.connect(&to, StreamService::Gateway) => opened,
                () = streams.cut_off() => Err(ProxyError::NoStream(CUT_OFF.into())),
            }
        };
        let stream = match self.gateway.on_manager(opened).await.ok_or_else(lost)? {
            // Connections that other callers have left idle take the room. The next attempt finds it free.
            Err(ProxyError::Full(why)) if self.gateway.pool.close_idle(id) => Err(ProxyError::NoStream(why)),
            opened => opened,
        }?;
        let until = self.while_allowed(destination.clone(), id, on_stop);
        let upstream = Upstream::over(stream, until).await.map_err(|_| lost())?;
        Ok((upstream, Instant::now()))
    }

    /// Ends when a connection must be cut off.
    fn while_allowed(
        &self,
        destination: Destination,
        placement: PlacementId,
        on_stop: OnStop,
    ) -> impl Future<Output = ()> + use<> {
        let (consensus, caller, agent) = (
            self.gateway.deps.consensus.clone(),
            self.caller.clone(),
            self.agent.id,
        );
        let (streams, session) = (
            self.gateway.deps.streams.clone(),
            destination.session(&consensus.objects()),
        );
        let is_allowed = move |state: &State| {
            let Some(agent) = state.agent(agent) else {
                return false;
            };
            let stays = state.placement(placement).is_some_and(|one| state.shall_run(one));
            let may_finish = || match on_stop {
                OnStop::Finish => true,
                OnStop::Yield => serving(state, agent).next().is_some(),
                OnStop::Cut => false,
            };
            // A stream that never finishes would hold up the drain of this manager, or of the one that relays it.
            let is_moving = || streams.is_draining() || destination.session(state) != session;
            // A pause, which may be an emergency stop, does not wait for calls.
            agent.desired != Desired::Paused
                && caller.may_call(state, &agent.spec)
                && !destination.is_superseded(state)
                && !streams.is_cut_off()
                && (stays || may_finish())
                && !(on_stop == OnStop::Cut && is_moving())
        };
        async move {
            loop {
                sleep(CHECK).await;
                if !is_allowed(&consensus.objects()) {
                    return;
                }
            }
        }
    }
}
