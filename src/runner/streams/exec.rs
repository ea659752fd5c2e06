//! Runs an operator's command over a stream, for `quorate agent exec` and `quorate container exec`.
//!
//! The command runs under a shim, so it leaves no processes behind. It is killed when its stream closes, or when the agent that
//! it runs alongside stops.

use std::{io, pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{
    StreamExt,
    future::{self, OptionFuture},
    stream::{self, BoxStream},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt, split},
    sync::mpsc,
    time::{Instant, sleep, timeout},
};
use tokio_util::io::ReaderStream;

use super::{terminal::Terminal, visit::Visit};
use crate::{
    agents::context::RunnerServices,
    model::{
        ContainerId, ExecInput, ExecOutput, MAX_STREAM_FRAME_BYTES, PlacementId, ProcessSignal, TerminalSize,
    },
    process::{
        exec::Options,
        handle::{Launch, Process, Wiring},
        status::exit_code,
        stray::Mark,
    },
    wire::{WireError, read_frame, streams::Stream, write_frame},
};

/// After so long without output the manager is told that the command still runs: an idle stream would be ended.
const ALIVE: Duration = Duration::from_secs(15);

/// How long a command waits for a replica that has neither a process nor idle files.
const BETWEEN_PROCESSES: Duration = Duration::from_secs(2);

/// What a terminal takes for the end of input: Ctrl-D.
const END_OF_INPUT: u8 = 4;

struct Running {
    process: Process,
    input: Input,
    output: BoxStream<'static, ExecOutput>,
}

struct Input {
    stdin: Option<Box<dyn AsyncWrite + Send + Unpin>>,
    terminal: Option<Terminal>,
}

pub(crate) async fn serve(
    mut stream: Stream,
    facilities: &RunnerServices,
    container: ContainerId,
    placement: Option<PlacementId>,
) -> Result<(), WireError> {
    let first = read_frame(&mut stream, MAX_STREAM_FRAME_BYTES).await?;
    let last = match first {
        Some(ExecInput::Start { command, terminal }) => {
            let found = keep_alive(&mut stream, find_launch(facilities, container, placement)).await?;
            match found {
                Ok((launch, visit)) => {
                    let last = match start(facilities, &launch, command, terminal).await {
                        Ok(running) => running.attend(&mut stream).await?,
                        Err(why) => ExecOutput::Error(why),
                    };
                    match keep_alive(&mut stream, OptionFuture::from(visit.map(Visit::end))).await? {
                        Some(Err(why)) => ExecOutput::Error(format!(
                            "the command has ended, but its changes are not saved: {why}"
                        )),
                        _ => last,
                    }
                }
                Err(why) => ExecOutput::Error(why),
            }
        }
        _ => ExecOutput::Error("the first message must be `start`".to_owned()),
    };
    write_frame(&mut stream, &last, MAX_STREAM_FRAME_BYTES).await?;
    stream.shutdown().await?;
    // Input that is still on its way must not cut the stream before the last frame has arrived.
    let _ = timeout(ALIVE, tokio::io::copy(&mut stream, &mut tokio::io::sink())).await;
    Ok(())
}

/// The settings of the command, and the visit that provides them if the replica has no process.
async fn find_launch(
    facilities: &RunnerServices,
    container: ContainerId,
    placement: Option<PlacementId>,
) -> Result<(Arc<Launch>, Option<Visit>), String> {
    let Some(id) = placement else {
        let options = Options {
            confinement: facilities.separation.confinement(None),
            ..Options::default()
        };
        return Ok((
            Arc::new(
                facilities
                    .inherited
                    .launch(Mark::of_container(container), options),
            ),
            None,
        ));
    };
    // The process may be about to start, or its files are being saved after its exit.
    let began = Instant::now();
    while began.elapsed() < BETWEEN_PROCESSES {
        if let Some(launch) = facilities.launches().get(&id).map(|one| one.launch.clone()) {
            return Ok((launch, None));
        }
        if let Some(visit) = facilities.visits.begin(id).await {
            return visit.map(|visit| (visit.launch.clone(), Some(visit)));
        }
        sleep(BETWEEN_PROCESSES / 100).await;
    }
    Err("the replica has no running process".into())
}

/// Waits for `work`, and keeps the stream from being ended as idle.
async fn keep_alive<T>(stream: &mut Stream, work: impl Future<Output = T>) -> Result<T, WireError> {
    let mut work = pin!(work);
    loop {
        match timeout(ALIVE, &mut work).await {
            Ok(done) => return Ok(done),
            Err(_) => write_frame(stream, &ExecOutput::Alive, MAX_STREAM_FRAME_BYTES).await?,
        }
    }
}

