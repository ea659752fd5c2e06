//! How this manager reaches engines. None of it is in the replicated state: keys are files of each manager.

use std::{fmt, io, path::PathBuf, sync::Arc};

use futures::future::BoxFuture;
use tokio::sync::Semaphore;

use super::{
    call_limits::Calls,
    error::NotSent,
    transport::{ReceivedBytes, Stream},
};
use crate::{
    adoption::pending_proofs::PendingProofs,
    destinations::Destinations,
    last_poll::Note,
    model::{ContainerId, Engine, EngineId, EngineUrl, ManagerId},
};

/// Runners that are looked for at a time in the containers of engines.
const PROOFS: usize = 16;

/// Opens the Unix sockets of engines on the machines of other managers and of runners.
pub trait Relay: fmt::Debug + Send + Sync {
    /// Opens the socket of an engine through the manager that has it.
    fn open(&self, manager: ManagerId, engine: EngineId) -> BoxFuture<'static, io::Result<Box<dyn Stream>>>;

    /// Opens the socket that a runner offers. The error's kind is `NotFound` if the runner was removed, and `ConnectionRefused` if
    /// it cannot open the socket.
    fn open_at_runner(&self, _runner: ContainerId) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }
}

/// How this manager reaches engines.
#[derive(Debug, Clone)]
pub struct EngineAccess {
    certificates: Arc<PathBuf>,
    destinations: Destinations,
    /// The directory in which it is noted that an engine is looked at, and the number of this process in there.
    looks: Option<(Arc<PathBuf>, u64)>,
    /// Which manager this is, and the way through the others.
    relay: Option<(ManagerId, Arc<dyn Relay>)>,
    pub(crate) calls: Arc<Calls>,
    pub(crate) proofs: Arc<Semaphore>,
    pub(crate) pending_proofs: Arc<PendingProofs>,
}

impl EngineAccess {
    /// To where `destinations` allows, with the keys of each engine that needs some in `certificates`, in a directory
    /// of the engine's name.
    pub fn new(certificates: PathBuf, destinations: Destinations) -> Self {
        Self {
            certificates: Arc::new(certificates),
            destinations,
            looks: None,
            relay: None,
            calls: Arc::default(),
            proofs: Arc::new(Semaphore::new(PROOFS)),
            pending_proofs: Arc::default(),
        }
    }

    /// Anywhere without keys, for a test.
    #[cfg(any(test, feature = "test-util"))]
    pub fn anywhere() -> Self {
        Self::new("/nowhere".into(), Destinations::own())
    }

    /// Notes in `dir`, which must be there, which engines are looked at, and leaves one alone at which this manager ended.
    #[must_use]
    pub fn noting_looks(mut self, dir: PathBuf) -> Self {
        self.looks = Some((Arc::new(dir), rand::random()));
        self
    }

    /// As manager `me`, which reaches the sockets of others through `relay`. Without that every socket is one of its own.
    #[must_use]
    pub fn through(mut self, me: ManagerId, relay: Arc<dyn Relay>) -> Self {
        self.relay = Some((me, relay));
        self
    }

    /// How one engine is reached.
    pub fn to(&self, engine: &Engine) -> Endpoint {
        let elsewhere = self.relay.as_ref().and_then(|(me, relay)| {
            let other = engine.manager.filter(|manager| manager != me);
            Some(SocketElsewhere {
                owner: engine
                    .runner
                    .map(SocketOwner::Runner)
                    .or(other.map(SocketOwner::Manager))?,
                engine: engine.id,
                relay: relay.clone(),
            })
        });
        Endpoint {
            own_id: engine.own_id.clone(),
            destinations: self.destinations.clone(),
            look: self.looks.as_ref().map(|(dir, process)| Note {
                file: dir.join(engine.id.to_string()),
                process: *process,
            }),
            elsewhere,
            ..Endpoint::new(engine.url.clone(), self.certificates.join(engine.name.as_str()))
        }
    }
}

/// The process on whose machine a socket is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SocketOwner {
    Manager(ManagerId),
    Runner(ContainerId),
}

/// An engine's Unix socket on the machine of another manager or of a runner.
#[derive(Debug, Clone)]
pub(crate) struct SocketElsewhere {
    owner: SocketOwner,
    engine: EngineId,
    relay: Arc<dyn Relay>,
}

impl SocketElsewhere {
    pub(crate) async fn open(&self) -> Result<Box<dyn Stream>, NotSent> {
        match self.owner {
            SocketOwner::Manager(manager) => {
                let opened = self.relay.open(manager, self.engine).await;
                opened.map_err(|source| NotSent::Elsewhere { manager, source })
            }
            SocketOwner::Runner(runner) => {
                let opened = self.relay.open_at_runner(runner).await;
                opened.map_err(|source| match source.kind() {
                    io::ErrorKind::NotFound => NotSent::RunnerRemoved,
                    io::ErrorKind::ConnectionRefused => NotSent::RunnerSocket(source),
                    _ => NotSent::RunnerOffline(source),
                })
            }
        }
    }
}

impl PartialEq for SocketElsewhere {
    fn eq(&self, other: &Self) -> bool {
        (self.owner, self.engine) == (other.owner, other.engine)
    }
}

impl Eq for SocketElsewhere {}

/// Which engine is meant, where it is, and where its keys are.
#[derive(Debug, Clone)]
pub struct Endpoint {
    /// Where its API is.
    pub url: EngineUrl,
    /// The directory with its `ca.pem`, `cert.pem` and `key.pem`; may be missing where `url` needs none.
    pub certificates: PathBuf,
    /// The engine's own id, once it is known: another one that answers there is not asked for anything.
    pub own_id: Option<String>,
    pub(crate) destinations: Destinations,
    /// Where it is noted that it is looked at.
    pub(crate) look: Option<Note>,
    /// What has come from it, where that has a bound.
    pub(crate) heard: Option<ReceivedBytes>,
    pub(crate) elsewhere: Option<SocketElsewhere>,
}

impl Endpoint {
    /// Whichever engine answers there, for a program that asks for itself.
    pub fn new(url: EngineUrl, certificates: PathBuf) -> Self {
        Self {
            url,
            certificates,
            own_id: None,
            destinations: Destinations::own(),
            look: None,
            heard: None,
            elsewhere: None,
        }
    }

    /// The runner that offers this engine.
    pub(crate) fn runner(&self) -> Option<ContainerId> {
        match self.elsewhere.as_ref()?.owner {
            SocketOwner::Runner(runner) => Some(runner),
            SocketOwner::Manager(_) => None,
        }
    }
}

/// All of one manager have the same destinations.
impl PartialEq for Endpoint {
    fn eq(&self, other: &Self) -> bool {
        (&self.url, &self.certificates, &self.own_id, &self.elsewhere)
            == (&other.url, &other.certificates, &other.own_id, &other.elsewhere)
    }
}

impl Eq for Endpoint {}
