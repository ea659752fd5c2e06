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

/// See the module.
#[derive(Debug)]
pub(in crate::runner) struct Uplink {
    /// The connection ends with its session, whoever would still use it.
    connection: watch::Sender<Weak<Mux>>,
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
    /// Records the protocol version of a new session.
    pub(in crate::runner) fn set_protocol(&self, version: u16) {
        self.protocol.store(version, Ordering::Relaxed);
    }

    /// The protocol version of the current or last session.
    pub(in crate::runner) fn protocol(&self) -> u16 {
        self.protocol.load(Ordering::Relaxed)
    }

    /// The second connection is open.
    pub(super) fn offer(&self, mux: &Arc<Mux>) {
        self.connection.send_replace(Arc::downgrade(mux));
    }

    /// Waits until the manager is to be told that the connection is wanted.
    pub(in crate::runner) async fn wanted(&self) {
        self.wanted.notified().await;
    }

    /// Opens a stream, in its turn. The next call gets the place that comes with it.
    ///
    /// # Errors
    /// When no manager is reached, in words for a person.
    pub(in crate::runner) async fn call(
        &self,
        call: &RunnerCall,
    ) -> Result<(Stream, SemaphorePermit<'_>), String> {
        let place = self.places.acquire().await.map_err(|error| error.to_string())?;
        Ok((self.open(call).await?, place))
    }

    /// Opens a stream that takes no turn.
    ///
    /// # Errors
    /// When no manager is reached, in words for a person.
    pub(in crate::runner) async fn open(&self, call: &RunnerCall) -> Result<Stream, String> {
        let mut connections = self.connection.subscribe();
        let opened = async {
            loop {
                let mux = connections.borrow_and_update().upgrade();
                if let Some(mux) = mux
                    && let Ok(stream) = mux.open(call).await
                {
                    return stream;
                }
                self.wanted.notify_one();
                let _ = timeout(AGAIN, connections.changed()).await;
            }
        };
        let stream = timeout(CONNECTED, opened).await;
        stream.map_err(|_| "no manager is reachable".into())
    }
}
