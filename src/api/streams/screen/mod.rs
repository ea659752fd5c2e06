//! The screen mode of `exec`: the manager emulates the terminal, and sends the client its changed rows as JSON frames.
//!
//! A command's output is untrusted, and can be endless or expensive to emulate. These limits protect the manager:
//!
//! - Emulation runs on a blocking thread, in short slices. All screens of a manager take turns, and together use at most half a core.
//! - More output is read only when the previous output has been emulated and the previous frame has been written, so a flood or a
//!   slow client slows down the command.
//! - A panic in the emulator ends only its own session.
//!
//! The quota of streams limits the number of screens. The emulator does not respond to queries, such as for the cursor position.

mod emulator;
mod frame;
#[cfg(test)]
mod tests;

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::{Mutex, watch},
    time::{Instant, sleep_until},
};
use tokio_tungstenite::tungstenite::Message;

use self::emulator::Emulator;
pub(super) use self::emulator::supported;
use super::exec::Downstream;
use crate::{
    model::{ExecOutput, TerminalSize},
    task::run_blocking,
};

/// The minimum time between two frames.
const FRAME_INTERVAL: Duration = Duration::from_millis(34);
/// The time after which a screen ends its turn.
const SLICE: Duration = Duration::from_millis(5);

/// The screen size that the client has requested; `None` unless it started the command in screen mode.
pub(super) type RequestedSize = watch::Receiver<Option<TerminalSize>>;

/// Shares half a core among the screens of a manager, in order of arrival. It holds the earliest start of the next turn.
#[derive(Debug)]
pub(crate) struct ScreenScheduler(Arc<Mutex<Instant>>);

impl Default for ScreenScheduler {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Instant::now())))
    }
}

impl ScreenScheduler {
    /// Runs `work` on a blocking thread. The next turn then waits for as long as this one took.
    async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T, String> {
        let mut next_turn = self.0.clone().lock_owned().await;
        if *next_turn > Instant::now() {
            sleep_until(*next_turn).await;
        }
        // The closure owns the lock, so the turn lasts until the work is done even if the session is dropped.
        let turn = run_blocking(move || {
            let started = Instant::now();
            let result = work();
            *next_turn = Instant::now() + started.elapsed();
            result
        });
        turn.await.map_err(failed)
    }

    /// Like [`Self::run`], for work on an emulator, which is returned with the result.
    async fn update<T: Send + 'static>(
        &self,
        mut emulator: Box<Emulator>,
        work: impl FnOnce(&mut Emulator) -> T + Send + 'static,
    ) -> Result<(Box<Emulator>, T), String> {
        self.run(move || {
            let result = work(&mut emulator);
            (emulator, result)
        })
        .await
    }
}

fn failed(error: impl std::fmt::Display) -> String {
    tracing::warn!(%error, "the terminal emulator failed");
    "the terminal emulator failed, and the command was killed: use `quorate agent exec` instead".into()
}

/// Sends frames until the command has ended and the client has its final screen. Returns the last message.
pub(super) async fn show(
    scheduler: &ScreenScheduler,
    link: &mut Downstream<'_>,
    size: TerminalSize,
    mut requested: RequestedSize,
) -> Result<ExecOutput, String> {
    let mut screen = scheduler
        .run(move || Emulator::new(size).map(Box::new))
        .await?
        .map_err(failed)?;
    let (mut next_frame, mut last) = (Instant::now(), None);
    loop {
        if let Some(last) = last.take_if(|_| !screen.is_dirty()) {
            return Ok(last);
        }
        tokio::select! {
            biased;
            () = sleep_until(next_frame), if screen.is_dirty() => {
                let text;
                (screen, text) = scheduler.update(screen, |screen| screen.frame().encode()).await?;
                link.send(Message::text(text.map_err(failed)?)).await?;
                next_frame = Instant::now() + FRAME_INTERVAL;
            }
            Ok(()) = requested.changed(), if last.is_none() => {
                let size = requested.borrow_and_update().unwrap_or(size);
                (screen, ()) = scheduler.update(screen, move |screen| screen.resize(size)).await?;
            }
            () = std::future::ready(()), if screen.has_pending() => {
                let slice = |screen: &mut Emulator| screen.advance(std::time::Instant::now() + SLICE);
                (screen, ()) = scheduler.update(screen, slice).await?;
            }
            event = link.next(), if last.is_none() && !screen.has_pending() => match event {
                None => link.ping().await?,
                Some(ExecOutput::Stdout(bytes) | ExecOutput::Stderr(bytes)) => screen.push(&bytes),
                Some(end) => last = Some(end),
            },
        }
    }
}
