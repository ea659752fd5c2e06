//! The network that the containers of pools have in place of the engine's default bridge. They cannot reach each other on it.
//!
//! All namespaces share it, because an engine has addresses for only about 30 networks.

use std::collections::HashMap;

use bollard::models::NetworkCreateRequest;
use tokio::sync::Mutex;

use super::{
    connection::timeouts::Step,
    pools::{PoolEngine, PoolError, of_making},
};
use crate::model::{BRIDGE_PREFIX, SHARED_NETWORK};

const BRIDGE_NAME: &str = "com.docker.network.bridge.name";
const MASQUERADE: &str = "com.docker.network.bridge.enable_ip_masquerade";
const BETWEEN_CONTAINERS: &str = "com.docker.network.bridge.enable_icc";

/// The engine's settings for its default bridge that a new network would not get.
const INHERITED: [&str; 2] = [
    "com.docker.network.driver.mtu",
    "com.docker.network.bridge.host_binding_ipv4",
];

/// The option that gives a bridge a name which the runners' firewall knows.
pub(super) fn bridge_options() -> HashMap<String, String> {
    HashMap::from([(
        BRIDGE_NAME.to_owned(),
        format!("{BRIDGE_PREFIX}{:08x}", rand::random::<u32>()),
    )])
}

impl PoolEngine {
    /// Returns the id of the network, which it creates if necessary.
    ///
    /// It returns `None` if the engine does not masquerade its default bridge. Its admin then routes that bridge, and containers on
    /// another one might not reach the managers.
    pub(super) async fn provide_shared_network(&self, turn: &Mutex<()>) -> Result<Option<String>, PoolError> {
        let mut default = None;
        let listed = self.connection.networks(|one| {
            if one.name.as_deref() == Some("bridge") {
                default = one.options;
            }
            Ok(())
        });
        listed.await?;
        let is_masqueraded =
            |options: &_| HashMap::get(options, MASQUERADE).is_some_and(|value: &String| value == "true");
        let Some(default) = default
            .map(HashMap::<String, String>::from_iter)
            .filter(is_masqueraded)
        else {
            return Ok(None);
        };
        if let Some(id) = self.find_network(SHARED_NETWORK).await? {
            return Ok(Some(id));
        }
        // Engines before version 25 would create the network twice.
        let _turn = turn.lock().await;
        if let Some(id) = self.find_network(SHARED_NETWORK).await? {
            return Ok(Some(id));
        }
        let mut options = bridge_options();
        options.insert(BETWEEN_CONTAINERS.into(), "false".into());
        options.extend(
            default
                .into_iter()
                .filter(|(key, _)| INHERITED.contains(&key.as_str())),
        );
        let request = NetworkCreateRequest {
            name: SHARED_NETWORK.to_owned(),
            options: Some(options),
            ..Default::default()
        };
        let call = self.connection.docker.create_network(request);
        let created = self
            .connection
            .call(Step::change("creating a network"), call)
            .await;
        Ok(Some(created.map_err(of_making)?.id))
    }
}
