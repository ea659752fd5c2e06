//! The manager's part of the proxy: it finds a replica, opens a stream to it, and passes on the calls that agents make.
//!
//! The state of this manager is tried first, and one that a quorum confirms only where that leads nowhere. The runner refuses a
//! placement that does not act under the epoch that it is told, so an old state leads to no process that has ended.
//! Of the HTTP that is relayed, only the status of a response is read.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use rand::seq::SliceRandom;
use smol_str::ToSmolStr;
use tokio::{
    io::AsyncWriteExt,
    time::{Instant, sleep, timeout},
};

use crate::{
    consensus::Consensus,
    http::splice,
    hub::wake::WakeUp,
    model::{
        Agent, AgentSpec, AgentState, ContainerId, ContainerState, MAX_PROXY_FRAME_BYTES, Name, PROXIED_OUT,
        Placement, PlacementId, PlacementRole, ProxyCall, ProxyChoice, ProxyError, ProxyPeer, ProxyTarget,
        ReplicaId, Revision, Scope, StreamService, error_chain,
        hub::{HubError, HubErrorKind},
        text::{sanitize, without_output},
    },
    session::{Core, OpenError, Streams, access::proposer::RunnerProposer, hub::audit},
    state::State,
    wire::{self, streams::Stream},
};

/// Replicas that are tried for one call, of each state.
const TRIED: usize = 4;

/// For a runner to say what it wants, or whether it has connected.
pub(super) const FRAME: Duration = Duration::from_secs(5);

/// How long a call waits for a sleeping agent to start and to listen.
const WAKE_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a call waits for a runner that is moving to another manager.
const RECONNECT: Duration = Duration::from_secs(2);

/// Between two looks at whether a call may go on.
pub(super) const LOOK: Duration = Duration::from_secs(1);

/// Places that one placement may have. Its runner allows it fewer, but a call that was given up there may last here, while its
/// target takes nothing.
const PLACES_OF_ONE: usize = PROXIED_OUT as usize * 3 / 4;

/// Who makes each of the calls of one runner that are under way.
#[derive(Debug, Default)]
pub(in crate::session) struct ProxyPermits(Mutex<Vec<PlacementId>>);

/// One of them, until it is dropped.
struct ProxyPermit<'a>(&'a ProxyPermits, PlacementId);

impl ProxyPermits {
    fn lock(&self) -> MutexGuard<'_, Vec<PlacementId>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take(&self, placement: PlacementId) -> Result<ProxyPermit<'_>, ProxyError> {
        let mut taken = self.lock();
        let own = taken.iter().filter(|one| **one == placement).count();
        if own >= PLACES_OF_ONE || taken.len() >= PROXIED_OUT as usize {
            let why = "too many calls from this container are in progress: try again when some have finished";
            return Err(ProxyError::Full(why.into()));
        }
        taken.push(placement);
        Ok(ProxyPermit(self, placement))
    }
}

impl Drop for ProxyPermit<'_> {
    fn drop(&mut self) {
        let mut taken = self.0.lock();
        if let Some(at) = taken.iter().position(|one| *one == self.1) {
            taken.swap_remove(at);
        }
    }
}

/// Where a call can go.
#[derive(Debug, Clone)]
pub struct Destination {
    /// Who is there.
    pub peer: ProxyPeer,
    pub(super) container: ContainerId,
    pub(super) placement: Option<Arc<Placement>>,
    /// Whether its process may go on after another placement has taken over.
    may_overlap: bool,
}

impl Destination {
    /// A port of a container.
    ///
    /// # Errors
    /// When there is no such container.
    pub fn of_container(state: &State, name: &Name, port: u16) -> Result<Vec<Self>, ProxyError> {
        let found = state
            .find_container(name)
            .ok_or_else(|| absent("container", name))?;
        let (name, port) = (found.name.clone(), Some(port));
        Ok(vec![Self {
            peer: ProxyPeer {
                name,
                replica: None,
                port,
            },
            container: found.id,
            placement: None,
            may_overlap: false,
        }])
    }

