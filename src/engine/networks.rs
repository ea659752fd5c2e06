//! An engine's networks, for people who ask: list, create, remove, connect and disconnect.
//!
//! Unlike everything else of an engine these are calls with an effect, made by whichever manager was asked,
//! and nothing of them is in the log: the engine holds the truth, and what changes for containers comes
//! back through its events. An answer that never came leaves the outcome unknown, and is told so.

pub use crate::errors::engine::EngineCallError;
use std::{future::Future, time::Duration};

use bollard::models::{
    EndpointSettings, NetworkConnectRequest, NetworkCreateRequest, NetworkDisconnectRequest,
};
use tokio::time::timeout;

use super::{
    Endpoint, EngineAccess,
    connection::{
        calls::{Connection, MOST, count_labels},
        error::CallError,
        responses::Network,
        timeouts::{Step, Timeout},
    },
};
use crate::{
    model::{Labels, NetworkName, text::sanitize},
    task::spawn_boxed,
};

/// The longest that reaching an engine may take; with the call itself it is below what an API request may take.
const REACH: Duration = Duration::from_secs(3);

/// The limit of the call itself, for which a client waits only briefly.
const CALL: Duration = Duration::from_secs(5);

/// Labels that all networks of an engine may have together: people ask for them, some at a time.
const LABELS: usize = 4 * MOST;

/// Characters that are kept of each text about a network.
const MAX_TEXT: usize = 128;

/// A network of an engine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EngineNetwork {
    /// The engine's own id of it.
    pub id: String,
    /// Its name.
    pub name: String,
    /// `bridge`, `overlay`, …
    pub driver: String,
    /// `local`, or `swarm` for one that spans machines.
    pub scope: String,
    /// Whether it leads nowhere outside.
    pub internal: bool,
    /// Its labels.
    pub labels: Labels,
    /// How many more it has, which are outside the rule for labels or over their bound.
    pub labels_left_out: u32,
}

impl From<Network> for EngineNetwork {
    fn from(network: Network) -> Self {
        let text = |text: Option<String>| sanitize(&text.unwrap_or_default(), MAX_TEXT);
        let (labels, labels_left_out) = Labels::lenient(network.labels.unwrap_or_default());
        Self {
            id: text(network.id),
            name: text(network.name),
            driver: text(network.driver),
            scope: text(network.scope),
            internal: network.internal.unwrap_or_default(),
            labels,
            labels_left_out,
        }
    }
}

/// A network to make.
#[derive(Debug, Clone)]
pub struct NewNetwork {
    /// Its name.
    pub name: NetworkName,
    /// What makes it; the engine's own choice when not given.
    pub driver: Option<String>,
    /// Whether it leads nowhere outside.
    pub internal: bool,
    /// Its labels.
    pub labels: Labels,
}

/// The error of a call that changes nothing.
fn question_error(error: CallError) -> EngineCallError {
    let words = error.told();
    match error {
        CallError::NotSent(_) | CallError::TimedOut(_) => EngineCallError::Unreachable(words),
        _ => EngineCallError::Failed(words),
    }
}

/// The error of a call that changes `what`.
fn change_error(error: CallError, what: String) -> EngineCallError {
    let words = error.told();
    match &error {
        _ if error.is_unknown() => EngineCallError::Unknown(words),
        CallError::Refused {
            status,
            words: theirs,
        } => match status {
            404 => EngineCallError::NotFound(what),
            // For an endpoint that is there already, engines before 25 answer 403.
            403 | 409 if theirs.contains("already exists") => EngineCallError::Exists(what),
            403 | 409 => EngineCallError::Refused(what),
            400..=499 => EngineCallError::Invalid(what),
            _ => EngineCallError::Failed(words),
        },
        _ => EngineCallError::Unreachable(words),
    }
}

/// What a change of a network alone is about.
fn network_named(name: &str) -> String {
    format!("network `{name}`")
}

/// What a change of a container's networks is about.
fn connection_to(name: &str) -> String {
    format!("this container on network `{name}`")
}

impl EngineAccess {
    /// All networks of an engine, by name.
    ///
    /// # Errors
    /// As [`EngineCallError`], never `Unknown`.
    pub async fn networks(&self, endpoint: Endpoint) -> Result<Vec<EngineNetwork>, EngineCallError> {
        self.with_networks(endpoint, |networks| networks).await
    }

