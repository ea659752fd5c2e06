//! Serves the streams that a manager opens into this container.

use std::{sync::Arc, time::Duration};

use tokio::{
    io::{AsyncWriteExt, copy, split},
    time::sleep,
};

use super::{connections::Phase, engine, exec, usage};
use crate::{
    agents::context::RunnerServices,
    blocking,
    files::sync::output_of,
    model::{
        ContainerId, MAX_STREAM_FRAME_BYTES, OutputBatch, OutputPull, OutputQuery, PROXIED_IN, StreamHeader,
        StreamResponse, StreamService,
    },
    process::output::LogReader,
    wire::{self, WireError, streams::Stream},
};

/// Bytes of the frame that answers a stream.
const ANSWER_BYTES: usize = 4 << 10;

/// A pull that may wait looks for new lines so many times, with this pause in between.
const LOOKS: u32 = 5;
const LOOK: Duration = Duration::from_millis(100);

/// Serves one stream, which arrived while its connection was in `phase`.
pub(super) async fn serve(
    header: StreamHeader,
    stream: Stream,
    (container, phase): (ContainerId, Phase),
    facilities: Arc<RunnerServices>,
) {
    let needs_session = matches!(header.service, StreamService::Exec(_) | StreamService::Engine);
    let done = if header.container != container {
        let reason = format!(
            "this is the runner of container {container}, not of {}",
            header.container
        );
        refuse(stream, StreamResponse::Refused { reason }).await
    } else if phase == Phase::Closing || phase == Phase::Detached && needs_session {
        refuse(stream, StreamResponse::NoSession).await
    } else {
        take(header, stream, &facilities).await
    };
    if let Err(error) = done {
        tracing::debug!(service = ?header.service, %error, "a stream failed");
    }
}

async fn refuse(mut stream: Stream, response: StreamResponse) -> Result<(), WireError> {
    wire::write_frame(&mut stream, &response, ANSWER_BYTES).await?;
    Ok(stream.shutdown().await?)
}

async fn accept(stream: &mut Stream) -> Result<(), WireError> {
    wire::write_frame(stream, &StreamResponse::Open, ANSWER_BYTES).await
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
        return refuse(stream, StreamResponse::Refused { reason }).await;
    }
    // The manager must be able to tell that a request was never sent, so this stream is accepted only with a socket.
    if header.service != StreamService::Engine {
        accept(&mut stream).await?;
    }
    if let Some((target, via)) = output_of(header.service) {
        return facilities.proxy.serve(stream, target, via).await;
    }
    match header.service {
        StreamService::Engine => match engine::connect(facilities).await {
            Ok(socket) => {
                accept(&mut stream).await?;
                engine::relay(stream, socket).await
            }
            Err(reason) => refuse(stream, StreamResponse::Refused { reason }).await,
        },
        StreamService::Echo => echo(stream).await,
        StreamService::Logs(query) => logs(stream, facilities, query).await,
        StreamService::Exec(placement) => exec::serve(stream, facilities, header.container, placement).await,
        // Served above.
        StreamService::Proxy(_)
        | StreamService::Call(_)
        | StreamService::Gateway(_)
        | StreamService::Link(_)
        | StreamService::Tcp(_) => Ok(()),
        StreamService::Usage(placement) => {
            let shim = facilities
                .launches()
                .get(&placement)
                .map(|launched| launched.shim);
            let usage = blocking(move || shim.map(usage::measure)).await;
            wire::write_frame(&mut stream, &usage, ANSWER_BYTES).await?;
            Ok(stream.shutdown().await?)
        }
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
