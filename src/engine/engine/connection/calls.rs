//! Calls to one engine, each with a timeout.
//!
//! An engine is identified by its id, not by its address: an address can be reassigned, and the same Unix socket path leads to
//! a different engine on each machine. An engine with another id is asked only for its identity.

use std::{
    future::Future,
    path::Path,
    time::{Duration, SystemTime},
};

use bollard::{API_DEFAULT_VERSION, BollardRequest, ClientVersion, Docker};
use futures::stream::{self, BoxStream, StreamExt as _};
use serde_json::json;
use tokio::time::{Instant, timeout};

use super::{
    error::{CallError, ResponseTooLarge},
    query::{self, escaped},
    responses::{Event, Image, Info, Inspection, Network, Summary, Version},
    transport::{ANSWER, Destination, Meter},
};
use crate::{
    engine::{
        Endpoint,
        observed::{self, ENABLED, EVENTS, NETWORK_EVENTS},
    },
    model::{Labels, ObservedContainer, Timestamp},
};

/// The longest an engine may take to answer a call in full.
pub(super) const CALL: Duration = Duration::from_secs(5);

/// Events of so long ago are asked for, too: nobody may have listened. It is the engine's clock that counts; one that
/// differs makes them more or fewer.
const BEFORE: Duration = Duration::from_secs(60);

/// Containers, or networks, that one engine may have: more than one machine runs.
pub(in crate::engine) const MOST: usize = 4_096;

/// Labels that its containers may have together.
const LABELS: usize = 16 * MOST;

/// The longest answer, in bytes, to who an engine is and what it speaks.
const ABOUT: u64 = 256 << 10;

/// The most that an engine may say, in bytes, while it pulls an image.
const PROGRESS: u64 = 16 << 20;

/// An engine's own id is not longer.
const MAX_OWN_ID: usize = 128;

/// Counts the labels of one more element of a list, all of which may have so many together.
pub(in crate::engine) fn count_labels(
    so_far: &mut usize,
    labels: &Labels,
    most: usize,
) -> Result<(), ResponseTooLarge> {
    *so_far += labels.iter().count();
    if *so_far > most {
        return Err(ResponseTooLarge::Things(most));
    }
    Ok(())
}

pub(in crate::engine) async fn limited<T>(
    call: impl Future<Output = Result<T, bollard::errors::Error>>,
) -> Result<T, CallError> {
    Ok(timeout(CALL, call).await.map_err(|_| CallError::TimedOut)??)
}

/// A connection to one engine, at an API version that both sides speak.
#[derive(Clone)]
pub(in crate::engine) struct Connection {
    way: Destination,
    /// The engine's own id, if it is known to have one.
    own_id: Option<String>,
    pub(in crate::engine) docker: Docker,
}

impl Connection {
    /// Connects to the engine that is meant.
    pub(in crate::engine) async fn open(endpoint: &Endpoint) -> Result<Self, CallError> {
        let own_id = endpoint.own_id.as_ref();
        let here = async {
            let way = Destination::to(endpoint).await.map_err(CallError::NotSent)?;
            Self::by(way, own_id).await
        };
        let Some(socket) = &endpoint.elsewhere else {
            return here.await;
        };
        // Managers on one machine share its sockets. Whether these are, only the engine's id can tell. A runner chooses both its
        // path and that id, so its path is never opened here.
        if own_id.is_some()
            && endpoint.runner().is_none()
            && let Ok(connection) = here.await
        {
            return Ok(connection);
        }
        Self::by(Destination::elsewhere(endpoint, socket), own_id).await
    }

    async fn by(way: Destination, own_id: Option<&String>) -> Result<Self, CallError> {
        let through = way.clone();
        let send = move |request: BollardRequest| {
            let most = if request.uri().path().ends_with("/images/create") {
                PROGRESS
            } else {
                ANSWER
            };
            through.clone().send(Meter::new(most), request)
        };
        // The address only makes addresses whole; `Destination` knows where requests go.
        let docker = Docker::connect_with_custom_transport(
            send,
            Some("http://engine"),
            CALL.as_secs(),
            &spoken(&way).await?,
        )?;
        let connection = Self {
            way,
            own_id: own_id.cloned(),
            docker,
        };
        connection.check().await?;
        Ok(connection)
    }

    /// Whether the engine that is meant is the one that answers.
    async fn check(&self) -> Result<(), CallError> {
        let Some(known) = &self.own_id else { return Ok(()) };
        let found = self.says().await?;
        if found.as_ref() == Some(known) || planted!(EngineIdNotCompared) {
            return Ok(());
        }
        let known = known.clone();
        Err(CallError::Another { known, found })
    }

    /// The id of an engine that was not met before; `None` if it has none that lasts.
    pub(in crate::engine) async fn own_id(&self) -> Result<Option<String>, CallError> {
        let first = self.says().await?;
        // Podman makes up another one for each answer.
        let lasts = first.is_some() && self.says().await? == first;
        Ok(first.filter(|_| lasts))
    }

    /// Which engine the one that answers says it is.
    async fn says(&self) -> Result<Option<String>, CallError> {
        let id = match self.answer::<Info>("/info", ABOUT).await {
            Ok(info) => info.id,
            // What stands in front of an engine may not let everything through.
            Err(error) if error.status().is_some_and(|status| (400..500).contains(&status)) => None,
            Err(error) => return Err(error),
        };
        let plain =
            |id: &String| (1..=MAX_OWN_ID).contains(&id.len()) && id.bytes().all(|b| b.is_ascii_graphic());
        Ok(id.filter(plain))
    }

    async fn answer<T: serde::de::DeserializeOwned>(&self, target: &str, most: u64) -> Result<T, CallError> {
        query::answer(&self.way, &self.versioned(target), most).await
    }

