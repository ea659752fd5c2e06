//! The parts of a manager that stand on its [`Base`], each started as the configuration says.

use std::{io, sync::Arc};

use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use super::{NodeError, access::first_tokens, base::Base, liveness, peer_port};
use crate::{
    api,
    cache::{self, Cache},
    command::LocateResult,
    config::{Address, ApiConfig},
    control::{self, Controller},
    engine::ProofError,
    session::{self, SessionServer},
};

impl Base {
    /// Answers other managers until `end`.
    pub fn serve_peers(
        &self,
        listener: TcpListener,
        end: CancellationToken,
    ) -> Result<impl Future<Output = ()> + use<>, NodeError> {
        let tls = self.credentials.peer_server(&self.pins)?;
        Ok(peer_port::accept(
            listener,
            tls,
            self.bounds.peers,
            self.peers.clone(),
            end,
        ))
    }

    /// Says where the first tokens of a cluster that this manager founds are, once it is there.
    pub fn announce_tokens(&mut self) -> impl Future<Output = ()> + use<> {
        let tokens = self.identity.tokens.take();
        first_tokens::announce(tokens, self.consensus.clone(), self.shutdown.clone())
    }

    /// Tells whoever configured windows that this cluster does not go by.
    pub fn compare_windows(&self) -> impl Future<Output = ()> + use<> {
        let configured = self.config.liveness.clone();
        liveness::compare(configured, self.consensus.clone(), self.shutdown.clone())
    }

    /// Makes scheduled backups while this manager leads.
    pub fn schedule_backups(&self) -> impl Future<Output = ()> + use<> {
        let scheduler = crate::backups::Scheduler {
            consensus: self.consensus.clone(),
            keyring: self.identity.keyring.clone(),
            blobs: self.blobs.clone(),
            settings: self.settings.clone(),
        };
        let running = self.shutdown.clone().run_until_cancelled_owned(scheduler.run());
        running.map(drop)
    }

    /// The control loops, which run while this manager leads.
    pub fn start_loops(&self) -> Controller {
        let deps = control::Deps {
            table: self.liveness.clone(),
            forget_stopped: self.config.liveness.forget_stopped,
            engines: self.engines.clone(),
            trips: self.local.engines.clone(),
            scanning: control::Scanning::new(self.prober.clone(), self.settings.clone()),
            adopter: None,
            settings: self.settings.clone(),
            unseal: self.unseal(),
            read_bundle: self.read_bundle(),
        };
        let (adopter, shutdown) = (self.follow_adoption(), self.shutdown.child_token());
        Controller::start_with_adopter(self.consensus.clone(), deps, adopter, shutdown)
    }

    fn read_bundle(&self) -> control::ReadBundle {
        let blobs = self.blobs.clone();
        control::ReadBundle(Arc::new(move |parts| {
            let blobs = blobs.clone();
            let opened = async move { blobs.read_parts(parts, 0).await.map_err(io::Error::other) };
            stream::once(opened).try_flatten().boxed()
        }))
    }

    fn unseal(&self) -> control::Unseal {
        let (keyring, consensus) = (self.identity.keyring.clone(), self.consensus.clone());
        control::Unseal(Arc::new(move |name| {
            let value = keyring
                .unseal(name, &consensus.objects().secret(name)?.sealed)
                .ok()?;
            Some(str::from_utf8(&value).ok()?.to_owned().into())
        }))
    }

    /// Looks through engines for runners that say where they are.
    fn find_runner(&self) -> session::FindRunner {
        let (engines, consensus) = (self.engines.clone(), self.consensus.clone());
        Arc::new(move |place, proof| {
            let known = consensus.objects().engine(place.engine).cloned();
            let engines = engines.clone();
            let asking = async move {
                let Some(engine) = known else {
                    return LocateResult::Unknown("the container's engine is no longer watched".into());
                };
                let endpoint = engines.to(&engine);
                match engines.prove(&endpoint, &place.container, &proof).await {
                    Ok(()) => LocateResult::There,
                    Err(error @ ProofError::Missing(_)) => LocateResult::Missing(error.to_string()),
                    Err(error @ ProofError::Unknown(_)) => LocateResult::Unknown(error.to_string()),
                }
            };
            asking.boxed()
        })
    }

