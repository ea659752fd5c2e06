//! The second connection to the session's manager, opened at the manager's request for data that must not delay heartbeats.
//!
//! The manager opens streams into the container, and the runner opens streams for its own calls. The connection closes with the
//! session, when the manager closes it, or when no stream has been opened for a long time.

use std::{sync::Arc, time::Duration};

use rustls::ClientConfig;
use tokio::{
    io::{AsyncWriteExt, copy, split},
    net::TcpStream,
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_rustls::client::TlsStream;
use tokio_util::task::AbortOnDropHandle;

use super::{exec, proxy::Via, uplink::CALLS};
use crate::{
    model::{
        ContainerId, GATEWAY_CONNECTIONS, MAX_STREAM_FRAME_BYTES, OutputBatch, OutputPull, OutputQuery,
        PROXIED_IN, PROXIED_OUT, StreamHeader, StreamResponse, StreamService, StreamTicket, error_chain,
        session::{FromManager, FromRunner, MAX_FRAME_BYTES},
    },
    runner::{
        agents::context::RunnerServices,
        blocking,
        connection::{
            link::dial,
            pace::{ANSWER, WRITE},
        },
        error::SessionError,
        process::output::LogReader,
    },
    task::{SpawnBoxed, spawn_boxed},
    wire::{
        self, WireError,
        streams::{Limits, Mux, Role, Stream},
    },
};

/// The manager ends the connection when it needs none: it would not know of an end that crosses a stream it opens. A call that
/// is cut so is made again.
const LIMITS: Limits = Limits {
    incoming: 64 + PROXIED_IN + GATEWAY_CONNECTIONS,
    outgoing: 4 * CALLS as u32 + PROXIED_OUT,
    window: 32 << 10,
    widest: 512 << 10,
    bytes: (11 << 20) + GATEWAY_CONNECTIONS * (32 << 10),
    idle: Duration::from_secs(180),
    stream_idle: Duration::from_secs(300),
};

/// Bytes of the frame that answers a stream.
const ANSWER_BYTES: usize = 4 << 10;

/// A pull that may wait looks for new lines so many times, with this pause in between.
const LOOKS: u32 = 5;
const LOOK: Duration = Duration::from_millis(100);

/// The parameters for opening the stream connection.
pub(in crate::runner) struct StreamInvitation {
    pub address: String,
    pub tls: Arc<ClientConfig>,
    pub container: ContainerId,
    pub boot: u64,
    pub ticket: StreamTicket,
    pub facilities: Arc<RunnerServices>,
}

impl StreamInvitation {
    /// Connects, and serves streams until the connection ends or this is dropped.
    pub(in crate::runner) fn follow(self) -> AbortOnDropHandle<()> {
        AbortOnDropHandle::new(spawn_boxed(async move {
            match self.connect().await {
                Ok(stream) => {
                    serve(
                        Mux::new(stream, Role::Dialled, LIMITS),
                        self.container,
                        self.facilities,
                    )
                    .await
                }
                Err(error) => {
                    tracing::warn!(manager = %self.address, "cannot open the stream connection: {}", error_chain(&error));
                }
            }
        }))
    }

    async fn connect(&self) -> Result<TlsStream<TcpStream>, SessionError> {
        let mut stream = dial(&self.address, self.tls.clone()).await?;
        let frame = FromRunner::Streams {
            container: self.container,
            boot: self.boot,
            ticket: self.ticket,
        };
        let silent = |what, after| move |_| SessionError::Silent { what, after };
        timeout(WRITE, wire::write_frame(&mut stream, &frame, MAX_FRAME_BYTES))
            .await
            .map_err(silent("read the data sent to it", WRITE))??;
        let answer = timeout(ANSWER, wire::read_frame(&mut stream, MAX_FRAME_BYTES)).await;
        match answer.map_err(silent("respond", ANSWER))?? {
            Some(FromManager::StreamsOpen) => Ok(stream),
            Some(FromManager::Refused { reason, retry }) => Err(SessionError::Refused { reason, retry }),
            Some(_) => Err(SessionError::Unexpected(
                "expected confirmation of the stream connection",
            )),
            None => Err(SessionError::Closed),
        }
    }
}

async fn serve(mux: Mux, container: ContainerId, facilities: Arc<RunnerServices>) {
    let mux = Arc::new(mux);
    facilities.uplink.offer(&mux);
    // Ends with this task; the connection bounds how many there are.
    let mut serving = JoinSet::new();
    loop {
        tokio::select! {
            opened = mux.accept::<StreamHeader>() => match opened {
                Ok((header, stream)) => drop(serving.spawn_boxed(one(header, stream, container, facilities.clone()))),
                Err(over) => return tracing::debug!("{over}"),
            },
            Some(_) = serving.join_next() => {}
        }
    }
}

async fn one(header: StreamHeader, stream: Stream, container: ContainerId, facilities: Arc<RunnerServices>) {
    let done = if header.container == container {
        take(header, stream, &facilities).await
    } else {
        let reason = format!(
            "this is the runner of container {container}, not of {}",
            header.container
        );
        refuse(stream, reason).await
    };
    if let Err(error) = done {
        tracing::debug!(service = ?header.service, %error, "a stream failed");
    }
}

async fn refuse(mut stream: Stream, reason: String) -> Result<(), WireError> {
    wire::write_frame(&mut stream, &StreamResponse::Refused { reason }, ANSWER_BYTES).await?;
    Ok(stream.shutdown().await?)
}

async fn take(
    header: StreamHeader,
    mut stream: Stream,
    facilities: &RunnerServices,
) -> Result<(), WireError> {
    let permit = header.service.is_proxied().then(|| facilities.proxy.admit());
    if matches!(permit, Some(None)) {
        let reason =
            format!("the container has {PROXIED_IN} calls in progress: try again when some have finished");
        return refuse(stream, reason).await;
    }
    wire::write_frame(&mut stream, &StreamResponse::Open, ANSWER_BYTES).await?;
    match header.service {
        StreamService::Echo => echo(stream).await,
        StreamService::Logs(query) => logs(stream, facilities, query).await,
        StreamService::Exec(placement) => exec::serve(stream, facilities, header.container, placement).await,
        StreamService::Proxy(target) => facilities.proxy.serve(stream, target, Via::Api).await,
        StreamService::Call(target) => facilities.proxy.serve(stream, target, Via::Agent).await,
        StreamService::Gateway(target) => facilities.proxy.serve(stream, target, Via::Gateway).await,
    }
}

/// Answers each pull with the next lines of a log. So nothing is read that nobody takes.
async fn logs(mut stream: Stream, facilities: &RunnerServices, query: OutputQuery) -> Result<(), WireError> {
    let dir = facilities.dirs.log(query.placement);
    let mut reader = blocking(move || LogReader::open(dir, &query)).await;
    while let Some(OutputPull { wait }) = wire::read_frame(&mut stream, ANSWER_BYTES).await? {
        let mut batch = OutputBatch::default();
        for _ in 0..LOOKS {
            (batch, reader) = blocking(move || (reader.batch(), reader)).await;
            if !wait || batch != OutputBatch::default() {
                break;
            }
            sleep(LOOK).await;
        }
        wire::write_frame(&mut stream, &batch, MAX_STREAM_FRAME_BYTES).await?;
    }
    Ok(stream.shutdown().await?)
}

/// Sends back what comes, and ends when the other side does.
async fn echo(stream: Stream) -> Result<(), WireError> {
    let (mut read, mut write) = split(stream);
    copy(&mut read, &mut write).await?;
    Ok(write.shutdown().await?)
}