    /// The chosen replica, or else all running replicas in a random order.
    ///
    /// # Errors
    /// When there is no such agent, replica or port, or no process.
    pub fn of_agent(state: &State, name: &Name, choice: ProxyChoice) -> Result<Vec<Self>, ProxyError> {
        let agent = state.find_agent(name).ok_or_else(|| absent("agent", name))?;
        let name = &agent.spec.name;
        let found: Vec<_> = placements(state, agent, choice.replica)?
            .into_iter()
            .filter_map(|placement| {
                // During a roll-out the replicas differ in their ports.
                let spec = agent.spec_of(placement.generation).unwrap_or(&agent.spec);
                let has_port = choice.port.is_none_or(|port| spec.ports.contains(&port));
                has_port.then(|| Self::of_placement(placement, spec, choice.port))
            })
            .collect();
        if found.is_empty() {
            let why = format!("agent `{name}` does not have this port: choose one from `ports` in its spec");
            return Err(HubErrorKind::Invalid.because(why).into());
        }
        Ok(found)
    }

    /// Like [`Self::of_agent`], but an agent outside the scope is not found.
    pub fn of_agent_in(
        state: &State,
        scope: &Scope,
        name: &Name,
        choice: ProxyChoice,
    ) -> Result<Vec<Self>, ProxyError> {
        match state.find_agent_in(scope, name) {
            Some(_) => Self::of_agent(state, name, choice),
            None => Err(absent("agent", name).into()),
        }
    }

    /// The process of a placement that runs `spec`, at `port` or else where the spec says that it listens.
    pub(crate) fn of_placement(placement: Arc<Placement>, spec: &AgentSpec, port: Option<u16>) -> Self {
        Self {
            peer: ProxyPeer {
                name: spec.name.clone(),
                replica: Some((placement.replica.ordinal, placement.epoch)),
                port: port.or(spec.ports.first().copied()),
            },
            container: placement.container,
            placement: Some(placement),
            may_overlap: spec.may_overlap(),
        }
    }

    /// Whether its calls must be cut off, because a later placement acts for its replica. A replica that is not exclusive
    /// finishes its calls as long as its container is ready.
    pub fn is_superseded(&self, state: &State) -> bool {
        let is_ready = state
            .container(self.container)
            .is_some_and(|one| one.state == ContainerState::Ready);
        if self.may_overlap && is_ready {
            return false;
        }
        self.placement.as_ref().is_some_and(|placement| {
            let ReplicaId { agent, ordinal } = placement.replica;
            let replica = state.agent(agent).and_then(|agent| agent.replica(ordinal));
            replica.is_none_or(|replica| replica.epoch > placement.epoch)
        })
    }

    /// The revision of the last session of its container.
    pub(crate) fn session(&self, state: &State) -> Option<Revision> {
        state.container(self.container).map(|one| one.connected)
    }

    fn target(&self) -> ProxyTarget {
        let port = self.peer.port;
        match &self.placement {
            Some(placement) => ProxyTarget::Agent {
                placement: placement.id,
                epoch: placement.epoch,
                port,
            },
            None => ProxyTarget::Port(port.unwrap_or_default()),
        }
    }
}

fn absent(kind: &str, name: &Name) -> HubError {
    HubErrorKind::NotFound.because(format!("there is no {kind} `{name}`"))
}

fn placements(state: &State, agent: &Agent, ordinal: Option<u32>) -> Result<Vec<Arc<Placement>>, ProxyError> {
    let name = &agent.spec.name;
    if let Some(ordinal) = ordinal {
        let replica = state
            .replica(ReplicaId {
                agent: agent.id,
                ordinal,
            })
            .ok_or_else(|| {
                let count = agent.replicas.len();
                HubErrorKind::NotFound.because(format!(
                    "agent `{name}` has no replica {ordinal}: it has 1 to {count}"
                ))
            })?;
        let placement = replica.active.filter(|placement| !placement.is_terminal());
        let why = || {
            format!(
                "`{name}/{ordinal}` has no process: {}",
                without_output(&replica.reason)
            )
        };
        return Ok(vec![placement.ok_or_else(|| ProxyError::NotRunning(why()))?]);
    }
    let runs = |one: &&Arc<Placement>| {
        one.role == PlacementRole::Active && one.state == AgentState::Running && state.shall_run(one)
    };
    let mut running: Vec<_> = state.placements_of(agent.id).filter(runs).cloned().collect();
    if running.is_empty() {
        let why =
            format!("no replica of agent `{name}` is running: run `quorate agent get {name}` to see why");
        return Err(ProxyError::NotRunning(why));
    }
    running.shuffle(&mut rand::rng());
    Ok(running)
}

