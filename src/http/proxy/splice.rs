//! Copies bytes in both directions between the connection of a caller and that of its target.
//!
//! It reads no faster than the other side takes the bytes, and each direction ends separately. Unlike `copy_bidirectional` it does not lose
//! the answer of a target that has stopped reading, and it gives up on a side that takes nothing.

use std::{io, pin::pin, time::Duration};

use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, sink, split},
    sync::Notify,
    time::{sleep, timeout},
};

use super::{GATEWAY_IDLE, moved::Moved};

/// The first size of each direction's buffer.
const BUFFER: usize = 16 << 10;

/// Its size once a read has filled it, so that a bulk transfer needs few system calls.
const LARGE_BUFFER: usize = 64 << 10;

/// How long an idle direction keeps its large buffer.
const KEEP_LARGE: Duration = Duration::from_secs(1);

/// The longest time in which a side may take no bytes.
const STALLED: Duration = Duration::from_secs(120);

/// Without a byte in either direction.
const SILENT: Duration = Duration::from_secs(300);

/// For the caller to take what a target has said before its connection broke. A stream that is cut loses what was not read.
const LINGER: Duration = Duration::from_secs(1);

/// The time limits of one kind of connection.
#[derive(Clone, Copy)]
struct Patience {
    stalled: Duration,
    silent: Duration,
    linger: Duration,
    /// How long the caller's bytes are discarded after the target has stopped reading.
    discard: Duration,
    /// How long the caller may stay silent after the target has closed.
    orphaned: Duration,
}

impl Patience {
    const CALL: Self = Self {
        stalled: STALLED,
        silent: SILENT,
        linger: LINGER,
        discard: STALLED,
        orphaned: Duration::MAX,
    };
}

enum Broke {
    Reading(io::Error),
    Writing(io::Error),
}

/// Carries bytes until both directions have ended.
///
/// # Errors
/// When a side breaks, takes nothing for two minutes, or both are silent for five.
pub async fn splice(
    caller: impl AsyncRead + AsyncWrite,
    target: impl AsyncRead + AsyncWrite,
) -> io::Result<()> {
    splice_within(caller, target, Patience::CALL).await
}

/// Like [`splice`], for a caller that enforces the agent's own timeout.
pub async fn splice_for_gateway(
    caller: impl AsyncRead + AsyncWrite,
    target: impl AsyncRead + AsyncWrite,
) -> io::Result<()> {
    let patience = Patience {
        stalled: GATEWAY_IDLE,
        silent: GATEWAY_IDLE,
        discard: GATEWAY_IDLE,
        ..Patience::CALL
    };
    splice_within(caller, target, patience).await
}

/// Like [`splice`], for a connection that may be idle for days. A failure reaches the caller quickly, so that it can reconnect.
pub async fn splice_lasting(
    caller: impl AsyncRead + AsyncWrite,
    target: impl AsyncRead + AsyncWrite,
) -> io::Result<()> {
    let patience = Patience {
        stalled: Duration::MAX,
        silent: Duration::MAX,
        linger: Duration::from_millis(100),
        discard: LINGER,
        ..Patience::CALL
    };
    splice_within(caller, target, patience).await
}

/// Like [`splice_lasting`], for a caller that nobody has authenticated. It must not keep a connection that the target has given up.
pub async fn splice_direct(
    caller: impl AsyncRead + AsyncWrite,
    target: impl AsyncRead + AsyncWrite,
) -> io::Result<()> {
    let patience = Patience {
        stalled: Duration::from_secs(3600),
        silent: Duration::MAX,
        linger: Duration::from_millis(100),
        // An early response may be waiting for a save.
        discard: Duration::from_secs(30),
        // As Linux's `tcp_fin_timeout`.
        orphaned: Duration::from_secs(60),
    };
    splice_within(caller, target, patience).await
}

async fn splice_within(
    caller: impl AsyncRead + AsyncWrite,
    target: impl AsyncRead + AsyncWrite,
    patience: Patience,
) -> io::Result<()> {
    let Patience {
        stalled,
        silent,
        linger,
        discard,
        orphaned,
    } = patience;
    let ((mut from_caller, to_caller), (from_target, to_target)) = (split(caller), split(target));
    let moved = Moved::now();
    let has_ended = Notify::new();
    let up = async {
        let mut carried = carry(&mut from_caller, to_target, &moved, stalled).await;
        if matches!(&carried, Err(Broke::Writing(error)) if error.kind() != io::ErrorKind::TimedOut) {
            // A server may answer and close before it has read all. The other direction says how it ended.
            carried = timeout(discard, carry(&mut from_caller, sink(), &moved, stalled))
                .await
                .unwrap_or(carried);
        }
        carried.map_err(|(Broke::Reading(error) | Broke::Writing(error))| error)
    };
    let down = async {
        match carry(from_target, to_caller, &moved, stalled).await {
            Ok(()) => {
                has_ended.notify_one();
                Ok(())
            }
            Err(Broke::Writing(error)) => Err(error),
            Err(Broke::Reading(error)) => {
                sleep(linger).await;
                Err(error)
            }
        }
    };
    let silent = async {
        tokio::select! {
            () = moved.until_silent(silent) => {}
            () = has_ended.notified(), if orphaned < silent => moved.until_silent(orphaned).await,
        }
    };
    tokio::select! {
        both = async { tokio::try_join!(up, down) } => both.map(drop),
        () = silent => Err(io::ErrorKind::TimedOut.into()),
    }
}

