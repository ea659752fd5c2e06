//! Calls to one engine, each with the [time limits](super::timeouts) of its step.
//!
//! An engine is identified by its id, not by its address: an address can be reassigned, and the same Unix socket path leads to
//! a different engine on each machine. An engine with another id is asked only for its identity.

use std::{
    future::Future,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, SystemTime},
};

use bollard::{API_DEFAULT_VERSION, BollardRequest, ClientVersion, Docker};
use futures::{
    FutureExt as _,
    future::BoxFuture,
    stream::{self, BoxStream, StreamExt as _},
};
use serde_json::json;
use tokio::time::Instant;

use super::{
    error::{CallError, ResponseTooLarge},
    query::{self, escaped},
    responses::{Event, Image, Info, Inspection, Network, Summary, Version},
    timeouts::{Step, Timeout},
    transport::{ANSWER, Destination, Meter},
};
use crate::{
    Endpoint,
    model::{Labels, ObservedContainer, Timestamp},
    observed::{self, EVENTS, NETWORK_EVENTS},
    switches::ENABLE,
};

/// The first API version that reports the origin of an image.
const IDENTITY_API: (usize, usize) = (1, 53);

/// Events of so long ago are asked for, too: nobody may have listened. It is the engine's clock that counts; one that
/// differs makes them more or fewer.
const BEFORE: Duration = Duration::from_secs(60);

/// Containers, or networks, that one engine may have: more than one machine runs.
pub(crate) const MOST: usize = 4_096;

/// Labels that its containers may have together.
const LABELS: usize = 16 * MOST;

/// The longest answer, in bytes, to who an engine is and what it speaks.
const ABOUT: u64 = 256 << 10;

/// The most that an engine may say, in bytes, while it pulls an image.
const PROGRESS: u64 = 16 << 20;

/// An engine's own id is not longer.
const MAX_OWN_ID: usize = 128;

/// Counts the labels of one more element of a list, all of which may have so many together.
pub(crate) fn count_labels(so_far: &mut usize, labels: &Labels, most: usize) -> Result<(), ResponseTooLarge> {
    *so_far += labels.iter().count();
    if *so_far > most {
        return Err(ResponseTooLarge::Things(most));
    }
    Ok(())
}

fn expiry(way: &Destination, step: Step) -> BoxFuture<'static, Timeout> {
    let way = way.clone();
    let ping = move || -> BoxFuture<'static, bool> {
        let way = way.clone();
        async move { query::responds(&way).await }.boxed()
    };
    step.expiry(ping).boxed()
}

async fn limited<T, E: Into<CallError>>(
    way: &Destination,
    step: Step,
    call: impl Future<Output = Result<T, E>>,
) -> Result<T, CallError> {
    tokio::select! {
        // If this manager was stalled itself, a response that has arrived meanwhile still counts.
        biased;
        result = call => result.map_err(Into::into),
        timeout = expiry(way, step) => Err(CallError::TimedOut(timeout)),
    }
}

/// A connection to one engine, at an API version that both sides speak.
#[derive(Clone)]
pub(crate) struct Connection {
    way: Destination,
    /// The engine's own id, if it is known to have one.
    own_id: Option<String>,
    /// The engine's newest API version.
    api: (usize, usize),
    /// Whether the latest call has failed with a transient error.
    interrupted: Arc<AtomicBool>,
    /// Its requests must go through [`Self::call`].
    pub(crate) docker: Docker,
}