impl Streams {
    /// A stream to the first destination of `find` that takes a connection. Failing replicas are tried last. `service` makes the
    /// stream's header.
    ///
    /// # Errors
    /// That of `find`, or why the last destination was not reached.
    pub async fn reach(
        &self,
        consensus: &Consensus,
        service: fn(ProxyTarget) -> StreamService,
        find: impl Fn(&State) -> Result<Vec<Destination>, ProxyError>,
    ) -> Result<(Stream, Destination), ProxyError> {
        let (mut tried, mut failed) = (BTreeSet::new(), None);
        for confirmed in [false, true] {
            let mut found = if confirmed {
                match consensus.read().await {
                    Ok(state) => find(&state)?,
                    Err(error) => return Err(failed.unwrap_or_else(|| HubError::from(error).into())),
                }
            } else {
                find(&consensus.objects()).unwrap_or_default()
            };
            // The keys are cached because other calls change them during the sort.
            found.sort_by_cached_key(|one| one.placement.as_ref().map(|one| self.failures.of(one)));
            for destination in found.into_iter().take(TRIED) {
                if !tried.insert((destination.container, destination.peer.replica)) {
                    continue;
                }
                match self.connect(&destination, service).await {
                    Ok(stream) => return Ok((stream, destination)),
                    Err(why) => failed = Some(why),
                }
            }
        }
        Err(failed.unwrap_or_else(|| ProxyError::NotRunning("no replica is running".into())))
    }

    /// As [`Self::reach`], for the replica `ordinal` of `agent` or for any of its replicas. It wakes a sleeping agent and waits for it.
    pub async fn reach_agent(
        &self,
        consensus: &Consensus,
        service: fn(ProxyTarget) -> StreamService,
        (agent, ordinal): (&Name, Option<u32>),
        find: impl Fn(&State) -> Result<Vec<Destination>, ProxyError>,
    ) -> Result<(Stream, Destination), ProxyError> {
        let mut wake_up = WakeUp::new(consensus, agent, ordinal, WAKE_TIMEOUT);
        let began = Instant::now();
        loop {
            let error = match self.reach(consensus, service, &find).await {
                Ok(reached) => return Ok(reached),
                Err(error) => error,
            };
            let again = match error {
                ProxyError::NotRunning(_) => wake_up.after_no_process().await,
                ProxyError::Unreachable(_) => wake_up.after_refusal().await,
                ProxyError::NoSession(_) if began.elapsed() < RECONNECT => {
                    sleep(RECONNECT / 20).await;
                    true
                }
                _ => false,
            };
            if !again {
                return Err(error);
            }
        }
    }

    /// Opens a stream that is connected to a destination. `service` makes the stream's header.
    pub(crate) async fn connect(
        &self,
        to: &Destination,
        service: fn(ProxyTarget) -> StreamService,
    ) -> Result<Stream, ProxyError> {
        let service = service(to.target());
        let opened = self.open(to.container, service).await;
        let mut stream = opened.map_err(|error| match error {
            OpenError::NoSession | OpenError::SessionEnded => ProxyError::NoSession(error.to_string()),
            _ => ProxyError::NoStream(sanitize(&error_chain(&error), 400)),
        })?;
        if !service.is_lasting() {
            stream.track(self.begin_call());
        }
        let answer = timeout(FRAME, wire::read_frame(&mut stream, MAX_PROXY_FRAME_BYTES)).await;
        // A runner can say no more than that its own end is not to be had.
        Err(match answer {
            Ok(Ok(Some(Ok(())))) => return Ok(stream),
            Ok(Ok(Some(Err(ProxyError::NotRunning(why))))) => ProxyError::NotRunning(sanitize(&why, 400)),
            Ok(Ok(Some(Err(ProxyError::Full(why))))) => ProxyError::Full(sanitize(&why, 400)),
            Ok(Ok(Some(Err(why)))) => ProxyError::Unreachable(sanitize(&why.to_string(), 400)),
            _ => ProxyError::NoStream("the runner did not confirm the connection: try again".into()),
        })
    }
}

