//! The runner's side of the proxy: it connects incoming streams to servers in its container, and forwards its agents' calls.
//!
//! It connects only to loopback or to the socket of a placement (a replica assigned to this container). A placement is reachable
//! only while its process is active in the epoch (fencing token) that the manager specifies. If its agent is exclusive (must never
//! run twice at once), the runner must also hold a lease: a time-limited permission that acknowledged heartbeats renew.

mod caller;
mod dial;
mod owner;

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fs::DirBuilder,
    future::pending,
    io,
    os::unix::fs::{DirBuilderExt, lchown},
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use nix::unistd::Uid;
use tokio::{
    io::AsyncWriteExt,
    sync::{Notify, OwnedSemaphorePermit, Semaphore, SemaphorePermit, watch},
    time::{sleep, timeout},
};
use tokio_util::{either::Either, sync::CancellationToken};

pub(crate) use self::dial::{Socket, to_loopback};
use self::{caller::WhileCalled, dial::to_port};
use crate::{
    agents::{
        activity::{ActivityMeter, InFlight},
        inputs::InputFiles,
    },
    files::sync::{Gate, Held},
    http::{
        Body, Problem, Request, Response,
        path::name_in,
        proxy::{GATEWAY_IDLE, Outbound, splice_for_gateway, vouched},
    },
    hub::AgentHub,
    isolation::account::Account,
    liveness::lease::Lease,
    model::{
        GATEWAY_CONNECTIONS, MAX_PROXY_FRAME_BYTES, PROXIED_IN, PROXIED_OUT, PlacementId, ProxyCall,
        ProxyError, ProxyPeer, ProxyTarget, Revision, RunnerCall,
    },
    wire::{self, WireError, streams::Stream},
};

pub(crate) const PATH: &str = "/v1/agents/";

/// In a placement's memory: the directory that is the agent's own, and the socket that it may make there.
const DIR: &str = "listen";
const SOCKET: &str = "listen/http.sock";

/// For the manager to reach a replica. It tries several.
const REACH: Duration = Duration::from_secs(45);

/// The longest wait for calls before the stop signal. It is short, because it also delays an emergency stop.
const DRAIN: Duration = Duration::from_secs(3);

/// The time between two checks of whether the gateway's calls have finished.
const CHECK: Duration = Duration::from_millis(5);

/// How a call reached the manager.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Via {
    Api,
    /// The manager names the calling agent in a frame.
    Agent,
    Gateway,
}

/// Makes the place where a process may listen, and gives the variable that tells it. Blocks.
///
/// # Errors
/// When the directory can't be made.
pub(crate) fn prepare(memory: &Path, owner: Option<Account>) -> io::Result<(String, OsString)> {
    let dir = memory.join(DIR);
    DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
    lchown(
        &dir,
        owner.map(|owner| owner.user),
        owner.map(|owner| owner.group),
    )?;
    Ok(("QUORATE_LISTEN_SOCKET".into(), memory.join(SOCKET).into()))
}

/// One process, as the proxy knows it.
pub(crate) struct Endpoint {
    epoch: watch::Receiver<Revision>,
    lease: Option<Lease>,
    gate: Gate,
    socket: PathBuf,
    /// The value of `$PORT`, if the runner chose it.
    chosen_port: Option<u16>,
    /// Notified when the gateway cannot connect.
    pub refused: Notify,
    user: u32,
    /// Places for the calls that it takes, and for those that it makes. The latter leave it connections to its local API.
    taken: Arc<Semaphore>,
    made: Arc<Semaphore>,
    from_gateway: Arc<Semaphore>,
    pub activity: ActivityMeter,
}

impl Endpoint {
    /// An exclusive agent has a `lease`.
    pub(crate) fn new(
        files: &InputFiles,
        chosen_port: Option<u16>,
        epoch: watch::Receiver<Revision>,
        lease: Option<Lease>,
        gate: Gate,
    ) -> Arc<Self> {
        Arc::new(Self {
            epoch,
            lease,
            gate,
            socket: files.dir.join(SOCKET),
            chosen_port,
            refused: Notify::new(),
            user: files.owner.map_or(Uid::effective().as_raw(), |owner| owner.user),
            taken: places(PROXIED_IN / 2),
            made: places(PROXIED_OUT / 2),
            from_gateway: places(GATEWAY_CONNECTIONS / 2),
            activity: ActivityMeter::new(),
        })
    }

