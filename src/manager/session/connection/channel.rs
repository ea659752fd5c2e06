//! A runner's connection from its hello on.

use std::{future::pending, time::Duration};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadHalf, WriteHalf, split},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::server::TlsStream;

use crate::{
    model::session::{FromManager, FromRunner, MAX_FRAME_BYTES},
    wire::{FramedReader, FramedWriter, WireError},
};

/// For the last frame to go out.
const FAREWELL: Duration = Duration::from_secs(2);

/// Both directions of it.
pub(in crate::session) struct Channel<S = TlsStream<TcpStream>> {
    pub reader: FramedReader<ReadHalf<S>>,
    pub writer: FramedWriter<WriteHalf<S>>,
    /// What the runner said before it was welcome.
    pub early: Option<FromRunner>,
}

impl<S: AsyncRead + AsyncWrite> Channel<S> {
    pub(in crate::session) fn new(stream: S) -> Self {
        let (read, write) = split(stream);
        Self {
            reader: FramedReader::new(read, MAX_FRAME_BYTES),
            writer: FramedWriter::new(write, MAX_FRAME_BYTES),
            early: None,
        }
    }

    /// Returns when the runner has gone before it was welcome. One that does not wait for the welcome is heard then.
    pub(in crate::session) async fn closed(&mut self) {
        if self.early.is_none() {
            match self.reader.read().await {
                Ok(Some(frame)) => self.early = Some(frame),
                Ok(None) | Err(_) => return,
            }
        }
        pending().await
    }

    /// Says a last word, and closes. What the runner still sends is read, or the system would take back what was
    /// just sent.
    pub(super) async fn farewell(&mut self, last: &FromManager) {
        let Self { reader, writer, .. } = self;
        if writer.push(last).is_err() {
            return;
        }
        let close = async {
            writer.close().await?;
            while reader.read::<FromRunner>().await?.is_some() {}
            Ok::<_, WireError>(())
        };
        // The connection is dropped whatever comes of it.
        let _ = timeout(FAREWELL, close).await;
    }

    /// Closes without a word, which is what the runner waits for.
    pub(in crate::session) async fn close(&mut self) {
        let _ = timeout(FAREWELL, self.writer.close()).await;
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    /// Sessions were opened for 5 s after their runner had gone on to another manager, and took its place there.
    #[tokio::test]
    async fn a_runner_that_goes_before_it_is_welcome_is_missed_and_one_that_speaks_is_heard() {
        let (ours, theirs) = tokio::io::duplex(1024);
        let mut channel = Channel::new(ours);
        assert!(channel.closed().now_or_never().is_none());
        drop(theirs);
        assert!(channel.closed().now_or_never().is_some());

        let (ours, theirs) = tokio::io::duplex(1024);
        let (mut channel, mut runner) = (Channel::new(ours), FramedWriter::new(theirs, MAX_FRAME_BYTES));
        runner.send(&FromRunner::Goodbye).await.unwrap();
        for _ in 0..2 {
            assert!(channel.closed().now_or_never().is_none());
            assert_eq!(channel.early, Some(FromRunner::Goodbye));
        }
    }
}
