//! `quorate agent exec` and `quorate container exec`.
//!
//! With `--tty` the command is given this terminal, and what it prints arrives as it is. Without it, what a terminal would
//! act on is written out, as everywhere else.

use std::{
    io::{self, IsTerminal, Read, Write},
    os::fd::AsFd,
    thread,
};

use bytes::Bytes;
use clap::Args;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr};
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::{mpsc, oneshot},
};

use crate::{
    CliError,
    client::{Client, ExecReceiver, ExecTarget},
    interrupt,
    model::{ExecInput, ExecOutput, ProcessSignal, TerminalSize, text::escaped_text},
};

/// What to run.
#[derive(Debug, Args)]
pub struct ExecArgs {
    /// Name or id of the agent or container to run the command in
    pub name: String,
    /// Forward standard input to the command
    #[arg(short, long)]
    interactive: bool,
    /// Allocate a pseudo-terminal for the command
    #[arg(short, long)]
    tty: bool,
    /// Command and its arguments, after `--`
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<String>,
}

impl ExecArgs {
    /// Ends with the command's exit code.
    pub async fn run(&self, client: &Client, target: ExecTarget<'_>) -> Result<(), CliError> {
        let (mut sender, receiver) = client
            .exec(target, self.command.clone(), self.tty.then(size))
            .await?;
        let _raw = (self.tty && self.interactive).then(RawMode::enter);
        let (inputs, mut queue) = mpsc::channel(4);
        let (report, unreadable) = oneshot::channel::<io::Error>();
        if self.interactive {
            let inputs = inputs.clone();
            // A read of standard input can't be cancelled; the thread ends with the process.
            thread::spawn(move || read_input(&inputs).map_err(|error| report.send(error)));
        } else if !self.tty {
            // The queue is empty and open.
            let _ = inputs.try_send(ExecInput::Eof);
        }
        let sent = async {
            // A connection that has ended is the other direction's to tell of.
            while let Some(input) = queue.recv().await
                && sender.send(input).await.is_ok()
            {}
            std::future::pending().await
        };
        tokio::select! {
            ended = self.show(receiver) => ended,
            ended = sent => ended,
            Ok(error) = unreadable => Err(CliError::local(
                format!("cannot read standard input: {error}"),
                "the command has not received all of its input; check what it has done",
            )),
            Ok(code) = pass_signals(&inputs) => CliError::exit(code),
        }
    }

    async fn show(&self, mut receiver: ExecReceiver) -> Result<(), CliError> {
        loop {
            let written = match receiver.next().await? {
                ExecOutput::Stdout(bytes) => self.write(io::stdout(), &bytes),
                ExecOutput::Stderr(bytes) => self.write(io::stderr(), &bytes),
                ExecOutput::Alive => Ok(()),
                ExecOutput::Exit(code) => return CliError::exit(code),
                ExecOutput::Error(why) => {
                    return Err(CliError::local(
                        why,
                        "check the command, and that the container is ready",
                    ));
                }
            };
            if written.is_err() {
                return CliError::exit(interrupt::exit_code(SignalKind::pipe()));
            }
        }
    }

    fn write(&self, mut to: impl Write + IsTerminal, bytes: &[u8]) -> io::Result<()> {
        if to.is_terminal() && !self.tty {
            to.write_all(escaped_text(&String::from_utf8_lossy(bytes)).as_bytes())?;
        } else {
            to.write_all(bytes)?;
        }
        to.flush()
    }
}

/// Sends no end of input after an error, because the command would take a part for the whole.
fn read_input(inputs: &mpsc::Sender<ExecInput>) -> io::Result<()> {
    let mut buffer = vec![0; 32 << 10];
    loop {
        let input = match io::stdin().read(&mut buffer) {
            Ok(0) => ExecInput::Eof,
            Ok(count) => ExecInput::Stdin(Bytes::copy_from_slice(&buffer[..count])),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            // A parent process, such as Node, may have made the pipe non-blocking.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                // The next read reports what is wrong.
                let _ = poll(
                    &mut [PollFd::new(io::stdin().as_fd(), PollFlags::POLLIN)],
                    PollTimeout::NONE,
                );
                continue;
            }
            Err(error) => return Err(error),
        };
        let is_last = matches!(input, ExecInput::Eof);
        if inputs.blocking_send(input).is_err() || is_last {
            return Ok(());
        }
    }
}

/// Passes on new sizes of the terminal and the first SIGINT or SIGTERM. The second one gives the exit code to end with.
async fn pass_signals(inputs: &mpsc::Sender<ExecInput>) -> io::Result<u8> {
    let (int, term) = (SignalKind::interrupt(), SignalKind::terminate());
    let (mut resized, mut interrupted, mut terminated) =
        (signal(SignalKind::window_change())?, signal(int)?, signal(term)?);
    let mut passed = false;
    loop {
        let (input, kind) = tokio::select! {
            _ = resized.recv() => (ExecInput::Resize(size()), None),
            _ = interrupted.recv() => (ExecInput::Signal(ProcessSignal::Int), Some(int)),
            _ = terminated.recv() => (ExecInput::Signal(ProcessSignal::Term), Some(term)),
        };
        // Behind input that the command does not take, a signal would never arrive.
        let stuck = inputs.try_send(input).is_err();
        if let Some(kind) = kind.filter(|_| std::mem::replace(&mut passed, true) || stuck) {
            return Ok(interrupt::exit_code(kind));
        }
    }
}

fn size() -> TerminalSize {
    let known = tcgetwinsize(io::stdout()).ok().filter(|size| size.ws_row > 0);
    let (rows, columns) = known.map_or((24, 80), |size| (size.ws_row, size.ws_col));
    TerminalSize { rows, columns }
}

/// While it lasts, each key goes to the command as it is pressed, Ctrl-C among them.
struct RawMode(Termios);

impl RawMode {
    /// `None` where standard input is no terminal.
    fn enter() -> Option<Self> {
        let before = tcgetattr(io::stdin()).ok()?;
        let mut raw = before.clone();
        raw.make_raw();
        tcsetattr(io::stdin(), OptionalActions::Now, &raw).ok()?;
        Some(Self(before))
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        // It fails only when the terminal is gone.
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &self.0);
    }
}
