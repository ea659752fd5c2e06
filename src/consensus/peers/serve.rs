//! The answering side: one connection from another manager.

use std::{pin::pin, sync::Arc, time::Duration};

use tokio::{
    sync::{Semaphore, mpsc},
    task::JoinSet,
    time::{MissedTickBehavior, interval_at, timeout},
};
use tracing::{debug, warn};

use super::{
    BoxedStream, Channel, ConnectionKind, MembershipStatus, Peers,
    hello::{self, Caller},
    request::{RequestFrame, ResponseFrame},
    transit::Transit,
};
use crate::{
    model::ManagerId,
    task::{SpawnBoxed, spawn_boxed},
    wire::{FramedWriter, WireError},
};

/// Questions of one connection that are worked on at a time.
const AT_A_TIME: usize = 256;

/// A peer that takes none of our answers for this long is gone.
const STUCK: Duration = Duration::from_secs(5);

/// A connection on which nothing arrives for this long is closed: its other end is gone. Lanes that
/// are not used are dialled again when they are.
const IDLE: Duration = Duration::from_secs(60);

/// For the answers to what a manager had asked before it was removed.
const LAST_ANSWERS: Duration = Duration::from_secs(1);

/// How often it is looked whether the other end still is one of the cluster's managers.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// Beyond the time that its answer is waited for, a question for effects may come so much later. A busy machine makes
/// many late; only what nobody can still mean is dropped.
const LATE: Duration = Duration::from_secs(1);

impl Peers {
    /// Serves a connection from another manager until it ends; `authenticated` is the id its certificate
    /// was issued for.
    pub async fn serve(&self, mut stream: BoxedStream, authenticated: ManagerId) {
        let members = self.members();
        let caller = hello::receive(&mut stream, self.me(), members.as_deref(), authenticated).await;
        let Some(caller) = caller else { return };
        drop(members);
        match self.shared.services.taker(caller.lane) {
            Some(take) => tokio::select! {
                () = take(caller.from, stream) => {}
                () = self.dismissed(caller) => {}
            },
            None => self.answer_all(caller, stream).await,
        }
        debug!(peer = caller.from, lane = ?caller.lane, "a peer connection closed");
        if let Some(members) = self.members().filter(|_| caller.lane == ConnectionKind::CONTROL) {
            members.disconnected(caller.from);
        }
    }

    /// Returns once the other end of a connection was removed from the cluster. Where managers join it may ask why.
    async fn dismissed(&self, caller: Caller) {
        let is_removed = || {
            let members = self.members().filter(|_| caller.lane != ConnectionKind::JOIN);
            members.is_some_and(|members| members.standing(caller.from) == MembershipStatus::Removed)
        };
        // All connections look at the same moments, which wakes an idle manager once for all of them.
        let mut looks = interval_at(self.shared.began, LOOK_EVERY);
        looks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        while !is_removed() {
            looks.tick().await;
        }
        debug!(peer = caller.from, lane = ?caller.lane, "a connected manager is no longer a member");
    }

    /// Answers questions as they are done, several at a time. What is not done when the connection ends is
    /// dropped with it: nobody waits for it any more.
    async fn answer_all(&self, caller: Caller, stream: BoxedStream) {
        let Channel { mut reader, writer } = stream.into();
        let (done, answers) = mpsc::channel(AT_A_TIME);
        let places = Arc::new(Semaphore::new(AT_A_TIME));
        let mut writing = spawn_boxed(write_answers(writer, answers));
        let mut working = JoinSet::new();
        let mut transit = Transit::start();
        let mut dismissed = pin!(self.dismissed(caller));
        loop {
            while working.try_join_next().is_some() {}
            let frame = tokio::select! {
                frame = timeout(IDLE, reader.read::<RequestFrame>()) => frame,
                _ = &mut writing => return,
                () = &mut dismissed => {
                    // It may have asked for its removal itself, and is told what came of it.
                    let answered = async { while working.join_next().await.is_some() {} };
                    let _ = timeout(LAST_ANSWERS, answered).await;
                    drop(done);
                    let _ = timeout(STUCK, &mut writing).await;
                    break;
                }
            };
            let RequestFrame {
                number,
                id,
                body,
                sent,
                limit,
            } = match frame {
                Ok(Ok(Some(asked))) => asked,
                Ok(Err(error)) => {
                    log_violation(&error);
                    break;
                }
                Ok(Ok(None)) | Err(_) => break,
            };
            // The semaphore is never closed.
            let Ok(place) = places.clone().acquire_owned().await else {
                break;
            };
            let delay = transit.delay(sent);
            if caller.lane == ConnectionKind::FORWARD && delay > Duration::from_millis(limit) + LATE {
                debug!(peer = caller.from, %id, ?delay, "a request arrived too late");
                let why = format!("the request arrived too late, after {delay:?} in transit");
                let _ = done.send((number, ResponseFrame::Refused(why))).await;
                // If it was a clock that stood still, as in suspend, all that follows would look late, too. With the next
                // connection both clocks begin anew.
                working.shutdown().await;
                drop(done);
                let _ = timeout(STUCK, &mut writing).await;
                break;
            }
            let (peers, done) = (self.clone(), done.clone());
            working.spawn_boxed(async move {
                let services = &peers.shared.services;
                let answer = services.serve(caller.lane, caller.from, id, body).await;
                let _ = done.send((number, answer)).await;
                drop(place);
            });
        }
        writing.abort();
    }
}

async fn write_answers<W>(mut writer: FramedWriter<W>, mut answers: mpsc::Receiver<(u64, ResponseFrame)>)
where
    W: tokio::io::AsyncWrite + Unpin,
{
    while let Some(first) = answers.recv().await {
        let mut next = Some(first);
        while let Some((number, answer)) = next {
            let pushed = writer.push(&(number, &answer)).or_else(|error| {
                let lost = ResponseFrame::Lost(format!("cannot send the response: {error}"));
                writer.push(&(number, lost))
            });
            if pushed.is_err() {
                return;
            }
            next = answers.try_recv().ok();
        }
        if !matches!(timeout(STUCK, writer.flush()).await, Ok(Ok(()))) {
            return;
        }
    }
}

fn log_violation(error: &WireError) {
    if error.is_violation() {
        warn!(%error, "a manager violated the peer protocol; closing the connection");
    }
}