    fn acts_under(&self, epoch: Revision) -> bool {
        epoch != 0 && *self.epoch.borrow() == epoch && self.lease.as_ref().is_none_or(Lease::live)
    }

    fn has_gateway_calls(&self) -> bool {
        self.from_gateway.available_permits() < GATEWAY_CONNECTIONS as usize / 2
    }

    /// Refuses new calls, and waits for those in flight. Only the gateway's get the whole `grace`, because it ends them itself in an
    /// emergency stop. They do not when the runner is `exiting`, which leaves little time for the process itself.
    pub(crate) async fn drain(&self, grace: Duration, exiting: &CancellationToken) {
        let _ = timeout(grace.min(DRAIN), self.activity.drain()).await;
        let finished = async {
            while self.has_gateway_calls() {
                sleep(CHECK).await;
            }
        };
        let _ = timeout(grace.saturating_sub(DRAIN), exiting.run_until_cancelled(finished)).await;
    }

    /// Passes a request of this process on to the agent that its path names.
    pub(crate) async fn call(
        &self,
        hub: &AgentHub,
        request: Request<()>,
        body: Body,
    ) -> Result<Response, Problem> {
        let agent = name_in(request.uri(), PATH)?;
        let outbound = Outbound::of(request.into_parts().0, body, 3, "http")?;
        let call = ProxyCall {
            stamp: hub.stamp()?,
            agent,
            choice: outbound.choice,
        };
        let facilities = &hub.facilities;
        let places = (
            self.activity.outgoing(),
            place(&self.made, "this agent has", PROXIED_OUT / 2)?,
            place(
                &facilities.proxy.made,
                "the agents in this container have",
                PROXIED_OUT,
            )?,
        );
        // Waiting here as well lets a failed save be reported before anything is sent.
        self.gate.pass().await?;
        let mut stream = facilities
            .uplink
            .open(&RunnerCall::Proxy)
            .await
            .map_err(ProxyError::NoSession)?;
        let asked = async {
            wire::write_frame(&mut stream, &call, MAX_PROXY_FRAME_BYTES).await?;
            wire::read_frame::<Result<ProxyPeer, ProxyError>, _>(&mut stream, MAX_PROXY_FRAME_BYTES).await
        };
        let Ok(Ok(Some(answer))) = timeout(REACH, asked).await else {
            return Err(ProxyError::NoStream(
                "the manager did not respond, and nothing was sent: try again".into(),
            )
            .into());
        };
        let (stream, gate) = self.gate.hold_request(stream);
        let until = async move {
            let _held = (places, gate);
            pending().await
        };
        outbound.send(stream, &answer?, until).await
    }
}

fn places(count: u32) -> Arc<Semaphore> {
    Arc::new(Semaphore::new(count as usize))
}

fn place(places: &Arc<Semaphore>, who: &str, most: u32) -> Result<OwnedSemaphorePermit, ProxyError> {
    let full = |_| {
        ProxyError::Full(format!(
            "{who} {most} calls in progress already: try again when some have finished"
        ))
    };
    places.clone().try_acquire_owned().map_err(full)
}

/// The processes of a runner that can be called, and the places for the calls that they make.
pub(crate) struct Proxy {
    endpoints: Mutex<BTreeMap<PlacementId, Arc<Endpoint>>>,
    made: Arc<Semaphore>,
    taken: Semaphore,
}

impl Default for Proxy {
    fn default() -> Self {
        Self {
            endpoints: Mutex::default(),
            made: places(PROXIED_OUT),
            taken: Semaphore::new(PROXIED_IN as usize),
        }
    }
}

/// A connection to a target, with what a call to an agent holds.
struct Connected {
    socket: Either<Socket, Held<Socket>>,
    lease: Option<Lease>,
    place: Option<(OwnedSemaphorePermit, InFlight)>,
}

