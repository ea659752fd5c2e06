//! One process of an MCP server, and the lines on its standard input and output.

use std::{
    ffi::OsString,
    io,
    process::Stdio,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::StreamExt;
use nix::{
    sys::signal::{Signal, killpg},
    unistd::Pid,
};
use tokio::{
    io::AsyncWriteExt,
    process::{Child, ChildStdin, ChildStdout, Command},
    sync::{mpsc, watch},
    time::{sleep, timeout},
};
use tokio_util::codec::{AnyDelimiterCodec, FramedRead};

use super::{MAX_MESSAGE_BYTES, lock, replies::Rejection, routes::Routes};
use crate::{http::json_text, process::status::exit_code};

/// The time that a process gets to exit after its input is closed, and again after SIGTERM.
const GRACE: Duration = Duration::from_secs(2);

/// How long a new process may take to answer. Some servers ignore requests before `initialize`, so silence is no failure.
const TRY_OUT: Duration = Duration::from_secs(10);

/// The messages that wait for the process to read them.
const QUEUED: usize = 8;

/// The program and its arguments.
pub(super) struct Program(pub Vec<OsString>);

/// A running process. It is stopped when this is dropped.
pub(super) struct Server {
    input: mpsc::Sender<String>,
    pub routes: Arc<Mutex<Routes>>,
    exit: watch::Receiver<Option<u8>>,
}

impl Program {
    pub fn start(&self) -> io::Result<Arc<Server>> {
        let (program, args) = self
            .0
            .split_first()
            .ok_or_else(|| io::Error::other("no program was given"))?;
        let mut command = Command::new(program);
        command.args(args).stdin(Stdio::piped()).stdout(Stdio::piped());
        // The group holds the programs that it starts, which must end with it.
        let mut child = command.process_group(0).spawn()?;
        let group = child
            .id()
            .and_then(|id| i32::try_from(id).ok())
            .map(Pid::from_raw);
        let (stdin, stdout) = child
            .stdin
            .take()
            .zip(child.stdout.take())
            .ok_or(io::ErrorKind::BrokenPipe)?;
        let ((input, queued), (exited, exit)) = (mpsc::channel(QUEUED), watch::channel(None));
        let routes = Arc::<Mutex<Routes>>::default();
        let shared = routes.clone();
        crate::task::spawn_boxed(async move {
            tokio::select! {
                () = write(queued, stdin) => {}
                () = read(stdout, &shared) => {}
                () = exited.closed() => {}
                // A descendant may keep its output open.
                () = async { drop(child.wait().await); sleep(GRACE).await } => {}
            }
            lock(&shared).close();
            exited.send_replace(Some(stop(child, group).await));
        });
        Ok(Arc::new(Server { input, routes, exit }))
    }

    /// Starts a process, pings it and stops it. Returns its exit code if it exited without any answer.
    pub async fn try_out(&self) -> io::Result<Option<u8>> {
        const PING: &str = r#"{"jsonrpc":"2.0","id":0,"method":"ping"}"#;
        let server = self.start()?;
        let (mut answers, mut exit) = (lock(&server.routes).expect(PING), server.exit.clone());
        server.send_soon(PING);
        let has_failed = timeout(TRY_OUT, answers.recv()).await == Ok(None);
        drop(server);
        let code = exit.wait_for(Option::is_some).await.ok().and_then(|code| *code);
        Ok(has_failed.then(|| code.unwrap_or(1)))
    }
}

impl Server {
    pub fn is_running(&self) -> bool {
        !lock(&self.routes).is_closed()
    }

    pub async fn send(&self, message: &str) -> Result<(), Rejection> {
        self.input
            .send(format!("{message}\n"))
            .await
            .map_err(|_| Rejection::exited())
    }

    /// Sends a message without waiting for room. It is dropped if the process reads nothing for a long time.
    pub fn send_soon(&self, message: &str) {
        let (input, line) = (self.input.clone(), format!("{message}\n"));
        crate::task::spawn_boxed(async move { input.send_timeout(line, TRY_OUT).await });
    }
}

async fn write(mut queued: mpsc::Receiver<String>, mut stdin: ChildStdin) {
    while let Some(line) = queued.recv().await {
        if stdin.write_all(line.as_bytes()).await.is_err() {
            // What it has written is still read to the end.
            drop(queued);
            return sleep(GRACE).await;
        }
    }
}

async fn read(stdout: ChildStdout, routes: &Mutex<Routes>) {
    let codec = AnyDelimiterCodec::new_with_max_length(b"\n".into(), Vec::new(), MAX_MESSAGE_BYTES);
    let mut lines = FramedRead::new(stdout, codec);
    while let Some(line) = lines.next().await {
        let Ok(line) = line else {
            return eprintln!(
                "quorate: stopping an MCP server that wrote a line of over {MAX_MESSAGE_BYTES} bytes"
            );
        };
        let line = String::from_utf8_lossy(&line);
        if json_text::find(&line, &["jsonrpc"]).is_some() {
            lock(routes).deliver(json_text::on_one_line(&line));
            // Lets the receiver run before a burst fills its queue.
            tokio::task::yield_now().await;
        } else if !line.trim().is_empty() {
            // Many servers print to standard output by mistake.
            eprintln!("{line}");
        }
    }
}

/// Stops a process whose input is closed, and the rest of its group. Returns its exit code.
async fn stop(mut child: Child, group: Option<Pid>) -> u8 {
    for signal in [Signal::SIGTERM, Signal::SIGKILL] {
        let has_exited = timeout(GRACE, child.wait()).await.is_ok();
        // The id is not reused while the group has a member.
        if group.is_none_or(|group| killpg(group, signal).is_err()) {
            break;
        } else if has_exited {
            sleep(GRACE).await;
        }
    }
    child.wait().await.map_or(1, exit_code)
}