    /// Passes an engine's networks to `consume`, which counts as part of the call. So the limit on calls also bounds the lists that
    /// are in memory.
    ///
    /// # Errors
    /// As [`EngineCallError`].
    pub async fn with_networks<T: Send + 'static>(
        &self,
        endpoint: Endpoint,
        consume: impl FnOnce(Vec<EngineNetwork>) -> T + Send + 'static,
    ) -> Result<T, EngineCallError> {
        self.run(endpoint, async move |connection| {
            list(&connection).await.map(consume)
        })
        .await
    }

    /// Makes a network and returns the engine's id of it.
    ///
    /// # Errors
    /// As [`EngineCallError`].
    pub async fn create_network(
        &self,
        endpoint: Endpoint,
        new: NewNetwork,
    ) -> Result<String, EngineCallError> {
        self.run(endpoint, async move |connection| {
            // Engines before 25 would make a second one of the same name.
            let same = |network: &EngineNetwork| network.name == new.name.as_str();
            if list(&connection).await?.iter().any(same) {
                return Err(EngineCallError::Exists(network_named(new.name.as_str())));
            }
            let what = network_named(new.name.as_str());
            let labels = new.labels.iter().map(|(k, v)| (k.to_owned(), v.to_owned()));
            let request = NetworkCreateRequest {
                name: new.name.to_string(),
                driver: new.driver,
                internal: Some(new.internal),
                // So that containers of a swarm's machines can be connected by hand, as those of a bridge can.
                attachable: Some(true),
                labels: Some(labels.collect()),
                ..Default::default()
            };
            let step = Step::change("creating a network").within(CALL);
            let call = connection.docker.create_network(request);
            let made = connection.call(step, call).await;
            Ok(made.map_err(|error| change_error(error, what))?.id)
        })
        .await
    }

    /// Removes a network that no running container is connected to.
    ///
    /// # Errors
    /// As [`EngineCallError`].
    pub async fn remove_network(
        &self,
        endpoint: Endpoint,
        network: NetworkName,
    ) -> Result<(), EngineCallError> {
        self.run(endpoint, async move |connection| {
            let step = Step::change("removing a network").within(CALL);
            let call = connection.docker.remove_network(network.as_str());
            let removed = connection.call(step, call).await;
            removed.map_err(|error| change_error(error, network_named(network.as_str())))
        })
        .await
    }

    /// Connects a container, by the engine's id of it, to a network, where it is found by the aliases besides.
    ///
    /// # Errors
    /// As [`EngineCallError`].
    pub async fn connect_network(
        &self,
        endpoint: Endpoint,
        network: NetworkName,
        container: String,
        aliases: Vec<String>,
    ) -> Result<(), EngineCallError> {
        let request = NetworkConnectRequest {
            container,
            endpoint_config: Some(EndpointSettings {
                aliases: (!aliases.is_empty()).then_some(aliases),
                ..Default::default()
            }),
        };
        self.run(endpoint, async move |connection| {
            let step = Step::change("connecting a container").within(CALL);
            let call = connection.docker.connect_network(network.as_str(), request);
            let done = connection.call(step, call).await;
            done.map_err(|error| change_error(error, connection_to(network.as_str())))
        })
        .await
    }

    /// Disconnects a container, by the engine's id of it, from a network.
    ///
    /// # Errors
    /// As [`EngineCallError`].
    pub async fn disconnect_network(
        &self,
        endpoint: Endpoint,
        network: NetworkName,
        container: String,
        force: bool,
    ) -> Result<(), EngineCallError> {
        let request = NetworkDisconnectRequest {
            container,
            force: Some(force),
        };
        self.run(endpoint, async move |connection| {
            let step = Step::change("disconnecting a container").within(CALL);
            let call = connection.docker.disconnect_network(network.as_str(), request);
            let done = connection.call(step, call).await;
            done.map_err(|error| change_error(error, connection_to(network.as_str())))
        })
        .await
    }

    /// Runs a call on a fresh connection, to its end even if whoever asked goes away.
    async fn run<T, F>(
        &self,
        endpoint: Endpoint,
        call: impl FnOnce(Connection) -> F + Send + 'static,
    ) -> Result<T, EngineCallError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, EngineCallError>> + Send + 'static,
    {
        let begun = self.calls.begin(&endpoint);
        let begun = begun.ok_or(EngineCallError::Overloaded)?;
        let running = spawn_boxed(async move {
            let _begun = begun;
            let opened = timeout(REACH, Connection::open(&endpoint)).await;
            // Nothing but its version was asked for so far.
            let unreachable = |error: CallError| EngineCallError::Unreachable(error.told());
            let connection = opened
                .map_err(|_| {
                    EngineCallError::Unreachable(format!(
                        "the engine did not report its version within {REACH:?}"
                    ))
                })?
                .map_err(unreachable)?;
            call(connection).await
        });
        running
            .await
            .unwrap_or_else(|error| Err(EngineCallError::Unknown(error.to_string())))
    }
}

async fn list(connection: &Connection) -> Result<Vec<EngineNetwork>, EngineCallError> {
    let (mut networks, mut labels) = (Vec::new(), 0);
    let listed = connection.networks(|one| {
        let one = EngineNetwork::from(one);
        count_labels(&mut labels, &one.labels, LABELS)?;
        networks.push(one);
        Ok(())
    });
    let late = Timeout::Overdue(Step::query("listing networks").within(CALL));
    let listed = timeout(CALL, listed).await;
    listed
        .unwrap_or(Err(CallError::TimedOut(late)))
        .map_err(question_error)?;
    networks.sort_by(|a, b| (&a.name, &a.id).cmp(&(&b.name, &b.id)));
    Ok(networks)
}
