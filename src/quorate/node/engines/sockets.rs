//! Relays connections to an engine's Unix socket, which exists on one manager's machine but may be needed by another manager.
//!
//! A connection of this kind starts by identifying the engine. If the state shows that the socket is on the receiving manager, that
//! manager opens it, confirms, and relays bytes until either end closes.
//!
//! A runner's socket is reached by a stream into its container, through whichever manager holds its session.

use std::{fmt, io, sync::Arc, time::Duration};

use futures::{FutureExt as _, future::BoxFuture};
use tokio::{
    io::copy_bidirectional,
    net::UnixStream,
    time::{Instant, sleep, timeout},
};

use crate::{
    consensus::Consensus,
    engine::{self, Relay},
    model::{ContainerId, ContainerState, EngineId, EngineUrl, ManagerId, StreamService, error_chain},
    peers::{self, BoxedStream, ConnectionKind, Peers},
    session::{OpenError, Streams},
    wire,
};

/// How long the first frame of either side may take.
const FIRST: Duration = Duration::from_secs(2);

/// How often a connection is looked at for whether it may still be there.
const LOOK: Duration = Duration::from_secs(5);

/// How long a call waits for a runner that is moving to another manager, and the time between its attempts.
const RECONNECT: Duration = Duration::from_secs(3);
const RETRY: Duration = Duration::from_millis(200);

/// The longest first frame, in bytes.
const MAX_FIRST: usize = 1024;

/// Lends this machine's sockets to other managers, and borrows theirs.
pub(in crate::node) struct EngineSockets {
    consensus: Consensus,
    peers: Peers,
    streams: Arc<Streams>,
}

impl fmt::Debug for EngineSockets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EngineSockets").finish_non_exhaustive()
    }
}

impl EngineSockets {
    /// From here on other managers reach the sockets of this machine, for as long as the result lives.
    pub fn start(peers: Peers, consensus: Consensus, streams: Arc<Streams>) -> Arc<Self> {
        let sockets = Arc::new(Self {
            consensus,
            peers,
            streams,
        });
        sockets.peers.take(ConnectionKind::ENGINES, &sockets, Self::lend);
        sockets
    }

    async fn lend(self: Arc<Self>, from: ManagerId, mut stream: BoxedStream) {
        let asked = timeout(FIRST, wire::read_frame(&mut stream, MAX_FIRST)).await;
        let Ok(Ok(Some(engine))) = asked else { return };
        let opened = self.dial(engine).await;
        let answer = opened.as_ref().map(drop).map_err(ToString::to_string);
        let answered = wire::write_frame(&mut stream, &answer, MAX_FIRST).await;
        if let (Ok(()), Ok(mut socket)) = (answered, opened) {
            tokio::select! {
                // Either end may break off.
                _ = copy_bidirectional(&mut stream, &mut socket) => {}
                () = self.until_over(from, engine) => {}
            }
        }
    }

    /// Waits until that manager is no member any more, or the engine is none of the cluster's. Who rules an engine rules its
    /// machine, and a connection may last.
    async fn until_over(&self, from: ManagerId, engine: EngineId) {
        while self.peers.others().contains_key(&from) && self.consensus.objects().engine(engine).is_some() {
            sleep(LOOK).await;
        }
    }

    async fn dial(&self, engine: EngineId) -> io::Result<UnixStream> {
        let me = self.consensus.id();
        let known = self.consensus.objects().engine(engine).cloned();
        let ours = known.filter(|known| known.manager == Some(me));
        match ours.as_ref().map(|known| &known.url) {
            Some(EngineUrl::Unix(path)) => UnixStream::connect(path).await,
            _ => Err(io::Error::other(format!(
                "engine {engine} has no Unix socket on that manager"
            ))),
        }
    }
}

impl Relay for EngineSockets {
    fn open(
        &self,
        manager: ManagerId,
        engine: EngineId,
    ) -> BoxFuture<'static, io::Result<Box<dyn engine::Stream>>> {
        let peers = self.peers.clone();
        async move {
            let others = peers.others();
            let gone = || {
                io::Error::other(
                    "the manager that has the engine's socket is no longer a member of this cluster",
                )
            };
            let member = others.get(&manager).ok_or_else(gone)?;
            let mut stream = peers.connect(ConnectionKind::ENGINES, manager, member).await?;
            let asked = wire::write_frame(&mut stream, &engine, MAX_FIRST).await;
            asked.map_err(peers::io_error)?;
            let answer = timeout(FIRST, wire::read_frame(&mut stream, MAX_FIRST)).await?;
            match answer.map_err(peers::io_error)? {
                Some(Ok(())) => Ok(Box::new(stream) as Box<dyn engine::Stream>),
                Some(Err(why)) => Err(io::Error::other::<String>(why)),
                None => Err(io::ErrorKind::UnexpectedEof.into()),
            }
        }
        .boxed()
    }

    fn open_at_runner(&self, runner: ContainerId) -> BoxFuture<'static, io::Result<Box<dyn engine::Stream>>> {
        let (consensus, streams) = (self.consensus.clone(), self.streams.clone());
        async move {
            let began = Instant::now();
            loop {
                let state = consensus.objects().container(runner).map(|one| one.state);
                let is_ready = state.ok_or(io::ErrorKind::NotFound)? == ContainerState::Ready;
                match streams.open(runner, StreamService::Engine).await {
                    Ok(stream) => return Ok(Box::new(stream) as Box<dyn engine::Stream>),
                    Err(OpenError::Refused(why)) if is_ready => {
                        return Err(io::Error::new(io::ErrorKind::ConnectionRefused, why));
                    }
                    Err(_) if is_ready && began.elapsed() < RECONNECT => sleep(RETRY).await,
                    Err(error) => return Err(io::Error::other(error_chain(&error))),
                }
            }
        }
        .boxed()
    }
}
