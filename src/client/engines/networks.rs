//! The calls about engines' networks.

use std::time::Duration;

use reqwest::Method;

use crate::{
    Client, ClientError, Page,
    request::send::Outgoing,
    resources::{at, step},
    types::{List, NetworkChanged, NetworkConnect, NetworkDisconnect, NetworkRequest, NetworkView},
};

/// The path of an engine's networks.
fn all(engine: &str) -> String {
    format!("{}/networks", at("engines", engine))
}

/// The path of one of them.
fn one(engine: &str, network: &str) -> String {
    format!("{}/{}", all(engine), step(network))
}

/// Longer than a manager waits for an engine, so that its answer says who was silent.
const LISTED: Duration = Duration::from_secs(12);

impl Client {
    /// An engine's networks by name.
    ///
    /// # Errors
    /// [`ClientError`]; `engine_unreachable` when the manager does not reach it.
    pub async fn networks(&self, engine: &str, page: &Page) -> Result<List<NetworkView>, ClientError> {
        // They come in one piece.
        let mut request = Outgoing::read(all(engine)).query("consistency", page.consistency.as_ref());
        request.within = LISTED;
        self.json(request).await
    }

    /// Makes a network.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn create_network(
        &self,
        engine: &str,
        asked: &NetworkRequest,
    ) -> Result<NetworkChanged, ClientError> {
        let request = Outgoing::once(Method::POST, all(engine));
        self.json(request.json(asked)?).await
    }

    /// Removes a network.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn remove_network(&self, engine: &str, network: &str) -> Result<NetworkChanged, ClientError> {
        self.json(Outgoing::once(Method::DELETE, one(engine, network)))
            .await
    }

    /// Connects a container to a network.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn connect_network(
        &self,
        engine: &str,
        network: &str,
        asked: &NetworkConnect,
    ) -> Result<NetworkChanged, ClientError> {
        let path = format!("{}/connect", one(engine, network));
        self.json(Outgoing::once(Method::POST, path).json(asked)?).await
    }

    /// Disconnects a container from a network.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn disconnect_network(
        &self,
        engine: &str,
        network: &str,
        asked: &NetworkDisconnect,
    ) -> Result<NetworkChanged, ClientError> {
        let path = format!("{}/disconnect", one(engine, network));
        self.json(Outgoing::once(Method::POST, path).json(asked)?).await
    }
}