async fn start(
    facilities: &RunnerServices,
    launch: &Launch,
    command: Vec<String>,
    size: Option<TerminalSize>,
) -> Result<Running, String> {
    let Some(size) = size else {
        let mut process = launch.beside(&facilities.spawner, command, Wiring::Pipes).await?;
        let (stdin, out, err) = process.take_pipes().ok_or("cannot read the command's output")?;
        let output = stream::select(chunks(out, ExecOutput::Stdout), chunks(err, ExecOutput::Stderr)).boxed();
        let input = Input {
            stdin: Some(Box::new(stdin)),
            terminal: None,
        };
        return Ok(Running {
            process,
            input,
            output,
        });
    };
    let failed = |error: io::Error| format!("cannot open a terminal in the container: {error}");
    let (terminal, far) = Terminal::open(size).map_err(failed)?;
    let (keyboard, screen) = terminal.halves().map_err(failed)?;
    let mut launch = launch.clone();
    launch.env.insert(0, ("TERM".into(), "xterm".into()));
    Ok(Running {
        process: launch
            .beside(&facilities.spawner, command, Wiring::Terminal(far))
            .await?,
        input: Input {
            stdin: Some(Box::new(keyboard)),
            terminal: Some(terminal),
        },
        output: chunks(screen, ExecOutput::Stdout),
    })
}

fn chunks(
    from: impl AsyncRead + Send + 'static,
    frame: fn(Bytes) -> ExecOutput,
) -> BoxStream<'static, ExecOutput> {
    // A terminal ends with an error, after which the stream gives nothing more.
    let read = ReaderStream::with_capacity(from, MAX_STREAM_FRAME_BYTES / 4);
    read.filter_map(move |chunk| future::ready(chunk.ok().map(frame)))
        .boxed()
}

impl Running {
    /// Carries input and output until the command has ended; gives the last frame.
    async fn attend(self, stream: &mut Stream) -> Result<ExecOutput, WireError> {
        let Self {
            mut process,
            input,
            mut output,
        } = self;
        let ((from, mut to), (signal, mut signals)) = (split(stream), mpsc::channel(1));
        let mut fed = pin!(input.feed(from, signal));
        // Its shim holds its output open until nothing of it is left.
        let mut drained = pin!(async {
            while let Some(frame) = timeout(ALIVE, output.next())
                .await
                .unwrap_or(Some(ExecOutput::Alive))
            {
                write_frame(&mut to, &frame, MAX_STREAM_FRAME_BYTES).await?;
            }
            Ok::<_, WireError>(())
        });
        loop {
            tokio::select! {
                drained = &mut drained => break drained?,
                gone = &mut fed => return Err(gone),
                Some(signal) = signals.recv() => process.signal(signal),
            }
        }
        Ok(match process.wait().await {
            Ok(status) => ExecOutput::Exit(exit_code(status)),
            Err(error) => ExecOutput::Error(format!(
                "the command exited, but its exit status is unknown: {error}"
            )),
        })
    }
}

impl Input {
    /// Passes on what the operator sends, until the operator is gone.
    async fn feed(
        mut self,
        mut from: impl AsyncRead + Unpin,
        signals: mpsc::Sender<ProcessSignal>,
    ) -> WireError {
        loop {
            match read_frame(&mut from, MAX_STREAM_FRAME_BYTES).await {
                Ok(Some(ExecInput::Stdin(bytes))) => self.write(&bytes).await,
                Ok(Some(ExecInput::Eof)) if self.terminal.is_some() => self.write(&[END_OF_INPUT]).await,
                Ok(Some(ExecInput::Eof)) => self.stdin = None,
                // Both fail only once the command has ended.
                Ok(Some(ExecInput::Resize(size))) => {
                    _ = self.terminal.as_ref().map(|terminal| terminal.resize(size))
                }
                Ok(Some(ExecInput::Signal(signal))) => _ = signals.send(signal).await,
                Ok(Some(ExecInput::Start { .. })) => {}
                Ok(None) => return io::Error::from(io::ErrorKind::UnexpectedEof).into(),
                Err(error) => return error,
            }
        }
    }

    async fn write(&mut self, bytes: &[u8]) {
        if let Some(stdin) = &mut self.stdin
            && stdin.write_all(bytes).await.is_err()
        {
            // It reads no more, and may still have something to say.
            self.stdin = None;
        }
    }
}
