//! Opens byte streams into containers from any manager, including one that does not hold the runner's session (its main connection).
//!
//! ```text
//!  open ──local session──> the runner's second connection, requested on demand
//!    └──remote session──> the manager that holds the session ──> that manager opens the stream and relays it
//! ```
//!
//! Guarantees:
//!
//! - Bulk data has its own connection, so it never delays a heartbeat.
//! - The runner opens the second connection with a single-use ticket that was sent only to its session and is valid for one
//!   runner process of one container. The connection closes after a minute without use.
//! - Calls do not depend on the session: see [`detached`].
//! - When a stream closes or fails on one side of this manager, it does the same on the other.
//! - Opening a stream succeeds or returns an error within a few seconds.

mod bundles;
mod calls;
mod connection;
mod detached;
mod directory;
mod error;
mod failures;
mod health;
mod links;
mod managers;
mod measure;
pub(super) mod proxy;
mod put_save;
mod room;
mod saves;
mod slot;

use std::{
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use tokio::time::timeout;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

pub(crate) use self::failures::Failures;
pub(super) use self::{
    connection::{CONNECTIONS, Claim, serve},
    slot::Slot,
};
use self::{detached::Detached, managers::Managers};
pub use self::{
    error::OpenError,
    measure::{MeasureError, Measured},
};
use super::{SessionRegistry, tails::Tails};
use crate::{
    model::{ContainerId, PROXIED_IN, StreamHeader, StreamResponse, StreamService},
    peers::{ConnectionKind, Peers},
    wire::{
        self,
        streams::{Mux, Stream, StreamError},
    },
};

/// For the runner to say that it takes a stream.
const ANSWER: Duration = Duration::from_secs(5);

/// The frame with the answer, in bytes.
const ANSWER_BYTES: usize = 4 << 10;

/// The way to all containers.
#[derive(Debug)]
pub struct Streams {
    roster: Arc<SessionRegistry>,
    managers: Managers,
    tails: Arc<Tails>,
    detached: Detached,
    failures: Failures,
    /// The calls that this manager makes or relays.
    calls: TaskTracker,
    draining: CancellationToken,
    /// Whether this manager was cut off at the last check.
    was_cut_off: AtomicBool,
}

impl Streams {
    /// To the containers whose sessions are in `roster`, and to all others through other managers; theirs are
    /// served from here on.
    pub fn start(roster: Arc<SessionRegistry>, peers: Peers) -> Arc<Self> {
        let managers = Managers::new(peers.clone());
        let streams = Arc::new(Self {
            roster,
            managers,
            tails: Tails::start(&peers),
            detached: Detached::default(),
            failures: Failures::default(),
            calls: TaskTracker::new(),
            draining: CancellationToken::new(),
            was_cut_off: AtomicBool::new(false),
        });
        peers.take(ConnectionKind::STREAMS, &streams, Self::serve);
        streams
    }

    /// The retained output, which stands in for the log stream of a container that is gone.
    pub fn tails(&self) -> &Arc<Tails> {
        &self.tails
    }

    /// Which replicas are failing.
    pub(crate) fn failures(&self) -> &Failures {
        &self.failures
    }

    /// Opens a stream to a container.
    ///
    /// # Errors
    /// [`OpenError`], within a few seconds.
    pub async fn open(&self, container: ContainerId, service: StreamService) -> Result<Stream, OpenError> {
        let header = StreamHeader { container, service };
        let local = async {
            let mut stream = self.here(header).await?;
            answer(&mut stream).await.map(|()| stream)
        };
        match local.await {
            // The runner may have just moved to another manager.
            Err(
                error @ (OpenError::NoSession
                | OpenError::SessionEnded
                | OpenError::Broken(_)
                | OpenError::Connection(StreamError::Closed(_))),
            ) => match self.managers.open(header).await {
                Err(OpenError::NoSession) => Err(error),
                remote => remote,
            },
            opened => opened,
        }
    }

    /// Opens a stream to a runner that is connected to this manager, without waiting for its response.
    async fn here(&self, header: StreamHeader) -> Result<Stream, OpenError> {
        let mux = match self.roster.session(header.container) {
            Some(session) => session.streams().await?,
            None => self.detached.get(header.container).ok_or(OpenError::NoSession)?,
        };
        open_on(&mux, header, (connection::SPARE, PROXIED_IN)).await
    }
}

/// A stream of the proxy leaves `spare` places of the connection to others. One of the gateway or a link also leaves `proxied` to the proxy.
async fn open_on(mux: &Mux, header: StreamHeader, (spare, proxied): (u32, u32)) -> Result<Stream, OpenError> {
    let spare = match header.service {
        StreamService::Gateway(_) | StreamService::Link(_) | StreamService::Tcp(_) => spare + proxied,
        service if service.is_proxied() => spare,
        _ => 0,
    };
    match timeout(ANSWER, mux.open_leaving(&header, spare)).await {
        Ok(opened) => Ok(opened.inspect(|stream| set_idle_limit(stream, header))?),
        Err(_) => Err(OpenError::Late("the stream connection did not respond")),
    }
}

/// Lets a stream of the gateway stay silent for as long as an agent may take to respond, and raw TCP or one to an engine for ever.
fn set_idle_limit(stream: &Stream, header: StreamHeader) {
    match header.service {
        StreamService::Gateway(_) => stream.set_idle_limit(crate::http::proxy::GATEWAY_IDLE),
        StreamService::Engine | StreamService::Link(_) | StreamService::Tcp(_) => {
            stream.set_idle_limit(Duration::MAX)
        }
        _ => {}
    }
}

/// Waits until the other end takes the stream.
async fn answer(stream: &mut Stream) -> Result<(), OpenError> {
    match timeout(ANSWER, wire::read_frame(stream, ANSWER_BYTES)).await {
        Ok(Ok(Some(StreamResponse::Open))) => Ok(()),
        Ok(Ok(Some(StreamResponse::NoSession))) => Err(OpenError::NoSession),
        Ok(Ok(Some(StreamResponse::Refused { reason }))) => Err(OpenError::Refused(reason)),
        Ok(Ok(None)) => Err(OpenError::Refused(
            "the stream was closed without a response".into(),
        )),
        Ok(Err(error)) => Err(OpenError::Broken(error)),
        Err(_) => Err(OpenError::Late("the other end did not accept the stream")),
    }
}
