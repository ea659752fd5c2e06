//! Following one engine for as long as somebody listens.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
    sync::Arc,
    time::Duration,
};

use futures::{
    FutureExt as _,
    future::BoxFuture,
    stream::{FuturesUnordered, StreamExt as _},
};
use tokio::{
    sync::{Semaphore, mpsc},
    time::{Instant, sleep, sleep_until},
};

use super::{
    Endpoint, EngineEvent,
    connection::{
        calls::{Connection, MOST},
        error::{CallError, ResponseTooLarge},
        responses::{Event, Inspection},
        transport::ReceivedBytes,
    },
    last_poll::{PollHistory, PollInProgress},
    observed::{self, Meaning},
};
use crate::{
    backoff::Backoff,
    model::{ObservedContainer, ObservedState},
};

/// A full list this often.
const RESYNC: Duration = Duration::from_secs(30);

/// A second list soon after the first: by then the stream of events is surely open at the engine's
/// end, which nothing in its answer tells.
const SECOND_LIST: Duration = Duration::from_secs(1);

/// Pauses between attempts to reach an engine.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(10));

/// Pauses after an engine has sent more than is read: what it costs to look must not come again and again.
const LONG_PAUSES: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_secs(300));

/// Events between two lists: more than two thousand a second, which nobody has to tell of four thousand containers.
const EVENTS: usize = 1 << 16;

/// Containers that an engine is asked about at a time. The longest answers to all of them take as much as the longest list.
const INSPECTIONS: usize = 16;

/// A list waits so long, again and again, for what was told before to be taken.
const BEHIND: Duration = Duration::from_millis(100);

/// The receiver of the engine's events was dropped.
struct ReceiverClosed;

/// Watches one engine and tells `on`, until nobody listens there. It is asked about each container that `asks` names.
pub async fn watch(mut endpoint: Endpoint, on: mpsc::Sender<EngineEvent>, mut asks: mpsc::Receiver<String>) {
    endpoint.heard = Some(ReceivedBytes::nothing());
    let (mut backoff, mut long) = (PAUSES, LONG_PAUSES);
    let mut looks = PollHistory::noted_in(endpoint.look.clone());
    if let Some(pause) = looks.pause() {
        let why =
            format!("this manager exited while querying the engine, and waits {pause:?} before retrying");
        if unreachable(&endpoint, &on, &why, pause).await.is_err() {
            return;
        }
    }
    let mut known = String::new();
    loop {
        let mut watched = false;
        let ended = follow(&mut endpoint, &on, &mut asks, &mut looks, &mut watched).await;
        let Ok(error) = ended else { return };
        let detail = error.detail();
        if detail != known {
            tracing::info!(engine = %endpoint.url, detail, "the watch of an engine was interrupted");
            known = detail;
        }
        if watched {
            backoff.reset();
            long.reset();
        }
        let pause = match error {
            CallError::Excess(_) => long.next_max_delay(),
            _ => backoff.pause(),
        };
        if unreachable(&endpoint, &on, &error.to_string(), pause)
            .await
            .is_err()
        {
            return;
        }
    }
}

/// Says why an engine is not looked at, and waits.
async fn unreachable(
    endpoint: &Endpoint,
    on: &mpsc::Sender<EngineEvent>,
    why: &str,
    pause: Duration,
) -> Result<(), ReceiverClosed> {
    let reason = format!("{}: {why}", endpoint.url);
    let told = on.send(EngineEvent::Unreachable { reason }).await;
    told.map_err(|_| ReceiverClosed)?;
    tokio::select! {
        () = on.closed() => Err(ReceiverClosed),
        () = sleep(pause) => Ok(()),
    }
}

/// Connects and follows until the engine fails, and says how it did.
async fn follow(
    endpoint: &mut Endpoint,
    on: &mpsc::Sender<EngineEvent>,
    asks: &mut mpsc::Receiver<String>,
    looks: &mut PollHistory,
    watched: &mut bool,
) -> Result<CallError, ReceiverClosed> {
    let look = looks.begin();
    if endpoint.own_id.is_none() {
        let met = async { Connection::open(endpoint).await?.own_id().await };
        match met.await {
            Ok(Some(own_id)) => {
                endpoint.own_id = Some(own_id.clone());
                on.send(EngineEvent::Met { own_id })
                    .await
                    .map_err(|_| ReceiverClosed)?;
            }
            Ok(None) => {}
            Err(error) => return Ok(error),
        }
    }
    match Connection::open(endpoint).await {
        Ok(connection) => {
            let follower = Follower::new(&connection, on, looks, look);
            follower.follow(asks, watched).await
        }
        Err(error) => Ok(error),
    }
}