/// Serves the stream on which an agent calls another one.
pub(in crate::session) async fn serve(core: &Core, author: &RunnerProposer, mut stream: Stream) {
    let asked = wire::read_frame::<ProxyCall, _>(&mut stream, MAX_PROXY_FRAME_BYTES);
    let asked = timeout(FRAME, asked).await;
    let Ok(Ok(Some(call))) = asked else { return };
    let place = author.allowance.proxy_calls.take(call.stamp.placement);
    let opened = match &place {
        Ok(_) => open(core, author, &call).await,
        Err(full) => Err(full.clone()),
    };
    let answer = opened.as_ref().map(|(_, destination)| &destination.peer);
    let said = timeout(
        FRAME,
        wire::write_frame(&mut stream, &answer, MAX_PROXY_FRAME_BYTES),
    )
    .await;
    let (Ok(Ok(())), Ok((target, destination))) = (said, opened) else {
        // Dropped before it has ended, the stream would lose the answer.
        let _ = timeout(FRAME, stream.shutdown()).await;
        return;
    };
    let may_go_on = |state: &State| {
        (caller(state, author, &call).is_ok() || is_finishing(state, &call, &destination))
            && !destination.is_superseded(state)
    };
    let refused = async {
        while may_go_on(&core.consensus.objects()) {
            sleep(LOOK).await;
        }
    };
    let target = core.streams.recording(&destination, target);
    tokio::select! {
        // Either end learns from its stream that it broke.
        _ = splice(stream, target) => {}
        () = refused => {}
    }
}

/// Whether the caller has been migrated and is using its stop grace. It may finish its calls, but not begin new ones.
fn is_finishing(state: &State, call: &ProxyCall, destination: &Destination) -> bool {
    let outgoing = state
        .placement(call.stamp.placement)
        .filter(|one| one.role == PlacementRole::Outgoing);
    let agent = outgoing.and_then(|one| state.agent(one.replica.agent));
    agent.is_some_and(|agent| state.may_call(&state.granted_spec(agent), &destination.peer.name))
}

async fn open(
    core: &Core,
    author: &RunnerProposer,
    call: &ProxyCall,
) -> Result<(Stream, Destination), ProxyError> {
    let from = match core.hub.look(|state| caller(state, author, call)).await {
        Ok(from) => from,
        Err(why) => {
            audit(core, author, call.stamp, &why, Some(call.agent.to_smolstr())).await;
            return Err(why.into());
        }
    };
    // A later state may have given the name to another agent.
    let find = |state: &State| {
        caller(state, author, call)?;
        Destination::of_agent(state, &call.agent, call.choice)
    };
    let (mut target, destination) = core
        .streams
        .reach_agent(
            &core.consensus,
            StreamService::Call,
            (&call.agent, call.choice.replica),
            find,
        )
        .await?;
    // The target's runner puts it into the request, so the caller's runner can't name anybody else.
    let told = timeout(
        FRAME,
        wire::write_frame(&mut target, &from, MAX_PROXY_FRAME_BYTES),
    )
    .await;
    match told {
        Ok(Ok(())) => Ok((target, destination)),
        _ => Err(ProxyError::NoStream(
            "the stream to the target failed: try again".into(),
        )),
    }
}

/// Who calls, as the target is told, if it may. An agent does not learn whether there is one that it may not call.
fn caller(state: &State, author: &RunnerProposer, call: &ProxyCall) -> Result<String, HubError> {
    let known = state.resolve_caller(&author.caller(call.stamp))?;
    // An id says nothing of the name that the policy is about.
    let name = state
        .find_agent(&call.agent)
        .map_or(&call.agent, |agent| &agent.spec.name);
    if !known.spec.as_ref().is_some_and(|spec| state.may_call(spec, name)) {
        let remedy = known.lost_reach(&call.agent);
        let remedy = remedy
            .as_deref()
            .unwrap_or("add that name to `allow.call` in the caller's spec");
        let why = format!("`{}` may not call `{}`: {remedy}", known.from, call.agent);
        return Err(HubErrorKind::Forbidden.because(why));
    }
    Ok(format!("agent:{}; epoch={}", known.from, call.stamp.epoch))
}