impl Connection {
    /// Connects to the engine that is meant.
    pub(crate) async fn open(endpoint: &Endpoint) -> Result<Self, CallError> {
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
        let api = api_version(&way).await?;
        let (major_version, minor_version) = api.min((
            API_DEFAULT_VERSION.major_version,
            API_DEFAULT_VERSION.minor_version,
        ));
        // The address only makes addresses whole; `Destination` knows where requests go.
        let docker = Docker::connect_with_custom_transport(
            send,
            Some("http://engine"),
            // The limit of a step always comes first.
            2 * Step::LONGEST.as_secs(),
            &ClientVersion {
                major_version,
                minor_version,
            },
        )?;
        let connection = Self {
            way,
            own_id: own_id.cloned(),
            api,
            interrupted: Arc::default(),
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
    pub(crate) async fn own_id(&self) -> Result<Option<String>, CallError> {
        let first = self.says().await?;
        // Podman makes up another one for each answer.
        let lasts = first.is_some() && self.says().await? == first;
        Ok(first.filter(|_| lasts))
    }

    /// Which engine the one that answers says it is.
    async fn says(&self) -> Result<Option<String>, CallError> {
        let id = match self
            .answer::<Info>("reading the engine's id", "/info", ABOUT)
            .await
        {
            Ok(info) => info.id,
            // What stands in front of an engine may not let everything through.
            Err(error) if error.status().is_some_and(|status| (400..500).contains(&status)) => None,
            Err(error) => return Err(error),
        };
        let plain =
            |id: &String| (1..=MAX_OWN_ID).contains(&id.len()) && id.bytes().all(|b| b.is_ascii_graphic());
        Ok(id.filter(plain))
    }

    /// Runs a request within the time limits of its step.
    pub(crate) async fn call<T, E: Into<CallError>>(
        &self,
        step: Step,
        request: impl Future<Output = Result<T, E>>,
    ) -> Result<T, CallError> {
        let result = limited(&self.way, step, Box::pin(request)).await;
        let is_transient = result.as_ref().is_err_and(CallError::is_transient);
        self.interrupted.store(is_transient, Ordering::Relaxed);
        result
    }

    pub(crate) fn was_interrupted(&self) -> bool {
        self.interrupted.load(Ordering::Relaxed)
    }

    async fn answer<T: serde::de::DeserializeOwned>(
        &self,
        action: &'static str,
        target: &str,
        most: u64,
    ) -> Result<T, CallError> {
        let target = self.versioned(target);
        self.call(Step::query(action), query::answer(&self.way, &target, most))
            .await
    }

    fn versioned(&self, target: &str) -> String {
        format!("/v{}{target}", self.docker.client_version())
    }

    /// The events of labelled containers, and of any containers on networks, from a moment ago on.
    pub(crate) fn events(&self) -> BoxStream<'static, Result<Event, CallError>> {
        let since = Timestamp::from(SystemTime::now()).before(BEFORE).0 / 1_000;
        let stream = |filters: serde_json::Value| {
            let filters = escaped(&filters.to_string());
            let target = self.versioned(&format!("/events?since={since}&filters={filters}"));
            query::events(self.way.clone(), target).chain(stream::iter([Err(CallError::StreamEnded)]))
        };
        let containers = stream(json!({"type": ["container"], "label": [ENABLE], "event": EVENTS}));
        // Another stream, because a network's events do not carry the container's labels.
        let networks = stream(json!({"type": ["network"], "event": NETWORK_EVENTS}));
        stream::select(containers, networks).boxed()
    }

    /// All labelled containers, running or not: the engine's id of each, and what is known of it.
    pub(crate) async fn list(&self) -> Result<Vec<(String, Option<ObservedContainer>)>, CallError> {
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
        self.list_with(json!({"label": [ENABLE]}), take).await?;
        // Its address may have come to belong to another one.
        self.check().await?;
        Ok(list)
    }

    pub(crate) async fn list_with(
        &self,
        filters: serde_json::Value,
        take: impl FnMut(Summary) -> Result<(), ResponseTooLarge>,
    ) -> Result<(), CallError> {
        let filters = escaped(&filters.to_string());
        let target = self.versioned(&format!("/containers/json?all=true&filters={filters}"));
        self.call(
            Step::query("listing containers"),
            query::each(&self.way, &target, MOST, take),
        )
        .await
    }

    /// Whether this container is the only one, running or not, that has a volume. An engine that does not
    /// even name this one has not understood.
    pub(crate) async fn has_alone(&self, container: &str, volume: &str) -> Result<bool, CallError> {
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
    pub(crate) async fn writes_alone(&self, container: &str, path: &Path) -> Result<bool, CallError> {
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
    pub(crate) async fn is_directory(&self, container: &str, path: &str) -> Result<bool, CallError> {
        /// Go's `os.ModeDir`.
        const DIRECTORY: u32 = 1 << 31;
        let (container, path) = (escaped(container), escaped(path));
        let target = self.versioned(&format!("/containers/{container}/archive?path={path}"));
        let stat = self.call(Step::query("inspecting a path"), query::stat(&self.way, &target));
        Ok(stat.await?.mode & DIRECTORY != 0)
    }

    /// Has `take` take each network.
    pub(crate) async fn networks(
        &self,
        take: impl FnMut(Network) -> Result<(), ResponseTooLarge>,
    ) -> Result<(), CallError> {
        let target = self.versioned("/networks");
        self.call(
            Step::query("listing networks"),
            query::each(&self.way, &target, MOST, take),
        )
        .await
    }

    /// Passes each image to `take`.
    pub(crate) async fn images(
        &self,
        take: impl FnMut(Image) -> Result<(), ResponseTooLarge>,
    ) -> Result<(), CallError> {
        let target = self.versioned("/images/json");
        self.call(
            Step::query("listing images"),
            query::each(&self.way, &target, MOST, take),
        )
        .await
    }

    /// How long an engine takes to answer nothing at all.
    pub(crate) async fn ping(&self) -> Result<Duration, CallError> {
        let began = Instant::now();
        self.call(Step::query("waiting for a ping"), self.docker.ping())
            .await?;
        Ok(began.elapsed())
    }

    pub(crate) async fn inspect(&self, container: &str) -> Result<Inspection, CallError> {
        let target = format!("/containers/{}/json", escaped(container));
        self.answer("inspecting a container", &target, ANSWER).await
    }

    pub(crate) async fn inspect_image(&self, image: &str) -> Result<Image, CallError> {
        let (major, minor) = self.api.min(IDENTITY_API);
        let target = format!("/v{major}.{minor}/images/{}/json", escaped(image));
        self.call(
            Step::query("inspecting an image"),
            query::answer(&self.way, &target, ANSWER),
        )
        .await
    }
}

/// The engine's newest API version.
async fn api_version(way: &Destination) -> Result<(usize, usize), CallError> {
    let step = Step::query("reading the engine's version");
    let told: Version = limited(way, step, query::answer(way, "/version", ABOUT)).await?;
    let told = told.api_version.unwrap_or_default();
    let numbers = told.split_once('.').and_then(|(major, minor)| {
        let (major, minor) = (major.parse().ok()?, minor.parse().ok()?);
        Some((major, minor))
    });
    numbers.ok_or_else(|| CallError::Nonsense("the response has no valid API version".into()))
}
