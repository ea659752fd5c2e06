//! The proxy's view of one process: where it listens, its limits, and the calls that it makes to other agents.

use std::{future::pending, path::PathBuf, sync::Arc, time::Duration};

use nix::unistd::Uid;
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, Semaphore, watch},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{PATH, REACH, SOCKET, Via, place, places};
use crate::{
    agents::{activity::ActivityMeter, inputs::InputFiles},
    files::sync::Gate,
    http::{Body, Problem, Request, Response, path::name_in, proxy::Outbound},
    hub::AgentHub,
    liveness::lease::Lease,
    model::{
        GATEWAY_CONNECTIONS, LINK_CONNECTIONS, MAX_PROXY_FRAME_BYTES, PROXIED_IN, PROXIED_OUT, ProxyCall,
        ProxyError, ProxyPeer, Revision, RunnerCall,
    },
    ports::ownership::Ownership,
    wire,
};

/// The longest wait for calls before the stop signal. It is short, because it also delays an emergency stop.
const DRAIN: Duration = Duration::from_secs(3);

/// The time between two checks of whether the gateway's calls have finished.
const CHECK: Duration = Duration::from_millis(5);

/// The most connections of links to one replica.
const LINKS_OF_ONE: u32 = LINK_CONNECTIONS * 3 / 4;

/// A process that can be called.
pub(crate) struct Endpoint {
    epoch: watch::Receiver<Revision>,
    pub(super) lease: Option<Lease>,
    pub(super) gate: Gate,
    pub(super) socket: PathBuf,
    /// The value of `$PORT`, if the runner chose it.
    pub(super) chosen_port: Option<u16>,
    /// Notified when the gateway cannot connect.
    pub refused: Notify,
    /// Set while another program has one of its ports.
    pub foreign_listener: watch::Sender<Option<String>>,
    pub(super) user: u32,
    /// Places for the calls that it takes, and for those that it makes. The latter leave it connections to its local API.
    taken: Arc<Semaphore>,
    made: Arc<Semaphore>,
    from_gateway: Arc<Semaphore>,
    /// The same for raw TCP from links, and from outside clients.
    from_links: Arc<Semaphore>,
    from_clients: Arc<Semaphore>,
    pub ownership: Ownership,
    pub activity: ActivityMeter,
    /// Cancelled when its drain begins, and just before its stop signal.
    pub draining: CancellationToken,
    pub stopping: CancellationToken,
}

impl Endpoint {
    /// An exclusive agent has a `lease`.
    pub(crate) fn new(
        files: &InputFiles,
        (chosen_port, ownership): (Option<u16>, Ownership),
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
            foreign_listener: watch::Sender::default(),
            user: files.owner.map_or(Uid::effective().as_raw(), |owner| owner.user),
            taken: places(PROXIED_IN / 2),
            made: places(PROXIED_OUT / 2),
            from_gateway: places(GATEWAY_CONNECTIONS / 2),
            from_links: places(LINKS_OF_ONE),
            from_clients: places(GATEWAY_CONNECTIONS / 2),
            ownership,
            activity: ActivityMeter::new(),
            draining: CancellationToken::new(),
            stopping: CancellationToken::new(),
        })
    }

    pub(super) fn acts_under(&self, epoch: Revision) -> bool {
        epoch != 0 && *self.epoch.borrow() == epoch && self.lease.as_ref().is_none_or(Lease::live)
    }

    /// Whether another agent is connected to it through a link.
    pub(crate) fn has_links(&self) -> bool {
        self.from_links.available_permits() < LINKS_OF_ONE as usize
    }

    /// Counts a connection against the limit of its kind.
    pub(super) fn admit(&self, via: Via) -> Result<OwnedSemaphorePermit, ProxyError> {
        let (places, limit) = match via {
            Via::Gateway => (&self.from_gateway, GATEWAY_CONNECTIONS / 2),
            Via::Link => (&self.from_links, LINKS_OF_ONE),
            Via::Tcp => (&self.from_clients, GATEWAY_CONNECTIONS / 2),
            Via::Api | Via::Agent => (&self.taken, PROXIED_IN / 2),
        };
        let who = if via.is_lasting() {
            "the target's replica has"
        } else {
            "the replica has"
        };
        place(places, who, limit)
    }

    pub(super) fn has_gateway_calls(&self) -> bool {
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
