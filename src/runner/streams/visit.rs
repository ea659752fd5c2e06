//! Lets `agent exec` work in the files of a replica that has no process, so that a user can repair what keeps it from starting.
//!
//! The placement's task does the work, so no start overlaps with it. It prepares the files as for a process, lends the settings to
//! the command, and saves the files when that has ended. The managers delay the replica's next placement meanwhile.

use std::{
    collections::BTreeMap,
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError, atomic::Ordering},
    time::Duration,
};

use futures::{FutureExt, future::OptionFuture};
use tokio::{
    sync::{mpsc, oneshot},
    time::sleep,
};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{
    agents::{
        lifecycle::ProcessEnd,
        placement::{Actor, DesiredPlacement, TargetState},
        setup::Setup,
    },
    blocking,
    model::{AgentState, PlacementId},
    process::handle::{Launch, kill_all},
};

/// How long the save after a command is retried.
const SAVED_WITHIN: Duration = Duration::from_secs(30);

/// How long a command may delay the restart of a process.
const LONGEST_DELAY: Duration = Duration::from_secs(10 * 60);

/// The interval at which a killed command is checked.
const CHECK: Duration = Duration::from_millis(10);

type Request = oneshot::Sender<Result<Visit, String>>;

/// The placements that wait for such commands.
#[derive(Default)]
pub(crate) struct Visits(Mutex<BTreeMap<PlacementId, mpsc::Sender<Request>>>);

/// The prepared files of a replica. They are saved when this is dropped.
pub(crate) struct Visit {
    pub launch: Arc<Launch>,
    ended: DropGuard,
    saved: oneshot::Receiver<Result<(), String>>,
}

impl Visit {
    /// Waits until the files are saved.
    ///
    /// # Errors
    /// Why they are not.
    pub(crate) async fn end(self) -> Result<(), String> {
        drop(self.ended);
        self.saved
            .await
            .unwrap_or_else(|_| Err("the runner is stopping".into()))
    }
}

impl Visits {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<PlacementId, mpsc::Sender<Request>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Prepares the files of a placement, if it is waiting. Commands take turns.
    pub(crate) async fn begin(&self, id: PlacementId) -> Option<Result<Visit, String>> {
        let requests = self.lock().get(&id)?.clone();
        let (request, response) = oneshot::channel();
        requests.send(request).await.ok()?;
        response.await.ok()
    }
}

impl Actor {
    /// Serves commands while there is no process: for the `pause` before a restart, or else until the order ends. Returns false if it
    /// has ended.
    pub(crate) async fn idle(&self, order: &DesiredPlacement, pause: Option<Duration>) -> bool {
        let visits = &self.context.facilities.visits;
        let (sender, mut requests) = mpsc::channel(1);
        // The managers order the placement of a crashed service to stop, and keep it until its replica is placed again.
        if matches!(order.want, TargetState::Run | TargetState::Stop)
            && order.epoch != 0
            && order.spec.has_saves()
        {
            visits.lock().insert(self.id, sender);
        }
        let mut paused = pin!(OptionFuture::from(pause.map(sleep)).fuse());
        let goes_on = loop {
            tokio::select! {
                biased;
                () = self.dismissed(order) => break false,
                Some(()) = &mut paused => break true,
                Some(request) = requests.recv() => {
                    if pause.is_some() {
                        let reason = "its restart waits for a command of `agent exec` in its files";
                        self.report_step(order, AgentState::Starting, reason.into());
                    }
                    Box::pin(self.serve_visit(order, request, pause.map(|_| LONGEST_DELAY))).await;
                }
            }
        };
        visits.lock().remove(&self.id);
        goes_on
    }

    /// The command is killed after `limit`.
    async fn serve_visit(&self, order: &DesiredPlacement, request: Request, limit: Option<Duration>) {
        self.is_muted.store(true, Ordering::Relaxed);
        let (report, saved) = oneshot::channel();
        let ended = CancellationToken::new();
        match self.prepare_visit(order).await {
            Ok(launch) => {
                let shims = launch.shims.clone();
                let ended_guard = ended.clone().drop_guard();
                // If the client has gone, the guard is dropped.
                let _ = request.send(Ok(Visit {
                    launch,
                    ended: ended_guard,
                    saved,
                }));
                tokio::select! {
                    () = ended.cancelled() => {}
                    () = self.dismissed(order) => {}
                    Some(()) = OptionFuture::from(limit.map(sleep)) => {}
                    () = self.files.schedule.keep_saving(order.clone(), shims.clone()) => {}
                }
                // The last save must follow the last write, and the command may not have started yet.
                while !(ended.is_cancelled() && shims.all().is_empty()) {
                    shims.all().into_iter().for_each(kill_all);
                    sleep(CHECK).await;
                }
            }
            Err(why) => drop(request.send(Err(why))),
        }
        self.context.facilities.clone().take_back(self.id).await;
        let _ = report.send(self.files.schedule.save_within(order, 0, SAVED_WITHIN).await);
        self.is_muted.store(false, Ordering::Relaxed);
    }

    async fn prepare_visit(&self, order: &DesiredPlacement) -> Result<Arc<Launch>, String> {
        const REPLACED: &str = "the replica is being placed again: try again";
        let (order, _bundles) = self.provided(order, 0).await?.ok_or(REPLACED)?;
        self.provide_files(&order).await.map_err(|end| match end {
            ProcessEnd::Itself { words, .. } => words,
            _ => REPLACED.into(),
        })?;
        let context = self.context.clone();
        let who = self.who(&order);
        let (setup, _) = blocking(move || Setup::without_program(&context, who, &order, 0)).await?;
        Ok(setup.launch)
    }
}