    fn versioned(&self, target: &str) -> String {
        format!("/v{}{target}", self.docker.client_version())
    }

    /// The events of labelled containers, and of any containers on networks, from a moment ago on.
    pub(in crate::engine) fn events(&self) -> BoxStream<'static, Result<Event, CallError>> {
        let since = Timestamp::from(SystemTime::now()).before(BEFORE).0 / 1_000;
        let stream = |filters: serde_json::Value| {
            let filters = escaped(&filters.to_string());
            let target = self.versioned(&format!("/events?since={since}&filters={filters}"));
            query::events(self.way.clone(), target).chain(stream::iter([Err(CallError::StreamEnded)]))
        };
        let containers = stream(json!({"type": ["container"], "label": [ENABLED], "event": EVENTS}));
        // Another stream, because a network's events do not carry the container's labels.
        let networks = stream(json!({"type": ["network"], "event": NETWORK_EVENTS}));
        stream::select(containers, networks).boxed()
    }

    /// All labelled containers, running or not: the engine's id of each, and what is known of it.
    pub(in crate::engine) async fn list(
        &self,
    ) -> Result<Vec<(String, Option<ObservedContainer>)>, CallError> {
        let (mut list, mut labels) = (Vec::new(), 0);
        let take = |one| {
            let Some((container, told)) = observed::of_summary(one) else {
                return Ok(());
            };
            if let Some(told) = &told {
                count_labels(&mut labels, &told.labels, LABELS)?;
            }
            list.push((container, told));
            Ok(())
        };
        self.list_with(json!({"label": [ENABLED]}), take).await?;
        // Its address may have come to belong to another one.
        self.check().await?;
        Ok(list)
    }

    pub(in crate::engine) async fn list_with(
        &self,
        filters: serde_json::Value,
        take: impl FnMut(Summary) -> Result<(), ResponseTooLarge>,
    ) -> Result<(), CallError> {
        let filters = escaped(&filters.to_string());
        let target = self.versioned(&format!("/containers/json?all=true&filters={filters}"));
        query::each(&self.way, &target, MOST, take).await
    }

    /// Whether this container is the only one, running or not, that has a volume. An engine that does not
    /// even name this one has not understood.
    pub(in crate::engine) async fn has_alone(
        &self,
        container: &str,
        volume: &str,
    ) -> Result<bool, CallError> {
        let mut having = Vec::new();
        let take = |one: Summary| {
            having.push(one.id);
            Ok(())
        };
        self.list_with(json!({"volume": [volume]}), take).await?;
        Ok(having == [Some(container.to_owned())])
    }

    /// Whether this container is the only one, running or not, that can write to a path of the engine's machine. An engine
    /// that does not tell how this one can has not understood.
    pub(in crate::engine) async fn writes_alone(
        &self,
        container: &str,
        path: &Path,
    ) -> Result<bool, CallError> {
        let mut writing = Vec::new();
        let take = |one: Summary| {
            if one.mounts.iter().flatten().any(|mount| mount.writes_to(path)) {
                writing.push(one.id);
            }
            Ok(())
        };
        self.list_with(json!({}), take).await?;
        Ok(writing == [Some(container.to_owned())])
    }

    /// Whether there is a directory at this path in a container, and no link to one.
    pub(in crate::engine) async fn is_directory(
        &self,
        container: &str,
        path: &str,
    ) -> Result<bool, CallError> {
        /// Go's `os.ModeDir`.
        const DIRECTORY: u32 = 1 << 31;
        let (container, path) = (escaped(container), escaped(path));
        let target = self.versioned(&format!("/containers/{container}/archive?path={path}"));
        Ok(query::stat(&self.way, &target).await?.mode & DIRECTORY != 0)
    }

    /// Has `take` take each network.
    pub(in crate::engine) async fn networks(
        &self,
        take: impl FnMut(Network) -> Result<(), ResponseTooLarge>,
    ) -> Result<(), CallError> {
        query::each(&self.way, &self.versioned("/networks"), MOST, take).await
    }

    /// Passes each image to `take`.
    pub(in crate::engine) async fn images(
        &self,
        take: impl FnMut(Image) -> Result<(), ResponseTooLarge>,
    ) -> Result<(), CallError> {
        query::each(&self.way, &self.versioned("/images/json"), MOST, take).await
    }

    /// How long an engine takes to answer nothing at all.
    pub(in crate::engine) async fn ping(&self) -> Result<Duration, CallError> {
        let began = Instant::now();
        limited(self.docker.ping()).await?;
        Ok(began.elapsed())
    }

    pub(in crate::engine) async fn inspect(&self, container: &str) -> Result<Inspection, CallError> {
        self.answer(&format!("/containers/{}/json", escaped(container)), ANSWER)
            .await
    }

    pub(in crate::engine) async fn inspect_image(&self, image: &str) -> Result<Image, CallError> {
        self.answer(&format!("/images/{}/json", escaped(image)), ANSWER)
            .await
    }
}

/// The API version that both sides speak.
async fn spoken(way: &Destination) -> Result<ClientVersion, CallError> {
    let told: Version = query::answer(way, "/version", ABOUT).await?;
    let told = told.api_version.unwrap_or_default();
    let numbers = told.split_once('.').and_then(|(major, minor)| {
        let (major, minor) = (major.parse().ok()?, minor.parse().ok()?);
        Some((major, minor))
    });
    let theirs =
        numbers.ok_or_else(|| CallError::Nonsense("the response has no valid API version".into()))?;
    let ours = (
        API_DEFAULT_VERSION.major_version,
        API_DEFAULT_VERSION.minor_version,
    );
    let (major_version, minor_version) = theirs.min(ours);
    Ok(ClientVersion {
        major_version,
        minor_version,
    })
}