/// The containers of a list, by the engine's ids, and what is known of each.
type List = Vec<(String, Option<ObservedContainer>)>;
/// When a list was asked for, and how long the engine took to answer a ping before, and what was in it.
type Listed = (Instant, Result<(Duration, List), CallError>);
type Listing<'a> = BoxFuture<'a, Listed>;

/// An inspection: of what, asked when, and the answer.
struct Inspected {
    container: String,
    asked_at: Instant,
    answer: Result<Inspection, CallError>,
}

/// One connection being followed.
struct Follower<'a> {
    connection: &'a Connection,
    on: &'a mpsc::Sender<EngineEvent>,
    looks: &'a mut PollHistory,
    /// While the first list, or the next one, is under way.
    look: Option<PollInProgress>,
    listing: Option<Listing<'a>>,
    inspections: FuturesUnordered<BoxFuture<'a, Inspected>>,
    places: Arc<Semaphore>,
    /// The containers that are being inspected, and whether something happened to them since.
    inspecting: BTreeMap<String, bool>,
    /// Events since the last list was asked for.
    heard: usize,
    /// Containers to which something happened since then.
    newer: BTreeSet<String>,
    /// Containers that are ours: of the others, networks tell nothing that matters.
    ours: BTreeSet<String>,
    /// Containers that somebody has stopped, until they start again or the engine was asked about them.
    stopped: BTreeSet<String>,
    next_list: Instant,
    lists: u64,
}

impl<'a> Follower<'a> {
    fn new(
        connection: &'a Connection,
        on: &'a mpsc::Sender<EngineEvent>,
        looks: &'a mut PollHistory,
        look: PollInProgress,
    ) -> Self {
        Self {
            connection,
            on,
            looks,
            look: Some(look),
            listing: None,
            inspections: FuturesUnordered::new(),
            places: Arc::new(Semaphore::new(INSPECTIONS)),
            inspecting: BTreeMap::new(),
            heard: 0,
            newer: BTreeSet::new(),
            ours: BTreeSet::new(),
            stopped: BTreeSet::new(),
            next_list: Instant::now(),
            lists: 0,
        }
    }

    /// Follows until the engine fails, and says how it did.
    async fn follow(
        mut self,
        asks: &mut mpsc::Receiver<String>,
        watched: &mut bool,
    ) -> Result<CallError, ReceiverClosed> {
        let mut events = self.connection.events();
        loop {
            if self.heard > EVENTS {
                return Ok(ResponseTooLarge::Things(EVENTS).into());
            }
            // Of each container it tells of is kept that it did.
            if self.newer.len().max(self.inspecting.len()) > MOST {
                return Ok(ResponseTooLarge::Things(MOST).into());
            }
            let idle = self.listing.is_none();
            tokio::select! {
                // Events first: a death among them should not wait for anything.
                biased;
                () = self.on.closed() => return Err(ReceiverClosed),
                event = events.next() => match event {
                    Some(Ok(event)) => self.hear(event).await?,
                    Some(Err(error)) => return Ok(error),
                    None => return Ok(CallError::StreamEnded),
                },
                Some(inspected) = self.inspections.next() => self.inspected(inspected).await?,
                Some(container) = asks.recv() => self.inspect(container),
                (asked_at, list) = wait(&mut self.listing) => match list {
                    Ok((round_trip, list)) => {
                        self.listed(asked_at, round_trip, list).await?;
                        *watched = true;
                    }
                    Err(error) => return Ok(error),
                },
                () = sleep_until(self.next_list), if idle => self.list(),
            }
        }
    }

    async fn hear(&mut self, event: Event) -> Result<(), ReceiverClosed> {
        self.heard += 1;
        match observed::of_event(event) {
            Some(Meaning::Happened(container)) => self.inspect(container),
            Some(Meaning::Stopped(container)) => {
                self.stopped.insert(container.clone());
                self.inspect(container);
            }
            Some(Meaning::Started(container)) => {
                // Events of the last minute are told again: that one was stopped, and may have crashed since.
                self.stopped.remove(&container);
                self.inspect(container);
            }
            Some(Meaning::Moved(container)) if self.ours.contains(&container) => self.inspect(container),
            Some(Meaning::Removed(found)) => {
                self.ours.remove(&found.container);
                self.newer.insert(found.container.clone());
                // An answer of before may still show it alive.
                if let Some(again) = self.inspecting.get_mut(&found.container) {
                    *again = true;
                }
                return self.tell(EngineEvent::Removed { found }).await;
            }
            Some(Meaning::Moved(_)) | None => {}
        }
        Ok(())
    }

