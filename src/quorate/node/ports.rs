//! The ports of a manager, and the addresses at which others find them.

use std::{io, time::Duration};

use tokio::net::TcpListener;

use super::{
    NodeError,
    gateway::{self, GatewayPorts},
};
use crate::{
    config::{Address, GatewayConfig, ManagerConfig, Port, advertised},
    dns,
    model::PeerInfo,
    wire,
};

/// For how long a client of the API may take nothing of what is sent to it: somebody may have stopped a program that
/// watches. Connections that last longer have a bound of their own.
const UNDELIVERED: Duration = Duration::from_secs(75);

/// The ports, bound; nobody is answered yet.
pub(super) struct Ports {
    pub api: TcpListener,
    pub peers: TcpListener,
    /// The one that is advertised, and that of `adoption.listen`.
    pub sessions: Vec<TcpListener>,
    pub gateway: GatewayPorts,
    /// The addresses, as others are told them.
    pub info: PeerInfo,
    /// The hosts under which it is known, for its certificate.
    pub hosts: Vec<String>,
}

impl Ports {
    /// Binds all of them.
    ///
    /// # Errors
    /// `Listen` when one is taken, or its address is not of this machine.
    pub async fn bind<'a>(config: &'a ManagerConfig) -> Result<Self, NodeError> {
        let [api, peers, sessions] = config.ports();
        for doubt in [api, peers, sessions].iter().filter_map(Port::doubt) {
            tracing::warn!("{doubt}");
        }
        let gateway = bind_gateway(&config.gateway).await?;
        let open = |port: Port<'a>, what| listen(port.listen, port.told(), what, port.listen_key);
        let (api, api_at) = open(api, "the API").await?;
        let (peers, peers_at) = open(peers, "other managers").await?;
        let (sessions, sessions_at) = open(sessions, "runners").await?;
        let mut sessions = vec![sessions];
        if let Some(address) = &config.adoption.listen {
            sessions.push(
                listen(address, None, "runners in containers", "adoption.listen")
                    .await?
                    .0,
            );
        }
        Ok(Self {
            api,
            peers,
            sessions,
            gateway,
            info: PeerInfo {
                peer: peers_at.to_string(),
                api: api_at.to_string(),
                session: sessions_at.to_string(),
            },
            hosts: config.hosts(),
        })
    }
}

async fn bind_gateway(config: &GatewayConfig) -> Result<GatewayPorts, NodeError> {
    let mut ports = GatewayPorts {
        certificate: gateway::certificate(config)?,
        listener: None,
        http_listener: None,
    };
    if let Some(address) = &config.listen {
        ports.listener = Some(listen(address, None, "the gateway", "gateway.listen").await?.0);
    }
    if let Some(address) = &config.http_listen {
        ports.http_listener = Some(
            listen(address, None, "the gateway", "gateway.http_listen")
                .await?
                .0,
        );
    }
    Ok(ports)
}

pub(super) async fn bind(address: &Address) -> io::Result<TcpListener> {
    let listener = dns::bind(address.host(), address.port()).await?;
    wire::give_up_after(&listener, UNDELIVERED)?;
    Ok(listener)
}

async fn listen(
    address: &Address,
    advertise: Option<&Address>,
    what: &'static str,
    key: &'static str,
) -> Result<(TcpListener, Address), NodeError> {
    let refused = |source| NodeError::Listen {
        address: address.to_string(),
        what,
        key,
        source,
    };
    let listener = bind(address).await.map_err(refused)?;
    let bound = listener.local_addr().map_err(refused)?.port();
    Ok((listener, advertised(address, advertise, bound)))
}
