//! Runs the gateway as the effective settings say, and keeps the operator's certificate for it up to date.
//!
//! A port in the manager's own configuration is bound at the start, which fails if it cannot be. A port in the cluster's settings
//! is retried instead, and reported as a problem meanwhile.

mod agreement;
mod port;

use std::{sync::Arc, time::Duration};

use futures::future::{OptionFuture, join};
use metrics::gauge;
use rustls::server::ResolvesServerCert;
use tokio::{net::TcpListener, sync::watch, time::sleep};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use self::port::{Binding, Port};
use super::{NodeError, base::Base};
use crate::{
    api::GatewayStatus,
    config::{GatewayConfig, ManagerConfig},
    gateway::{self, Listening, Protocols, Server},
    model::ManagerId,
    security::CertificateFiles,
    task::run_blocking,
    telemetry::GATEWAY_PROBLEMS,
};

const RELOAD_EVERY: Duration = Duration::from_secs(5);

/// The time between two attempts to bind a port.
const RETRY: Duration = Duration::from_secs(1);

/// The ports and the certificate that the manager's own configuration names.
pub(super) struct GatewayPorts {
    pub listener: Option<TcpListener>,
    pub http_listener: Option<TcpListener>,
    pub certificate: Option<Arc<CertificateFiles>>,
}

/// Reads the certificate that the configuration names.
pub(super) fn certificate(config: &GatewayConfig) -> Result<Option<Arc<CertificateFiles>>, NodeError> {
    let files = config.cert_file.clone().zip(config.key_file.clone());
    let loaded = files.map(|(certificate, key)| CertificateFiles::load(certificate, key));
    loaded.transpose().map_err(NodeError::GatewayCertificate)
}

impl Base {
    /// Starts the gateway if the settings have one. The future follows the settings, and ends when the gateway has stopped after
    /// the shutdown.
    pub async fn start_gateway(
        &self,
        ports: GatewayPorts,
    ) -> (GatewayStatus, impl Future<Output = ()> + use<>) {
        let status = GatewayStatus::default();
        let (found, disagreeing) = watch::channel(Vec::new());
        let compared = agreement::compare(self.peers.clone(), self.settings.clone(), found);
        let mut supervisor = Supervisor {
            deps: gateway::Deps {
                consensus: self.consensus.clone(),
                streams: self.local.streams.clone(),
                hub: self.hub.clone(),
                peers: self.peers.clone(),
                keyring: self.identity.keyring.clone(),
                traffic: status.traffic.clone(),
                export: self.telemetry.calls.clone(),
                verifier: self.verifier.clone(),
            },
            fallback: match &ports.certificate {
                Some(files) => files.clone() as Arc<dyn ResolvesServerCert>,
                None => self.credentials.clone(),
            },
            room: self.bounds.gateway,
            wanted_connections: None,
            disagreeing,
            shutdown: self.shutdown.clone(),
            listening: status.listening.clone(),
            server: None,
            tcp_problem: None,
            main: Port::new("gateway.listen", ports.listener),
            http: Port::new("gateway.http_listen", ports.http_listener),
        };
        let mut settings = self.settings.clone();
        let config = Arc::clone(&settings.borrow_and_update());
        supervisor.apply(&config).await;
        let periodic = join(reload(ports.certificate), compared);
        let periodic = self.shutdown.clone().run_until_cancelled_owned(periodic);
        (status, async move {
            tokio::join!(supervisor.run(settings), periodic).0
        })
    }
}

struct Supervisor {
    deps: gateway::Deps,
    fallback: Arc<dyn ResolvesServerCert>,
    /// The connections for which the manager has open files and memory.
    room: usize,
    /// `gateway.max_connections` as it was last applied, if the gateway was on.
    wanted_connections: Option<usize>,
    /// The managers that would not order this gateway's certificates.
    disagreeing: watch::Receiver<Vec<ManagerId>>,
    shutdown: CancellationToken,
    listening: Arc<arc_swap::ArcSwap<Listening>>,
    /// It is started when the gateway is first turned on.
    server: Option<Server>,
    tcp_problem: Option<watch::Receiver<Option<String>>>,
    main: Port,
    http: Port,
}

impl Supervisor {
    async fn run(mut self, mut settings: watch::Receiver<Arc<ManagerConfig>>) {
        let (shutdown, streams) = (self.shutdown.clone(), self.deps.streams.clone());
        let mut disagreeing = self.disagreeing.clone();
        let following = async {
            loop {
                let has_problems = !self.listening.load().problems.is_empty();
                let tcp_changed = OptionFuture::from(self.tcp_problem.as_mut().map(watch::Receiver::changed));
                tokio::select! {
                    Ok(()) = settings.changed() => {}
                    Ok(()) = disagreeing.changed() => {}
                    Some(Ok(())) = tcp_changed => {}
                    () = sleep(RETRY), if has_problems => {}
                    else => return,
                }
                // The drain closes the listeners, and must not get new ones.
                if streams.is_draining() {
                    return;
                }
                let config = Arc::clone(&settings.borrow_and_update());
                self.apply(&config).await;
            }
        };
        shutdown.run_until_cancelled(following).await;
        if let Some(server) = self.server.take() {
            server.stopped().await;
        }
    }

