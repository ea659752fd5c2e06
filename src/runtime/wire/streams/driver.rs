//! The task of a connection: reads frames into its table, and writes what the table has to send.

use std::{
    future::poll_fn,
    pin::Pin,
    sync::Arc,
    task::{Poll, Waker},
    time::Duration,
};

use bytes::{Buf, BufMut, BytesMut};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, WriteHalf},
    task::yield_now,
    time::{Instant, MissedTickBehavior, interval, timeout},
};
use tokio_util::io::poll_read_buf;

use super::{
    Limits, Shared,
    frame::{CHUNK, FrameKind, HEAD, Head, MAX_REASON},
};

/// The approximate number of bytes that are read or written at a time.
const BATCH: usize = 8 * CHUNK;

/// A side that has sent nothing for this long says that it is there.
const ALIVE: Duration = Duration::from_secs(5);

/// Without any byte arriving, or any byte of what is to be sent going out.
const SILENT: Duration = Duration::from_secs(20);

/// For the last word to go out, and for the other side to close after it.
const FAREWELL: Duration = Duration::from_secs(1);

pub(super) async fn run<T: AsyncRead + AsyncWrite>(io: T, shared: Arc<Shared>, limits: Limits) {
    let (reader, mut writer) = tokio::io::split(io);
    let mut reader = Reader {
        io: reader,
        buffer: BytesMut::new(),
    };
    {
        let writing = write_all(&mut writer, &shared, limits);
        tokio::pin!(writing);
        tokio::select! {
            (reason, tell) = reader.read_all(&shared) => {
                shared.close(&reason, tell);
                // Ends by itself, with the last word if there is one to say.
                let _ = timeout(FAREWELL, writing).await;
            }
            () = &mut writing => {}
        }
    }
    let _ = timeout(FAREWELL, async {
        writer.shutdown().await?;
        // Bytes that arrive after a close would make the system take back what was just sent.
        while reader.io.read_buf(&mut reader.buffer).await? > 0 {
            reader.buffer.clear();
        }
        Ok::<_, std::io::Error>(())
    })
    .await;
    shared.gone.notify_one();
}

fn wake(woken: Vec<Waker>) {
    woken.into_iter().for_each(Waker::wake);
}

struct Reader<T> {
    io: T,
    buffer: BytesMut,
}

impl<T: AsyncRead + Unpin> Reader<T> {
    /// Reads until the connection is over. Returns why, and whether to tell the other side.
    async fn read_all(&mut self, shared: &Shared) -> (String, bool) {
        loop {
            let Ok(read) = timeout(SILENT, self.read_batch()).await else {
                return ("the other side is unresponsive".into(), true);
            };
            let is_full = self.buffer.len() >= BATCH;
            let is_idle = self.buffer.len() == HEAD && self.buffer[0] == FrameKind::Alive as u8;
            // Frames that came before the end of the connection count.
            match self.take_all(shared) {
                Ok(true) => {}
                Ok(false) => return (String::new(), false),
                Err(violation) => return (violation.to_string(), true),
            }
            if let Err(why) = read {
                return (why, false);
            }
            if is_full {
                // A fast connection is always ready, and would keep the readers of its streams from running.
                yield_now().await;
            } else if is_idle {
                // A connection that gets only `alive` frames needs no large buffer.
                self.buffer = BytesMut::new();
            }
        }
    }

    /// Waits for bytes, and reads up to a batch of those that have arrived. TLS returns one record for each read.
    async fn read_batch(&mut self) -> Result<(), String> {
        let before = self.buffer.len();
        poll_fn(|context| {
            while self.buffer.len() < BATCH {
                // The buffer grows only on a connection that fills it.
                self.buffer.reserve(CHUNK);
                match poll_read_buf(Pin::new(&mut self.io), context, &mut self.buffer) {
                    Poll::Ready(Ok(1..)) => {}
                    Poll::Ready(Ok(0)) => {
                        return Poll::Ready(Err("the other side closed the connection".into()));
                    }
                    Poll::Ready(Err(error)) => {
                        return Poll::Ready(Err(format!("the connection failed: {error}")));
                    }
                    Poll::Pending if self.buffer.len() == before => return Poll::Pending,
                    Poll::Pending => break,
                }
            }
            Poll::Ready(Ok(()))
        })
        .await
    }

