//! Starts the gateway, and keeps the operator's certificate for it up to date.

use std::{sync::Arc, time::Duration};

use tokio::{net::TcpListener, time::sleep};
use tracing::{info, warn};

use super::{NodeError, base::Base};
use crate::{
    config::GatewayConfig,
    gateway::{self, Traffic},
    model::GatewayAddress,
    security::CertificateFiles,
    task::run_blocking,
};

const RELOAD_EVERY: Duration = Duration::from_secs(5);

/// The gateway's bound port, and the operator's certificate if there is one.
pub(super) struct GatewayPort {
    pub listener: TcpListener,
    pub address: GatewayAddress,
    pub certificate: Option<Arc<CertificateFiles>>,
}

/// Reads the certificate that the configuration names.
pub(super) fn certificate(config: &GatewayConfig) -> Result<Option<Arc<CertificateFiles>>, NodeError> {
    let files = config.cert_file.clone().zip(config.key_file.clone());
    let loaded = files.map(|(certificate, key)| CertificateFiles::load(certificate, key));
    loaded.transpose().map_err(NodeError::GatewayCertificate)
}

impl Base {
    /// Serves the gateway until the shutdown.
    pub fn serve_gateway(
        &self,
        port: GatewayPort,
        traffic: Arc<Traffic>,
    ) -> Result<impl Future<Output = ()> + use<>, NodeError> {
        let config = &self.config.gateway;
        let tls = match &port.certificate {
            _ if config.plain => None,
            Some(files) => Some(files.server()?),
            None => Some(self.credentials.api_server()?),
        };
        info!(url = %port.address.url(), "the gateway is listening");
        let settings = gateway::Settings {
            address: port.address,
            trusted_proxies: config.trusted_proxies.clone(),
            max_connections: self.bounds.gateway,
            max_per_client: config.max_per_client as usize,
            max_rate: config.max_rate,
            wait: config.wait,
        };
        let deps = gateway::Deps {
            consensus: self.consensus.clone(),
            streams: self.local.streams.clone(),
            hub: self.hub.clone(),
            peers: self.peers.clone(),
            keyring: self.identity.keyring.clone(),
            traffic,
        };
        let served = gateway::serve(port.listener, tls, settings, deps, self.shutdown.child_token());
        let served = served.map_err(NodeError::Gateway)?;
        let reloaded = self
            .shutdown
            .clone()
            .run_until_cancelled_owned(reload(port.certificate));
        Ok(async move { tokio::join!(served, reloaded).0 })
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