    /// Brings the listeners in line with a configuration, and publishes the result.
    async fn apply(&mut self, config: &ManagerConfig) {
        let connections = self.connections(config);
        let main = config.gateway.listen.clone().map(|address| Binding {
            address,
            protocols: match config.gateway.plain {
                true => Protocols::Plain,
                false => Protocols::Tls {
                    http2: config.gateway.http2,
                },
            },
            connections,
        });
        let http = config.gateway.http_listen.clone().filter(|_| main.is_some());
        let http = http.map(|address| Binding {
            address,
            protocols: Protocols::Plain,
            connections: (connections / 8).clamp(4, 256),
        });
        self.warn_of_room(config);
        let mut problems = Vec::from_iter(self.start_server(config).err());
        // The main listener never makes room: it stays until its replacement is open.
        self.http.make_room(http.as_ref(), main.as_ref());
        if let Some(server) = &self.server {
            let serve = |listener, to: &Binding| server.serve(listener, to.protocols, to.connections);
            problems.extend(self.main.follow(main, serve).await.err());
            let redirect = |listener, to: &Binding| server.redirect(listener, to.connections);
            problems.extend(self.http.follow(http, redirect).await.err());
        }
        let settings = self.main.open.as_ref().and_then(|open| {
            // This may be the previous listener, if the new one could not be opened.
            let mut actual = config.clone();
            actual.gateway.listen = Some(open.binding.address.clone());
            actual.gateway.plain = open.binding.protocols == Protocols::Plain;
            self.settings(&actual, open.port)
        });
        if let Some((server, settings)) = self.server.as_ref().zip(settings.clone()) {
            server.configure(settings);
        }
        problems.extend(self.disagreeing.borrow().iter().copied().map(agreement::describe));
        let tcp_problem = self.tcp_problem.as_ref().filter(|_| self.main.open.is_some());
        problems.extend(tcp_problem.and_then(|problem| problem.borrow().clone()));
        let gateway = &config.gateway;
        self.publish(Listening {
            address: settings.map(|settings| settings.address),
            acme: config.acme_hosts(),
            covers_custom_hosts: gateway.plain
                || gateway.cert_file.is_some()
                || config.acme.directory.is_some(),
            problems,
        });
    }

    /// Warns once for each value of `gateway.max_connections` that the manager has no room for.
    fn warn_of_room(&mut self, config: &ManagerConfig) {
        let wanted = config
            .gateway
            .listen
            .as_ref()
            .map(|_| config.gateway.max_connections as usize);
        if wanted != self.wanted_connections && wanted > Some(self.room) {
            warn!(
                connections = self.room,
                "the gateway accepts fewer connections than `gateway.max_connections`; a manager divides its open files and \
                 memory when it starts, so raise those limits or restart it"
            );
        }
        self.wanted_connections = wanted;
    }

    fn connections(&self, config: &ManagerConfig) -> usize {
        self.room.min(config.gateway.max_connections as usize)
    }

    fn settings(&self, config: &ManagerConfig, bound: u16) -> Option<gateway::Settings> {
        Some(gateway::Settings {
            address: config.gateway_address(bound)?,
            trusted_proxies: config.gateway.trusted_proxies.clone(),
            max_connections: self.connections(config),
            max_per_client: config.gateway.max_per_client as usize,
            max_rate: config.gateway.max_rate,
            wait: config.gateway.wait,
            uses_acme: config.acme_hosts().is_some(),
        })
    }

    fn start_server(&mut self, config: &ManagerConfig) -> Result<(), String> {
        let port = config.gateway.listen.as_ref().map_or(0, |address| address.port());
        let Some(settings) = self.settings(config, port).filter(|_| self.server.is_none()) else {
            return Ok(());
        };
        let started = Server::start(
            settings,
            self.deps.clone(),
            self.fallback.clone(),
            self.shutdown.child_token(),
        );
        self.server = Some(started.map_err(|error| format!("cannot start its threads: {error}"))?);
        self.tcp_problem = self.server.as_ref().map(Server::tcp_problem);
        Ok(())
    }

    fn publish(&self, listening: Listening) {
        let listening = Arc::new(listening);
        let previous = self.listening.swap(listening.clone());
        gauge!(GATEWAY_PROBLEMS).set(listening.problems.len() as f64);
        for problem in listening
            .problems
            .iter()
            .filter(|one| !previous.problems.contains(one))
        {
            warn!("the gateway {problem}");
        }
    }
}

async fn reload(files: Option<Arc<CertificateFiles>>) {
    let Some(files) = files else { return };
    loop {
        sleep(RELOAD_EVERY).await;
        let files = files.clone();
        match run_blocking(move || files.reload()).await {
            Ok(Ok(true)) => info!("the gateway uses a new certificate"),
            Ok(Err(error)) => {
                warn!(%error, "cannot reload the gateway's certificate; the previous one stays in use")
            }
            Ok(Ok(false)) | Err(_) => {}
        }
    }
}
