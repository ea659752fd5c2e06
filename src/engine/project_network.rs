//! The network of a project on its engine, and the fixed addresses of its services.
//!
//! The engine assigns addresses from the upper half of the subnet. The lower half has the gateway, and then the fixed addresses.

use std::net::Ipv4Addr;

use bollard::{
    models::{
        EndpointIpamConfig, EndpointSettings, Ipam, IpamConfig, NetworkConnectRequest, NetworkCreateRequest,
    },
    query_parameters::InspectNetworkOptions,
};
use tokio::sync::Mutex;

use super::{
    connection::{error::CallError, timeouts::Step},
    pools::{PoolEngine, PoolError, of_making},
    shared_network::bridge_options,
};
use crate::model::ContainerSpec;

/// How often a subnet is chosen, if other clients of the engine take it first.
const ATTEMPTS: usize = 5;

/// An IPv4 subnet with room for all fixed addresses.
struct Subnet {
    first: u32,
    prefix: u8,
    is_divided: bool,
}

impl Subnet {
    fn of(config: &IpamConfig) -> Option<Self> {
        let (first, prefix) = config.subnet.as_ref()?.split_once('/')?;
        Some(Self {
            first: first.parse::<Ipv4Addr>().ok()?.into(),
            prefix: prefix.parse().ok().filter(|prefix| *prefix <= 24)?,
            is_divided: config.ip_range.as_ref().is_some_and(|range| !range.is_empty()),
        })
    }

    fn address(&self, offset: u32) -> String {
        Ipv4Addr::from(self.first | offset).to_string()
    }

    fn divided(self) -> Ipam {
        let config = IpamConfig {
            subnet: Some(format!("{}/{}", self.address(0), self.prefix)),
            ip_range: Some(format!(
                "{}/{}",
                self.address(1 << (31 - self.prefix)),
                self.prefix + 1
            )),
            gateway: Some(self.address(1)),
            ..Default::default()
        };
        Ipam {
            config: Some(vec![config]),
            ..Default::default()
        }
    }
}

impl PoolEngine {
    /// The id of the network with this name. Engines before version 25 allow duplicates, so every leader picks the same one.
    pub(super) async fn find_network(&self, name: &str) -> Result<Option<String>, CallError> {
        let mut first = None::<String>;
        let listed = self.connection.networks(|one| {
            if one.name.as_deref() == Some(name) {
                first = first.take().into_iter().chain(one.id).min();
            }
            Ok(())
        });
        listed.await.map(|()| first)
    }

    pub(super) async fn provide_network(&self, name: &str, turn: &Mutex<()>) -> Result<String, PoolError> {
        if let Some(id) = self.find_network(name).await? {
            return Ok(id);
        }
        let _turn = turn.lock().await;
        if let Some(id) = self.find_network(name).await? {
            return Ok(id);
        }
        let mut retries = 1..ATTEMPTS;
        loop {
            let subnet = self.free_subnet(name).await.map_err(of_making)?;
            match self
                .create_internal_network(name, subnet.map(Subnet::divided))
                .await
            {
                Err(CallError::Refused { words, .. })
                    if words.contains("overlap") && retries.next().is_some() => {}
                created => return created.map_err(of_making),
            }
        }
    }

    /// An engine accepts fixed addresses only in a subnet that its client has chosen, and reveals a free one only by using it.
    async fn free_subnet(&self, network: &str) -> Result<Option<Subnet>, CallError> {
        let name = format!("{network}.probe");
        let probe = match self.find_network(&name).await? {
            Some(left) => left,
            None => self.create_internal_network(&name, None).await?,
        };
        let subnet = self.subnet_of(&probe).await?;
        let step = Step::change("removing a network");
        let call = self.connection.docker.remove_network(&probe);
        self.connection.call(step, call).await?;
        Ok(subnet)
    }

    async fn create_internal_network(&self, name: &str, ipam: Option<Ipam>) -> Result<String, CallError> {
        let request = NetworkCreateRequest {
            name: name.to_owned(),
            // The route to the managers and the published ports then stay on the container's first network.
            internal: Some(true),
            options: Some(bridge_options()),
            ipam,
            ..Default::default()
        };
        let step = Step::change("creating a network");
        let call = self.connection.docker.create_network(request);
        Ok(self.connection.call(step, call).await?.id)
    }

    async fn subnet_of(&self, network: &str) -> Result<Option<Subnet>, CallError> {
        let found = self
            .connection
            .call(
                Step::query("inspecting a network"),
                self.connection
                    .docker
                    .inspect_network(network, None::<InspectNetworkOptions>),
            )
            .await?;
        Ok(found
            .ipam
            .and_then(|ipam| ipam.config)
            .iter()
            .flatten()
            .find_map(Subnet::of))
    }

    /// The fixed address with this number. The number 0 has none, and neither has a network that version 0.3 created.
    pub(super) async fn fixed_address(&self, network: &str, number: u8) -> Result<Option<String>, CallError> {
        let subnet = self
            .subnet_of(network)
            .await?
            .filter(|subnet| subnet.is_divided && number > 0);
        Ok(subnet.map(|subnet| subnet.address(1 + u32::from(number))))
    }

    pub(super) async fn connect(
        &self,
        container: &str,
        network: &str,
        spec: &ContainerSpec,
        address: Option<String>,
    ) -> Result<(), PoolError> {
        let request = NetworkConnectRequest {
            container: container.to_owned(),
            endpoint_config: Some(EndpointSettings {
                aliases: Some(spec.aliases.clone()),
                ipam_config: address.map(|address| EndpointIpamConfig {
                    ipv4_address: Some(address),
                    ..Default::default()
                }),
                ..Default::default()
            }),
        };
        let step = Step::change("connecting a container");
        let call = self.connection.docker.connect_network(network, request);
        match self.connection.call(step, call).await {
            Err(CallError::Refused { words, .. }) if words.contains("already") => Ok(()),
            connected => connected.map_err(of_making),
        }
    }

    /// Releases the subnet of a project that has left the engine. The engine refuses while a container is still connected, and the
    /// removal of that container tries again.
    pub async fn remove_project_network(&self, name: &str) {
        let step = Step::change("removing a network");
        let call = self.connection.docker.remove_network(name);
        if let Err(error) = self.connection.call(step, call).await {
            tracing::debug!(network = name, %error, "a project's network was not removed");
        }
    }
}
