//! The runner's stream connections to managers, which carry the data that must not delay heartbeats.
//!
//! The session's manager asks for one when it needs it. When the session closes, that connection stays open for calls and logs. If
//! the next session is slow to open, for example without a quorum, the runner opens such a connection to every manager. Once there is
//! a new session, these connections finish their calls and close.

use std::{mem, sync::Arc, time::Duration};

use rustls::ClientConfig;
use tokio::{
    sync::watch,
    task::{AbortHandle, JoinSet},
    time::{Instant, sleep, timeout},
};

use super::{dispatch, uplink::CALLS};
use crate::{
    agents::context::RunnerServices,
    backoff::Backoff,
    connection::{
        link::dial,
        pace::{ANSWER, WRITE},
    },
    error::SessionError,
    model::{
        ContainerId, GATEWAY_CONNECTIONS, LINK_CONNECTIONS, PROXIED_IN, PROXIED_OUT, StreamHeader,
        StreamTicket, error_chain,
        session::{FromManager, FromRunner, MAX_FRAME_BYTES},
    },
    task::SpawnBoxed,
    wire::{
        self,
        streams::{Limits, Mux, Role, TLS_BUFFER},
    },
};

/// The manager closes an idle connection, because it could be opening a stream at the moment when the runner did.
const LIMITS: Limits = Limits {
    incoming: 64 + PROXIED_IN + GATEWAY_CONNECTIONS + LINK_CONNECTIONS,
    outgoing: 4 * CALLS as u32 + PROXIED_OUT + LINK_CONNECTIONS,
    window: 32 << 10,
    widest: 512 << 10,
    bytes: (11 << 20) + (GATEWAY_CONNECTIONS + 2 * LINK_CONNECTIONS) * (32 << 10),
    idle: Duration::MAX,
    stream_idle: Duration::from_secs(300),
};

/// The least time without a session before a connection for calls is opened, and between two attempts.
const WAIT: Duration = Duration::from_secs(1);

/// How long calls may continue after a new session has opened. It covers the longest response timeout.
const FINISH: Duration = crate::http::proxy::GATEWAY_IDLE;

/// The time between two checks of whether a closing connection is still in use.
const CHECK: Duration = Duration::from_millis(100);

/// The phase of a connection, which determines the streams that it accepts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Phase {
    /// Everything: its session is open.
    #[default]
    Attached,
    /// Calls and logs: the runner has no session.
    Detached,
    /// Only the calls in flight: the runner has a new session.
    Closing,
}

/// The settings and services for opening a stream connection.
#[derive(Clone)]
pub(crate) struct Dialer {
    pub address: String,
    pub tls: Arc<ClientConfig>,
    pub container: ContainerId,
    pub boot: u64,
    pub facilities: Arc<RunnerServices>,
}

/// All stream connections of a runner. Dropping it closes them.
#[derive(Default)]
pub(crate) struct StreamConnections {
    /// The phase of the connections since the last session opened.
    phase: watch::Sender<Phase>,
    /// The connection that the current session's manager asked for.
    attached: Option<AbortHandle>,
    tasks: JoinSet<()>,
}

impl StreamConnections {
    /// Lets all earlier connections finish, because a new session is open.
    pub(crate) fn supersede(&mut self) {
        mem::take(&mut self.phase).send_replace(Phase::Closing);
        self.attached = None;
    }

    /// Opens the connection that the session's manager asked for, in place of the previous one.
    pub(crate) fn open(&mut self, dialer: Dialer, ticket: StreamTicket) {
        while self.tasks.try_join_next().is_some() {}
        let (mut phase, container, boot) = (self.phase.subscribe(), dialer.container, dialer.boot);
        let task = self.tasks.spawn_boxed(async move {
            match dialer.connect(&FromRunner::Streams { container, boot, ticket }).await {
                Ok(mux) => dialer.serve(mux, &mut phase).await,
                Err(error) => {
                    tracing::warn!(manager = %dialer.address, "cannot open the stream connection: {}", error_chain(&error));
                }
            }
        });
        self.attached.replace(task).inspect(AbortHandle::abort);
    }

    /// Closes the connection of a session that has closed.
    pub(crate) fn close(&mut self) {
        self.attached.take().inspect(AbortHandle::abort);
    }

