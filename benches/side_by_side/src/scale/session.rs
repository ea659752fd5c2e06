//! A runner's connection to a manager: dial, TLS, frames.

use std::{
    fmt, io,
    sync::{Arc, LazyLock},
};

use quorate_model::session::{FromManager, FromRunner, MAX_FRAME_BYTES, PlacementReport};
use quorate_runner::pace::{ANSWER, DIAL, Tour, WRITE, dial_hedged};
use quorate_runtime::wire::{FramedReader, FramedWriter, WireError};
use quorate_security as security;
use rustls::ClientConfig;
use tokio::{
    io::{ReadHalf, WriteHalf, split},
    net::TcpStream,
    runtime::{Builder, Runtime},
    sync::Semaphore,
    task::JoinSet,
    time::timeout,
};
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::meter::{Meter, Metered};

type Stream = TlsStream<Metered<TcpStream>>;

/// Runs the TLS handshakes. Real runners have processors of their own, so thousands of handshakes must not delay the heartbeats of
/// the open sessions.
static HANDSHAKES: LazyLock<Runtime> = LazyLock::new(|| {
    let mut runtime = Builder::new_multi_thread();
    let runtime = runtime.worker_threads(1).thread_name("handshakes").build();
    runtime.expect("cannot start a thread for handshakes")
});

/// Waits until [`HANDSHAKES`] has caught up with the handshakes that have begun.
///
/// Real runners do not queue behind each other. If thousands began together on that thread, its own queue would outlast their
/// timeouts, and they would retry for minutes however fast the managers are. The wait still counts in the gap between heartbeats.
async fn await_processor() {
    // Only this many runners begin in each pass through the thread's queue.
    static TURNS: Semaphore = Semaphore::const_new(16);
    let _turn = TURNS.acquire().await;
    let _ = HANDSHAKES.spawn(async {}).await;
}

/// Why a session was not opened, or is over.
#[derive(Debug)]
pub enum Failure {
    /// No connection, or no TLS on it.
    Dial(io::Error),
    /// Something took too long.
    Slow(&'static str),
    /// The connection broke.
    Broken(WireError),
    Closed,
    Refused {
        reason: String,
        retry: bool,
    },
    Unexpected(String),
}

impl Failure {
    /// In one word, for a count of each kind.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Dial(_) => "no connection",
            Self::Slow(what) => what,
            Self::Broken(_) | Self::Closed => "broke off",
            Self::Refused { .. } => "refused",
            Self::Unexpected(_) => "unexpected",
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Dial(error) => write!(f, "no connection: {error}"),
            Self::Slow(what) => f.write_str(what),
            Self::Broken(WireError::Io(error)) => write!(f, "the connection broke: {error}"),
            Self::Broken(error) => write!(f, "the connection broke: {error}"),
            Self::Closed => f.write_str("the manager closed it"),
            Self::Refused { reason, .. } => write!(f, "refused: {reason}"),
            Self::Unexpected(what) => write!(f, "unexpected: {what}"),
        }
    }
}

impl From<WireError> for Failure {
    fn from(error: WireError) -> Self {
        Self::Broken(error)
    }
}

impl From<security::SecurityError> for Failure {
    fn from(error: security::SecurityError) -> Self {
        Self::Unexpected(error.to_string())
    }
}

/// An open connection, with TLS.
pub struct Link {
    reader: FramedReader<ReadHalf<Stream>>,
    writer: FramedWriter<WriteHalf<Stream>>,
}

impl Link {
    /// Connects within the time a runner gives it.
    ///
    /// # Errors
    /// [`Failure`].
    pub async fn open(address: &str, tls: Arc<ClientConfig>, meter: &Arc<Meter>) -> Result<Self, Failure> {
        let connected = timeout(DIAL, Self::connect(address.to_owned(), tls, meter)).await;
        connected.map_err(|_| Failure::Slow("slow to connect"))?
    }

    /// Connects for a session, as a runner does.
    ///
    /// # Errors
    /// [`Failure`].
    pub async fn open_hedged(
        tour: &mut Tour,
        tls: &Arc<ClientConfig>,
        meter: &Arc<Meter>,
    ) -> Result<Self, Failure> {
        await_processor().await;
        let attempt = |address: String| Self::connect(address, tls.clone(), meter);
        let (address, result) = dial_hedged(tour.current(), tour.all(), attempt).await;
        tour.turn_to(&address);
        result.ok_or(Failure::Slow("slow to connect"))?
    }

    async fn connect(address: String, tls: Arc<ClientConfig>, meter: &Arc<Meter>) -> Result<Self, Failure> {
        let connect = async {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            let stream = Metered::new(stream, meter.clone());
            // A timeout drops the set, which aborts the handshake.
            let mut task = JoinSet::new();
            let handshake = TlsConnector::from(tls).connect(security::manager_name(), stream);
            task.spawn_on(handshake, HANDSHAKES.handle());
            task.join_next().await.ok_or(io::ErrorKind::Interrupted)??
        };
        let (read, write) = split(connect.await.map_err(Failure::Dial)?);
        Ok(Self {
            reader: FramedReader::new(read, MAX_FRAME_BYTES),
            writer: FramedWriter::new(write, MAX_FRAME_BYTES),
        })
    }

    /// Sends a frame.
    ///
    /// # Errors
    /// [`Failure`].
    pub async fn send(&mut self, frame: &FromRunner) -> Result<(), Failure> {
        let sent = timeout(WRITE, self.writer.send(frame)).await;
        Ok(sent.map_err(|_| Failure::Slow("slow to take a frame"))??)
    }

    /// Sends reports, all in one write.
    ///
    /// # Errors
    /// [`Failure`].
    pub async fn report(&mut self, reports: Vec<PlacementReport>) -> Result<(), Failure> {
        if reports.is_empty() {
            return Ok(());
        }
        for report in reports {
            self.writer.push(&FromRunner::Report(report))?;
        }
        let sent = timeout(WRITE, self.writer.flush()).await;
        Ok(sent.map_err(|_| Failure::Slow("slow to take a frame"))??)
    }

    /// The next frame; what was read of it is kept when this is dropped. A refusal is a failure.
    ///
    /// # Errors
    /// [`Failure`].
    pub async fn next(&mut self) -> Result<FromManager, Failure> {
        match self.reader.read().await?.ok_or(Failure::Closed)? {
            FromManager::Refused { reason, retry } => Err(Failure::Refused { reason, retry }),
            frame => Ok(frame),
        }
    }

    /// The answer to the first frame.
    ///
    /// # Errors
    /// [`Failure`].
    pub async fn answer(&mut self) -> Result<FromManager, Failure> {
        timeout(ANSWER, self.next())
            .await
            .map_err(|_| Failure::Slow("slow to answer"))?
    }
}

#[cfg(test)]
mod tests {
    use std::{pin::pin, sync::mpsc};

    use super::*;

    #[tokio::test]
    async fn a_runner_does_not_begin_while_the_handshake_thread_is_behind() {
        let ((start, started), (finish, finished)) = (mpsc::channel(), mpsc::channel());
        HANDSHAKES.spawn(async move { (start.send(()), finished.recv()) });
        started.recv().unwrap();
        let mut waiting = pin!(await_processor());
        assert!(futures::poll!(&mut waiting).is_pending());
        finish.send(()).unwrap();
        waiting.await;
    }
}
