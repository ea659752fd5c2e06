//! The way of the runner's own calls to its manager: streams on the second connection, which is asked for when there is none.

use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicU16, Ordering},
    },
    time::Duration,
};

use tokio::{
    sync::{Notify, Semaphore, SemaphorePermit, watch},
    time::timeout,
};

use crate::{
    model::RunnerCall,
    wire::streams::{Mux, Stream},
};

/// Calls at a time. The connection has room for as many again, which the manager may still be ending.
pub(super) const CALLS: usize = 8;

/// How long a call waits for the connection.
const CONNECTED: Duration = Duration::from_secs(5);

/// After so long it is asked for again: the session may have been another one.
const AGAIN: Duration = Duration::from_millis(250);

/// The open stream connections.
#[derive(Debug, Clone, Default)]
struct Offered {
    attached: Weak<Mux>,
    /// Those without a session, oldest first. They carry only calls to other agents.
    detached: Vec<Weak<Mux>>,
}

/// See the module.
#[derive(Debug)]
pub(crate) struct Uplink {
    connection: watch::Sender<Offered>,
    wanted: Notify,
    places: Semaphore,
    protocol: AtomicU16,
}

impl Default for Uplink {
    fn default() -> Self {
        Self {
            connection: watch::Sender::default(),
            wanted: Notify::new(),
            places: Semaphore::new(CALLS),
            protocol: AtomicU16::new(0),
        }
    }
}

impl Uplink {
    /// Records the protocol version of a new session, and forgets earlier connections.
    pub(crate) fn begin_session(&self, version: u16) {
        self.protocol.store(version, Ordering::Relaxed);
        self.connection.send_replace(Offered::default());
    }

    /// Whether a session was opened since the runner started.
    pub(crate) fn has_had_session(&self) -> bool {
        self.protocol() > 0
    }

    /// The protocol version of the current or last session; zero before the first.
    pub(crate) fn protocol(&self) -> u16 {
        self.protocol.load(Ordering::Relaxed)
    }

    /// Uses the session's stream connection from now on.
    pub(super) fn offer(&self, mux: &Arc<Mux>) {
        self.connection
            .send_modify(|offered| offered.attached = Arc::downgrade(mux));
    }

    /// Uses a connection without a session for calls to other agents.
    pub(super) fn offer_for_calls(&self, mux: &Arc<Mux>) {
        self.connection.send_modify(|offered| {
            offered.detached.retain(|mux| mux.strong_count() > 0);
            offered.detached.push(Arc::downgrade(mux));
        });
    }

    /// Resets the streams that need the session, which has closed. Their users retry in the next session.
    pub(super) fn detach(&self) {
        self.connection.send_modify(|offered| {
            let former = std::mem::take(&mut offered.attached);
            former.upgrade().inspect(|mux| mux.reset_expendable());
            offered.detached.push(former);
        });
    }

    /// Waits until the manager is to be told that the connection is wanted.
    pub(crate) async fn wanted(&self) {
        self.wanted.notified().await;
    }

    /// Opens a stream, in its turn. The next call gets the place that comes with it.
    ///
    /// # Errors
    /// When no manager is reached, in words for a person.
    pub(crate) async fn call(&self, call: &RunnerCall) -> Result<(Stream, SemaphorePermit<'_>), String> {
        let place = self.places.acquire().await.map_err(|error| error.to_string())?;
        Ok((self.open(call).await?, place))
    }

    /// Opens a stream that takes no turn.
    ///
    /// # Errors
    /// When no manager is reached, in words for a person.
    pub(crate) async fn open(&self, call: &RunnerCall) -> Result<Stream, String> {
        let mut connections = self.connection.subscribe();
        let needs_session = call.needs_session();
        let opened = async {
            loop {
                let Offered { attached, detached } = connections.borrow_and_update().clone();
                let fallback = || {
                    detached
                        .iter()
                        .rev()
                        .find_map(Weak::upgrade)
                        .filter(|_| !needs_session)
                };
                if let Some(mux) = attached.upgrade().or_else(fallback)
                    && let Ok(stream) = mux.open(call).await
                {
                    if !needs_session {
                        return stream;
                    }
                    stream.mark_expendable();
                    // The session may have closed before the stream was marked.
                    if connections.has_changed().is_ok_and(|changed| !changed) {
                        return stream;
                    }
                    continue;
                }
                self.wanted.notify_one();
                let _ = timeout(AGAIN, connections.changed()).await;
            }
        };
        let stream = timeout(CONNECTED, opened).await;
        stream.map_err(|_| "no manager is reachable".into())
    }
}