    /// Runners' sessions.
    pub fn serve_sessions(&self, listeners: Vec<TcpListener>) -> Result<SessionServer, NodeError> {
        let counting = self.liveness.clone();
        let deps = session::Deps {
            consensus: self.consensus.clone(),
            peers: self.peers.clone(),
            count: Arc::new(move |digest| counting.count(digest)),
            find_runner: self.find_runner(),
            keyring: self.identity.keyring.clone(),
            tls: self.credentials.session_server(&self.pins)?,
            samples: self.local.samples.clone(),
            roster: self.local.roster.clone(),
            blobs: self.blobs.clone(),
            hub: self.hub.clone(),
            streams: self.local.streams.clone(),
            connections: self.bounds.sessions,
            telemetry: self.telemetry.runners.subscribe(),
        };
        Ok(SessionServer::start(listeners, deps, self.shutdown.child_token()))
    }

    /// Redis, if there is to be one.
    pub fn start_cache(&self) -> Result<Option<Cache>, NodeError> {
        let config = &self.config.redis;
        let Some(url) = &config.url else {
            return Ok(None);
        };
        let settings = cache::Settings {
            url: url.expose().to_owned(),
            ca_file: config.ca_file.clone(),
            prefix: config.prefix.clone(),
            sweep: config.sweep,
            read_timeout: config.read_timeout,
        };
        let (consensus, shapes) = (self.consensus.clone(), Arc::new(api::ApiShapes));
        let cache = Cache::start(settings, consensus, shapes, self.shutdown.child_token())?;
        Ok(Some(cache))
    }

    /// The HTTP API, until the shutdown.
    pub fn serve_api(
        &self,
        listener: TcpListener,
        metrics: api::RenderMetrics,
        cache: Option<&Cache>,
        gateway: api::GatewayStatus,
    ) -> Result<impl Future<Output = ()> + use<>, NodeError> {
        let transport = if self.config.api.plain {
            // By its advertised name it is reached through a tunnel, or another program on this machine.
            let [port, ..] = self.config.ports();
            let advertised = port.told().map(Address::host);
            api::Transport::Plain(api::Hosts::new(advertised))
        } else {
            api::Transport::Tls(self.credentials.api_server()?)
        };
        let (samples, consensus) = (self.local.samples.clone(), self.consensus.clone());
        let shown = move || {
            let state = Arc::clone(&consensus.objects());
            samples.render(|id| state.container(id).map(|known| known.name.clone()))
        };
        let deps = api::Deps {
            consensus: self.consensus.clone(),
            keyring: self.identity.keyring.clone(),
            credentials: self.credentials.clone(),
            prober: self.prober.clone(),
            engines: self.engines.clone(),
            metrics: Arc::new(move || metrics() + &shown()),
            peer_queries: self.local.clone(),
            peers: self.peers.clone(),
            streams: self.local.streams.clone(),
            blobs: self.blobs.clone(),
            hub: self.hub.clone(),
            cache: cache.map(Cache::reader),
            health_grace: self.config.api.health_grace,
        };
        let limits = limits(&self.config.api, self.bounds.api);
        let end = self.shutdown.child_token();
        Ok(api::serve_with_gateway(
            listener,
            transport,
            limits,
            deps,
            gateway,
            self.verifier.clone(),
            end,
        ))
    }
}

fn limits(config: &ApiConfig, connections: usize) -> api::Limits {
    api::Limits {
        // A body that arrives in its time must not be taken for silence.
        idle: api::Limits::default().idle.max(config.request_timeout),
        connections,
        rate: config.max_rate,
        body: usize::try_from(config.max_body.0).unwrap_or(usize::MAX),
        request: config.request_timeout,
        ..api::Limits::default()
    }
}
