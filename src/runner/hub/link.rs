//! The single stream that carries the hub calls of all agents of this runner. It is opened on demand, and reopened after a failure.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use tokio::{
    io::split,
    sync::{Mutex, OwnedSemaphorePermit, Semaphore, mpsc, oneshot},
};

use crate::{
    model::{
        RunnerCall,
        hub::{HubCall, HubError, HubErrorKind, HubFrame, HubResponse, MAX_HUB_FRAME_BYTES, ProcessIdentity},
    },
    streams::uplink::Uplink,
    task::spawn_boxed,
    wire::{FramedReader, FramedWriter, WireError, streams::Stream},
};

type Answer = Result<HubResponse, HubError>;

/// A frame on its way out. A call has the way back for its answer, and its place in the queue.
type Outgoing = (HubFrame, Option<(oneshot::Sender<Answer>, OwnedSemaphorePermit)>);

/// Calls in the queue. One stays there when its caller has gone, so the connections of the local APIs are no bound.
const QUEUED: usize = 32;

/// No more frames are encoded while so many bytes wait for the manager.
const UNSENT_BYTES: usize = 1 << 20;

/// See the module.
#[derive(Debug)]
pub(crate) struct HubLink {
    open: Mutex<Option<mpsc::UnboundedSender<Outgoing>>>,
    calls: AtomicU64,
    places: Arc<Semaphore>,
}

impl Default for HubLink {
    fn default() -> Self {
        Self {
            open: Mutex::default(),
            calls: AtomicU64::new(0),
            places: Arc::new(Semaphore::new(QUEUED)),
        }
    }
}

/// Tells the manager that nobody waits for a call any more, so that it takes no messages for it.
struct Cancel(Option<(mpsc::UnboundedSender<Outgoing>, u64)>);

impl Drop for Cancel {
    fn drop(&mut self) {
        if let Some((frames, number)) = self.0.take() {
            // A stream that has ended has no calls.
            let _ = frames.send((HubFrame::Cancel(number), None));
        }
    }
}

impl HubLink {
    /// Makes a call once. Safe to cancel.
    pub(crate) async fn call(&self, uplink: &Uplink, stamp: ProcessIdentity, call: HubCall) -> Answer {
        let (frames, number) = (
            self.frames(uplink).await?,
            self.calls.fetch_add(1, Ordering::Relaxed),
        );
        let ended =
            || HubErrorKind::Unavailable.because("the connection to the manager was closed; try again");
        let place = self.places.clone().acquire_owned().await.map_err(|_| ended())?;
        let (answer, answered) = oneshot::channel();
        let sent = frames.send((HubFrame::Call(number, stamp, call), Some((answer, place))));
        sent.map_err(|_| ended())?;
        let mut cancel = Cancel(Some((frames, number)));
        let answer = answered.await;
        cancel.0 = None;
        answer.unwrap_or_else(|_| {
            Err(HubErrorKind::Unknown.because("the connection to the manager was lost before it responded"))
        })
    }

    /// Says something that has no answer, if a manager is reached.
    pub(crate) async fn tell(&self, uplink: &Uplink, frame: HubFrame) {
        if let Ok(frames) = self.frames(uplink).await {
            let _ = frames.send((frame, None));
        }
    }

    async fn frames(&self, uplink: &Uplink) -> Result<mpsc::UnboundedSender<Outgoing>, HubError> {
        let mut open = self.open.lock().await;
        if let Some(frames) = open.as_ref().filter(|frames| !frames.is_closed()) {
            return Ok(frames.clone());
        }
        let stream = uplink.open(&RunnerCall::Hub).await;
        let stream = stream.map_err(|why| HubErrorKind::Unavailable.because(why))?;
        let (frames, queue) = mpsc::unbounded_channel();
        spawn_boxed(async move {
            if let Err(error) = carry(stream, queue).await {
                tracing::debug!(%error, "the stream to the hub closed");
            }
        });
        Ok(open.insert(frames).clone())
    }
}

async fn carry(stream: Stream, mut queue: mpsc::UnboundedReceiver<Outgoing>) -> Result<(), WireError> {
    let (read, write) = split(stream);
    let mut reader = FramedReader::new(read, MAX_HUB_FRAME_BYTES);
    let mut writer = FramedWriter::new(write, MAX_HUB_FRAME_BYTES);
    let mut waiting = BTreeMap::new();
    loop {
        let unsent = writer.pending();
        tokio::select! {
            biased;
            answered = reader.read::<(u64, Answer)>() => {
                let Some((number, answer)) = answered? else { return Ok(()) };
                // Its caller may have gone.
                waiting.remove(&number).map(|caller: oneshot::Sender<Answer>| caller.send(answer));
            }
            Some((frame, caller)) = queue.recv(), if unsent < UNSENT_BYTES => match (&frame, caller, writer.push(&frame)) {
                (_, Some((caller, _)), Err(error)) => drop(caller.send(Err(HubErrorKind::TooLarge.because(error.to_string())))),
                (HubFrame::Call(number, ..), Some((caller, _)), _) => drop(waiting.insert(*number, caller)),
                (HubFrame::Cancel(number), ..) => drop(waiting.remove(number)),
                _ => {}
            },
            flushed = writer.flush(), if unsent > 0 => flushed?,
        }
    }
}