    /// Asks the engine about a container; once more, if it is being asked about that one already.
    fn inspect(&mut self, container: String) {
        self.newer.insert(container.clone());
        if let Some(again) = self.inspecting.get_mut(&container) {
            *again = true;
            return;
        }
        self.inspecting.insert(container.clone(), false);
        let (connection, places) = (self.connection, self.places.clone());
        let inspect = async move {
            // It is never closed.
            let _place = places.acquire().await;
            let asked_at = Instant::now();
            let answer = connection.inspect(&container).await;
            Inspected {
                container,
                asked_at,
                answer,
            }
        };
        self.inspections.push(inspect.boxed());
    }

    async fn inspected(&mut self, inspected: Inspected) -> Result<(), ReceiverClosed> {
        let Inspected {
            container,
            asked_at,
            answer,
        } = inspected;
        let again = self.inspecting.remove(&container).unwrap_or_default();
        // What was asked before it was stopped is not the answer.
        let stopped = !again && self.stopped.remove(&container);
        if again {
            self.inspect(container);
        }
        match answer.map(observed::of_inspection) {
            Ok(Some(mut found)) => {
                if found.state == ObservedState::Dead {
                    found.in_order |= stopped;
                    // A start brings it back; meanwhile its end takes it off its networks, one by one.
                    self.ours.remove(&found.container);
                } else if again {
                    // The next answer is the newer word. An end stays one, whatever was started since.
                    return Ok(());
                } else {
                    self.ours.insert(found.container.clone());
                }
                self.tell(EngineEvent::Told { asked_at, found }).await
            }
            Ok(None) => Ok(()),
            // Its removal has an event of its own. By itself this proves no more than a list without it.
            Err(error) if error.is_not_found() => Ok(()),
            // A list settles it, and says whether the engine answers at all.
            Err(_) => {
                self.next_list = Instant::now();
                Ok(())
            }
        }
    }

    fn list(&mut self) {
        let (connection, asked_at) = (self.connection, Instant::now());
        // Lists are large: while one is written down another one may come, and no more.
        if self.on.capacity() < self.on.max_capacity() {
            self.next_list = asked_at + BEHIND;
            return;
        }
        if self.look.is_none() {
            self.look = Some(self.looks.begin());
        }
        self.newer.clear();
        self.heard = 0;
        self.lists += 1;
        self.next_list = asked_at + if self.lists == 1 { SECOND_LIST } else { RESYNC };
        let ask = async move {
            let round_trip = connection.ping().await?;
            Ok((round_trip, connection.list().await?))
        };
        self.listing = Some(ask.map(move |answer| (asked_at, answer)).boxed());
    }

    async fn listed(
        &mut self,
        asked_at: Instant,
        round_trip: Duration,
        list: List,
    ) -> Result<(), ReceiverClosed> {
        self.look = None;
        self.looks.went_well();
        let (mut untold, mut found) = (self.newer.clone(), Vec::new());
        for (container, told) in list {
            match told.filter(|_| !untold.contains(&container)) {
                Some(told) => found.push(told),
                None => drop(untold.insert(container)),
            }
        }
        self.ours.retain(|container| untold.contains(container));
        let alive = found.iter().filter(|one| one.state != ObservedState::NotRunning);
        self.ours.extend(alive.map(|one| one.container.clone()));
        self.tell(EngineEvent::Listed {
            asked_at,
            round_trip,
            found,
            untold,
        })
        .await
    }

    async fn tell(&mut self, news: EngineEvent) -> Result<(), ReceiverClosed> {
        self.on.send(news).await.map_err(|_| ReceiverClosed)
    }
}

/// Waits for the list that is under way, for ever if none is, and takes it.
async fn wait(listing: &mut Option<Listing<'_>>) -> Listed {
    let answer = match listing {
        Some(listing) => listing.await,
        None => return pending().await,
    };
    *listing = None;
    answer
}