    /// Keeps calls going after a session has closed.
    pub(crate) fn detach(&mut self, dialer: &Dialer, managers: &[String]) {
        while self.tasks.try_join_next().is_some() {}
        self.phase.send_replace(Phase::Detached);
        dialer.facilities.uplink.detach();
        for address in managers.iter().cloned() {
            let dialer = Dialer {
                address,
                ..dialer.clone()
            };
            self.tasks.spawn_boxed(dialer.serve_calls(self.phase.subscribe()));
        }
    }
}

impl Dialer {
    /// Keeps a connection for calls open, until there is a session.
    async fn serve_calls(self, mut phase: watch::Receiver<Phase>) {
        let mut backoff = Backoff::new(WAIT / 2, 4 * WAIT);
        loop {
            let pause = WAIT + backoff.pause();
            if timeout(pause, phase.wait_for(|now| *now == Phase::Closing))
                .await
                .is_ok()
            {
                return;
            }
            // A manager has room for a limited number of these connections.
            if self.facilities.proxy.endpoints().is_empty() {
                continue;
            }
            match self.connect(&FromRunner::CallsOnly { boot: self.boot }).await {
                Ok(mux) => {
                    tracing::info!(manager = %self.address, "serving calls without a session");
                    self.serve(mux, &mut phase).await;
                    backoff.reset();
                }
                Err(error) => {
                    tracing::debug!(manager = %self.address, "cannot open a connection for calls: {}", error_chain(&error));
                }
            }
        }
    }

    async fn connect(&self, first: &FromRunner) -> Result<Arc<Mux>, SessionError> {
        let mut stream = dial(&self.address, self.tls.clone()).await?;
        stream.get_mut().1.set_buffer_limit(Some(TLS_BUFFER));
        let silent = |what, after| move |_| SessionError::Silent { what, after };
        timeout(WRITE, wire::write_frame(&mut stream, first, MAX_FRAME_BYTES))
            .await
            .map_err(silent("read the data sent to it", WRITE))??;
        let answer = timeout(ANSWER, wire::read_frame(&mut stream, MAX_FRAME_BYTES)).await;
        match answer.map_err(silent("respond", ANSWER))?? {
            Some(FromManager::StreamsOpen) => Ok(Arc::new(Mux::new(stream, Role::Dialled, LIMITS))),
            Some(FromManager::Refused { reason, retry }) => Err(SessionError::Refused { reason, retry }),
            Some(_) => Err(SessionError::Unexpected(
                "expected confirmation of the stream connection",
            )),
            None => Err(SessionError::Closed),
        }
    }

    /// Serves streams until the connection closes.
    async fn serve(&self, mux: Arc<Mux>, phase: &mut watch::Receiver<Phase>) {
        // The borrow delays a change of the phase, so that a connection is never offered after its withdrawal.
        match *phase.borrow() {
            Phase::Attached => self.facilities.uplink.offer(&mux),
            Phase::Detached => self.facilities.uplink.offer_for_calls(&mux),
            Phase::Closing => {}
        }
        // Dropped with this future. The connection limits the number of its tasks.
        let mut serving = JoinSet::new();
        let finished = finish(&mux, phase.clone());
        tokio::pin!(finished);
        loop {
            tokio::select! {
                opened = mux.accept::<StreamHeader>() => match opened {
                    Ok((header, stream)) => {
                        if !header.service.is_call() {
                            stream.mark_expendable();
                        }
                        let context = (self.container, *phase.borrow());
                        serving.spawn_boxed(dispatch::serve(header, stream, context, self.facilities.clone()));
                    }
                    Err(over) => return tracing::debug!("{over}"),
                },
                Some(_) = serving.join_next() => {}
                () = &mut finished => return,
            }
        }
    }
}

/// Waits until there is a new session and the connection's calls have finished.
async fn finish(mux: &Mux, mut phase: watch::Receiver<Phase>) {
    // An error means that the runner is exiting.
    let _ = phase.wait_for(|now| *now == Phase::Closing).await;
    mux.reset_expendable();
    let since = Instant::now();
    while mux.is_used() && since.elapsed() < FINISH {
        sleep(CHECK).await;
    }
}
