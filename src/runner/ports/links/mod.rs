//! A replica's links: loopback ports whose connections lead to other agents.
//!
//! ```text
//!  client ─> loopback port ─> this runner ─> manager ─> (manager) ─> the target's runner ─> server
//! ```
//!
//! Each connection is a stream of its own, and the manager chooses its target. So a move of the target resets it, and the next
//! one finds the new place. With `sync`, each runner holds what its own replica sends.

mod listeners;

use std::{collections::BTreeMap, ffi::OsString, future::pending, sync::Arc, time::Duration};

use futures::future::join_all;
use tokio::{
    sync::{Semaphore, mpsc, watch},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use self::listeners::{Accepted, Listeners, Member};
use crate::{
    agents::context::RunnerServices,
    files::sync::Gate,
    http::proxy::splice_lasting,
    liveness::lease::Lease,
    model::{
        AgentSpec, LINK_CONNECTIONS, MAX_PROXY_FRAME_BYTES, PlacementId, ProxyError, RunnerCall,
        text::sanitize,
    },
    process::handle::Launch,
    streams::proxy::{Duplex, REACH},
    task::spawn_boxed,
    wire::{self, streams::Stream},
};

const HOST: &str = "127.0.0.1";

/// How long a connection may take to deliver what its process wrote before it exited.
const LAST_BYTES: Duration = Duration::from_secs(30);

/// What the links of all replicas of a runner share.
pub(crate) struct LinkServices {
    listeners: Listeners,
    connections: Semaphore,
}

impl Default for LinkServices {
    fn default() -> Self {
        Self {
            listeners: Listeners::default(),
            connections: Semaphore::new(LINK_CONNECTIONS as usize),
        }
    }
}

/// The links of one process, in the order of its spec. They listen until this is dropped.
#[derive(Default)]
pub(crate) struct Links {
    members: Vec<(Arc<Member>, mpsc::Receiver<Accepted>)>,
    /// For each link whose last connection has failed, a clause for the replica's reason.
    pub problems: watch::Sender<BTreeMap<usize, String>>,
    variables: Vec<(String, String)>,
}

/// What the connections of one process share.
struct Carrier {
    services: Arc<RunnerServices>,
    placement: PlacementId,
    lease: Option<Lease>,
    exited: CancellationToken,
    connections: Semaphore,
    problems: watch::Sender<BTreeMap<usize, String>>,
}

impl Links {
    /// Opens the listeners. `ports` has those of a process that is reattached. Blocks.
    ///
    /// # Errors
    /// Why a port cannot be used, and what to do.
    pub(crate) fn open(
        services: &RunnerServices,
        spec: &AgentSpec,
        user: Option<u32>,
        ports: &[u16],
    ) -> Result<Self, String> {
        let mut links = Self::default();
        for (index, link) in spec.links.iter().enumerate() {
            let port = ports.get(index).copied().or(link.local_port);
            let listeners = &services.links.listeners;
            let joined = listeners.join(&services.firewall, (&spec.name, link), port, user);
            let (member, queue) = joined.map_err(|error| {
                let port = port.map_or_else(|| "a free port".into(), |port| format!("port {port}"));
                format!(
                    "its link to `{}` cannot listen on {port}: {error}; change or remove `local_port`",
                    link.agent
                )
            })?;
            let name = spec.link_name(link);
            links.variables.push((format!("{name}_HOST"), HOST.into()));
            links
                .variables
                .push((format!("{name}_PORT"), member.port().to_string()));
            links.members.push((member, queue));
        }
        Ok(links)
    }

    pub(crate) fn ports(&self) -> Vec<u16> {
        self.members.iter().map(|(member, _)| member.port()).collect()
    }

    /// Replaces each `${NAME_HOST}` and `${NAME_PORT}` of a link.
    pub(crate) fn expand(&self, text: &str) -> String {
        let replace =
            |text: String, (name, value): &(String, String)| text.replace(&format!("${{{name}}}"), value);
        self.variables.iter().fold(text.to_owned(), replace)
    }

    /// Sets the links' variables, and expands them in the others.
    pub(crate) fn configure(&self, launch: &mut Launch) {
        for (_, value) in launch.env.iter_mut().filter(|_| !self.variables.is_empty()) {
            if let Some(text) = value.to_str() {
                *value = self.expand(text).into();
            }
        }
        let variables = self.variables.iter();
        launch
            .env
            .extend(variables.map(|(name, value)| (name.clone(), OsString::from(value))));
    }

    /// Carries connections until the process has `exited`.
    pub(crate) fn serve(
        &mut self,
        services: Arc<RunnerServices>,
        (placement, lease): (PlacementId, Option<Lease>),
        gate: &Gate,
        exited: CancellationToken,
    ) -> impl Future<Output = ()> + use<> {
        let carrier = Arc::new(Carrier {
            services,
            placement,
            lease,
            exited: exited.clone(),
            connections: Semaphore::new(LINK_CONNECTIONS as usize * 3 / 4),
            problems: self.problems.clone(),
        });
        let served = self
            .members
            .drain(..)
            .enumerate()
            .map(|(index, (member, mut queue))| {
                member.gate.get_or_init(|| gate.clone());
                let carrier = carrier.clone();
                async move {
                    let carried = async {
                        while let Some(accepted) = queue.recv().await {
                            spawn_boxed(carrier.clone().carry(
                                index,
                                member.link.agent.to_string(),
                                accepted,
                            ));
                        }
                    };
                    tokio::join!(member.accept(), carried);
                }
            });
        let served = join_all(served);
        async move { drop(exited.run_until_cancelled(served).await) }
    }
}

impl Carrier {
    async fn connect(&self, index: usize) -> Result<Stream, String> {
        let placement = self.placement;
        let mut stream = self
            .services
            .uplink
            .open(&RunnerCall::Link { placement, index })
            .await?;
        stream.set_idle_limit(Duration::MAX);
        let answer = wire::read_frame::<Result<(), ProxyError>, _>(&mut stream, MAX_PROXY_FRAME_BYTES);
        match timeout(REACH, answer).await {
            Ok(Ok(Some(answer))) => answer
                .map(|()| stream)
                .map_err(|error| sanitize(&error.to_string(), 200)),
            _ => Err("the manager did not respond".into()),
        }
    }

    async fn carry(self: Arc<Self>, index: usize, target: String, (client, owners): Accepted) {
        // Processes that share a user cannot be told apart, so the output waits for the saves of them all.
        let gates = Vec::from_iter(owners.iter().filter_map(|one| one.upgrade()?.gate.get().cloned()));
        let permits = (
            self.connections.try_acquire(),
            self.services.links.connections.try_acquire(),
        );
        let connected = match permits {
            (Ok(_), Ok(_)) => self.connect(index).await,
            _ => Err("the replica or its container has too many connections".into()),
        };
        let problem = connected
            .as_ref()
            .err()
            .map(|why| format!("its link to `{target}` fails: {why}"));
        self.problems.send_if_modified(|problems| match problem {
            Some(problem) => problems.insert(index, problem.clone()) != Some(problem),
            None => problems.remove(&index).is_some(),
        });
        let Ok(stream) = connected else { return };
        let hold = |client: Box<dyn Duplex>, gate: &Gate| Box::new(gate.hold(client)) as Box<dyn Duplex>;
        let client = gates.iter().fold(Box::new(client) as Box<dyn Duplex>, hold);
        let fenced = async {
            match &self.lease {
                Some(lease) => lease.ended().await,
                None => pending().await,
            }
        };
        let abandoned = stream.abandoned();
        tokio::select! {
            biased;
            () = fenced => {}
            // The client learns of a failure from the reset.
            _ = splice_lasting(client, stream) => {}
            () = abandoned => {}
            () = async { self.exited.cancelled().await; sleep(LAST_BYTES).await } => {}
        }
    }
}
