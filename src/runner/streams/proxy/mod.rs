//! The runner's side of the proxy: it connects incoming streams to servers in its container, and forwards its agents' calls.
//!
//! It connects only to this container's addresses or to the socket of a placement (a replica assigned to this container). A placement is reachable
//! only while its process is active in the epoch (fencing token) that the manager specifies. If its agent is exclusive (must never
//! run twice at once), the runner must also hold a lease: a time-limited permission that acknowledged heartbeats renew.

mod caller;
mod dial;
mod endpoint;
mod lasting;

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fs::DirBuilder,
    future::pending,
    io,
    os::unix::fs::{DirBuilderExt, lchown},
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt},
    sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit},
};
use tokio_util::{either::Either, sync::CancellationToken};

use self::caller::WhileCalled;
pub(crate) use self::dial::to_port;
pub(crate) use self::{
    dial::{Socket, Source},
    endpoint::Endpoint,
};
use crate::{
    agents::activity::InFlight,
    http::proxy::{GATEWAY_IDLE, splice_for_gateway, vouched},
    isolation::account::Account,
    model::{
        GATEWAY_CONNECTIONS, LINK_CONNECTIONS, MAX_PROXY_FRAME_BYTES, PROXIED_IN, PROXIED_OUT, PlacementId,
        ProxyError, ProxyTarget,
    },
    wire::{self, RelayedTcp, WireError, streams::Stream},
};

pub(crate) const PATH: &str = "/v1/agents/";

/// In a placement's memory: the directory that is the agent's own, and the socket that it may make there.
const DIR: &str = "listen";
const SOCKET: &str = "listen/http.sock";

/// For the manager to reach a replica. It tries several.
pub(crate) const REACH: Duration = Duration::from_secs(45);

/// How a call reached the manager.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Via {
    Api,
    /// The manager names the calling agent in a frame.
    Agent,
    Gateway,
    Link,
    /// Raw TCP from an outside client.
    Tcp,
}

impl Via {
    fn is_lasting(self) -> bool {
        matches!(self, Self::Link | Self::Tcp)
    }
}

/// A connection of any kind.
pub(crate) trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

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
    from_gateway: Arc<Semaphore>,
    from_links: Arc<Semaphore>,
}

impl Default for Proxy {
    fn default() -> Self {
        Self {
            endpoints: Mutex::default(),
            made: places(PROXIED_OUT),
            taken: Semaphore::new(PROXIED_IN as usize),
            from_gateway: places(GATEWAY_CONNECTIONS),
            from_links: places(LINK_CONNECTIONS),
        }
    }
}

/// A connection to a target, with what a call to an agent holds.
struct Connected {
    socket: Box<dyn Duplex>,
    /// A port of the container has none.
    endpoint: Option<Arc<Endpoint>>,
    /// The shares of the replica's limit and of the container's.
    permits: [Option<OwnedSemaphorePermit>; 2],
    call: Option<InFlight>,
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
        let Ok(Connected {
            socket,
            endpoint,
            permits: [own, _shared],
            call,
        }) = connected
        else {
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
            match endpoint.as_ref().and_then(|endpoint| endpoint.lease.as_ref()) {
                Some(lease) => lease.ended().await,
                None => pending().await,
            }
        };
        let abandoned = stream.abandoned();
        let carried = async {
            if let Some(endpoint) = endpoint.as_ref().filter(|_| via.is_lasting()) {
                let _own = own;
                drop(call);
                return lasting::carry(stream, target, endpoint).await;
            }
            let place = Some((own, call));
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
            () = abandoned, if via == Via::Gateway || via.is_lasting() => Ok(()),
        }
    }

    async fn connect(&self, target: ProxyTarget, via: Via) -> Result<Connected, ProxyError> {
        let (placement, epoch, port) = match target {
            ProxyTarget::Port(port) => {
                return Ok(Connected {
                    // A port of the container belongs to no agent, so it has no gate.
                    socket: Box::new(to_port(port).await?),
                    endpoint: None,
                    permits: [None, None],
                    call: None,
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
        // Raw connections may be idle for days, and must leave room for HTTP.
        if via == Via::Tcp && self.from_gateway.available_permits() <= GATEWAY_CONNECTIONS as usize / 4 {
            return Err(ProxyError::Full(
                "the container has too many connections from the gateway".into(),
            ));
        }
        let shared = match via {
            Via::Gateway | Via::Tcp => Some(place(
                &self.from_gateway,
                "the container has",
                GATEWAY_CONNECTIONS,
            )?),
            Via::Link => Some(place(&self.from_links, "the container has", LINK_CONNECTIONS)?),
            Via::Api | Via::Agent => None,
        };
        let permits = [Some(endpoint.admit(via)?), shared];
        let source = if via.is_lasting() {
            Source::Container
        } else {
            Source::Loopback
        };
        let socket = self.dial(&endpoint, port, source).await.inspect_err(|_| {
            if matches!(via, Via::Gateway | Via::Tcp) {
                endpoint.refused.notify_one();
            }
        })?;
        let socket: Box<dyn Duplex> = match socket {
            Either::Left(tcp) if via.is_lasting() => {
                let relayed =
                    RelayedTcp::new(tcp).map_err(|error| ProxyError::Unreachable(error.to_string()))?;
                Box::new(endpoint.gate.hold(relayed))
            }
            socket => Box::new(endpoint.gate.hold(socket)),
        };
        Ok(Connected {
            socket,
            endpoint: Some(endpoint),
            permits,
            call: Some(call),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use tokio::sync::watch;

    use super::*;
    use crate::{agents::inputs::InputFiles, files::sync::Gate, ports::ownership::Ownership};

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
            Endpoint::new(&files, (None, Ownership::default()), told, None, Gate::default()),
        );
        assert!(!reached(0).await && !reached(7).await);
        epoch.send_replace(7);
        assert!(reached(7).await && !reached(6).await && !reached(8).await);
    }
}
