//! The gateway of a local cluster: plain HTTP on loopback, where every agent may be public.

use std::{io, net::TcpListener, time::Duration};

use super::{data_dir::DataDir, ready::client};
use crate::{
    client::{ClientError, Condition},
    config::{Address, GatewayConfig},
    model::GatewayPolicy,
};

/// The distance from a manager's API port. The dashboard's port lies between them.
const PORT_OFFSET: u16 = 4;

/// The gateway of the manager with this API port. If its usual port is in use, it takes any free one.
pub(super) fn config(host: &str, api_port: u16) -> GatewayConfig {
    let port = api_port
        .checked_add(PORT_OFFSET)
        .filter(|port| TcpListener::bind((host, *port)).is_ok());
    GatewayConfig {
        listen: Some(Address::new(host, port.unwrap_or(0))),
        domain: Some("localhost".into()),
        plain: true,
        ..GatewayConfig::default()
    }
}

/// Allows all agents to be public unless a policy was set before, and prints the gateway's URL.
pub(super) async fn open(dir: &DataDir) -> io::Result<()> {
    let client = client(dir, dir.endpoints(), Duration::from_secs(5))?;
    let public = vec!["*".parse().map_err(io::Error::other)?];
    let opened = async {
        let gateway = client.gateway().await?;
        if gateway.version == 0 {
            client
                .set_gateway_policy(
                    &GatewayPolicy {
                        public,
                        ..GatewayPolicy::default()
                    },
                    Condition::Any,
                )
                .await?;
        }
        Ok::<_, ClientError>(gateway.listeners.into_iter().next())
    };
    match opened.await {
        Ok(Some(listener)) => say!(
            "gateway: {}; publish an agent there with `quorate deploy --expose http`",
            listener.url
        ),
        Ok(None) => {}
        Err(error) => say!("cannot set the gateway's policy, so exposed agents need a token: {error}"),
    }
    Ok(())
}