async fn carry(
    from: impl AsyncRead,
    to: impl AsyncWrite,
    moved: &Moved,
    stalled: Duration,
) -> Result<(), Broke> {
    let (mut from, mut to, mut buffer) = (pin!(from), pin!(to), Vec::with_capacity(BUFFER));
    loop {
        if buffer.len() == BUFFER {
            buffer.reserve_exact(LARGE_BUFFER - BUFFER);
        }
        buffer.clear();
        let read = if buffer.capacity() == BUFFER {
            from.read_buf(&mut buffer).await
        } else if let Ok(read) = timeout(KEEP_LARGE, from.read_buf(&mut buffer)).await {
            read
        } else {
            buffer = Vec::with_capacity(BUFFER);
            continue;
        };
        if read.map_err(Broke::Reading)? == 0 {
            return within(stalled, to.shutdown()).await;
        }
        let mut rest = buffer.as_slice();
        while !rest.is_empty() {
            if within(stalled, to.write_buf(&mut rest)).await? == 0 {
                return Err(Broke::Writing(io::ErrorKind::WriteZero.into()));
            }
            moved.record();
        }
        within(stalled, to.flush()).await?;
    }
}

async fn within<T>(limit: Duration, write: impl Future<Output = io::Result<T>>) -> Result<T, Broke> {
    let written = timeout(limit, write).await;
    written
        .unwrap_or_else(|late| Err(late.into()))
        .map_err(Broke::Writing)
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{DuplexStream, duplex},
        task::JoinHandle,
        time::Instant,
    };
    use tokio_util::io::InspectReader;

    use super::*;

    fn spliced() -> (DuplexStream, DuplexStream, JoinHandle<io::Result<()>>) {
        let ((caller, near), (far, target)) = (duplex(1024), duplex(1024));
        (caller, target, tokio::spawn(splice(near, far)))
    }

    #[tokio::test(start_paused = true)]
    async fn the_answer_of_a_target_that_stopped_reading_arrives() {
        let (mut caller, mut target, task) = spliced();
        target.write_all(b"too large").await.unwrap();
        drop(target);
        caller.write_all(&vec![0; 1 << 20]).await.unwrap();
        caller.shutdown().await.unwrap();
        let mut answer = String::new();
        caller.read_to_string(&mut answer).await.unwrap();
        assert_eq!(answer, "too large");
        task.await.unwrap().unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_side_that_never_reads_holds_one_buffer_and_is_given_up() {
        let ((_caller, mut target, task), began) = (spliced(), Instant::now());
        let mut written = 0;
        while let Ok(size) = target.write(&[0; 1024]).await {
            written += size;
        }
        assert!(written <= BUFFER + 2 * 1024, "{written}");
        assert_eq!(task.await.unwrap().unwrap_err().kind(), io::ErrorKind::TimedOut);
        assert!((STALLED..SILENT).contains(&began.elapsed()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_half_that_stays_open_in_silence_is_given_up() {
        let (_caller, target, task) = spliced();
        drop(target);
        assert_eq!(task.await.unwrap().unwrap_err().kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test(start_paused = true)]
    async fn a_side_that_reads_slowly_is_not_given_up() {
        let ((mut caller, near), (far, mut target)) = (duplex(1024), duplex(1 << 20));
        target.write_all(&vec![0; 2 * LARGE_BUFFER]).await.unwrap();
        tokio::spawn(splice(near, far));
        for _ in 0..2 * LARGE_BUFFER / 1024 {
            sleep(STALLED / 2).await;
            caller.read_exact(&mut [0; 1024]).await.unwrap();
        }
    }

    #[tokio::test(start_paused = true)]
    async fn silence_counts_from_the_last_byte() {
        let (mut caller, _target, task) = spliced();
        for _ in 0..3 {
            sleep(SILENT * 2 / 3).await;
            caller.write_u8(0).await.unwrap();
        }
        let last = Instant::now();
        assert_eq!(task.await.unwrap().unwrap_err().kind(), io::ErrorKind::TimedOut);
        assert_eq!(last.elapsed().as_secs(), SILENT.as_secs());
    }

    #[tokio::test(start_paused = true)]
    async fn a_target_of_the_gateway_may_take_an_hour_to_read_its_request() {
        let ((mut caller, near), (far, mut target)) = (duplex(4096), duplex(1024));
        tokio::spawn(splice_for_gateway(near, far));
        caller.write_all(&[0; 4096]).await.unwrap();
        sleep(Duration::from_secs(3600)).await;
        target.read_exact(&mut [0; 4096]).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_direct_caller_cannot_keep_a_connection_that_the_target_has_closed() {
        let ((_caller, near), (far, target)) = (duplex(BUFFER), duplex(BUFFER));
        let mut spliced = pin!(splice_direct(near, far));
        assert!(timeout(Duration::from_secs(86_400), &mut spliced).await.is_err());
        drop(target);
        assert!(timeout(Duration::from_secs(61), spliced).await.unwrap().is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn the_buffer_grows_for_a_transfer_and_shrinks_after_it() {
        let ((mut source, from), (to, mut sink)) = (duplex(1 << 20), duplex(1 << 20));
        let (sizes, moved) = (std::sync::Mutex::new(Vec::new()), Moved::now());
        let from = InspectReader::new(from, |bytes| sizes.lock().unwrap().push(bytes.len()));
        let transfers = async {
            for _ in 0..2 {
                let mut bytes = vec![0; BUFFER + LARGE_BUFFER];
                source.write_all(&bytes).await.unwrap();
                sink.read_exact(&mut bytes).await.unwrap();
                sleep(2 * KEEP_LARGE).await;
            }
        };
        tokio::select! {
            _ = carry(from, to, &moved, STALLED) => unreachable!(),
            () = transfers => {}
        }
        assert_eq!(*sizes.lock().unwrap(), [BUFFER, LARGE_BUFFER].repeat(2));
    }
}