    /// Takes the frames that have arrived whole. False when the other side closed the connection.
    fn take_all(&mut self, shared: &Shared) -> Result<bool, super::Violation> {
        let (now, mut woken) = (Instant::now(), Vec::new());
        let mut changed = false;
        let taken = shared.with(|table| {
            while table.ended().is_none()
                && let Some(bytes) = self.buffer.first_chunk::<HEAD>()
            {
                let head = Head::parse(*bytes)?;
                let Some(body) = self.buffer.get(HEAD..HEAD + head.body()) else {
                    break;
                };
                changed |= matches!(
                    head.kind,
                    FrameKind::Settings | FrameKind::Open | FrameKind::Close
                );
                table.take(head, body, now, &mut woken)?;
                self.buffer.advance(HEAD + head.body());
            }
            Ok((table.ended().is_none(), table.has_news()))
        });
        wake(woken);
        if changed {
            shared.changed.notify_waiters();
        }
        let (goes_on, has_news) = taken?;
        if has_news || !goes_on {
            shared.send.notify_one();
        }
        Ok(goes_on)
    }
}

/// Writes until the connection is over, and the reason for it if the other side is to be told.
async fn write_all<T: AsyncWrite>(writer: &mut WriteHalf<T>, shared: &Shared, limits: Limits) {
    let mut out = BytesMut::new();
    shared.with(|table| table.settings().put(&mut out));
    let often = limits.idle.min(limits.stream_idle).min(ALIVE) / 4;
    let mut ticks = interval(often.max(Duration::from_millis(1)));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut sent = Instant::now();
    loop {
        let mut woken = Vec::new();
        let end = shared.with(|table| match table.ended() {
            Some(end) => Some(end.clone()),
            None => {
                table.send(&mut out, BATCH, Instant::now(), &mut woken);
                None
            }
        });
        wake(woken);
        if let Some(end) = &end
            && end.tell
        {
            // A character has four bytes at most.
            let reason: String = end.reason.chars().take(MAX_REASON / 4).collect();
            Head::new(FrameKind::Close, 0, reason.len() as u32).put(&mut out);
            out.put_slice(reason.as_bytes());
        }
        if !out.is_empty() {
            if let Err(why) = write(writer, &mut out).await {
                return shared.close(&why, false);
            }
            sent = Instant::now();
        }
        if end.is_some() {
            return;
        }
        if shared.with(|table| table.has_news()) {
            continue;
        }
        tokio::select! {
            () = shared.send.notified() => gather(shared).await,
            _ = ticks.tick() => {
                let mut woken = Vec::new();
                shared.with(|table| table.tick(Instant::now(), &mut woken));
                wake(woken);
                shared.changed.notify_waiters();
                // A connection that becomes idle must not keep a large buffer.
                out = BytesMut::new();
                if sent.elapsed() >= ALIVE {
                    Head::new(FrameKind::Alive, 0, 0).put(&mut out);
                }
            }
        }
    }
}

/// Lets the other streams that are ready run first, so that their frames share one write. A yield may wake another thread, so a
/// single stream skips it.
async fn gather(shared: &Shared) {
    if shared.with(|table| table.streams() > 1) {
        yield_now().await;
    }
}

/// Writes and flushes all of `out`. A correct other side always reads, because credit limits what it gets.
async fn write<T: AsyncWrite>(writer: &mut WriteHalf<T>, out: &mut BytesMut) -> Result<(), String> {
    while !out.is_empty() {
        match timeout(SILENT, writer.write_buf(out)).await {
            Ok(Ok(1..)) => {}
            Ok(Ok(0)) => return Err("the connection accepts no more data".into()),
            Ok(Err(error)) => return Err(format!("the connection failed: {error}")),
            Err(_) => return Err("the other side has stopped reading".into()),
        }
    }
    match timeout(SILENT, writer.flush()).await {
        Ok(flushed) => flushed.map_err(|error| format!("the connection failed: {error}")),
        Err(_) => Err("the other side has stopped reading".into()),
    }
}