impl Proxy {
    pub(crate) fn endpoints(&self) -> MutexGuard<'_, BTreeMap<PlacementId, Arc<Endpoint>>> {
        self.endpoints.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts a call from the API or from an agent, unless the container has too many.
    pub(crate) fn admit(&self) -> Option<SemaphorePermit<'_>> {
        self.taken.try_acquire().ok()
    }

    /// Says whether the target is reached, and carries the bytes.
    pub(crate) async fn serve(
        &self,
        mut stream: Stream,
        target: ProxyTarget,
        via: Via,
    ) -> Result<(), WireError> {
        let connected = self.connect(target, via).await;
        wire::write_frame(&mut stream, &connected.as_ref().map(drop), MAX_PROXY_FRAME_BYTES).await?;
        let Ok(Connected { socket, lease, place }) = connected else {
            return Ok(stream.shutdown().await?);
        };
        let over = CancellationToken::new();
        let _over = over.drop_guard_ref();
        let target = if via == Via::Agent {
            let caller: Option<String> = wire::read_frame(&mut stream, MAX_PROXY_FRAME_BYTES).await?;
            let caller = caller.ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))?;
            Either::Left(vouched(socket, &caller, over.clone()))
        } else {
            Either::Right(socket)
        };
        let fenced = async {
            match &lease {
                Some(lease) => lease.ended().await,
                None => pending().await,
            }
        };
        let abandoned = stream.abandoned();
        let carried = async {
            if via != Via::Gateway {
                let _place = place;
                return crate::http::splice(stream, target).await;
            }
            stream.set_idle_limit(GATEWAY_IDLE);
            let target = WhileCalled {
                socket: target,
                call: place,
            };
            splice_for_gateway(stream, target).await
        };
        tokio::select! {
            biased;
            () = fenced => Ok(()),
            carried = carried => Ok(carried?),
            () = abandoned, if via == Via::Gateway => Ok(()),
        }
    }

    async fn connect(&self, target: ProxyTarget, via: Via) -> Result<Connected, ProxyError> {
        let (placement, epoch, port) = match target {
            ProxyTarget::Port(port) => {
                return Ok(Connected {
                    // A port of the container belongs to no agent, so it has no gate.
                    socket: Either::Left(Either::Left(to_port(port).await?)),
                    lease: None,
                    place: None,
                });
            }
            ProxyTarget::Agent {
                placement,
                epoch,
                port,
            } => (placement, epoch, port),
        };
        let endpoint = self.endpoints().get(&placement).cloned();
        let endpoint = endpoint
            .filter(|endpoint| endpoint.acts_under(epoch))
            .ok_or_else(|| {
                ProxyError::NotRunning(format!(
                    "the replica has no active process in epoch {epoch}: try again"
                ))
            })?;
        let stopping = || ProxyError::NotRunning("the replica is stopping: try again".into());
        // A call in flight may be waiting for this one, such as the answer to an MCP server's question.
        let is_finishing = via == Via::Gateway && endpoint.has_gateway_calls();
        let call = endpoint.activity.incoming(is_finishing).ok_or_else(stopping)?;
        let place = match via {
            Via::Gateway => place(&endpoint.from_gateway, "the replica has", GATEWAY_CONNECTIONS / 2)?,
            Via::Api | Via::Agent => place(&endpoint.taken, "the replica has", PROXIED_IN / 2)?,
        };
        let socket = self.dial(&endpoint, port).await.inspect_err(|_| {
            if via == Via::Gateway {
                endpoint.refused.notify_one();
            }
        })?;
        Ok(Connected {
            socket: endpoint.gate.hold(socket),
            lease: endpoint.lease.clone(),
            place: Some((place, call)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_placement_is_reached_only_under_its_epoch() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let (proxy, port) = (Proxy::default(), Some(listener.local_addr().unwrap().port()));
        let reached = async |epoch| {
            let target = ProxyTarget::Agent {
                placement: PlacementId(1),
                epoch,
                port,
            };
            proxy.connect(target, Via::Api).await.is_ok()
        };
        assert!(!reached(7).await);
        let (epoch, told) = watch::channel(0);
        let files = InputFiles {
            dir: PathBuf::new(),
            in_memory: true,
            owner: None,
            is_world_readable: false,
        };
        proxy.endpoints().insert(
            PlacementId(1),
            Endpoint::new(&files, None, told, None, Gate::default()),
        );
        assert!(!reached(0).await && !reached(7).await);
        epoch.send_replace(7);
        assert!(reached(7).await && !reached(6).await && !reached(8).await);
    }
}
