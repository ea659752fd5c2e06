//! Holds the output of an agent with `sync` until a save has everything that the program wrote before that output.
//!
//! This is the *output commit* rule of rollback recovery ([Elnozahy et al., 2002](https://doi.org/10.1145/568522.568525)): a state
//! that the outside world has seen must be recoverable. The program itself keeps running, and all waiting output shares one save.
//! Output that follows no write usually does not wait at all, because a [`Witness`] vouches for the files.
//!
//! These are all ways in which a process's output leaves through its runner:
//!
//! | way | what it carries | held by |
//! |---|---|---|
//! | a connection to the process | HTTP responses, event streams, WebSockets, MCP, A2A, raw TCP | [`Gate::hold`] |
//! | a direct connection to a service's container | all that it sends | [`Gate::hold`] |
//! | a connection from the process through a link | all that it sends | [`Gate::hold`] |
//! | a call to another agent | its request, and an upgraded connection | [`Gate::pass`], then [`Gate::hold_request`] |
//! | a call to the hub | messages, replies, partial output, commits, acknowledgements | [`Gate::before_hub_call`] |
//! | `PUT /v1/checkpoint` | the confirmation of a checkpoint | [`Barrier::wait`], also without `sync` |
//! | a job's exit | its success | [`holds_result`] |
//!
//! [`is_output`] and [`output_of`] name every kind of hub call and stream, so a new kind does not compile without a decision.

mod barrier;
mod exchange;
mod held;
mod upload;

use std::sync::Arc;

use tokio::{
    io::{AsyncRead, AsyncWrite, DuplexStream, duplex},
    time::Instant,
};
use tokio_util::{either::Either, task::AbortOnDropHandle};

pub(crate) use self::{barrier::Barrier, held::Held};
use crate::{
    http::splice,
    model::{
        AgentSpec, ProxyTarget, StreamService,
        hub::{Disposition, HubCall, HubError, HubErrorKind},
    },
    streams::proxy::Via,
    wire::streams::Stream,
};

/// The buffer between an outgoing request and its gate.
const PIPE_BYTES: usize = 16 << 10;

/// Answers questions about a directory at once, even while a save is in progress.
pub(crate) trait Witness: Send + Sync {
    /// Whether the latest save certainly has every write so far, except those to logs.
    fn is_saved(&self) -> bool;

    /// Whether no event shows a change since this time. Unlike [`Self::is_saved`], it can miss a write through a new mapping.
    fn is_unchanged_since(&self, since: std::time::Instant) -> bool;
}

/// Whether a hub call lets others rely on what the process has done.
fn is_output(call: &HubCall) -> bool {
    match call {
        HubCall::Send(_) | HubCall::Request(..) | HubCall::Commit(_) | HubCall::Output(_) => true,
        HubCall::Settle(_, Disposition::Ack | Disposition::Nack { .. }) => true,
        HubCall::Receive(fetch, _) => !fetch.ack.is_empty(),
        HubCall::Subscribe { add, remove } => !(add.is_empty() && remove.is_empty()),
        // Holding an extension would let the message expire during a slow save.
        HubCall::Settle(_, Disposition::Extend) | HubCall::ReadState(_) => false,
    }
}

/// The target of a stream that carries a process's output. Only these streams reach the proxy, which holds all that it reads.
pub(crate) fn output_of(service: StreamService) -> Option<(ProxyTarget, Via)> {
    match service {
        StreamService::Proxy(target) => Some((target, Via::Api)),
        StreamService::Call(target) => Some((target, Via::Agent)),
        StreamService::Gateway(target) => Some((target, Via::Gateway)),
        StreamService::Link(target) => Some((target, Via::Link)),
        StreamService::Tcp(target) => Some((target, Via::Tcp)),
        // An operator needs logs and a shell most when saves fail.
        StreamService::Logs(_) | StreamService::Exec(_) => None,
        StreamService::Echo | StreamService::Usage(_) | StreamService::Engine => None,
    }
}

/// Whether an exit code may be reported only after the save that follows the exit. A failure promises nothing about the files.
pub(crate) fn holds_result(spec: &AgentSpec, code: Option<u8>) -> bool {
    spec.holds_job_result() && code == Some(0) && !planted!(EarlyOutput)
}

/// The gate of one process. The default lets everything pass.
#[derive(Clone, Default)]
pub(crate) struct Gate(Option<Arc<Barrier>>);

impl Gate {
    pub(crate) fn new(spec: &AgentSpec, barrier: Arc<Barrier>) -> Self {
        Self((spec.is_sync() && !planted!(EarlyOutput)).then_some(barrier))
    }

    /// Waits until all writes so far are saved. After an error the output must be dropped.
    pub(crate) async fn pass(&self) -> Result<(), HubError> {
        let Some(barrier) = self.0.as_ref().filter(|barrier| !barrier.is_saved()) else {
            return Ok(());
        };
        barrier.clone().wait(Instant::now()).await.map_err(|why| {
            HubErrorKind::Unavailable.because(format!(
                "nothing was sent, because the agent has `sync` and {why}"
            ))
        })
    }

    pub(crate) async fn before_hub_call(&self, call: &HubCall) -> Result<(), HubError> {
        if self.0.is_some() && is_output(call) {
            self.pass().await?;
        }
        Ok(())
    }

    /// Holds what is read from a connection to the process.
    pub(crate) fn hold<S: AsyncRead + AsyncWrite>(&self, connection: S) -> Either<S, Held<S>> {
        match &self.0 {
            None => Either::Left(connection),
            Some(barrier) => Either::Right(Held::new(connection, barrier.clone())),
        }
    }

    /// Holds what the process writes to another agent. The connection works until the returned task is dropped.
    pub(crate) fn hold_request(
        &self,
        stream: Stream,
    ) -> (Either<Stream, DuplexStream>, Option<AbortOnDropHandle<()>>) {
        if self.0.is_none() {
            return (Either::Left(stream), None);
        }
        let (near, far) = duplex(PIPE_BYTES);
        let held = self.hold(far);
        // A failure closes the pipe. The other runner frames every response, so the process cannot take a part for the whole.
        let task = tokio::spawn(async move { drop(splice(stream, held).await) });
        (Either::Right(near), Some(AbortOnDropHandle::new(task)))
    }
}
